//! Tests that stalled consumers and idle streams use bounded client and server memory (guarantee
//! P12).

use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use prost::Message as _;
use quorate_client::{Client, Compression, SubscriptionSettings};
use quorate_proto::v1 as wire;
use quorate_proto::v1::consumer_client::ConsumerClient;
use quorate_proto::v1::queues_client::QueuesClient;
use quorate_proto::v1::receive_request::Request as Req;
use tokio::runtime::Runtime;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::{Service as _, ServiceExt as _};

use crate::harness::{Cluster, QUORATE, poll_until, runtime, s};

pub const MIB: u64 = 1024 * 1024;
const BODY: usize = 16 * 1024;
/// The size of the backlog: twice the memory bound for the client or the server.
const BACKLOG: u64 = 160 * MIB;
const MEMORY_BOUND: u64 = 80 * MIB;

/// A process's resident anonymous memory in bytes. Mapped files are excluded, since they are page
/// cache.
pub fn anonymous_memory(pid: u32) -> u64 {
    proc_status_bytes(pid, "RssAnon:")
}

fn proc_status_bytes(pid: u32, field: &str) -> u64 {
    let status =
        std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the process is there");
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix(field))
        .expect("Linux says it");
    let kib: u64 = line
        .trim()
        .trim_end_matches(" kB")
        .parse()
        .expect("a number");
    kib * 1024
}

async fn fill(client: &Client, queue: &str, auto_ack: bool) {
    let subscription = SubscriptionSettings {
        auto_ack,
        lease: Some(s(600)),
        ..Default::default()
    };
    client
        .queues()
        .create(queue, subscription)
        .await
        .expect("a queue");
    client
        .queues()
        .set_compression(queue, Compression::None)
        .await
        .expect("the backlog keeps its size");
    let producer = client
        .raw_queue(queue)
        .producer()
        .open()
        .await
        .expect("a session");
    for _ in 0..BACKLOG / BODY as u64 {
        drop(
            producer
                .send(Bytes::from(vec![b'x'; BODY]))
                .await
                .expect("room"),
        );
    }
    producer.close().await.expect("all of it is stored");
}

/// A `receive` command whose output pipe is never read.
struct StalledReceiver(Child);

impl StalledReceiver {
    /// Starts the command with enough credit for a tenth of the backlog.
    fn start(cluster: &Cluster, queue: &str) -> Self {
        let mut command = Command::new(QUORATE);
        command.args(["receive", queue, "--follow", "--body", "--credit", "1024"]);
        command
            .args(["--endpoint", &cluster.endpoints()])
            .stdout(Stdio::piped());
        Self(command.spawn().expect("it starts"))
    }
}

impl Drop for StalledReceiver {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits until delivery of the backlog has begun.
fn until_delivery_starts(cluster: &Cluster, queue: &str) {
    poll_until("the first to be handed out", s(30), || {
        (cluster.stat(queue, "ready") < BACKLOG / BODY as u64).then_some(())
    });
}

/// Waits until `figure` has not changed for a second.
fn until_stable(what: &str, figure: impl Fn() -> u64) {
    let mut last = (figure(), 0);
    poll_until(what, s(60), || {
        thread::sleep(Duration::from_millis(100));
        let now = figure();
        last = if now == last.0 {
            (now, last.1 + 1)
        } else {
            (now, 0)
        };
        (last.1 >= 10).then_some(())
    });
}

#[test]
fn stalled_consumer_uses_bounded_client_and_server_memory() {
    let cluster = Cluster::start(1, &[]);
    let client = cluster.client(s(60));
    let runtime = runtime();
    for (queue, auto_ack) in [("leased", false), ("automatic", true)] {
        runtime.block_on(fill(&client, queue, auto_ack));
        let node = cluster.nodes()[0].pid();
        let before = anonymous_memory(node);
        let stalled = StalledReceiver::start(&cluster, queue);
        let moved = || {
            if auto_ack {
                cluster.stat(queue, "length")
            } else {
                cluster.stat(queue, "leased")
            }
        };
        until_delivery_starts(&cluster, queue);
        until_stable("the consumer to be stuck", moved);
        let grown = anonymous_memory(node).saturating_sub(before);
        let own = anonymous_memory(stalled.0.id());
        println!(
            "{queue}: the node has {} MiB, {} MiB more than before; the consumer {} MiB",
            anonymous_memory(node) / MIB,
            grown / MIB,
            own / MIB
        );
        assert!(
            grown < MEMORY_BOUND,
            "{queue}: the node took {} MiB",
            grown / MIB
        );
        assert!(
            own < MEMORY_BOUND,
            "{queue}: the consumer took {} MiB",
            own / MIB
        );
    }
}

/// The client grants credit for the whole backlog and never reads its connection.
#[test]
fn client_that_never_reads_its_connection_uses_bounded_server_memory() {
    let cluster = Cluster::start(1, &[]);
    let client = cluster.client(s(60));
    let runtime = runtime();
    for (queue, auto_ack) in [("leased", false), ("automatic", true)] {
        runtime.block_on(fill(&client, queue, auto_ack));
        let node = cluster.nodes()[0].pid();
        let before = anonymous_memory(node);
        let address = format!("http://{}", cluster.nodes()[0].client_addr);
        let unread = runtime.block_on(async {
            let channel = tonic::transport::Endpoint::from_shared(address).expect("an address");
            let channel = channel.connect().await.expect("a connection");
            let attach = wire::Attach {
                queue: queue.into(),
                session: Bytes::copy_from_slice(format!("{queue:0>16}").as_bytes()),
                credit: 65_536,
                session_timeout_ms: 3_600_000,
                ..Default::default()
            };
            let first = wire::ReceiveRequest {
                request: Some(Req::Attach(attach)),
            };
            let requests = stream::iter([first]).chain(stream::pending());
            ConsumerClient::new(channel)
                .receive(requests)
                .await
                .expect("a stream")
        });
        until_delivery_starts(&cluster, queue);
        until_stable("the stream to be full", || cluster.stat(queue, "ready"));
        let grown = anonymous_memory(node).saturating_sub(before);
        println!(
            "{queue}: the node has {} MiB, {} MiB more than before",
            anonymous_memory(node) / MIB,
            grown / MIB
        );
        assert!(
            grown < MEMORY_BOUND,
            "{queue}: the node took {} MiB",
            grown / MIB
        );
        drop(unread);
    }
}

const LARGE: usize = 8 * MIB as usize;
/// Enough readers to request four times the budget for large responses.
const READERS: usize = 48;

/// Starts a node with one large message. Returns the cluster, the node's memory use, a client, and
/// a read request that follows the queue.
fn start_with_one_large_message(
    runtime: &Runtime,
    compression: Compression,
) -> (Cluster, u64, QueuesClient<Channel>, wire::ReadRequest) {
    let cluster = Cluster::start(1, &[]);
    let client = cluster.client(s(60));
    let address = format!("http://{}", cluster.nodes()[0].client_addr);
    let channel = runtime.block_on(async {
        client
            .queues()
            .create("q", SubscriptionSettings::default())
            .await
            .expect("a queue");
        client
            .queues()
            .set_compression("q", compression)
            .await
            .expect("a queue");
        let producer = client
            .raw_queue("q")
            .producer()
            .open()
            .await
            .expect("a session");
        drop(
            producer
                .send(Bytes::from(vec![b'x'; LARGE]))
                .await
                .expect("room"),
        );
        producer.close().await.expect("it is stored");
        // Use a huge connection window, so that HTTP/2 flow control on the connection never limits
        // the streams.
        let endpoint = Channel::from_shared(address).expect("an address");
        endpoint
            .initial_connection_window_size(1 << 30)
            .connect()
            .await
            .expect("a connection")
    });
    let request = wire::ReadRequest {
        queue: "q".into(),
        follow: true,
        ..Default::default()
    };
    let before = anonymous_memory(cluster.nodes()[0].pid());
    (
        cluster,
        before,
        QueuesClient::new(channel).max_decoding_message_size(usize::MAX),
        request,
    )
}

#[test]
fn unread_last_responses_count_against_the_send_budget() {
    let runtime = runtime();
    let (_cluster, _, mut queues, request) =
        start_with_one_large_message(&runtime, Compression::None);
    let _unread = runtime.block_on(async {
        let mut unread = Vec::new();
        for _ in 0..READERS {
            unread.push(queues.read(request.clone()).await.expect("a stream"));
        }
        unread
    });
    let peek = wire::PeekRequest {
        queue: "q".into(),
        count: 1,
        ..Default::default()
    };
    let refused = poll_until("a full budget", s(20), || {
        runtime.block_on(queues.peek(peek.clone())).err()
    });
    assert_eq!(refused.code(), tonic::Code::ResourceExhausted, "{refused}");
}

#[test]
fn simultaneous_reads_of_a_compressed_message_stay_within_the_send_budget() {
    let runtime = runtime();
    let (cluster, _, queues, request) = start_with_one_large_message(&runtime, Compression::Lz4);
    let peak = || proc_status_bytes(cluster.nodes()[0].pid(), "VmHWM:");
    let before = peak();
    let read = async |_| {
        queues
            .clone()
            .read(request.clone())
            .await
            .expect("a stream")
    };
    let _unread = runtime.block_on(futures::future::join_all((0..4 * READERS).map(read)));
    // Allow twice the response budget: once for the pages of messages, and once for their encoded
    // copies.
    let grown = peak() - before;
    assert!(
        grown < 2 * 96 * MIB + MEMORY_BOUND,
        "the node took {} MiB",
        grown / MIB
    );
}

#[test]
fn idle_streams_do_not_keep_the_memory_of_a_large_message() {
    let runtime = runtime();
    let (cluster, before, mut queues, request) =
        start_with_one_large_message(&runtime, Compression::None);
    let _idle = runtime.block_on(async {
        let mut idle = Vec::new();
        for _ in 0..READERS {
            let mut stream = queues
                .read(request.clone())
                .await
                .expect("a stream")
                .into_inner();
            while stream
                .message()
                .await
                .expect("a part")
                .expect("it follows")
                .encoded_len()
                < LARGE
            {}
            idle.push(stream);
        }
        idle
    });
    let grown = anonymous_memory(cluster.nodes()[0].pid()).saturating_sub(before);
    assert!(grown < MEMORY_BOUND, "the node took {} MiB", grown / MIB);
}

/// Pads a request with an unknown protobuf field, which the node skips.
#[derive(Clone, PartialEq, prost::Message)]
struct Padding {
    #[prost(bytes = "bytes", tag = "1000")]
    bytes: Bytes,
}

/// Sends `first` with padding, and leaves the stream open. Returns the response if it starts with a
/// message.
async fn call_padded(
    channel: &mut Channel,
    path: &str,
    first: &[u8],
    padding: usize,
) -> Option<Body> {
    let padding = Padding {
        bytes: vec![0; padding].into(),
    }
    .encode_to_vec();
    let length = (first.len() + padding.len()) as u32;
    let message = Bytes::from([&[0][..], &length.to_be_bytes(), first, &padding].concat());
    let frames =
        stream::iter([Ok::<_, tonic::Status>(Frame::data(message))]).chain(stream::pending());
    let call = http::Request::post(path).header("content-type", "application/grpc");
    let call = call
        .body(Body::new(StreamBody::new(frames)))
        .expect("a request");
    let response = channel
        .ready()
        .await
        .expect("a connection")
        .call(call)
        .await;
    let mut response = response.expect("a stream").into_body();
    response.frame().await?.ok()?.is_data().then_some(response)
}

/// Opens streams that each send `first` padded to a large size, read the response, and stay idle.
fn assert_idle_request_streams_are_small<T>(path: &'static str, first: impl Fn(usize) -> T)
where
    T: prost::Message,
{
    let runtime = runtime();
    let (cluster, before, ..) = start_with_one_large_message(&runtime, Compression::None);
    let address = format!("http://{}", cluster.nodes()[0].client_addr);
    let _idle = runtime.block_on(async {
        let channel = Channel::from_shared(address).expect("an address");
        let mut channel = channel.connect().await.expect("a connection");
        let mut idle = Vec::new();
        for nth in 0..READERS {
            let response =
                call_padded(&mut channel, path, &first(nth).encode_to_vec(), LARGE).await;
            idle.push(response.expect("a response"));
        }
        idle
    });
    let grown = anonymous_memory(cluster.nodes()[0].pid()).saturating_sub(before);
    assert!(grown < MEMORY_BOUND, "the node took {} MiB", grown / MIB);
}

#[test]
fn idle_publish_streams_do_not_keep_the_memory_of_a_large_request() {
    assert_idle_request_streams_are_small("/quorate.v1.Producer/Publish", |nth| {
        let session = format!("{nth:016}");
        let holder = format!("{nth:016}").into();
        let open = wire::OpenProducer {
            session,
            holder,
            ..Default::default()
        };
        wire::PublishRequest {
            request: Some(wire::publish_request::Request::Open(open)),
        }
    });
}

#[test]
fn idle_receive_streams_do_not_keep_the_memory_of_a_large_request() {
    assert_idle_request_streams_are_small("/quorate.v1.Consumer/Receive", |nth| {
        let session = format!("{nth:016}").into();
        let attach = wire::Attach {
            queue: "q".into(),
            session,
            ..Default::default()
        };
        wire::ReceiveRequest {
            request: Some(Req::Attach(attach)),
        }
    });
}

#[test]
fn idle_commit_streams_do_not_keep_the_memory_of_a_large_request() {
    assert_idle_request_streams_are_small("/quorate.v1.Transactions/Commit", |nth| {
        let put = wire::Put {
            key: format!("key-{nth}"),
            value: "value".into(),
            ..Default::default()
        };
        let transaction = wire::TransactRequest {
            put: vec![put],
            ..Default::default()
        };
        wire::CommitRequest {
            transactions: vec![transaction],
        }
    });
}

/// A gRPC reflection stream keeps a buffer as large as its largest request, so large requests must
/// be refused.
#[test]
fn reflection_refuses_large_requests() {
    const PATH: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    const LIST_SERVICES: [u8; 2] = [7 << 3 | 2, 0];
    let cluster = Cluster::start(1, &[]);
    let address = format!("http://{}", cluster.nodes()[0].client_addr);
    runtime().block_on(async {
        let channel = Channel::from_shared(address).expect("an address");
        let mut channel = channel.connect().await.expect("a connection");
        assert!(
            call_padded(&mut channel, PATH, &LIST_SERVICES, 8000)
                .await
                .is_some()
        );
        assert!(
            call_padded(&mut channel, PATH, &LIST_SERVICES, 9000)
                .await
                .is_none()
        );
    });
}

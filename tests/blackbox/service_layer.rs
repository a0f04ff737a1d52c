//! Calls a node's service layer in process, to show that it is independent of any network protocol.

use std::assert_matches;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use prost::Message as _;
use quorate_machine::command::{Attach, CreateQueue, OpenProducer, Outcome, Put};
use quorate_machine::message::Message;
use quorate_machine::reply::Refusal;
use quorate_node::clock::{Clock, SystemClock};
use quorate_node::service::access::Principal;
use quorate_node::service::access::credentials::Credentials;
use quorate_node::service::consume::{Event, Request, Urgency};
use quorate_node::service::error::CommandError;
use quorate_node::service::produce::Batch;
use quorate_node::service::read::Wanted;
use quorate_node::service::settle::Range;
use quorate_node::service::transactions::Transaction;
use quorate_node::service::{Context, Ended, Service};
use quorate_node::{Components, Config, Node};
use quorate_raft::transport::{BoxedIo, Listener, Transport};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

use crate::harness::s;

/// A transport that refuses every connection and never accepts one.
struct NullTransport;

impl Transport for NullTransport {
    fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<BoxedIo>> {
        Box::pin(async move { Err(io::Error::new(io::ErrorKind::ConnectionRefused, addr)) })
    }

    fn listen(&self, _: String) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Ok(Box::new(NullTransport) as Box<dyn Listener>) })
    }
}

impl Listener for NullTransport {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxedIo>> {
        Box::pin(std::future::pending())
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], 1).into())
    }
}

/// The error for malformed requests in this test's stand-in for a protocol listener.
#[derive(Debug, PartialEq)]
struct Malformed;

fn encode_message(body: &'static str) -> Bytes {
    Message {
        body: Bytes::from_static(body.as_bytes()),
        ..Message::default()
    }
    .encode_to_vec()
    .into()
}

async fn start(dir: &std::path::Path) -> Node {
    start_with(dir, Arc::new(SystemClock)).await
}

async fn start_with(dir: &std::path::Path, clock: Arc<dyn Clock>) -> Node {
    let config = Config {
        bootstrap: vec![("n1".into(), "127.0.0.1:1".into())],
        peer_addr: "127.0.0.1:1".into(),
        disk_reserve_bytes: 16 << 20,
        ..Config::new("n1", dir)
    };
    Node::start(
        config,
        Components {
            transport: Arc::new(NullTransport),
            clock,
            ..Components::system()
        },
    )
    .await
    .expect("a node that needs no others")
}

/// Sends a valid batch, a batch for an unknown queue, and then a malformed request.
async fn publish(service: &Service, context: &Context) {
    let open = OpenProducer {
        session: "orders".into(),
        holder: vec![7; 16].into(),
        ..OpenProducer::default()
    };
    let batch = |queue: &str, first_seq, bodies: &[&'static str]| {
        let messages = bodies.iter().map(|body| encode_message(body)).collect();
        Ok(Batch {
            queue: queue.into(),
            first_seq,
            messages,
            ..Batch::default()
        })
    };
    let batches = stream::iter([
        batch("jobs", 1, &["a", "b"]),
        batch("nowhere", 3, &["c"]),
        Err(Malformed),
    ]);
    let (opened, mut answers) = service
        .produce(context, open, batches)
        .await
        .expect("a session");
    assert_eq!(opened.last_seq, 0);
    let first = answers
        .next()
        .await
        .expect("an answer")
        .expect("it goes on");
    let positions = first.outcome.expect("positions");
    assert_eq!(
        (
            first.first_seq,
            positions[0].first_position,
            positions[0].count
        ),
        (1, 1, 2)
    );
    let second = answers
        .next()
        .await
        .expect("an answer")
        .expect("it goes on");
    let nowhere = CommandError::Refused(Refusal::UnknownQueue("nowhere".into()));
    assert_eq!((second.first_seq, second.outcome), (3, Err(nowhere)));
    let last = answers
        .next()
        .await
        .expect("an end")
        .expect_err("no answer");
    assert_eq!(
        last,
        Ended::Requests(Malformed),
        "an edge gets its own error back, in its turn"
    );
    assert!(answers.next().await.is_none());
}

/// Receives both messages, acknowledges the first directly and the second in a transaction.
async fn consume(service: &Service, context: &Context) {
    let (ask, requests) = mpsc::unbounded_channel::<Result<Request, Malformed>>();
    let attach = Attach {
        queue: "jobs".into(),
        session: vec![9; 16].into(),
        credit: 8,
        ..Attach::default()
    };
    let events = service
        .consume(context, attach, UnboundedReceiverStream::new(requests))
        .await;
    let mut events = events.expect("a session");
    let attached = events.next().await.expect("an event");
    assert_matches!(attached, Ok(Event::Attached { resumed: false, .. }));
    let Some(Ok(Event::Deliveries { deliveries, .. })) = events.next().await else {
        panic!("nothing comes")
    };
    let places: Vec<u64> = deliveries
        .iter()
        .map(|delivery| delivery.position)
        .collect();
    assert_eq!(places, [1, 2]);
    let range = |at: usize| Range {
        first_position: deliveries[at].position,
        count: 1,
        first_token: deliveries[at].token,
        outcome: Outcome::Ack,
        ..Range::default()
    };
    ask.send(Ok(Request::Settle {
        id: 4,
        ranges: vec![range(0)],
        urgency: Urgency::AtOnce,
    }))
    .expect("it listens");
    let Some(Ok(Event::Settled { id: 4, settled, .. })) = events.next().await else {
        panic!("no answer")
    };
    assert!(settled.refused.is_empty(), "{settled:?}");

    let open = OpenProducer {
        session: "steps".into(),
        holder: vec![8; 16].into(),
        ..OpenProducer::default()
    };
    let opened = service
        .open_producer(context, open)
        .await
        .expect("a session");
    let step = Transaction {
        producer: opened.producer,
        epoch: opened.epoch,
        seq: 1,
        settle: vec![("jobs".into(), String::new(), range(1))],
        publish: vec![("jobs".into(), vec![encode_message("next")])],
        put: vec![Put {
            key: "order/7".into(),
            value: "charged".into(),
            ..Put::default()
        }],
        ..Transaction::default()
    };
    let done = service
        .transact(context, step.clone())
        .await
        .expect("it is carried out");
    assert_eq!((done.versions.len(), done.duplicate), (1, false));
    assert!(
        service
            .transact(context, step)
            .await
            .expect("the same answer")
            .duplicate
    );
    ask.send(Ok(Request::Detach)).expect("it listens");
    let rest: Vec<_> = events.collect().await;
    assert_matches!(rest.last(), Some(Ok(Event::Detached)), "{rest:?}");
}

#[test]
fn service_layer_can_be_called_in_process_without_grpc_or_http() {
    let dir = tempfile::TempDir::new().expect("a directory");
    let all = async {
        let node = start(dir.path()).await;
        let service = node.service().clone();
        let context = service
            .admit(&Credentials::None, String::new())
            .await
            .expect("it is a member");
        assert_eq!(
            (context.namespace(), context.principal()),
            ("default", &Principal::Anyone)
        );
        let queue = || CreateQueue {
            name: "jobs".into(),
            ..CreateQueue::default()
        };
        let created = loop {
            match service.create_queue(&context, queue()).await {
                Err(CommandError::Unavailable(_)) => {} // no leader yet
                done => break done,
            }
        };
        assert!(created.expect("a queue").1);
        publish(&service, &context).await;
        consume(&service, &context).await;
        let (found, applied) = service
            .keys(&context, &["order/7".into()])
            .await
            .expect("a state");
        assert_eq!(
            (found[0].value.as_ref(), applied > 0),
            (&b"charged"[..], true)
        );
        let wanted = Wanted {
            queue: "jobs".into(),
            ..Wanted::default()
        };
        let pages: Vec<_> = service
            .read(&context, wanted)
            .await
            .expect("pages")
            .collect()
            .await;
        let read: usize = pages
            .iter()
            .map(|page| page.as_ref().expect("a page").messages.len())
            .sum();
        assert_eq!(read, 1, "what is left");
        let account = service.accounts(&context).await.expect("its own");
        assert_eq!(account[0].replicas.as_ref().map(Vec::len), Some(1));
        node.shutdown().await;
        assert!(
            service
                .admit(&Credentials::None, String::new())
                .await
                .is_err(),
            "it is shutting down"
        );
    };
    let in_time = async {
        tokio::time::timeout(s(60), all)
            .await
            .expect("it does not stand still")
    };
    crate::harness::runtime().block_on(in_time);
}

/// A consumer calculates when its leases end from the timestamp that it gets on attaching.
#[test]
fn consumer_attaching_right_after_a_node_restart_gets_an_up_to_date_timestamp() {
    let dir = tempfile::TempDir::new().expect("a directory");
    let context = |node: &Node| {
        node.service()
            .admit_node(String::new())
            .expect("it is a member")
    };
    let all = async {
        let node = start(dir.path()).await;
        let queue = || CreateQueue {
            name: "jobs".into(),
            ..CreateQueue::default()
        };
        while node
            .service()
            .create_queue(&context(&node), queue())
            .await
            .is_err()
        {}
        node.shutdown().await;
        tokio::time::sleep(s(2)).await;
        let node = start(dir.path()).await;
        let asked_ms = SystemClock.now_ms();
        let context = context(&node);
        let mut events = loop {
            let attach = Attach {
                queue: "jobs".into(),
                session: vec![9; 16].into(),
                ..Attach::default()
            };
            let requests = stream::pending::<Result<Request, Malformed>>();
            if let Ok(events) = node.service().consume(&context, attach, requests).await {
                break events;
            }
        };
        let Some(Ok(Event::Attached { now_ms, .. })) = events.next().await else {
            panic!("not attached")
        };
        assert!(
            now_ms + 500 > asked_ms,
            "asked at {asked_ms}, and it is said to be {now_ms}"
        );
        drop(events);
        node.shutdown().await;
    };
    let in_time = async {
        tokio::time::timeout(s(60), all)
            .await
            .expect("it does not stand still")
    };
    crate::harness::runtime().block_on(in_time);
}

/// A clock that has jumped forward by the stored number of seconds.
#[derive(Default)]
struct SteppedClock(AtomicU64);

impl Clock for SteppedClock {
    fn now_ms(&self) -> u64 {
        SystemClock.now_ms() + 1000 * self.skipped().as_secs()
    }

    fn skipped(&self) -> Duration {
        s(self.0.load(Ordering::Relaxed))
    }
}

/// Makes the clock jump directly, instead of simulating an outage. The first leader after an outage
/// sees a similar jump, but records the new time too quickly for a test to observe.
#[test]
fn key_expiry_and_message_age_reflect_a_forward_clock_jump_immediately() {
    let dir = tempfile::TempDir::new().expect("a directory");
    let all = async {
        let clock = Arc::new(SteppedClock::default());
        let node = start_with(dir.path(), clock.clone()).await;
        let service = node.service().clone();
        let context = service.admit_node(String::new()).expect("it is a member");
        let queue = || CreateQueue {
            name: "jobs".into(),
            ..CreateQueue::default()
        };
        while service.create_queue(&context, queue()).await.is_err() {}
        let both = Transaction {
            publish: vec![("jobs".into(), vec![encode_message("old")])],
            put: vec![Put {
                key: "lock".into(),
                value: "mine".into(),
                ttl_ms: 600_000,
                ..Put::default()
            }],
            ..Transaction::default()
        };
        service
            .transact(&context, both)
            .await
            .expect("it is carried out");
        tokio::time::sleep(s(1) / 10).await; // the ticker has seen the deadline, and sleeps
        clock.0.store(3600, Ordering::Relaxed);
        let (found, _) = service
            .keys(&context, &["lock".into()])
            .await
            .expect("a state");
        assert!(
            found.iter().all(|entry| entry.version == 0),
            "expired 50 minutes ago: {found:?}"
        );
        clock.0.store(7200, Ordering::Relaxed);
        let (stat, _) = service
            .stat(&context, "jobs", String::new())
            .await
            .expect("a state");
        assert_eq!(stat.oldest_age_ms / 60_000, 120);
        node.shutdown().await;
    };
    let in_time = async {
        tokio::time::timeout(s(60), all)
            .await
            .expect("it does not stand still")
    };
    crate::harness::runtime().block_on(in_time);
}

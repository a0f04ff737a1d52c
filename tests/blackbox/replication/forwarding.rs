//! Tests that a client that reaches only a follower can use the whole API.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_client::{
    BoxedIo, Client, ClientBuilder, Connector, Grant, NewUser, QueueSettings, TcpConnector,
};
use quorate_proto::v1::cluster_client::ClusterClient;
use quorate_proto::v1::consumer_client::ConsumerClient;
use quorate_proto::v1::kv_client::KvClient;
use quorate_proto::v1::receive_request::Request;
use quorate_proto::v1::receive_response::Response;
use quorate_proto::{REDIRECT_HEADER, UNREACHABLE_HEADER, v1};
use tokio_stream::StreamExt as _;
use tonic::{Status, Streaming};
use tonic_types::StatusExt as _;

use crate::harness::{Cluster, Node, poll_until, runtime, s};

fn read_metric(node: &Node, series: &str) -> u64 {
    let page = node.get("/metrics").1;
    let value = page
        .lines()
        .find_map(|line| line.strip_prefix(series)?.trim().parse::<f64>().ok());
    value.expect("the metric") as u64
}

fn forwarded_call_count(node: &Node) -> u64 {
    read_metric(node, "quorate_forwarded_calls_total")
}

fn endpoint(node: &Node) -> String {
    format!("http://{}", node.client_addr)
}

fn reason(status: &Status) -> String {
    status
        .get_details_error_info()
        .map_or_else(|| status.to_string(), |info| info.reason)
}

/// A connector that can reach only the given port. Once its flag is set, it can reach every port.
struct Tunnel(u16, Arc<AtomicBool>);

impl Connector for Tunnel {
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<BoxedIo>> {
        if port == self.0 || self.1.load(Ordering::Relaxed) {
            return TcpConnector.connect(host, port);
        }
        Box::pin(async { Err(io::ErrorKind::HostUnreachable.into()) })
    }
}

pub fn client_via(node: &Node, is_open: &Arc<AtomicBool>) -> ClientBuilder {
    let port = node
        .client_addr
        .rsplit(':')
        .next()
        .and_then(|port| port.parse().ok())
        .expect("a port");
    Client::builder()
        .endpoints([endpoint(node)])
        .timeout(s(30))
        .connector(Tunnel(port, is_open.clone()))
}

/// Attaches a raw gRPC consumer to `q` and waits for its first delivery.
async fn attach_raw_consumer(node: &Node) -> Streaming<v1::ReceiveResponse> {
    let attach = v1::Attach {
        queue: "q".into(),
        session: vec![7; 16].into(),
        credit: 1,
        ..Default::default()
    };
    let attach = tokio_stream::once(v1::ReceiveRequest {
        request: Some(Request::Attach(attach)),
    });
    let mut client = ConsumerClient::connect(endpoint(node))
        .await
        .expect("a connection");
    let mut events = client
        .receive(attach.chain(tokio_stream::pending()))
        .await
        .expect("attached")
        .into_inner();
    loop {
        let event = events
            .message()
            .await
            .expect("an event")
            .and_then(|event| event.response);
        if matches!(event.expect("the stream goes on"), Response::Deliveries(_)) {
            return events;
        }
    }
}

#[test]
fn a_follower_forwards_unless_the_client_asks_for_a_redirect() {
    let cluster = Cluster::start(3, &[]);
    cluster.quorate(&["kv", "put", "k", "v"]).ok();
    let leader = &cluster.nodes()[cluster.leader()];
    let follower = &cluster.nodes()[cluster.follower()];
    assert_eq!(
        forwarded_call_count(follower),
        0,
        "the Rust client goes to the leader"
    );
    runtime().block_on(async {
        let kv = KvClient::connect(endpoint(follower))
            .await
            .expect("a connection");
        let get = async |headers: &[(&'static str, &str)]| {
            let mut request = tonic::Request::new(v1::GetKvRequest {
                keys: vec!["k".into()],
                ..Default::default()
            });
            for (name, value) in headers {
                request
                    .metadata_mut()
                    .insert(*name, value.parse().expect("ASCII"));
            }
            let answer = kv
                .clone()
                .get(request)
                .await
                .map_err(|status| reason(&status))?;
            Ok::<_, String>(answer.into_inner().entries.remove(0).value)
        };
        let found = Ok(Bytes::from("v"));
        let redirected = Err("NOT_LEADER".to_owned());
        let redirect = (REDIRECT_HEADER, "true");
        assert_eq!(get(&[]).await, found);
        assert_eq!(get(&[redirect]).await, redirected);
        assert_eq!(
            get(&[redirect, (UNREACHABLE_HEADER, &leader.client_addr)]).await,
            found
        );
        assert_eq!(
            get(&[redirect, (UNREACHABLE_HEADER, "former:7400")]).await,
            redirected
        );

        let mut admin = ClusterClient::connect(endpoint(follower))
            .await
            .expect("a connection");
        let diagnosis = admin
            .diagnose(v1::DiagnoseRequest {})
            .await
            .expect("its own answer");
        assert_eq!(diagnosis.into_inner().name, follower.name);
    });
    assert_eq!(forwarded_call_count(follower), 2);
}

#[test]
fn a_forwarded_stream_ends_with_a_reason_when_the_leader_dies_or_hangs() {
    for end in [Node::send_kill, Node::freeze] {
        let cluster = Cluster::start(3, &[]);
        cluster.quorate(&["queue", "create", "q"]).ok();
        cluster.quorate(&["publish", "q", "hello"]).ok();
        let leader = &cluster.nodes()[cluster.leader()];
        let follower = &cluster.nodes()[cluster.follower()];
        runtime().block_on(async {
            let mut events = attach_raw_consumer(follower).await;
            end(leader);
            let ended = tokio::time::timeout(s(30), events.message())
                .await
                .expect("it ends");
            assert_eq!(reason(&ended.expect_err("an error")), "UNKNOWN");
        });
    }
}

#[test]
fn leader_notices_when_a_forwarded_client_disconnects() {
    let cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster.quorate(&["publish", "q", "hello"]).ok();
    let leader = &cluster.nodes()[cluster.leader()];
    let follower = &cluster.nodes()[cluster.follower()];
    let has = |count| {
        (read_metric(leader, r#"quorate_connections{port="clients"}"#) == count).then_some(())
    };
    let runtime = runtime();
    let events = runtime.block_on(attach_raw_consumer(follower));
    poll_until("one connection", s(30), || has(1));
    drop((events, runtime));
    poll_until("no connection", s(30), || has(0));
}

#[test]
fn client_sends_requests_through_a_follower_until_it_can_reach_the_leader_directly() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let is_open = Arc::default();
    let runtime = runtime();
    let client = runtime
        .block_on(async { client_via(&cluster.nodes()[follower], &is_open).build() })
        .expect("a client");
    runtime.block_on(async {
        client
            .queues()
            .create("q", QueueSettings::default())
            .await
            .expect("created");
        let queue = client.raw_queue("q");
        let producer = queue.producer().open().await;
        let consumer = queue.consumer().attach().await;
        let producer = producer.expect("opened");
        let mut consumer = consumer.expect("attached");
        for number in 0..20u8 {
            if number == 10 {
                assert!(forwarded_call_count(&cluster.nodes()[follower]) >= 3);
                cluster.kill(leader);
            }
            // Some bodies exceed the flow-control windows of the forwarding link.
            let body = Bytes::from(vec![number; if number % 5 == 0 { 3 << 20 } else { 1 }]);
            let pending = producer.send(body.clone()).await.expect("sent");
            pending.await.expect("stored");
            let delivery = consumer.next().await.expect("a message").expect("readable");
            assert_eq!(
                (delivery.position, &delivery.value),
                (u64::from(number) + 1, &body)
            );
            delivery.ack().await.expect("settled");
        }
    });
    cluster.restart(leader);
    cluster.await_convergence();
    cluster
        .quorate(&["cluster", "transfer-leader", &cluster.nodes()[leader].name])
        .ok();
    let is_forwarded = || {
        let before = forwarded_call_count(&cluster.nodes()[follower]);
        runtime
            .block_on(client.queues().stat("q", "default"))
            .expect("an answer");
        forwarded_call_count(&cluster.nodes()[follower]) > before
    };
    assert!(is_forwarded());
    is_open.store(true, Ordering::Relaxed);
    poll_until("the client goes straight to the leader", s(30), || {
        (!is_forwarded()).then_some(())
    });
}

#[test]
fn per_user_connection_limit_counts_connections_through_all_followers() {
    let cluster = Cluster::start(3, &["--user-connections-max", "1"]);
    let leader = cluster.leader();
    let followers = [1, 2].map(|step| &cluster.nodes()[(leader + step) % 3]);
    runtime().block_on(async {
        let users = cluster.client(s(30)).users();
        let token = users.new_token("ada");
        let first = Some(("t".into(), token.clone()));
        let admin = NewUser {
            token: first,
            grants: vec![Grant::admin()],
            ..NewUser::default()
        };
        users.create("ada", admin).await.expect("the first user");
        let [one, other] = followers.map(|node| {
            client_via(node, &Arc::default())
                .token(token.as_str())
                .build()
                .expect("a client")
        });
        one.queues()
            .create("q", QueueSettings::default())
            .await
            .expect("created");
        let _first = one
            .raw_queue("q")
            .consumer()
            .attach()
            .await
            .expect("the first connection");
        let _again = one
            .raw_queue("q")
            .consumer()
            .attach()
            .await
            .expect("the same connection");
        let second = other
            .with_timeout(s(3))
            .raw_queue("q")
            .consumer()
            .attach()
            .await;
        let error = second.err().expect("one connection too many").to_string();
        assert!(error.contains("connection limit"), "{error}");
    });
}

use std::assert_matches;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_client::{BoxedIo, Client, Connector, Error, QueueSettings, Reason, TcpConnector};

use crate::fake::Fake;
use crate::fake::pipes::in_memory;

const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

#[tokio::test]
async fn follows_a_redirect_to_an_unconfigured_endpoint() {
    let follower = Fake::start().await;
    let leader = Fake::start().await;
    follower.state.lock().leader_elsewhere = Some(leader.address.clone());
    let producer = follower
        .client(WAIT_TIMEOUT)
        .raw_queue("q")
        .producer()
        .open()
        .await
        .unwrap();
    producer
        .send(Bytes::from_static(b"a"))
        .await
        .unwrap()
        .await
        .unwrap();
    assert_eq!(leader.bodies(), ["a"]);
    assert!(follower.bodies().is_empty());
}

#[tokio::test]
async fn dead_endpoints_are_skipped() {
    let alive = Fake::start().await;
    let client = Client::builder()
        .endpoints([
            "http://127.0.0.1:1".to_owned(),
            format!("http://{}", alive.address),
        ])
        .build()
        .unwrap();
    client.raw_queue("q").producer().open().await.unwrap();
    assert_eq!(client.cluster().status().await.unwrap().len(), 1);
}

#[tokio::test]
async fn without_a_leader_the_error_says_what_each_endpoint_answered() {
    let fake = Fake::start().await;
    fake.state.lock().refuse_all = Some("NO_QUORUM");
    let client = Client::builder()
        .endpoints([
            format!("http://{}", fake.address),
            "http://127.0.0.1:1".to_owned(),
        ])
        .timeout(Duration::from_millis(400))
        .build()
        .unwrap();
    let Err(error) = client.raw_queue("q").producer().open().await else {
        panic!("opened")
    };
    let Error::NoLeader { answers, .. } = &error else {
        panic!("{error}")
    };
    assert_eq!(answers.len(), 2, "{error}");
    assert!(answers[0].answer.contains("no quorum"), "{error}");
    assert!(answers[1].answer.contains("refused"), "{error}");
    assert!(error.retryable());
}

#[tokio::test]
async fn definite_errors_are_not_retried() {
    let fake = Fake::start().await;
    fake.state.lock().refuse_all = Some("UNKNOWN_QUEUE");
    let Err(error) = fake
        .client(WAIT_TIMEOUT)
        .raw_queue("q")
        .consumer()
        .attach()
        .await
    else {
        panic!("attached")
    };
    assert_eq!(error.reason(), Some(&Reason::UnknownQueue));
    assert_eq!(fake.state.lock().calls, 1);
}

/// The first attempt may have been applied, so a rejection of the retry proves nothing.
#[tokio::test]
async fn rejected_retry_of_a_possibly_applied_write_reports_an_unknown_outcome() {
    let fake = Fake::start().await;
    let queues = fake.client(WAIT_TIMEOUT).queues();
    fake.state.lock().queue_answers =
        ["UNKNOWN", "UNKNOWN_QUEUE", "OVERLOADED", "UNKNOWN_QUEUE"].into();
    let error = queues.delete("q").await.unwrap_err();
    assert_matches!(error, Error::Unknown { .. }, "{error}");
    assert_eq!(error.reason(), Some(&Reason::UnknownQueue));
    let error = queues.delete("q").await.unwrap_err();
    assert_matches!(
        error,
        Error::Refused(_),
        "no attempt was carried out: {error}"
    );
}

#[tokio::test]
async fn without_a_leader_only_possibly_applied_writes_report_an_unknown_outcome() {
    let fake = Fake::start().await;
    let client = fake.client(Duration::from_millis(300));
    for (reason, unknown) in [("UNKNOWN", true), ("NO_QUORUM", false)] {
        fake.state.lock().refuse_all = Some(reason);
        let queue = client.raw_queue("q");
        let errors = [
            client
                .queues()
                .create("q", QueueSettings::default())
                .await
                .unwrap_err(),
            client.queues().delete("q").await.unwrap_err(),
            queue.producer().open().await.err().unwrap(),
            queue.consumer().attach().await.err().unwrap(),
        ];
        for error in errors {
            // The deadline may happen to interrupt an attempt, whose outcome is then unknown.
            let unknown = unknown || error.to_string().contains("timed out");
            assert_eq!(
                matches!(error, Error::Unknown { .. }),
                unknown,
                "{reason}: {error}"
            );
            assert!(error.is_no_leader() && error.retryable() != unknown);
            assert!(error.action().contains("majority"), "{}", error.action());
        }
        let error = client.queues().stat("q", "").await.unwrap_err();
        assert_matches!(
            error,
            Error::NoLeader { .. },
            "a read changes nothing: {error}"
        );
    }
}

/// A request that any node can serve goes to the next node long before the hung one times out.
#[tokio::test(start_paused = true)]
async fn hung_node_does_not_block_a_request_that_others_can_serve() {
    let ([silent, other], client) = in_memory(WAIT_TIMEOUT);
    silent.state.lock().silent = true;
    let asked_at = tokio::time::Instant::now();
    let members = client.cluster().members().await.unwrap();
    assert_eq!(members.members[0].client_addr, other.address);
    assert!(
        asked_at.elapsed() < Duration::from_millis(900),
        "{:?}",
        asked_at.elapsed()
    );
}

/// The client suspects a silent leader after one second, and its probe takes another second. The
/// election happens during the probe.
#[tokio::test(start_paused = true)]
async fn new_leader_is_found_while_a_call_to_the_unresponsive_old_leader_is_pending() {
    let ([silent, next], client) = in_memory(WAIT_TIMEOUT);
    next.state.lock().leader_addr = Some(silent.address.clone());
    let producer = client.raw_queue("q").producer().open().await.unwrap();
    silent.state.lock().silent = true;
    silent.state.lock().hold = true;
    next.state.lock().producer = silent.state.lock().producer.take();
    let began = tokio::time::Instant::now();
    let receipt = producer.send(Bytes::from_static(b"a")).await.unwrap();
    tokio::time::sleep(Duration::from_millis(1200)).await;
    next.state.lock().leader_addr = None;
    receipt.await.unwrap();
    assert!(
        began.elapsed() < Duration::from_millis(1950),
        "{:?}",
        began.elapsed()
    );
    assert_eq!(next.bodies(), ["a"]);
}

/// Resolves the leader's hostname to its current address.
struct ByName(Arc<Mutex<String>>);

const LEADER: &str = "leader.example:7400";

impl Connector for ByName {
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<BoxedIo>> {
        if !LEADER.starts_with(host) {
            return TcpConnector.connect(host, port);
        }
        let address = self.0.lock().clone();
        let (host, port) = address.split_once(':').unwrap();
        TcpConnector.connect(host, port.parse().unwrap())
    }
}

/// The leader's host disappears silently and another host takes its name. Every open stream must
/// find the new host. That includes a stream that checks later than the others, and a client with
/// no other node to ask.
#[tokio::test]
async fn all_streams_reconnect_when_the_leaders_hostname_moves_to_a_new_host() {
    for has_follower in [true, false] {
        let [before, after, follower] = [
            Fake::start().await,
            Fake::start().await,
            Fake::start().await,
        ];
        for fake in [&before, &after, &follower] {
            fake.state.lock().leader_addr = Some(LEADER.into());
        }
        follower.state.lock().leader_elsewhere = Some(LEADER.into());
        let named = Arc::new(Mutex::new(before.address.clone()));
        let mut endpoints = vec![format!("http://{LEADER}")];
        endpoints.extend(has_follower.then(|| format!("http://{}", follower.address)));
        let client = Client::builder()
            .endpoints(endpoints)
            .connector(ByName(Arc::clone(&named)));
        let client = client.timeout(WAIT_TIMEOUT).build().unwrap();
        let queue = client.raw_queue("q");
        let producer = queue.producer().open().await.unwrap();
        let mut consumers = Vec::new();
        for _ in 0..2 {
            consumers.push(queue.consumer().attach().await.unwrap());
        }

        before.state.lock().silent = true;
        before.state.lock().hold = true;
        {
            let mut state = after.state.lock();
            state.log = vec![Bytes::from_static(b"a")];
            state.leases = [(101, 1)].into();
            state.producer = before.state.lock().producer.take();
        }
        named.lock().clone_from(&after.address);
        let published = async {
            producer
                .send(Bytes::from_static(b"b"))
                .await
                .unwrap()
                .await
                .unwrap()
        };
        let [one, other] = &mut consumers[..] else {
            unreachable!()
        };
        let all = async { tokio::join!(published, one.next(), other.next()) };
        let found = tokio::time::timeout(Duration::from_secs(5), all).await;
        let (_, one, other) = found.expect("no stream waits for its old connection to end");
        assert!(one.unwrap().is_ok() && other.unwrap().is_ok());
    }
}

#[tokio::test]
async fn a_backup_that_was_interrupted_never_looks_complete() {
    let node = Fake::start().await;
    let mut backup = node
        .client(WAIT_TIMEOUT)
        .cluster()
        .backup(None)
        .await
        .unwrap();
    assert_eq!(backup.next().await.unwrap().unwrap(), "first");
    for _ in 0..2 {
        assert_matches!(backup.next().await, Err(Error::Interrupted(_)));
    }
}

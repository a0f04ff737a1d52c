use std::assert_matches;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Consumer, Delivery, Error, Outcome, Raw};

use crate::fake::Fake;

const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A queue of `count` messages, all leased to whoever attaches.
async fn fake_with_leases(count: u64) -> Fake {
    let fake = Fake::start().await;
    let mut state = fake.state.lock();
    for position in 1..=count {
        state.log.push(Bytes::from(format!("m{position}")));
        state.leases.insert(100 + position, position);
    }
    drop(state);
    fake
}

async fn attach_consumer(fake: &Fake) -> Consumer<Bytes, Raw> {
    fake.client(WAIT_TIMEOUT)
        .raw_queue("q")
        .consumer()
        .attach()
        .await
        .unwrap()
}

async fn take(consumer: &mut Consumer<Bytes, Raw>, count: usize) -> Vec<Delivery<Bytes>> {
    let mut taken = Vec::new();
    for _ in 0..count {
        let next = tokio::time::timeout(WAIT_TIMEOUT, consumer.next()).await;
        taken.push(next.unwrap().unwrap().unwrap());
    }
    taken
}

#[tokio::test]
async fn acks_are_sent_as_ranges_and_all_complete() {
    let fake = fake_with_leases(1000).await;
    let mut consumer = attach_consumer(&fake).await;
    for delivery in take(&mut consumer, 1000).await {
        delivery.ack_later();
    }
    assert!(consumer.settled().await.unwrap().is_empty());
    assert!(fake.state.lock().leases.is_empty());
    let ranges: usize = fake
        .state
        .lock()
        .settles
        .iter()
        .map(|settle| settle.ranges.len())
        .sum();
    assert!(ranges < 20, "{ranges} ranges for 1000 acks in order");
    consumer.detach().await.unwrap();
    assert!(fake.state.lock().detached);
}

#[tokio::test]
async fn stale_lease_fails_only_its_own_ack() {
    let fake = fake_with_leases(2).await;
    let mut consumer = attach_consumer(&fake).await;
    let mut taken = take(&mut consumer, 2).await.into_iter();
    fake.state.lock().leases.remove(&101);
    let first = taken.next().unwrap();
    let second = taken.next().unwrap();
    let answer = first.ack().await;
    assert_matches!(answer, Err(Error::StaleLease { position: 1 }));
    second.extend(Some(Duration::from_secs(60))).await.unwrap();
    second.ack().await.unwrap();
}

#[tokio::test]
async fn reconnected_consumer_resends_pending_acks() {
    let fake = fake_with_leases(4).await;
    let mut consumer = attach_consumer(&fake).await;
    let mut taken = take(&mut consumer, 3).await.into_iter();
    let first = taken.next().unwrap();
    let second = taken.next().unwrap();
    let third = taken.next().unwrap();
    drop(third); // dropped without a settle, so it is redelivered
    fake.state.lock().cut_settle = Some(false);
    first.ack().await.unwrap(); // lost with the stream, sent again after the resume
    let again = take(&mut consumer, 2).await;
    let positions: Vec<u64> = again.iter().map(|delivery| delivery.position).collect();
    assert_eq!(positions, [3, 4]);
    second.ack().await.unwrap();
    let state = fake.state.lock();
    assert_eq!(state.leases.keys().copied().collect::<Vec<_>>(), [103, 104]);
    assert_eq!(state.attaches.len(), 2);
    assert_eq!(state.attaches[0], state.attaches[1]);
}

/// Returns the first position delivered after a resume, once a transaction has acknowledged
/// position 2.
async fn next_after_a_commit(late_leases: bool) -> u64 {
    let fake = fake_with_leases(3).await;
    let mut consumer = attach_consumer(&fake).await;
    let [first, second] = take(&mut consumer, 2).await.try_into().unwrap();
    let transaction = fake
        .client(WAIT_TIMEOUT)
        .transaction()
        .ack(&second)
        .put("1", "");
    drop(second);
    fake.state.lock().late_leases = late_leases;
    fake.state.lock().cut_settle = Some(false);
    first.ack().await.unwrap();
    // The fake server will still redeliver the lease, like a leader that read it just before the
    // commit.
    transaction.commit().await.unwrap();
    consumer.set_credit(10);
    take(&mut consumer, 1).await[0].position
}

#[tokio::test]
async fn acking_a_message_in_a_transaction_drops_its_buffered_redelivery() {
    assert_eq!(next_after_a_commit(false).await, 3);
}

#[tokio::test]
async fn acking_a_message_in_a_transaction_drops_its_in_flight_redelivery() {
    assert_eq!(next_after_a_commit(true).await, 3);
}

#[tokio::test]
async fn ack_whose_response_is_lost_reports_an_unknown_outcome() {
    let fake = fake_with_leases(1).await;
    let mut consumer = attach_consumer(&fake).await;
    let delivery = take(&mut consumer, 1).await.remove(0);
    fake.state.lock().cut_settle = Some(true); // applied, but the response is lost
    let answer = delivery.ack().await;
    assert_matches!(answer, Err(Error::SettleUnknown { position: 1 }));
}

#[tokio::test]
async fn failed_background_ack_is_reported_exactly_once() {
    let fake = fake_with_leases(2).await;
    let mut consumer = attach_consumer(&fake).await;
    let taken = take(&mut consumer, 2).await;
    fake.state.lock().leases.remove(&102);
    taken.into_iter().for_each(Delivery::ack_later);
    let failures = consumer.settled().await.unwrap();
    assert_eq!(failures.len(), 1);
    assert_eq!((failures[0].position, failures[0].token), (2, 102));
    assert!(consumer.settled().await.unwrap().is_empty());
}

#[tokio::test]
async fn idle_consumer_moves_to_another_node_when_the_leader_stops_responding() {
    let silent = fake_with_leases(0).await;
    let next = fake_with_leases(1).await;
    let endpoints = [&silent, &next].map(|fake| format!("http://{}", fake.address));
    let client = quorate_client::Client::builder()
        .endpoints(endpoints)
        .timeout(WAIT_TIMEOUT)
        .build()
        .unwrap();
    let mut consumer = client.raw_queue("q").consumer().attach().await.unwrap();
    assert_eq!(silent.state.lock().attaches.len(), 1);
    silent.state.lock().silent = true; // its streams stay open but silent
    let delivery = take(&mut consumer, 1).await.remove(0);
    assert_eq!(
        (delivery.position, next.state.lock().attaches.len()),
        (1, 1)
    );
}

/// Buffered messages must wait until a returned message has been redelivered.
#[tokio::test]
async fn totally_ordered_queue_redelivers_a_requeued_message_before_later_messages() {
    for wait in [false, true] {
        let fake = fake_with_leases(5).await;
        fake.state.lock().total = true;
        let mut consumer = attach_consumer(&fake).await;
        let mut taken = take(&mut consumer, 2).await.into_iter();
        let first = taken.next().unwrap();
        let second = taken.next().unwrap();
        first.ack().await.unwrap();
        if wait {
            second.retry().await.unwrap();
        } else {
            second.settle_later(Outcome::release());
            assert!(
                consumer.try_next().is_none(),
                "3 is buffered, and was leased behind 2"
            );
        }
        let again = take(&mut consumer, 4).await;
        let got: Vec<_> = again
            .iter()
            .map(|delivery| (delivery.position, delivery.token))
            .collect();
        assert_eq!(got, [(2, 1002), (3, 1003), (4, 1004), (5, 1005)]);
    }
}

#[tokio::test]
async fn unanswered_request_to_detach_a_consumer_is_retried() {
    let fake = fake_with_leases(1).await;
    let consumer = attach_consumer(&fake).await;
    fake.state.lock().lose_ends = 1;
    consumer.detach().await.unwrap();
    assert_eq!(fake.state.lock().attaches.len(), 2);
}

/// Only a response confirms a detach; a stream that ends cleanly does not.
#[tokio::test]
async fn detaching_a_consumer_reports_an_unknown_outcome_if_the_server_never_answers() {
    let fake = fake_with_leases(1).await;
    let client = fake.client(Duration::from_millis(400));
    let consumer = client.raw_queue("q").consumer().attach().await.unwrap();
    fake.state.lock().lose_ends = usize::MAX;
    let answer = consumer.detach().await;
    assert_matches!(answer, Err(Error::Unknown { .. }));
}

/// With no pending settles, `settled` returns without a leader.
#[tokio::test]
async fn waiting_for_acks_needs_no_leader_if_none_are_pending() {
    let fake = fake_with_leases(1).await;
    let client = fake.client(Duration::from_millis(400));
    let mut consumer = client.raw_queue("q").consumer().attach().await.unwrap();
    let delivery = take(&mut consumer, 1).await.remove(0);
    fake.state.lock().refuse_all = Some("NO_QUORUM");
    fake.state.lock().cut_settle = Some(true);
    assert!(delivery.ack().await.is_err());
    let settled = tokio::time::timeout(Duration::from_secs(2), consumer.settled()).await;
    assert!(settled.unwrap().unwrap().is_empty());
}

/// Collects log output.
#[derive(Clone, Default)]
struct Log(std::sync::Arc<parking_lot::Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Only an accidental drop warns; an explicit `leave` does not.
#[tokio::test]
async fn dropping_an_unsettled_delivery_logs_a_warning() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(move || writer.clone())
        .finish();
    let _guard = tracing::subscriber::set_default(subscriber);
    let fake = fake_with_leases(4).await;
    let mut consumer = attach_consumer(&fake).await;
    let mut taken = take(&mut consumer, 4).await.into_iter();
    let mut next = || taken.next().unwrap();
    next().ack().await.unwrap();
    next().leave();
    next().settle_later(Outcome::release());
    let logged = |log: &Log| String::from_utf8(log.0.lock().clone()).unwrap();
    assert_eq!(logged(&log), "");
    drop(next());
    assert!(
        logged(&log).contains("dropped without being settled")
            && logged(&log).contains("position=4")
    );
}

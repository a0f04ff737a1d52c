use std::assert_matches;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use quorate_client::{Error, Message, Pending, Producer, Raw, Reason};

use crate::fake::Fake;
use crate::fake::pipes::in_memory;

const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

async fn send_all(producer: &Producer<Bytes, Raw>, bodies: &[String]) -> Vec<Pending> {
    let mut pending = Vec::new();
    for body in bodies {
        pending.push(
            producer
                .send(Message::new(Bytes::from(body.clone())))
                .await
                .unwrap(),
        );
    }
    pending
}

fn numbered_bodies(count: usize) -> Vec<String> {
    (0..count).map(|i| format!("m{i}")).collect()
}

async fn wait_until(mut condition: impl FnMut() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, waiting).await.unwrap();
}

#[tokio::test]
async fn producer_messages_are_stored_in_the_order_sent() {
    let fake = Fake::start().await;
    let producer = fake
        .client(WAIT_TIMEOUT)
        .raw_queue("q")
        .producer()
        .open()
        .await
        .unwrap();
    let pending = send_all(&producer, &numbered_bodies(500)).await;
    for (i, pending) in pending.into_iter().enumerate() {
        let receipt = pending.await.unwrap();
        assert_eq!((receipt.position, receipt.duplicate), (i as u64 + 1, false));
    }
    producer.close().await.unwrap();
    assert_eq!(fake.bodies(), numbered_bodies(500));
    assert!(fake.state.lock().closed);
}

#[tokio::test]
async fn publishing_blocks_while_the_in_flight_window_is_full() {
    let fake = Fake::start().await;
    fake.state.lock().hold = true;
    let queue = fake.client(WAIT_TIMEOUT).raw_queue("q");
    let producer = queue
        .producer()
        .window(100)
        .batch_messages(32)
        .open()
        .await
        .unwrap();
    let mut pending = send_all(&producer, &numbered_bodies(100)).await;
    assert!(
        producer
            .send(Bytes::from_static(b"one too many"))
            .now_or_never()
            .is_none()
    );
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(
        producer
            .send(Bytes::from_static(b"one too many"))
            .now_or_never()
            .is_none()
    );
    fake.state.lock().hold = false;
    fake.resume.notify_waiters();
    pending.push(
        producer
            .send(Bytes::from_static(b"room again"))
            .await
            .unwrap(),
    );
    producer.flush().await.unwrap();
    for pending in pending {
        pending.await.unwrap();
    }
    let batches = fake.state.lock().batches.clone();
    assert!(batches.len() <= 6, "{batches:?}");
    assert!(batches.iter().all(|&(_, count)| count <= 32), "{batches:?}");
    assert_eq!(fake.bodies().len(), 101);
}

#[tokio::test]
async fn busy_producer_sends_large_batches_before_its_window_fills() {
    let fake = Fake::start().await;
    let producer = fake
        .client(WAIT_TIMEOUT)
        .raw_queue("q")
        .producer()
        .window(1000)
        .open()
        .await
        .unwrap();
    tokio::task::yield_now().await;
    let _pending = send_all(&producer, &numbered_bodies(1000)).await;
    producer.flush().await.unwrap();
    let batches = fake.state.lock().batches.clone();
    assert!((100..1000).contains(&batches[0].1), "{batches:?}");
}

#[tokio::test]
async fn broken_stream_causes_no_loss_or_duplicates() {
    let fake = Fake::start().await;
    let queue = fake.client(WAIT_TIMEOUT).raw_queue("q");
    let producer = queue.producer().batch_messages(5).open().await.unwrap();
    let bodies = numbered_bodies(300);
    let mut pending = Vec::new();
    for part in bodies.chunks(60) {
        // Three batches are stored and their receipts lost with the stream.
        fake.state.lock().cut_after = Some(3);
        pending.extend(send_all(&producer, part).await);
        wait_until(|| fake.state.lock().cut_after.is_none()).await;
    }
    let mut duplicates = 0;
    for (i, pending) in pending.into_iter().enumerate() {
        let receipt = pending.await.unwrap();
        assert_eq!(receipt.position, i as u64 + 1);
        duplicates += usize::from(receipt.duplicate);
    }
    assert!(duplicates > 0);
    assert_eq!(fake.bodies(), bodies);
    assert!(fake.state.lock().opens >= 5);
}

#[tokio::test]
async fn rejected_message_does_not_fail_later_ones() {
    let fake = Fake::start().await;
    fake.state.lock().hold = true;
    let queue = fake.client(WAIT_TIMEOUT).raw_queue("q");
    let producer = queue.producer().batch_messages(1).open().await.unwrap();
    let bodies: Vec<String> = ["a", "bad 1", "b", "c", "bad 2", "d"]
        .map(String::from)
        .into();
    let pending = send_all(&producer, &bodies).await;
    fake.state.lock().hold = false;
    fake.resume.notify_waiters();
    let mut positions = Vec::new();
    for (pending, body) in pending.into_iter().zip(&bodies) {
        match pending.await {
            Ok(receipt) => positions.push(receipt.position),
            Err(error) => {
                assert!(body.starts_with("bad"), "{body}: {error}");
                assert_eq!(error.reason(), Some(&Reason::Invalid));
            }
        }
    }
    assert_eq!(positions, [1, 2, 3, 4]);
    assert_eq!(fake.bodies(), ["a", "b", "c", "d"]);
    producer
        .send(Bytes::from_static(b"e"))
        .await
        .unwrap()
        .await
        .unwrap();
    assert_eq!(fake.bodies().len(), 5);
}

#[tokio::test]
async fn fenced_producer_stops() {
    let fake = Fake::start().await;
    let queue = fake.client(WAIT_TIMEOUT).raw_queue("q");
    let first = queue.producer().session("mine").open().await.unwrap();
    first
        .send(Bytes::from_static(b"a"))
        .await
        .unwrap()
        .await
        .unwrap();
    let second = queue.producer().session("mine").open().await.unwrap();
    assert_eq!(second.last_seq(), 1);
    let error = first
        .send(Bytes::from_static(b"b"))
        .await
        .unwrap()
        .await
        .unwrap_err();
    assert_eq!(error.reason(), Some(&Reason::ProducerFenced), "{error}");
    let error = first.send(Bytes::from_static(b"c")).await.unwrap_err();
    assert_eq!(error.reason(), Some(&Reason::ProducerFenced), "{error}");
    second
        .send(Bytes::from_static(b"d"))
        .await
        .unwrap()
        .await
        .unwrap();
    assert_eq!(fake.bodies(), ["a", "d"]);
}

/// A fenced producer must not get receipts for sequence numbers that its successor used.
#[tokio::test]
async fn producer_does_not_mistake_another_producers_writes_for_its_own() {
    let fake = Fake::start().await;
    let producer = fake
        .client(WAIT_TIMEOUT)
        .raw_queue("q")
        .producer()
        .session("mine")
        .open()
        .await
        .unwrap();
    fake.state.lock().hold = true;
    let pending = producer.send(Bytes::from_static(b"mine")).await.unwrap();
    {
        let mut state = fake.state.lock();
        state.somebody_else_publishes(b"theirs");
        state.hold = false;
        state.cut_after = Some(1); // the fencing error is lost with the stream
    }
    fake.resume.notify_one();
    let error = pending.await.unwrap_err();
    assert_eq!(error.reason(), Some(&Reason::ProducerFenced), "{error}");
    assert_eq!(fake.bodies(), ["theirs"]);
}

#[tokio::test]
async fn confirmation_timeout_fails_all_pending_publishes_with_an_unknown_outcome() {
    let fake = Fake::start().await;
    fake.state.lock().hold = true;
    let client = fake.client(Duration::from_millis(300));
    let producer = client.raw_queue("q").producer().open().await.unwrap();
    let pending = send_all(&producer, &numbered_bodies(3)).await;
    for pending in pending {
        assert_matches!(pending.await, Err(Error::Unknown { .. }));
    }
    assert!(producer.send(Bytes::from_static(b"later")).await.is_err());
}

/// Stores "a", loses its receipt, and rejects later batches with `reason`.
async fn stored_and_refused(
    fake: &Fake,
    producer: &Producer<Bytes, Raw>,
    reason: &'static str,
) -> Pending {
    {
        let mut state = fake.state.lock();
        state.cut_after = Some(1);
        state.refuse_after_cut = Some(reason);
    }
    let pending = producer.send(Bytes::from_static(b"a")).await.unwrap();
    wait_until(|| fake.state.lock().batches.len() >= 2).await;
    pending
}

/// A batch whose receipt was lost is stored even if its retry is rejected; it keeps its sequence
/// numbers.
#[tokio::test]
async fn resend_of_a_stored_message_is_confirmed_as_a_duplicate_once_disk_space_returns() {
    let fake = Fake::start().await;
    let producer = fake
        .client(WAIT_TIMEOUT)
        .raw_queue("q")
        .producer()
        .open()
        .await
        .unwrap();
    let first = stored_and_refused(&fake, &producer, "NO_SPACE").await;
    let second = producer.send(Bytes::from_static(b"b")).await.unwrap();
    fake.state.lock().refuse_batches = None;
    let first = first.await.unwrap();
    let second = second.await.unwrap();
    assert_eq!(
        (
            first.position,
            first.duplicate,
            second.position,
            second.duplicate
        ),
        (1, true, 2, false)
    );
    assert_eq!(fake.bodies(), ["a", "b"]);
}

#[tokio::test]
async fn permanently_rejected_resend_stops_the_producer_with_an_unknown_outcome() {
    let fake = Fake::start().await;
    let producer = fake
        .client(WAIT_TIMEOUT)
        .raw_queue("q")
        .producer()
        .open()
        .await
        .unwrap();
    let first = stored_and_refused(&fake, &producer, "UNKNOWN_QUEUE").await;
    let error = first.await.unwrap_err();
    assert_matches!(error, Error::Unknown { .. }, "{error}");
    assert_eq!(error.reason(), Some(&Reason::UnknownQueue));
    fake.state.lock().refuse_batches = None;
    let error = producer.send(Bytes::from_static(b"b")).await.unwrap_err();
    assert_eq!(error.reason(), Some(&Reason::UnknownQueue), "{error}");
    assert_eq!(fake.bodies(), ["a"]);
}

/// To learn whether a close succeeded, the producer may reopen the session. It must then close the
/// session again.
#[tokio::test]
async fn producer_session_is_closed_even_if_a_close_request_goes_unanswered() {
    let fake = Fake::start().await;
    let queue = fake.client(WAIT_TIMEOUT).raw_queue("q");
    for lose_ends in [1, 2] {
        let producer = queue.producer().session("mine").open().await.unwrap();
        producer
            .send(Bytes::from_static(b"a"))
            .await
            .unwrap()
            .await
            .unwrap();
        fake.state.lock().lose_ends = lose_ends;
        producer.close().await.unwrap();
        assert!(fake.state.lock().producer.is_none());
    }
}

#[tokio::test]
async fn fenced_producer_cannot_close_the_session() {
    let fake = Fake::start().await;
    let queue = fake.client(WAIT_TIMEOUT).raw_queue("q");
    let first = queue.producer().session("mine").open().await.unwrap();
    let second = queue.producer().session("mine").open().await.unwrap();
    let error = first.close().await.unwrap_err();
    assert_matches!(error, Error::Refused(_), "{error}");
    assert_eq!(error.reason(), Some(&Reason::ProducerFenced));
    second.close().await.unwrap();
}

#[tokio::test]
async fn unanswered_producer_close_reports_an_unknown_outcome() {
    let fake = Fake::start().await;
    let client = fake.client(Duration::from_millis(400));
    let producer = client.raw_queue("q").producer().open().await.unwrap();
    fake.state.lock().hold = true; // the server receives the close but never responds
    let error = producer.close().await.unwrap_err();
    assert_matches!(error, Error::Unknown { .. }, "{error}");
}

/// A partial batch waits for more messages, unless it is flushed.
#[tokio::test(start_paused = true)]
async fn messages_linger_to_fill_a_batch() {
    let ([fake], client) = in_memory(WAIT_TIMEOUT);
    let queue = client.raw_queue("q");
    let linger = Duration::from_millis(300);
    let producer = queue
        .producer()
        .batch_messages(10)
        .linger(linger)
        .open()
        .await
        .unwrap();
    let sent_at = tokio::time::Instant::now();
    for body in numbered_bodies(5) {
        let pending = producer.send(Bytes::from(body)).await.unwrap();
        tokio::time::sleep(Duration::from_millis(10)).await;
        drop(pending);
    }
    assert!(fake.state.lock().batches.is_empty());
    wait_until(|| !fake.state.lock().batches.is_empty()).await;
    assert!(sent_at.elapsed() >= linger, "{:?}", sent_at.elapsed());
    assert_eq!(fake.state.lock().batches, [(1, 5)], "all in one");
    drop(send_all(&producer, &numbered_bodies(10)).await);
    drop(send_all(&producer, &numbered_bodies(3)).await);
    let flushed_at = tokio::time::Instant::now();
    producer.flush().await.unwrap();
    assert!(flushed_at.elapsed() < linger, "{:?}", flushed_at.elapsed());
    assert_eq!(fake.state.lock().batches, [(1, 5), (6, 10), (16, 3)]);
}

/// An open producer counts as in use, even if it sends nothing.
#[tokio::test]
async fn idle_producer_keeps_its_session_alive() {
    let fake = Fake::start().await;
    let queue = fake.client(WAIT_TIMEOUT).raw_queue("q");
    let producer = queue
        .producer()
        .ttl(Duration::from_millis(200))
        .open()
        .await
        .unwrap();
    producer
        .send(Bytes::from("a"))
        .await
        .unwrap()
        .await
        .unwrap();
    wait_until(|| fake.state.lock().opens >= 4).await;
    assert_eq!(
        producer
            .send(Bytes::from("b"))
            .await
            .unwrap()
            .await
            .unwrap()
            .position,
        2
    );
    producer.close().await.unwrap();
}

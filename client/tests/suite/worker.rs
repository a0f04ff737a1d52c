use std::future::Ready;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::Job;
use quorate_proto::v1;

use crate::fake::Fake;

const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits for the first settle and returns its first range.
async fn first_settled_range(fake: &Fake) -> v1::SettleRange {
    let waiting = async {
        loop {
            let first = fake
                .state
                .lock()
                .settles
                .first()
                .and_then(|settle| settle.ranges.first().cloned());
            match first {
                Some(range) => return range,
                None => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, waiting).await.unwrap()
}

async fn with_one_message() -> Fake {
    let fake = Fake::start().await;
    fake.state.lock().log.push(Bytes::from_static(b"m"));
    fake.state.lock().leases.insert(101, 1);
    fake
}

/// A handler may panic even before it returns its future.
#[tokio::test]
async fn immediate_handler_panic_fails_the_message_but_not_the_worker() {
    let fake = with_one_message().await;
    let handler = |_: Job<Bytes>| -> Ready<()> { panic!("at once") };
    let worker = fake
        .client(WAIT_TIMEOUT)
        .raw_queue("q")
        .worker()
        .start(handler);
    let range = first_settled_range(&fake).await;
    assert_eq!(
        (range.outcome(), &*range.reason),
        (v1::Outcome::Retry, "the handler panicked: at once")
    );
    assert!(!worker.is_over());
    worker.stop().await.unwrap();
}

/// Long reasons are truncated so that the server does not reject them.
#[tokio::test]
async fn long_handler_error_is_truncated() {
    let fake = with_one_message().await;
    let handler = |_: Job<Bytes>| async { Err::<(), _>("no".repeat(200)) };
    let worker = fake
        .client(WAIT_TIMEOUT)
        .raw_queue("q")
        .worker()
        .start(handler);
    assert_eq!(first_settled_range(&fake).await.reason, "no".repeat(128));
    worker.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn stopping_a_worker_does_not_wait_for_its_subscribe_attempt_to_time_out() {
    let ([fake], client) = crate::fake::pipes::in_memory(Duration::from_secs(600));
    fake.state.lock().refuse_all = Some("NO_QUORUM");
    let worker = client
        .raw_queue("q")
        .worker()
        .start(|_: Job<Bytes>| async {});
    tokio::time::timeout(WAIT_TIMEOUT, worker.stop())
        .await
        .unwrap()
        .unwrap();
}

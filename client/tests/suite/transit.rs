//! Tests how the client handles `IN_TRANSIT`.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Error, Job, Reason};

use crate::fake::pipes::in_memory;

fn assert_in_transit(error: &Error) {
    assert!(
        matches!(error, Error::Unknown { .. }) && error.reason() == Some(&Reason::InTransit),
        "{error:?}"
    );
    assert!(
        error.is_committed() && !error.to_string().contains("unknown"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn publish_in_transit_between_shards_is_retried_until_it_is_confirmed_or_times_out() {
    for arrives in [true, false] {
        let ([fake], client) = in_memory(Duration::from_secs(10));
        let producer = client.raw_queue("q").producer().open().await.unwrap();
        fake.state.lock().cut_after = Some(1);
        fake.state.lock().refuse_after_cut = Some("IN_TRANSIT");
        let pending = producer.send(Bytes::from("a")).await.unwrap();
        tokio::time::sleep(Duration::from_secs(6)).await;
        if arrives {
            fake.state.lock().refuse_batches = None;
            assert_eq!(pending.await.unwrap().position, 1);
        } else {
            assert_in_transit(&pending.await.unwrap_err());
        }
        assert_eq!(fake.bodies(), ["a"]);
    }
}

#[tokio::test(start_paused = true)]
async fn queue_deletion_is_retried_while_messages_are_in_transit_between_shards() {
    let ([fake], client) = in_memory(Duration::from_secs(10));
    fake.state.lock().queue_answers = ["IN_TRANSIT", "IN_TRANSIT"].into();
    client.queues().delete("q").await.unwrap();
    fake.state.lock().queue_answers = ["IN_TRANSIT", "UNKNOWN_QUEUE"].into();
    assert_in_transit(&client.queues().delete("q").await.unwrap_err());
}

#[tokio::test(start_paused = true)]
async fn worker_does_not_repeat_a_step_that_an_older_server_reports_in_transit() {
    let ([fake], client) = in_memory(Duration::from_secs(600));
    fake.state.lock().log.push(Bytes::from("m"));
    fake.state.lock().leases.insert(101, 1);
    fake.state.lock().in_transit = true;
    let worker = client
        .raw_queue("q")
        .worker()
        .start(async |job: Job<Bytes>| job.transaction().put("1", ""));
    tokio::time::sleep(Duration::from_secs(5)).await;
    worker.stop().await.unwrap();
    let state = fake.state.lock();
    assert_eq!(state.commits, [1]);
    assert!(
        state.settles.iter().all(|settle| settle.ranges.is_empty()),
        "the message is not released"
    );
}

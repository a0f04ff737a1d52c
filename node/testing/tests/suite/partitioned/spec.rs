//! Creates and changes queues from a `QueueSpec`, with and without partitions.

use std::assert_matches;

use quorate_client::{Compression, QueueSpec};

use super::*;

#[tokio::test]
async fn each_create_and_change_is_one_revision() {
    for partitions in [0, 3] {
        let (_cluster, client) = start(partitions).await;
        let queues = client.queues();
        let read = async || {
            let found = queues.details("new").await.unwrap();
            assert_eq!(found.spec.partitions, partitions);
            (
                found.queue.revision,
                found.spec.max_length,
                found.compression,
            )
        };
        let spec = QueueSpec::new()
            .partitions(partitions)
            .max_length(5)
            .compression(Compression::Zstd);
        for is_new in [true, false] {
            assert_eq!(
                queues.create_from("new", &spec).await.unwrap().created,
                is_new
            );
            assert_eq!(read().await, (1, Some(5), Compression::Zstd));
        }
        let reset = |mut spec: QueueSpec| {
            spec.compression = None;
            Ok(spec.max_length(6))
        };
        for is_changed in [true, false] {
            assert_eq!(queues.modify("new", reset).await.unwrap(), is_changed);
            assert_eq!(read().await, (2, Some(6), Compression::Lz4));
        }
    }
}

#[tokio::test]
async fn create_never_changes_an_existing_queue() {
    let (_cluster, client) = start(0).await;
    let queues = client.queues();
    let before = queues.details("q").await.unwrap().spec;
    let zstd = before.clone().compression(Compression::Zstd);
    assert_refused(queues.create_from("q", &zstd).await, &Reason::QueueExists);
    assert_eq!(queues.details("q").await.unwrap().spec, before);
}

#[tokio::test]
async fn concurrent_changes_of_different_settings_both_apply() {
    let (_cluster, client) = start(0).await;
    let queues = client.queues();
    let length = queues.modify("q", |spec| Ok(spec.max_length(5)));
    let bytes = queues.modify("q", |spec| Ok(spec.max_bytes(500)));
    tokio::try_join!(length, bytes).unwrap();
    let spec = queues.details("q").await.unwrap().spec;
    assert_eq!((spec.max_length, spec.max_bytes), (Some(5), Some(500)));
}

#[tokio::test]
async fn change_of_partitions_or_the_subscription_is_refused() {
    let (_cluster, client) = start(2).await;
    let changes: [fn(QueueSpec) -> QueueSpec; 2] = [
        |spec| spec.partitions(3),
        |spec| spec.default_subscription(SubscriptionSettings::default()),
    ];
    for change in changes {
        let done = client.queues().modify("q", |spec| Ok(change(spec))).await;
        assert_matches!(done, Err(Error::Config(_)));
    }
}

use std::assert_matches;
use std::time::Duration;

use futures::future::join_all;
use quorate_client::Error;

use crate::fake::pipes::{in_memory, unanswered};

/// The sizes of the requests that 20 concurrent transactions arrive in.
async fn request_sizes(no_commit_stream: bool) -> Vec<usize> {
    let ([fake], client) = in_memory(Duration::from_secs(10));
    fake.state.lock().no_commit_stream = no_commit_stream;
    let commits = (0..20).map(|key| client.transaction().put(&key.to_string(), "").commit());
    for (key, done) in (0..).zip(join_all(commits).await) {
        assert_eq!(done.unwrap().versions, [key]);
    }
    fake.state.lock().commits.clone()
}

#[tokio::test(start_paused = true)]
async fn concurrent_transactions_share_a_request() {
    assert_eq!(request_sizes(false).await, [20]);
}

#[tokio::test(start_paused = true)]
async fn transactions_are_sent_one_per_request_to_an_older_server() {
    assert_eq!(request_sizes(true).await, [1; 20]);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_at_admission_leaves_an_unanswered_attempt_unknown() {
    let cases = [
        (1, "WRONG_SHARD"),
        (2, "UNKNOWN_NAMESPACE"),
        (2, "UNAUTHENTICATED"),
        (2, "PERMISSION_DENIED"),
    ];
    for case in cases {
        let ([fake], client) = in_memory(Duration::from_secs(10));
        fake.state.lock().no_commit_stream = true;
        fake.state.lock().refuses_only = Some(case);
        let error = client
            .transaction()
            .put("1", "")
            .commit()
            .await
            .unwrap_err();
        assert_matches!(error, Error::Unknown { .. }, "{case:?}: {error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn request_is_not_sent_again_after_its_deadline() {
    let ([fake], client) = in_memory(Duration::from_secs(30));
    fake.state.lock().no_commit_stream = true;
    fake.state.lock().refuses_only = Some((usize::MAX, "INVALID"));
    let began = tokio::time::Instant::now();
    let error = client
        .queue::<u32>("q")
        .request::<u32>(1, Duration::from_secs(2))
        .await
        .unwrap_err();
    assert_matches!(error, Error::Unknown { .. });
    assert_eq!(began.elapsed().as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn request_ends_at_its_deadline_although_no_node_tells_the_partitions() {
    let client = unanswered(Duration::from_secs(30));
    let began = tokio::time::Instant::now();
    let error = client
        .queue::<u32>("q")
        .request::<u32>(1, Duration::from_secs(2))
        .await
        .unwrap_err();
    assert!(error.is_no_leader(), "{error:?}");
    assert_eq!(began.elapsed().as_secs(), 2);
}

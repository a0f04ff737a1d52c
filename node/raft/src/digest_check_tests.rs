use std::assert_matches;

use super::*;

const AT: u64 = 10 * CHECKPOINT_INTERVAL;

fn checkpoint(digest: u8) -> Checkpoint {
    Checkpoint {
        index: AT,
        digest: [digest; 16],
    }
}

fn checkpoints_with_digest(digest: u8) -> Checkpoints {
    let checkpoints = Checkpoints::default();
    checkpoints.record_if_due(AT - 1, || panic!("it is no checkpoint"));
    checkpoints.record_if_due(AT, || Some([digest; 16]));
    checkpoints
}

/// Node 1 leads, and has the digest 7. The voters are 1 to 3.
struct Cluster(Comparison, Instant);

impl Cluster {
    fn new() -> Self {
        Cluster(
            Comparison::new(1, checkpoints_with_digest(7)),
            Instant::now(),
        )
    }

    fn report_digest(&self, node: u64, digest: u8, after: Duration) -> Option<Fatal> {
        self.0
            .record_follower_digest(node, checkpoint(digest), self.1 + after, || {
                (1..=3).collect()
            })
    }
}

#[test]
fn replicas_with_matching_digests_keep_running() {
    let cluster = Cluster::new();
    assert_eq!(
        (
            cluster.report_digest(2, 7, WAIT_TIMEOUT),
            cluster.report_digest(3, 7, WAIT_TIMEOUT)
        ),
        (None, None)
    );
    assert_eq!(
        (cluster.0.verdict_on(2), cluster.0.verdict_on(3)),
        (None, None)
    );
    assert_eq!(
        cluster.0.matched_checkpoints(),
        BTreeMap::from([(2, AT), (3, AT)])
    );
    assert_eq!(cluster.0.checkpoint_to_request(None), Some(checkpoint(7)));
}

#[test]
fn follower_whose_state_digest_differs_from_the_majority_is_stopped() {
    let cluster = Cluster::new();
    assert_eq!(cluster.report_digest(2, 8, Duration::ZERO), None);
    assert_eq!(
        cluster.0.verdict_on(2),
        None,
        "two of three are asked first"
    );
    assert_eq!(cluster.report_digest(3, 7, Duration::ZERO), None);
    assert_eq!(cluster.0.verdict_on(2), Some(checkpoint(7)));
    assert_eq!(cluster.0.verdict_on(3), None);
    // The diverged follower stops when the leader sends it the correct digest.
    let its = checkpoints_with_digest(8);
    assert_matches!(
        its.check_divergence(checkpoint(7), None),
        Some(Fatal::Differs { index: AT, .. })
    );
    assert_eq!(
        checkpoints_with_digest(7).check_divergence(checkpoint(7), None),
        None
    );
}

#[test]
fn leader_whose_state_digest_differs_from_the_majority_stops() {
    let cluster = Cluster::new();
    assert_eq!(cluster.report_digest(2, 8, Duration::ZERO), None);
    let ending = cluster.report_digest(3, 8, Duration::ZERO);
    assert_matches!(ending, Some(Fatal::Differs { index: AT, .. }));
}

#[test]
fn followers_eventually_stop_if_no_digest_has_a_majority() {
    let cluster = Cluster::new();
    assert_eq!(cluster.report_digest(2, 8, Duration::ZERO), None);
    assert_eq!(cluster.report_digest(2, 8, WAIT_TIMEOUT), None);
    assert_eq!(cluster.0.verdict_on(2), None);
    assert_eq!(cluster.report_digest(2, 8, WAIT_TIMEOUT * 2), None);
    assert_eq!(cluster.0.verdict_on(2), Some(checkpoint(7)));
    assert_eq!(
        cluster.report_digest(3, 9, WAIT_TIMEOUT * 2),
        None,
        "all three differ"
    );
    assert_eq!(cluster.0.verdict_on(3), Some(checkpoint(7)));
}

#[test]
fn learner_digest_does_not_count_towards_the_majority() {
    let cluster = Cluster::new();
    assert_eq!(cluster.report_digest(4, 8, Duration::ZERO), None);
    assert_eq!(cluster.report_digest(5, 8, Duration::ZERO), None);
    assert_eq!(cluster.report_digest(2, 7, Duration::ZERO), None);
    assert_eq!(cluster.0.verdict_on(4), Some(checkpoint(7)));
    assert_eq!(cluster.0.verdict_on(2), None);
}

#[test]
fn follower_is_no_longer_marked_as_diverged_once_its_old_digest_expires() {
    let cluster = Cluster::new();
    cluster.report_digest(2, 8, Duration::ZERO);
    cluster.report_digest(3, 7, Duration::ZERO);
    // The follower has restarted with the correct state and is checked again.
    assert_eq!(cluster.report_digest(2, 7, DISPUTE_TTL * 2), None);
    assert_eq!(cluster.0.verdict_on(2), None);
}

#[test]
fn idle_leader_compares_state_digests_at_its_current_index() {
    let cluster = Cluster::new();
    let at = |index| {
        Some(Checkpoint {
            index,
            digest: [9; 16],
        })
    };
    assert_eq!(
        cluster.0.checkpoint_to_request(at(AT + 1)),
        Some(checkpoint(7))
    );
    assert_eq!(
        cluster.0.checkpoint_to_request(at(AT + 2)),
        Some(checkpoint(7))
    );
    assert_eq!(cluster.0.checkpoint_to_request(at(AT + 2)), at(AT + 2));
    assert_eq!(cluster.0.checkpoint_to_request(at(AT + 3)), at(AT + 2));
}

#[test]
fn lagging_follower_answers_a_digest_request_with_an_earlier_checkpoint() {
    let behind = Checkpoints::default();
    let index = |answer: Option<Checkpoint>| answer.map(|answer| answer.index);
    assert_eq!(
        behind.checkpoint_for_response(Some(checkpoint(7)), None),
        None
    );
    assert_eq!(
        behind.checkpoint_for_response(None, Some(checkpoint(7))),
        None,
        "nobody asks"
    );
    assert_eq!(
        behind.checkpoint_for_response(Some(checkpoint(7)), Some(checkpoint(8))),
        Some(checkpoint(8))
    );
    behind.record_if_due(CHECKPOINT_INTERVAL, || Some([1; 16]));
    assert_eq!(
        index(behind.checkpoint_for_response(Some(checkpoint(7)), None)),
        Some(CHECKPOINT_INTERVAL)
    );
    for nth in 2..2 * CHECKPOINTS_MAX as u64 {
        behind.record_if_due(nth * CHECKPOINT_INTERVAL, || Some([1; 16]));
    }
    assert_eq!(
        behind.0.lock().len(),
        CHECKPOINTS_MAX,
        "a bounded number is kept"
    );
    let asked = Checkpoint {
        index: 500 * CHECKPOINT_INTERVAL,
        digest: [0; 16],
    };
    assert_eq!(
        index(behind.checkpoint_for_response(Some(asked), Some(checkpoint(7)))),
        Some(asked.index)
    );
}

//! Tests a three-replica cluster in which some disks hang or fill up.

use std::time::Duration;

use crate::cluster::{Node, RESERVE, ROOMY, cluster, leader, settings, until};
use quorate_raft::NotDone;
use tokio::time::Instant;

/// The two nodes other than the one at index `at`.
fn others(nodes: &[Node], at: usize) -> Vec<&Node> {
    nodes
        .iter()
        .enumerate()
        .filter(|(other, _)| *other != at)
        .map(|(_, node)| node)
        .collect()
}

fn write_refusal(node: &Node) -> Option<String> {
    node.replica
        .refusal()
        .borrow()
        .as_ref()
        .map(ToString::to_string)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_a_stalled_log_transfers_leadership() {
    let nodes = cluster(settings()).await;
    let old = leader(&nodes).await;
    nodes[old].serves().await;
    nodes[old].disk.hang(true);
    let hung = Instant::now();
    while !others(&nodes, old).into_iter().any(Node::leads)
        && hung.elapsed() < Duration::from_secs(15)
    {
        drop(nodes[old].propose(100).await); // the followers commit it until one of them takes over
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(
        hung.elapsed() < Duration::from_secs(6),
        "after {:?}",
        hung.elapsed()
    );
    let new = nodes
        .iter()
        .enumerate()
        .position(|(at, node)| at != old && node.leads())
        .expect("it leads");
    for _ in 0..10 {
        nodes[new].serves().await;
    }
    // The old leader cannot persist its vote for the new one, but still redirects clients to it.
    let elsewhere = NotDone::NotLeader {
        leader: Some(nodes[new].id),
    };
    until("the old one knows", || {
        nodes[old].leadership().leader == Some(nodes[new].id)
    })
    .await;
    assert_eq!(nodes[old].commit(100).await, Err(elsewhere));
    assert_eq!(
        nodes[old].replica.status().expect("a status").role,
        "follower"
    );
    let term = nodes[new].leadership().term;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(
        nodes[new].leadership().term,
        term,
        "it does not take it back"
    );
    nodes[old].disk.hang(false);
    until("it has caught up", || {
        nodes[old].replica.log().durable() == nodes[new].replica.log().durable()
    })
    .await;
    assert_eq!(
        (nodes[new].leadership().term, nodes[new].leads()),
        (term, true)
    );
}

/// Guarantee P8: a full write buffer blocks writes, so the leader must hand over before the stall
/// timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_a_full_log_write_queue_transfers_leadership_before_the_stall_timeout() {
    let log_stall_after = Duration::from_secs(4);
    let nodes = cluster(quorate_raft::Settings {
        log_stall_after,
        ..settings()
    })
    .await;
    let old = leader(&nodes).await;
    let fill = async || {
        while nodes[old].replica.log().queued_bytes() <= nodes[old].replica.log().queue_bytes_max()
        {
            // The proposal blocks once the write buffer is full.
            drop(
                tokio::time::timeout(Duration::from_millis(50), nodes[old].propose(1 << 20)).await,
            );
        }
    };
    let stays = async |hangs_for: Duration| {
        nodes[old].disk.hang(true);
        fill().await;
        tokio::time::sleep(hangs_for).await;
        let stays = nodes[old].leads();
        nodes[old].disk.hang(false);
        stays
    };
    let began = Instant::now();
    assert!(
        stays(Duration::from_secs(2)).await,
        "it has not led for long: {:?}",
        began.elapsed()
    );
    tokio::time::sleep(log_stall_after).await;
    nodes[old].serves().await;
    let led = Instant::now();
    assert!(
        !stays(Duration::from_secs(2)).await,
        "after {:?}",
        led.elapsed()
    );
    let new = leader(&nodes).await;
    nodes[new].serves().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_with_a_hung_disk_does_not_block_log_purging() {
    const BOUND: u64 = 512 << 10;
    const ENTRY: usize = 16 << 10;
    let nodes = cluster(quorate_raft::Settings {
        log_bytes_max: BOUND,
        ..settings()
    })
    .await;
    let lead = leader(&nodes).await;
    let slow = (lead + 1) % 3;
    nodes[slow].disk.hang(true);
    let began = Instant::now();
    let mut most = 0;
    let mut written = 0;
    while written < 24 * BOUND || began.elapsed() < Duration::from_secs(4) {
        assert!(
            began.elapsed() < Duration::from_secs(60),
            "too slow to tell: {written}"
        );
        // The other two are a majority, but a commit may fail if a heartbeat is late on a busy
        // machine.
        written += nodes[lead].commit(ENTRY).await.map_or(0, |()| ENTRY as u64);
        most = most.max(nodes[lead].replica.log().bytes());
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    // The log may reach four times its limit during a snapshot transfer, plus one limit while
    // waiting for the follower, plus the writes between two retention checks.
    assert!(most < 7 * BOUND, "{most} of {written}");
    nodes[slow].disk.hang(false);
    until("it has caught up", || {
        let applied = |node: &Node| node.replica.state().applied().last;
        applied(&nodes[slow]) == applied(&nodes[lead])
    })
    .await;
    let digest = |node: &Node| node.replica.status().expect("a status").digest;
    assert_eq!(digest(&nodes[slow]), digest(&nodes[lead]));
    assert!(nodes[lead].leads());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_data_is_rejected_before_a_majority_of_disks_is_full() {
    let nodes = cluster(settings()).await;
    let lead = leader(&nodes).await;
    let followers = others(&nodes, lead);
    followers[0].disk.has(RESERVE / 4 + (1 << 19));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(
        write_refusal(&nodes[lead]),
        None,
        "a minority that is full stops nobody"
    );
    followers[1].disk.has(RESERVE / 2 + (1 << 19));
    until("it is refused", || write_refusal(&nodes[lead]).is_some()).await;
    let why = write_refusal(&nodes[lead]).expect("just seen");
    for (follower, figure) in followers.iter().zip(["16 MiB", "32 MiB"]) {
        let named = format!("n{} has {figure} free (reserve: 64 MiB)", follower.id);
        assert!(why.contains(&named), "{why}");
    }
    nodes[lead].serves().await; // proposals still commit, because settles free space
    followers[0].disk.has(ROOMY);
    until("it is taken again", || {
        write_refusal(&nodes[lead]).is_none()
    })
    .await;
    assert!(nodes[lead].leads(), "nobody was better off");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_low_on_disk_space_transfers_leadership_and_stays_follower() {
    let nodes = cluster(settings()).await;
    let old = leader(&nodes).await;
    nodes[old].disk.has(RESERVE + RESERVE / 8);
    until("another one leads", || {
        others(&nodes, old).into_iter().any(Node::leads)
    })
    .await;
    let new = leader(&nodes).await;
    assert_eq!(
        (write_refusal(&nodes[old]), write_refusal(&nodes[new])),
        (None, None),
        "there was room all the time"
    );
    nodes[new].serves().await;
    let term = nodes[new].leadership().term;
    // No node is healthier than the new leader now, so leadership does not move.
    others(&nodes, new)
        .into_iter()
        .for_each(|node| node.disk.has(RESERVE + RESERVE / 8));
    tokio::time::sleep(Duration::from_secs(1)).await;
    nodes[new].disk.has(RESERVE + RESERVE / 8);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(
        (nodes[new].leadership().term, nodes[new].leads()),
        (term, true)
    );
}

/// A nearly full follower cannot catch up from the log: its disk would fill before it reaches the
/// entries that free space.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nearly_full_follower_skips_entries_and_catches_up_by_snapshot() {
    let every = Duration::from_secs(3);
    let nodes = cluster(quorate_raft::Settings {
        retention_interval: every,
        ..settings()
    })
    .await;
    let lead = leader(&nodes).await;
    let full = (lead + 1) % 3;
    let full = &nodes[full];
    let lead = &nodes[lead];
    full.disk.has(RESERVE / 4);
    // Right after the election, a follower's log may still be empty.
    let last = |node: &Node| node.replica.log().last().map_or(0, |id| id.index);
    let began = Instant::now();
    while last(lead) < last(full) + 50 {
        assert!(began.elapsed() < every, "it gets entries");
        lead.serves().await;
    }
    assert_eq!(
        (write_refusal(lead), full.leadership().leader),
        (None, Some(lead.id))
    );
    let mark = last(lead);
    until("it has a snapshot", || {
        full.replica
            .log()
            .purged()
            .is_some_and(|id| id.index >= mark)
    })
    .await;
    lead.serves().await;
    full.disk.has(ROOMY);
    until("it has caught up", || last(full) == last(lead)).await;
    assert!(lead.leads());
}

/// The new leader sends the nearly full follower no entries, and so never learns where that
/// follower's log ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nearly_full_follower_also_gets_a_snapshot_from_a_new_leader() {
    let nodes = cluster(settings()).await;
    let old = leader(&nodes).await;
    let full = &nodes[(old + 1) % 3];
    let new = &nodes[(old + 2) % 3];
    let old = &nodes[old];
    full.disk.has(RESERVE / 4);
    let purged = || full.replica.log().purged().map_or(0, |id| id.index);
    let began = Instant::now();
    while purged() == 0 {
        assert!(
            began.elapsed() < Duration::from_secs(30),
            "the first leader sends no snapshot"
        );
        old.serves().await;
    }
    // The new leader may probe the full follower before it has the follower's disk report. Hang the
    // follower's disk so that such a probe gets no answer.
    full.disk.hang(true);
    old.replica
        .hand_over_to(new.id, Duration::from_secs(5))
        .await;
    new.serves().await;
    let mark = new.replica.last_index();
    tokio::time::sleep(Duration::from_millis(700)).await;
    full.disk.hang(false);
    until("it has another snapshot", || purged() >= mark).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_keeps_a_leader_when_all_disks_are_full() {
    let mut nodes = cluster(settings()).await;
    let old = leader(&nodes).await;
    // Fill the leader's disk last, or it would hand over while the others still have space.
    others(&nodes, old)
        .into_iter()
        .for_each(|node| node.disk.has(RESERVE / 4));
    until("it is refused", || write_refusal(&nodes[old]).is_some()).await;
    nodes[old].disk.has(RESERVE / 4);
    let term = nodes[old].leadership().term;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(
        (nodes[old].leadership().term, nodes[old].leads()),
        (term, true),
        "nobody is better off"
    );
    nodes.remove(old).kill().await;
    let killed = Instant::now();
    let new = leader(&nodes).await;
    assert!(
        killed.elapsed() < Duration::from_secs(8),
        "after {:?}",
        killed.elapsed()
    );
    nodes[new].serves().await; // operations that free space still commit
    nodes.iter().for_each(|node| node.disk.has(ROOMY));
    until("it is taken again", || write_refusal(&nodes[new]).is_none()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_wait_while_a_majority_of_disks_hangs_and_then_complete() {
    let nodes = cluster(settings()).await;
    let lead = leader(&nodes).await;
    let followers = others(&nodes, lead);
    followers.iter().for_each(|node| node.disk.hang(true));
    let mut open = Vec::new();
    for _ in 0..8 {
        open.push(nodes[lead].propose(100).await);
    }
    tokio::time::sleep(Duration::from_secs(3)).await;
    let mut answered = 0;
    for told in &mut open {
        answered += usize::from(matches!(told.try_recv(), Ok(Ok(()))));
    }
    assert_eq!(answered, 0, "nobody else has it on disk");
    assert_eq!(
        write_refusal(&nodes[lead]),
        None,
        "it is not room that is missing"
    );
    followers.iter().for_each(|node| node.disk.hang(false));
    until_some_leader_commits(&nodes).await;
}

/// Retries until any leader commits an entry. A leader that lost its quorum stops sending
/// heartbeats, so the followers may replace it once their disks work again.
async fn until_some_leader_commits(nodes: &[Node]) {
    for _ in 0..500 {
        if nodes[leader(nodes).await].commit(100).await.is_ok() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("no leader commits");
}

/// Heartbeat responses must not wait for a slow disk. If they did, a healthy cluster would report
/// `NO_QUORUM`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_with_slow_disks_count_for_quorum_until_they_stall() {
    let log_stall_after = Duration::from_secs(4);
    let nodes = cluster(quorate_raft::Settings {
        log_stall_after,
        ..settings()
    })
    .await;
    let lead = leader(&nodes).await;
    nodes[lead].serves().await;
    let followers = others(&nodes, lead);
    followers.iter().for_each(|node| node.disk.hang(true));
    let hung = Instant::now();
    // A sync in progress may still complete, so propose several entries to leave some pending.
    for _ in 0..5 {
        drop(nodes[lead].propose(100).await);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // Sleep for longer than the leader's lease. The lease then still holds only if the followers'
    // heartbeat responses have renewed it.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let reads = || nodes[lead].replica.read_barrier(Duration::from_millis(500));
    let mut read = 0;
    while read < 5 && hung.elapsed() < Duration::from_millis(3500) {
        read += usize::from(reads().await.is_ok());
    }
    assert_eq!(read, 5, "the followers are there");
    tokio::time::sleep_until(hung + log_stall_after).await;
    let mut refused = false;
    while !refused && hung.elapsed() < Duration::from_secs(20) {
        refused = reads().await.is_err();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(refused, "after {:?}", hung.elapsed());
    followers.iter().for_each(|node| node.disk.hang(false));
    until_some_leader_commits(&nodes).await;
}

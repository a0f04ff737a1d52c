//! Tests nodes that restart with an outdated, corrupt or missing log.

use std::fs;
use std::path::Path;

use crate::harness::{Cluster, orders, poll_until, s};

/// Guarantee P10: a follower that is behind the purged log gets a snapshot and ends up with the
/// same state.
#[test]
fn follower_behind_the_purged_log_catches_up_by_snapshot() {
    let mut cluster = Cluster::start(3, &["--log-bytes-max", "1MiB"]);
    cluster.quorate(&["queue", "create", "orders"]).ok();
    let some = cluster.file("some.jsonl", orders::file(200));
    cluster
        .quorate(&["publish", "orders", "--file", &some])
        .ok();
    cluster.await_convergence();
    let away = cluster.follower();
    let seen = cluster.replica(away).last;
    assert_eq!(cluster.node(away).stop(), 0, "SIGTERM is an orderly end");

    // Queued messages keep their log segments from being purged, but only until the log reaches a
    // size limit. Send enough other traffic to exceed that limit.
    let more = cluster.file("more.jsonl", orders::file(500));
    cluster
        .quorate(&["publish", "orders", "--file", &more])
        .ok();
    cluster
        .quorate(&["queue", "create", "passing", "--compression", "none"])
        .ok();
    let many = cluster.file("many.jsonl", orders::file(20_000));
    cluster
        .quorate(&["publish", "passing", "--file", &many])
        .ok();
    cluster
        .quorate(&["receive", "passing", "--count", "20000"])
        .ok();
    poll_until(
        "the others to purge what the absent node needs",
        s(60),
        || {
            let others = cluster.purged_indexes();
            (others.len() == 2 && others.iter().all(|(_, purged)| *purged > seen)).then_some(())
        },
    );

    cluster.restart(away);
    cluster.await_convergence();
    let name = &cluster.nodes()[away].name;
    let purged = cluster
        .purged_indexes()
        .into_iter()
        .find(|(of, _)| of == name)
        .expect("it is listed")
        .1;
    assert!(
        purged > seen,
        "its log begins after a snapshot, and not at {purged}: it had seen {seen}"
    );

    // The node is a full member again: with another node down, every write depends on it.
    let leader = cluster.leader();
    let other = (0..3)
        .find(|index| ![leader, away].contains(index))
        .expect("three nodes");
    cluster.kill(other);
    cluster.quorate(&["publish", "orders", "one more"]).ok();
    cluster.kill(leader);
    cluster.restart(other);
    poll_until("a leader after two deaths", s(30), || {
        (cluster.leader() != leader).then_some(())
    });
    let received = cluster
        .quorate(&["receive", "orders", "--count", "701", "--body"])
        .ok();
    let expected = orders::file(200) + &orders::file(500) + "one more\n";
    assert!(
        received.stdout == expected,
        "what was stored before and during the absence, in order"
    );
}

/// Guarantee P8: a node that lost its disk rejoins under a new id, because its votes and log are
/// gone. The other members are not disturbed.
#[test]
fn a_node_whose_directory_was_emptied_comes_back_as_a_new_member() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster.quorate(&["publish", "q", "before"]).ok();
    let lost = cluster.follower();
    assert_eq!(cluster.node(lost).stop(), 0);
    let dir = cluster.nodes()[lost].data_dir.clone();
    fs::remove_dir_all(&dir)
        .and_then(|()| fs::create_dir(&dir))
        .expect("the directory is emptied");
    let leader = cluster.leader();
    let term = cluster.replica(leader).term;

    cluster.restart(lost);
    let name = cluster.nodes()[lost].name.clone();
    poll_until(
        "a vote for the new member, and none for the old",
        s(30),
        || {
            let status = cluster.status();
            let of_name: Vec<_> = status
                .iter()
                .filter(|replica| replica.name == name)
                .collect();
            matches!(of_name[..], [new] if new.id == 4 && new.role == "follower").then_some(())
        },
    );
    assert_eq!(cluster.leader(), leader, "nobody was deposed");
    assert_eq!(
        cluster.replica(leader).term,
        term,
        "it made nobody campaign"
    );
    cluster.quorate(&["publish", "q", "after"]).ok();
    cluster.await_convergence();

    // The node has all the data: with another node down, it completes the majority.
    let other = (0..3)
        .find(|index| ![leader, lost].contains(index))
        .expect("three nodes");
    cluster.kill(other);
    let received = cluster
        .quorate(&["receive", "q", "--count", "2", "--body"])
        .ok();
    assert_eq!(received.stdout, "before\nafter\n");
}

/// A directory that kept its identity but lost its log is detected locally, without contacting any
/// peer.
#[test]
fn node_that_lost_its_raft_log_refuses_to_start_under_its_old_id() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let lost = cluster.follower();
    assert_eq!(cluster.node(lost).stop(), 0);
    let dir = cluster.nodes()[lost].data_dir.clone();
    fs::remove_dir_all(dir.join("log")).expect("the log is removed");
    let refused = cluster.node(lost).start_expecting_exit();
    refused.fails(1, &["lost its log", "must not vote", "new member"]);
    assert!(
        !dir.join("log").exists(),
        "it made no new log over the old identity"
    );
    cluster.quorate(&["publish", "q", "after"]).ok();

    // With `--rejoin`, the node moves its remaining files aside and rejoins as a new member.
    let flags = [cluster.nodes()[lost].flags(), &["--rejoin".to_owned()]].concat();
    cluster.node(lost).set_flags(flags);
    cluster.node(lost).start_expecting_exit().fails(
        1,
        &[
            "lost its log",
            "was moved to",
            "aside-1",
            "restart the node",
        ],
    );
    cluster.restart(lost);
    let name = cluster.nodes()[lost].name.clone();
    poll_until("a new id", s(30), || {
        let status = cluster.status();
        let ids: Vec<u64> = status
            .iter()
            .filter(|r| r.name == name)
            .map(|r| r.id)
            .collect();
        (ids == [4]).then_some(())
    });
    cluster.await_convergence();
    assert!(
        dir.join("aside-1/identity.a").exists(),
        "the evidence is kept"
    );
}

/// Guarantee P11: a leader that finds corruption while replicating its log exits with an error. No
/// follower receives corrupt bytes, and the other nodes have all the data.
#[test]
fn leader_with_a_corrupt_log_exits_without_data_loss() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let away = cluster.follower();
    assert_eq!(cluster.node(away).stop(), 0);
    for number in 0..20 {
        cluster
            .quorate(&["publish", "q", &format!("message number {number:02}")])
            .ok();
    }
    let leader = cluster.leader();
    let other = (0..3)
        .find(|index| ![leader, away].contains(index))
        .expect("three nodes");
    assert_eq!(cluster.node(other).stop(), 0);
    assert_eq!(cluster.node(leader).stop(), 0);
    let data = cluster.nodes()[leader].data_dir.join("log/segment-1");
    flip_bit(&data, b"message number 07");

    // The node with the longer log is elected, and must send the corrupt entry to the lagging one.
    cluster.node(leader).start();
    cluster.node(away).start();
    let ended = cluster.node(leader).wait_exit(s(60));
    ended.fails(1, &["is corrupt", "keep the directory", "--rejoin"]);

    cluster.node(other).start();
    cluster.quorate(&["publish", "q", "afterwards"]).ok();
    let received = cluster
        .quorate(&["receive", "q", "--count", "21", "--body"])
        .ok()
        .stdout;
    let expected: String = (0..20)
        .map(|number| format!("message number {number:02}\n"))
        .collect();
    assert_eq!(received, expected + "afterwards\n");
}

/// Changes one bit in every copy of `text` in a file.
fn flip_bit(file: &Path, text: &[u8]) {
    let mut bytes = fs::read(file).expect("a file of the node");
    let places: Vec<usize> = (0..bytes.len() - text.len())
        .filter(|at| bytes[*at..].starts_with(text))
        .collect();
    assert!(!places.is_empty(), "the log holds what was published");
    for place in places {
        bytes[place] ^= 1;
    }
    fs::write(file, bytes).expect("the file is damaged");
}

/// Guarantee P8: on SIGTERM, the leader hands over leadership before it exits.
#[test]
fn leader_transfers_leadership_on_shutdown() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let leader = cluster.leader();
    assert_eq!(cluster.node(leader).stop(), 0);
    cluster
        .quorate(&["publish", "q", "m", "--timeout", "2s"])
        .ok();
    assert_ne!(cluster.leader(), leader);
    cluster.restart(leader);
    cluster.await_convergence();
}

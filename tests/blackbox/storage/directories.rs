//! Tests the startup checks on data directories, addresses and bootstrap lists. Also tests a full
//! state database.

use std::fs;
use std::path::Path;

use crate::harness::{Cluster, Node, identity, orders, poll_until, s};

/// Starts a stopped node and asserts that it exits with code 1 and prints every string in
/// `expected`.
fn assert_start_fails(cluster: &mut Cluster, index: usize, expected: &[&str]) {
    let refused = cluster.node(index).start_expecting_exit();
    refused.fails(1, expected);
}

#[test]
fn data_directory_of_another_node_is_rejected() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    assert_eq!(cluster.node(0).stop(), 0);
    let dir = cluster.dir().to_owned();
    let mut other = Node::new("n7", &dir);
    other.data_dir.clone_from(&cluster.nodes()[0].data_dir);
    let refused = other.start_expecting_exit();
    refused.fails(1, &["belongs to node", "n1", "n7"]);
    cluster.restart(0);
    assert_eq!(cluster.stat("q", "length"), 0, "nothing was touched");
}

#[test]
fn a_log_of_another_cluster_is_refused() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster.quorate(&["publish", "q", "kept"]).ok();
    assert_eq!(cluster.node(0).stop(), 0);
    let mut foreign = Node::new("n1", &cluster.dir().join("elsewhere"));
    fs::create_dir(cluster.dir().join("elsewhere")).expect("a directory");
    let bootstrap = format!("n1={}", foreign.peer_addr);
    foreign.set_flags(vec!["--bootstrap".into(), bootstrap]);
    foreign.start();
    foreign.wait_ready();
    assert_eq!(foreign.stop(), 0);

    let ours = cluster.nodes()[0].data_dir.clone();
    for environment in ["log", "state-0"] {
        let aside = ours.join("kept-by-the-test");
        fs::rename(ours.join(environment), &aside).expect("ours steps aside");
        copy_dir(&foreign.data_dir.join(environment), &ours.join(environment));
        assert_start_fails(
            &mut cluster,
            0,
            &[
                environment,
                "was written by",
                "belongs to",
                "restore the correct files",
            ],
        );
        fs::remove_dir_all(ours.join(environment)).expect("the foreign one goes");
        fs::rename(&aside, ours.join(environment)).expect("ours comes back");
    }
    cluster.restart(0);
    assert_eq!(cluster.stat("q", "length"), 1, "nothing was touched");
}

/// A node started on another cluster's data directory is not admitted, even if its name matches.
#[test]
fn node_with_another_clusters_directory_cannot_join() {
    let mut other = Cluster::start(3, &[]);
    let stolen = tempfile::tempdir().expect("a temporary directory");
    assert_eq!(other.node(2).stop(), 0);
    copy_dir(&other.nodes()[2].data_dir, &stolen.path().join("n3"));
    drop(other);

    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let term = cluster.await_convergence()[0].term;
    let replaced = if cluster.leader() == 2 {
        assert_eq!(cluster.node(2).stop(), 0, "hand over first");
        cluster.restart(2);
        cluster.await_convergence()[0].term
    } else {
        term
    };
    assert_eq!(cluster.node(2).stop(), 0);
    let data_dir = cluster.nodes()[2].data_dir.clone();
    cluster.node(2).data_dir = stolen.path().join("n3");
    cluster.node(2).start();
    cluster.quorate(&["publish", "q", "m"]).ok();
    poll_until(
        "the others to hear of it and stay as they are",
        s(20),
        || {
            let status = cluster.status();
            let refused = status.iter().filter(|r| r.role == "unreachable").count() == 1;
            (refused && (cluster.node(2).has_printed("ready") || !cluster.node(2).is_running()))
                .then_some(())
        },
    );
    cluster.quorate(&["publish", "q", "m"]).ok();
    let status = cluster.status();
    assert!(
        status
            .iter()
            .all(|r| r.role == "unreachable" || r.term == replaced),
        "nobody voted: {status:#?}"
    );
    assert_eq!(cluster.stat("q", "length"), 2);

    if cluster.node(2).is_running() {
        cluster.kill(2);
    }
    cluster.node(2).data_dir = data_dir;
    cluster.restart(2);
    cluster.await_convergence();
}

#[test]
fn data_directory_in_a_newer_format_is_rejected_and_left_unmodified() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    assert_eq!(cluster.node(0).stop(), 0);
    let dir = cluster.nodes()[0].data_dir.clone();
    identity::claim_newer_format(&dir, 2);
    let before = fs::read(dir.join("identity.a")).expect("an identity");
    cluster.node(0).start_expecting_exit().fails(
        7,
        &["has format 2", "supports up to 1", "use a newer build"],
    );
    assert_eq!(
        fs::read(dir.join("identity.a")).expect("an identity"),
        before
    );
    identity::claim_newer_format(&dir, 1);
    cluster.restart(0);
    assert_eq!(cluster.stat("q", "length"), 0);
}

#[test]
fn corrupt_log_is_reported_instead_of_truncated() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    assert_eq!(cluster.node(0).stop(), 0);
    let log = cluster.nodes()[0].data_dir.join("log");
    let data = log.join("segment-1");
    let owner = log.join("owner");
    let whole = fs::read(&data).expect("a log");
    for damaged in [&whole[..whole.len().min(4096)], b"not a segment at all"] {
        fs::write(&data, damaged).expect("the log is damaged");
        assert_start_fails(
            &mut cluster,
            0,
            &["is corrupt", "Nothing was changed", "new member"],
        );
        assert_eq!(
            fs::read(&data).expect("a log"),
            damaged,
            "the evidence is kept"
        );
    }
    fs::write(&data, &whole).expect("the log is put back");
    let owner_bytes = fs::read(&owner).expect("whose log it is");
    fs::write(&owner, b"").expect("the log is emptied");
    assert_start_fails(&mut cluster, 0, &["lost its log", "must not vote"]);
    fs::write(&owner, &owner_bytes).expect("that is put back");
    cluster.restart(0);
    assert_eq!(cluster.stat("q", "length"), 0);
}

#[test]
fn directory_or_port_already_in_use_is_reported() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let dir = cluster.dir().to_owned();
    let mut second = Node::new("n1", &dir.join("second"));
    fs::create_dir(dir.join("second")).expect("a directory");
    second.data_dir.clone_from(&cluster.nodes()[0].data_dir);
    second.set_flags(cluster.nodes()[0].flags().to_vec());
    second
        .start_expecting_exit()
        .fails(1, &["in use by another process", "stop it"]);

    second.data_dir = dir.join("second").join("data");
    let free = (second.client_addr.clone(), second.peer_addr.clone());
    let taken = (
        cluster.nodes()[0].client_addr.clone(),
        cluster.nodes()[0].peer_addr.clone(),
    );
    for (client_addr, peer_addr, expected) in
        [(&taken.0, &free.1, &taken.0), (&free.0, &taken.1, &taken.1)]
    {
        second.client_addr.clone_from(client_addr);
        second.peer_addr.clone_from(peer_addr);
        second
            .start_expecting_exit()
            .fails(1, &["cannot listen on", expected, "choose another address"]);
    }
    assert!(cluster.node(0).is_running());
    assert_eq!(cluster.stat("q", "length"), 0);
}

#[test]
fn invalid_bootstrap_list_is_rejected() {
    let mut cluster = Cluster::prepare(1, &[]);
    let own = cluster.nodes()[0].peer_addr.clone();
    for (list, code, expected) in [
        ("n2=127.0.0.1:1".to_owned(), 2, "does not list this node"),
        ("n1".to_owned(), 2, "not name=host:port"),
        (format!("n1={own},n2=nowhere"), 2, "not name=host:port"),
        (
            format!("n1={own},n1=127.0.0.1:1"),
            1,
            "must not list any node twice",
        ),
    ] {
        cluster.node(0).set_flags(vec!["--bootstrap".into(), list]);
        cluster
            .node(0)
            .start_expecting_exit()
            .fails(code, &["bootstrap", expected]);
    }
    cluster.node(0).set_flags(Vec::new());
    cluster
        .node(0)
        .start_expecting_exit()
        .fails(2, &["--bootstrap"]);
    let dir = &cluster.nodes()[0].data_dir;
    let left = fs::read_dir(dir).map_or(0, Iterator::count);
    assert!(
        left <= 1,
        "no identity was made: {left} files besides the lock"
    );
}

/// When the database is full (`MDB_MAP_FULL`), publishes are rejected. The node stays up and
/// recovers once space is freed.
#[test]
fn full_state_database_rejects_publishes_without_crashing() {
    fill_and_drain(&orders::file(20_000));
}

/// Fills and drains the state database with large bodies. Each body takes two LMDB pages once it is
/// moved out of the log.
#[test]
fn state_database_full_of_large_bodies_can_be_drained() {
    fill_and_drain(&format!("{}\n", "b".repeat(4_100)).repeat(5_000));
}

fn fill_and_drain(lines: &str) {
    let mut cluster = Cluster::start(1, &["--map-bytes-max", "24MiB", "--log-bytes-max", "2MiB"]);
    cluster
        .quorate(&["queue", "create", "q", "--compression", "none"])
        .ok();
    let input = cluster.file("many.jsonl", lines);
    let mut stored = 0;
    poll_until("a publish that is refused for want of room", s(120), || {
        let publish = cluster.quorate(&[
            "publish",
            "q",
            "--file",
            &input,
            "-o",
            "json",
            "--timeout",
            "20s",
        ]);
        stored += publish.lines()[0]["published"].as_u64().expect("a figure");
        if publish.code == 0 {
            return None;
        }
        assert_eq!(publish.code, 1, "{}", publish.stderr);
        assert!(
            publish.stderr.contains("NO_SPACE") && publish.stderr.contains("\"action\":\"consume"),
            "{}",
            publish.stderr
        );
        Some(())
    });
    assert!(stored > 0, "there was room for something");
    assert!(cluster.node(0).is_running());
    let stat = cluster.stat("q", "length");
    assert!(stat >= stored, "{stat} stored, {stored} confirmed");

    cluster.kill(0);
    cluster.restart(0);
    assert_eq!(
        cluster.stat("q", "length"),
        stat,
        "a full map is no reason to crash at the next start"
    );

    let count = stat.to_string();
    cluster
        .command(&["receive", "q", "--count", &count, "--body"])
        .timeout(s(120))
        .run()
        .ok();
    poll_until("room again", s(60), || {
        (cluster.quorate(&["publish", "q", "again"]).code == 0).then_some(())
    });
    assert_eq!(cluster.stat("q", "length"), 1);
}

#[test]
fn leader_reports_and_outlives_a_follower_that_returns_with_an_old_disk() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let follower = cluster.follower();
    let current = cluster.node(follower).data_dir.clone();
    let old = cluster.dir().join("old");
    cluster.kill(follower);
    copy_dir(&current, &old);
    cluster.restart(follower);
    let leader = cluster.leader();
    cluster.quorate(&["publish", "q", "a"]).ok();
    cluster.await_convergence();
    cluster.kill(follower);
    fs::remove_dir_all(&current).expect("it is removed");
    fs::rename(&old, &current).expect("it is moved");
    cluster.node(follower).start();
    poll_until("the leader's report", s(30), || {
        let log = cluster.node(leader).log_tail();
        log.contains("its disk lost data").then_some(())
    });
    // Each read makes the leader send a heartbeat, and the follower answers with a log conflict.
    // The leader must survive those conflicts.
    for _ in 0..10 {
        assert_eq!(cluster.stat("q", "length"), 1);
    }
    assert!(cluster.node(leader).is_running());
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("a directory to copy") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("a kind").is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("a file is copied");
        }
    }
}

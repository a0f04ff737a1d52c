//! Tests leadership transfer, draining, rolling restarts and health probes.

use bytes::Bytes;
use serde_json::Value;

use crate::harness::{Cluster, poll_until, runtime, s};

/// The checks that `/readyz` reports as failing.
fn failing_readiness_checks(cluster: &Cluster, index: usize) -> Vec<String> {
    let (status, body) = cluster.nodes()[index].get("/readyz");
    let body: Value = serde_json::from_str(&body).expect("JSON");
    let failing = body["failing"].as_array().expect("a list").iter();
    let failing: Vec<String> = failing
        .map(|one| one.as_str().expect("a name").to_owned())
        .collect();
    assert_eq!(status == 200, failing.is_empty(), "{status} {failing:?}");
    failing
}

fn until_ready(cluster: &Cluster, index: usize) {
    poll_until("the node to be ready", s(20), || {
        failing_readiness_checks(cluster, index)
            .is_empty()
            .then_some(())
    });
}

#[test]
fn leadership_transfers_to_the_requested_node() {
    let cluster = Cluster::start(3, &[]);
    let name = |index: usize| cluster.nodes()[index].name.clone();
    let to = name(cluster.follower());
    let output = cluster.quorate(&["cluster", "transfer-leader", &to]).ok();
    assert_eq!(output.stdout.trim(), format!("{to} is the leader"));
    assert_eq!(name(cluster.leader()), to);
    cluster.quorate(&["cluster", "transfer-leader", &to]).ok(); // already the leader
    let other = cluster.json(&["cluster", "transfer-leader"])["leader"].clone();
    assert_eq!(Value::from(name(cluster.leader())), other);
    assert_ne!(other, Value::from(to));
    cluster
        .quorate(&["cluster", "transfer-leader", "n9"])
        .fails(1, &["UNKNOWN_MEMBER", "n9"]);
}

/// A drained node gives up leadership and reports that it is not ready. If all nodes are drained,
/// one still leads.
#[test]
fn drained_node_leads_only_if_no_other_node_can() {
    let mut cluster = Cluster::start(3, &[]);
    let drained = cluster.leader();
    let name = cluster.nodes()[drained].name.clone();
    cluster.quorate(&["cluster", "drain", &name]).ok();
    assert_ne!(cluster.leader(), drained);
    assert_eq!(failing_readiness_checks(&cluster, drained), ["not_drained"]);
    let status = cluster.quorate(&["cluster", "status"]).ok().stdout;
    assert!(status.contains("follower, drained"), "{status}");
    let leader = cluster.leader();
    cluster
        .quorate(&["cluster", "transfer-leader", &name])
        .fails(1, &["MEMBER_UNFIT", &name, "drained"]);
    cluster.kill(leader);
    assert_ne!(cluster.leader(), drained, "the third one leads");
    cluster.restart(leader);
    cluster.await_convergence();

    for node in 0..3 {
        let name = cluster.nodes()[node].name.clone();
        cluster.quorate(&["cluster", "drain", &name]).ok();
    }
    cluster.quorate(&["queue", "create", "q"]).ok();
    for node in 0..3 {
        let name = cluster.nodes()[node].name.clone();
        cluster.quorate(&["cluster", "undrain", &name]).ok();
        until_ready(&cluster, node);
    }
}

/// An isolated node becomes unready within a few election timeouts, but stays live.
#[test]
fn node_without_a_majority_is_live_but_not_ready() {
    let mut cluster = Cluster::start(3, &[]);
    let left = cluster.leader();
    cluster.quorate(&["health"]).ok();
    cluster
        .quorate(&["health", "--check", "quorum-critical"])
        .ok();
    let others = [0, 1, 2]
        .into_iter()
        .filter(|index| *index != left)
        .collect::<Vec<_>>();
    cluster.node(others[0]).freeze();
    let critical = cluster.quorate(&["health", "--check", "quorum-critical"]);
    critical.fails(1, &["2 of 3 voters reachable", "failure tolerance 0"]);
    cluster.quorate(&["health"]).ok();
    cluster.node(others[1]).freeze();
    poll_until("the last one to be unready", s(30), || {
        (!failing_readiness_checks(&cluster, left).is_empty()).then_some(())
    });
    assert_eq!(cluster.nodes()[left].get("/livez").0, 200);
    cluster
        .quorate(&["health", "--check", "quorum"])
        .fails(1, &["NO quorum", "1 of 3 voters"]);
    let status = cluster.quorate(&["cluster", "status"]);
    assert!(
        status.code == 4 && status.stdout.starts_with("NO quorum"),
        "{}: {}",
        status.code,
        status.stdout
    );
    let seen = cluster.quorate(&["health", "-o", "json"]);
    assert_eq!((seen.code, seen.json()["ok"].clone()), (1, false.into()));
    for other in others {
        cluster.node(other).thaw();
    }
    for node in 0..3 {
        until_ready(&cluster, node);
    }
    for check in ["ready", "disk", "clock", "lag", "parked"] {
        // Poll, because a node that was just resumed may still start an election.
        poll_until(check, s(30), || {
            (cluster.quorate(&["health", "--check", check]).code == 0).then_some(())
        });
    }
}

/// Restarts each node once the previous one is ready, as a rolling update does. A concurrent
/// producer must see no error. The simulator's `failover` drill bounds the pause.
#[test]
fn rolling_restart_causes_no_client_errors() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let client = cluster.client(s(30));
    let publishing = runtime();
    let (enough, stopped) = tokio::sync::watch::channel(false);
    let work = publishing.spawn(async move {
        let producer = client
            .raw_queue("q")
            .producer()
            .open()
            .await
            .expect("a session");
        let mut count = 0;
        while !*stopped.borrow() {
            producer
                .send(Bytes::from_static(b"m"))
                .await
                .expect("room")
                .await
                .expect("a receipt");
            count += 1;
        }
        count
    });
    for node in 0..3 {
        assert_eq!(cluster.node(node).stop(), 0, "an orderly end");
        cluster.restart(node);
        until_ready(&cluster, node);
    }
    enough.send_replace(true);
    let count = publishing.block_on(work).expect("no error");
    assert_eq!(cluster.stat("q", "length"), count);
}

/// All pods of a StatefulSet share one bootstrap list, and a pod that is not in the list joins the
/// cluster instead. On a scale-down, the nodes with the highest ordinals leave the cluster before
/// their pods are deleted.
#[test]
fn cluster_formed_from_identical_pods_shrinks_by_removing_the_highest_ordinals() {
    let mut cluster = Cluster::prepare(0, &[]);
    let pods: Vec<usize> = (0..5)
        .map(|pod| cluster.add(&format!("set-{pod}")))
        .collect();
    let first: Vec<String> = cluster.nodes()[..3]
        .iter()
        .map(|node| format!("{}={}", node.name, node.peer_addr))
        .collect();
    let seeds: Vec<String> = cluster.nodes()[..3]
        .iter()
        .map(|node| node.peer_addr.clone())
        .collect();
    let common = [
        "--bootstrap".to_owned(),
        first.join(","),
        "--join".to_owned(),
        seeds.join(","),
        "--voters-max=0".to_owned(),
    ];
    for &pod in &pods {
        let advertised = cluster.nodes()[pod]
            .client_addr
            .replace("127.0.0.1", "localhost");
        let own = ["--advertise-client-addr".to_owned(), advertised];
        cluster.node(pod).set_flags([&common[..], &own].concat());
        cluster.node(pod).start();
    }
    for &pod in &pods {
        cluster.node(pod).wait_ready();
        until_ready(&cluster, pod);
    }
    let voters = || {
        cluster
            .status()
            .iter()
            .filter(|replica| replica.role != "learner")
            .count()
    };
    poll_until("five voters", s(30), || (voters() == 5).then_some(()));
    let seen = cluster
        .quorate(&["cluster", "status", "-o", "json"])
        .ok()
        .lines();
    assert!(seen.iter().all(|one| {
        one["client_addr"]
            .as_str()
            .is_some_and(|a| a.starts_with("localhost:"))
    }));
    let output = cluster
        .quorate(&["cluster", "shrink", "--to", "3"])
        .ok()
        .stdout;
    assert_eq!(
        output,
        "set-4 was removed from the cluster\nset-3 was removed from the cluster\n"
    );
    let output = cluster
        .quorate(&["cluster", "shrink", "--to", "3"])
        .ok()
        .stdout;
    assert_eq!(output.trim(), "no members to remove");
    let status = cluster.quorate(&["cluster", "status"]).ok().stdout;
    assert!(
        status.starts_with("quorum: 3 of 3 voters reachable, leader set-"),
        "{status}"
    );
}

/// SIGHUP reloads the log levels.
#[test]
fn log_level_can_change_at_runtime() {
    let mut cluster = Cluster::prepare(1, &[]);
    let file = cluster.file("quorate.toml", "log = \"error\"\nlog-format = \"json\"\n");
    let flags = [cluster.nodes()[0].flags(), &["--config".into(), file]].concat();
    cluster.node(0).set_flags(flags);
    cluster.restart(0);
    cluster.file("quorate.toml", "log = \"info\"\n");
    cluster.node(0).send_sighup();
    let output = poll_until("a word on the new levels", s(10), || {
        let output = cluster.nodes()[0].log_tail();
        output.contains("SIGHUP").then_some(output)
    });
    let line = output
        .lines()
        .find(|line| line.contains("SIGHUP"))
        .expect("the line");
    let line: Value = serde_json::from_str(line).expect("JSON, as before");
    assert_eq!(line["level"], "INFO");
    assert!(
        !output.contains("waiting for the other --bootstrap nodes"),
        "that was not logged: {output}"
    );
}

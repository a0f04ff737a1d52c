//! Tests members that restart with new addresses.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::harness::{Cluster, Command, poll_until, s};

/// Waits until every node reports the current client address of every member.
fn until_addresses_propagate(cluster: &Cluster) {
    let places = |addr: &str, key: &str| {
        let status = Command::new(
            addr,
            &["cluster", "status", "-o", "json", "--timeout", "5s"],
        )
        .run();
        let lines = if status.code == 0 {
            status.lines()
        } else {
            Vec::new()
        };
        let text = |line: &Value| line[key].as_str().unwrap_or_default().to_owned();
        lines.iter().map(text).collect::<BTreeSet<_>>()
    };
    let now: BTreeSet<String> = cluster
        .nodes()
        .iter()
        .map(|node| node.client_addr.clone())
        .collect();
    for node in cluster.nodes() {
        let asked = format!("http://{}", node.client_addr);
        poll_until(&format!("{} to know {now:?}", node.name), s(30), || {
            (places(&asked, "client_addr") == now).then_some(())
        });
    }
}

#[test]
fn members_change_address_one_by_one_and_all_at_once() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster.quorate(&["publish", "q", "one"]).ok();

    // The moved node's bootstrap list still has its old address, as do the other nodes' lists.
    let moved = cluster.leader();
    assert_eq!(cluster.node(moved).stop(), 0);
    cluster.node(moved).relocate();
    cluster.restart(moved);
    until_addresses_propagate(&cluster);
    cluster.await_convergence();
    cluster.quorate(&["publish", "q", "two"]).ok();

    // All nodes move at once, so every stored address is stale. One seed is enough to find the
    // rest.
    (0..3).for_each(|node| assert_eq!(cluster.node(node).stop(), 0));
    (0..3).for_each(|node| cluster.node(node).relocate());
    let meeting_place = vec!["--join".to_owned(), cluster.nodes()[1].peer_addr.clone()];
    for node in 0..3 {
        cluster.node(node).set_flags(meeting_place.clone());
        cluster.node(node).start();
    }
    (0..3).for_each(|node| cluster.node(node).wait_ready());
    until_addresses_propagate(&cluster);
    cluster.quorate(&["publish", "q", "three"]).ok();
    cluster.await_convergence();

    // The new addresses are now stored in the membership, so no flags are needed.
    cluster.kill_all();
    (0..3).for_each(|node| cluster.node(node).set_flags(Vec::new()));
    (0..3).for_each(|node| cluster.node(node).start());
    (0..3).for_each(|node| cluster.node(node).wait_ready());
    let received = cluster
        .quorate(&["receive", "q", "--count", "3", "--body"])
        .ok();
    assert_eq!(received.stdout, "one\ntwo\nthree\n");
}

/// The client address can change on its own, for example when a load balancer is replaced.
#[test]
fn new_client_address_is_advertised_after_restart() {
    let mut cluster = Cluster::start(3, &[]);
    let node = cluster.follower();
    let advertised = cluster.nodes()[node]
        .client_addr
        .replace("127.0.0.1", "localhost");
    let flags = [
        cluster.nodes()[node].flags(),
        &["--advertise-client-addr".into(), advertised.clone()],
    ]
    .concat();
    cluster.node(node).set_flags(flags);
    assert_eq!(cluster.node(node).stop(), 0);
    cluster.restart(node);
    poll_until("the new address", s(30), || {
        let status = cluster.quorate(&["cluster", "status", "-o", "json"]).ok();
        status
            .lines()
            .iter()
            .any(|line| line["client_addr"] == advertised.as_str())
            .then_some(())
    });
}

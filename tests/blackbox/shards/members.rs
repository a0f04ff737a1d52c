//! Tests that shard 0 keeps its number of voters.

use super::{add_node, create_in_data_shard, run};
use crate::harness::{Cluster, Load, Node, poll_until, s};

/// Waits until shard 0 has this many members, which all vote and answer, and returns their names.
fn await_voters(cluster: &Cluster, count: u64) -> Vec<String> {
    poll_until("the voters", s(120), || {
        let first = run(cluster, "shard list -o json")
            .lines()
            .into_iter()
            .next()?;
        let names: Vec<String> = serde_json::from_value(first["nodes"].clone()).ok()?;
        let is_settled = first["tolerance"] == count / 2 && first["state"] == "active";
        (is_settled && names.len() as u64 == count).then_some(names)
    })
}

#[test]
fn new_cluster_keeps_three_voters_and_replaces_a_lost_one() {
    let mut cluster = Cluster::start(3, &["--replace-after", "5s"]);
    add_node(&mut cluster, &[]);
    assert_eq!(await_voters(&cluster, 3), ["n1", "n2", "n3"]);
    let shard = create_in_data_shard(&cluster, "shop");
    let load = Load::start(&cluster, &cluster.endpoints());
    cluster.kill(2);
    poll_until("the successor", s(120), || {
        (await_voters(&cluster, 3) == ["n1", "n2", "n4"]).then_some(())
    });

    cluster.restart(2);
    poll_until("the former member is a data node", s(60), || {
        let has_rejoined = cluster.nodes()[2]
            .log_tail()
            .contains("joins as a data node");
        (has_rejoined && cluster.nodes()[2].get("/readyz").0 == 200).then_some(())
    });
    assert!(!cluster.nodes()[2].data_dir.join("log").exists());
    run(&cluster, "cluster rebalance --wait").ok();
    run(&cluster, "cluster remove n1").ok();
    assert_eq!(await_voters(&cluster, 3), ["n2", "n3", "n4"]);
    assert!(super::has_replica(&cluster, 2, shard));
    cluster.node(0).wait_exit(s(30)).fails(8, &["was removed"]);
    cluster.forget(0);
    load.verify(&cluster);
}

#[test]
fn bootstrap_list_of_four_gives_three_voters_and_a_data_node() {
    let cluster = Cluster::start(4, &[]);
    assert_eq!(await_voters(&cluster, 3), ["n1", "n2", "n3"]);
    assert_eq!(
        run(&cluster, "cluster voters -o json").ok().json()["voters"],
        3
    );
}

#[test]
fn cluster_without_a_number_of_voters_changes_only_when_asked() {
    let mut cluster = Cluster::start(4, &["--voters-max", "0"]);
    add_node(&mut cluster, &[]);
    assert!(run(&cluster, "cluster voters -o json").ok().json()["voters"].is_null());
    await_voters(&cluster, 5);
    for count in [3, 5] {
        run(&cluster, &format!("cluster voters {count}")).ok();
        run(&cluster, "cluster rebalance --wait").ok();
        await_voters(&cluster, count);
    }
}

/// Waits until these are the voters, and every node is ready.
fn await_members(cluster: &Cluster, voters: &[&str]) {
    poll_until("the members", s(120), || {
        let is_ready = |node: &Node| node.get("/readyz").0 == 200;
        let are_voters = await_voters(cluster, voters.len() as u64) == voters;
        (are_voters && cluster.nodes().iter().all(is_ready)).then_some(())
    });
}

#[test]
fn replaced_founder_finds_the_members_at_every_start() {
    let mut cluster = Cluster::start(1, &["--replace-after", "5s"]);
    for _ in 0..3 {
        add_node(&mut cluster, &["--replace-after", "5s"]);
    }
    await_members(&cluster, &["n1", "n2", "n3"]);
    cluster.kill(0);
    poll_until("the successor", s(120), || {
        (await_voters(&cluster, 3) == ["n2", "n3", "n4"]).then_some(())
    });
    cluster.restart(0);
    poll_until("the founder is a data node", s(60), || {
        let log = cluster.nodes()[0].log_tail();
        log.contains("joins as a data node").then_some(())
    });
    await_members(&cluster, &["n2", "n3", "n4"]);
    cluster.kill(0);
    cluster.restart(0);
    await_members(&cluster, &["n2", "n3", "n4"]);

    let index = cluster.add("n5");
    let only_a_data_node = vec!["--join".into(), cluster.nodes()[0].peer_addr.clone()];
    cluster.node(index).set_flags(only_a_data_node);
    cluster.restart(index);
    await_members(&cluster, &["n2", "n3", "n4"]);
}

/// Adds a data node that sends its status reports, but that no other node can connect to.
fn add_unreachable(cluster: &mut Cluster, flags: &[&str]) {
    add_node(cluster, flags);
    let index = cluster.nodes().len() - 1;
    let closed = Node::new("unused", cluster.dir()).peer_addr.clone();
    let advertise = ["--advertise-peer-addr".to_owned(), closed];
    let flags = [cluster.nodes()[index].flags(), &advertise].concat();
    cluster.kill(index);
    cluster.node(index).set_flags(flags);
    cluster.restart(index);
}

#[test]
#[ignore = "full tier: waits for two replacements"]
fn unreachable_successor_is_passed_over() {
    let flags = ["--replace-after", "5s"];
    let mut cluster = Cluster::start(3, &flags);
    add_unreachable(&mut cluster, &flags);
    add_node(&mut cluster, &flags);
    cluster.kill(2);
    poll_until("the successor", s(120), || {
        (await_voters(&cluster, 3) == ["n1", "n2", "n5"]).then_some(())
    });
}

#[test]
#[ignore = "full tier: waits for a replacement and its withdrawal"]
fn member_that_returns_after_its_successor_has_failed_stays() {
    let flags = ["--replace-after", "5s"];
    let mut cluster = Cluster::start(3, &flags);
    add_unreachable(&mut cluster, &flags);
    cluster.kill(2);
    poll_until("the replacement", s(60), || {
        let listed = run(&cluster, "shard list").stdout;
        listed.contains("moving: n3 to n4").then_some(())
    });
    cluster.kill(3);
    cluster.forget(3);
    cluster.restart(2);
    run(&cluster, "cluster remove n4").ok();
    run(&cluster, "cluster rebalance --wait").ok();
    await_members(&cluster, &["n1", "n2", "n3"]);
}

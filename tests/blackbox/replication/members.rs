//! Tests adding and removing members of a running cluster.

use crate::harness::{Cluster, Node, poll_until, s};

fn member_ids(cluster: &Cluster) -> Vec<(String, u64)> {
    let mut ids: Vec<_> = cluster
        .status()
        .into_iter()
        .map(|replica| (replica.name, replica.id))
        .collect();
    ids.sort();
    ids
}

fn until_members(cluster: &Cluster, expected: &[(&str, u64)]) {
    let expected: Vec<_> = expected
        .iter()
        .map(|(name, id)| ((*name).to_owned(), *id))
        .collect();
    poll_until(
        &format!("the members {expected:?}, all with a vote"),
        s(30),
        || {
            let votes = cluster
                .status()
                .iter()
                .all(|replica| replica.role != "learner");
            (votes && member_ids(cluster) == expected).then_some(())
        },
    );
}

/// Guarantee P8: member ids are never reused, a removed node learns of its removal, and no data is
/// lost.
#[test]
fn removed_leader_rejoins_with_a_new_node_id_after_its_data_is_wiped() {
    let mut cluster = Cluster::start(3, &["--voters-max", "0"]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster.quorate(&["publish", "q", "one"]).ok();
    let fourth = cluster.add("n4");
    cluster.restart(fourth);
    until_members(&cluster, &[("n1", 1), ("n2", 2), ("n3", 3), ("n4", 4)]);

    let leader = cluster.leader();
    let gone = cluster.nodes()[leader].name.clone();
    let output = cluster.quorate(&["cluster", "remove", &gone]).ok();
    assert_eq!(
        output.stdout.trim(),
        format!("{gone} was removed from the cluster")
    );
    let ended = cluster.node(leader).wait_exit(s(30));
    ended.fails(
        8,
        &[
            "was removed from the cluster",
            "empty data directory",
            "--join",
        ],
    );
    cluster
        .quorate(&["cluster", "remove", &gone])
        .fails(1, &["UNKNOWN_MEMBER", &gone]);
    let removed = cluster.forget(leader);
    cluster.quorate(&["publish", "q", "two"]).ok();
    cluster.await_convergence();

    // With its old data, the node is rejected again after a restart.
    let mut removed = removed;
    removed.start();
    removed
        .wait_exit(s(30))
        .fails(8, &["was removed from the cluster"]);
    drop(removed);
    let back = cluster.add(&gone);
    std::fs::remove_dir_all(&cluster.nodes()[back].data_dir).expect("the directory is emptied");
    cluster.restart(back);
    poll_until("a new id for an old name", s(30), || {
        member_ids(&cluster)
            .contains(&(gone.clone(), 5))
            .then_some(())
    });
    cluster.await_convergence();
    let received = cluster
        .quorate(&["receive", "q", "--count", "2", "--body"])
        .ok();
    assert_eq!(received.stdout, "one\ntwo\n");
}

/// Guarantee P11: a removal is rejected if it would stop the cluster or names an unknown member.
#[test]
fn a_removal_that_would_cost_the_quorum_is_refused() {
    let mut cluster = Cluster::start(3, &[]);
    cluster
        .quorate(&["cluster", "remove", "n9"])
        .fails(1, &["UNKNOWN_MEMBER", "n9", "cluster status"]);
    let down = cluster.follower();
    cluster.kill(down);
    let leader = cluster.leader();
    let other = (0..3)
        .find(|index| ![leader, down].contains(index))
        .expect("three nodes");
    let name = |index: usize| cluster.nodes()[index].name.clone();
    let other = name(other);
    let down = name(down);
    let refused = cluster.quorate(&["cluster", "remove", &other]);
    refused.fails(
        1,
        &[
            "QUORUM_AT_RISK",
            "only 1 of the 2 other voters can be reached",
        ],
    );
    cluster.quorate(&["cluster", "remove", &down]).ok();
    assert_eq!(cluster.status().len(), 2);
    cluster.quorate(&["queue", "create", "q"]).ok();

    drop(cluster);
    let alone = Cluster::start(1, &[]);
    alone
        .quorate(&["cluster", "remove", "n1"])
        .fails(1, &["QUORUM_AT_RISK", "only voting member"]);
}

/// A name is unique: another node cannot join under it while its owner is running.
#[test]
fn duplicate_node_name_is_rejected() {
    let cluster = Cluster::start(3, &[]);
    let dir = cluster.dir().join("elsewhere");
    std::fs::create_dir(&dir).expect("a directory");
    let mut second = Node::new("n2", &dir);
    second.set_flags(vec!["--join".into(), cluster.nodes()[0].peer_addr.clone()]);
    second.start_expecting_exit().fails(
        1,
        &[
            "n2 is already in use by a running member (id 2)",
            "choose a different name",
        ],
    );
    assert_eq!(member_ids(&cluster).len(), 3);

    let mut hidden = Node::new("n7", &dir);
    hidden.peer_addr = "0.0.0.0:7999".into();
    hidden.set_flags(vec!["--join".into(), cluster.nodes()[0].peer_addr.clone()]);
    hidden
        .start_expecting_exit()
        .fails(2, &["peer-addr", "wildcard"]);
}

/// After a member is removed, Kubernetes restarts its container in the same pod, and that node must
/// not rejoin. A new pod may rejoin, whatever is on its volume.
#[test]
fn removed_member_can_rejoin_only_after_its_pod_is_recreated() {
    let mut cluster = Cluster::start(3, &["--voters-max", "0"]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let fourth = cluster.add("n4");
    let pod = |uid: &str| vec![("QUORATE_POD_UID".to_owned(), uid.to_owned())];
    cluster.node(fourth).set_env(pod("a"));
    cluster.restart(fourth);
    until_members(&cluster, &[("n1", 1), ("n2", 2), ("n3", 3), ("n4", 4)]);
    let ready = |cluster: &Cluster| cluster.nodes()[fourth].get("/readyz").0 == 200;
    poll_until("the new member to be ready", s(30), || {
        ready(&cluster).then_some(())
    });
    cluster.quorate(&["cluster", "remove", "n4"]).ok();
    for _ in 0..2 {
        let ended = cluster.node(fourth).wait_exit(s(30));
        ended.fails(8, &["was removed from the cluster", "delete its pod"]);
        cluster.node(fourth).start();
    }
    cluster.node(fourth).wait_exit(s(30));
    cluster.node(fourth).set_env(pod("b"));
    cluster.node(fourth).start();
    let ended = cluster.node(fourth).wait_exit(s(30));
    ended.fails(1, &["was removed from the cluster", "restart the node"]);
    cluster.restart(fourth);
    until_members(&cluster, &[("n1", 1), ("n2", 2), ("n3", 3), ("n4", 5)]);
    cluster.await_convergence();
}

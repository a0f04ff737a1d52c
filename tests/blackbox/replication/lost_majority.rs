//! Tests recovery from one surviving node after the majority is permanently lost.

use std::assert_matches;

use bytes::Bytes;
use quorate_client::Error;
use serde_json::json;

use crate::harness::{Cluster, poll_until, runtime, s};

/// Guarantee P14: a command recovers the cluster, the possible data loss is reported, and new
/// members can join.
#[test]
fn surviving_node_recovers_the_cluster_and_accepts_new_members() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster.quorate(&["publish", "q", "one"]).ok();
    cluster.await_convergence();
    let left = cluster.follower();
    let lost: Vec<usize> = (0..3).filter(|index| *index != left).collect();
    let name = cluster.nodes()[left].name.clone();
    let apply = ["cluster", "recover", "apply", &name];
    cluster
        .quorate(&apply)
        .fails(1, &["MEMBER_UNFIT", "3 of 3 voters are reachable"]);
    lost.iter().for_each(|index| cluster.kill(*index));

    let plan = cluster.quorate(&["cluster", "recover", "plan"]).ok().stdout;
    assert!(
        plan.contains(&format!("quorate cluster recover apply {name}")),
        "{plan}"
    );
    let other = cluster.nodes()[lost[0]].name.clone();
    cluster
        .quorate(&["cluster", "recover", "apply", &other])
        .fails(1, &["MEMBER_UNFIT", "is unreachable"]);
    assert_eq!(cluster.json(&apply), json!({ "recovers": name }));
    cluster.quorate(&["publish", "q", "two"]).ok();
    assert_eq!(
        cluster.json(&apply),
        json!({ "recovers": name }),
        "a repeat has no effect"
    );
    let metrics = cluster.nodes()[left].get("/metrics").1;
    assert!(
        metrics.contains("quorate_data_loss_epoch{shard=\"0\"} 1.0\n"),
        "{metrics}"
    );
    let status = cluster.quorate(&["cluster", "status"]).ok().stdout;
    assert!(
        status.contains("1 of 1 voters reachable")
            && status.contains("may have been lost: the cluster was recovered or restored once"),
        "{status}"
    );
    let audit = cluster.quorate(&["audit"]).ok().stdout;
    assert!(
        audit.contains("recover-cluster") && audit.contains(&name),
        "{audit}"
    );

    // The lost nodes are rejected if they return with their old data. They can join with an empty
    // directory.
    for index in lost {
        cluster.node(index).start();
        cluster
            .node(index)
            .wait_exit(s(30))
            .fails(8, &["was removed from the cluster"]);
        std::fs::remove_dir_all(&cluster.nodes()[index].data_dir)
            .expect("the directory is emptied");
        cluster.restart(index);
    }
    poll_until("three members with a vote", s(30), || {
        let status = cluster.status();
        (status.len() == 3 && status.iter().all(|replica| replica.role != "learner")).then_some(())
    });
    let received = cluster
        .quorate(&["receive", "q", "--count", "2", "--body"])
        .ok();
    assert_eq!(received.stdout, "one\ntwo\n");
    cluster.await_convergence();
}

/// Guarantee P14: a producer must learn that its confirmed messages were lost.
#[test]
fn producer_gets_an_error_when_forced_recovery_loses_its_confirmed_messages() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let client = cluster.client(s(30));
    runtime().block_on(async {
        let producer = client
            .raw_queue("q")
            .producer()
            .open()
            .await
            .expect("a session");
        let publish =
            async |body: &'static str| producer.send(Bytes::from(body)).await.expect("room").await;
        publish("kept").await.expect("a receipt");
        cluster.await_convergence();
        let left = cluster.follower();
        cluster.kill(left);
        for _ in 0..3 {
            publish("lost").await.expect("a receipt of the other two");
        }
        (0..3)
            .filter(|index| *index != left)
            .for_each(|index| cluster.kill(index));
        cluster.node(left).start();
        let name = cluster.nodes()[left].name.clone();
        let recover = || {
            cluster
                .quorate(&["cluster", "recover", "apply", &name])
                .code
                == 0
        };
        poll_until("one goes on", s(20), || recover().then_some(()));
        let refused = publish("not stored")
            .await
            .expect_err("the session has lost messages");
        assert_matches!(refused, Error::Lost { count: 3 }, "{refused}");
    });
    let read = cluster.quorate(&["read", "q", "--body"]).ok().stdout;
    assert_eq!(read, "kept\n");
    let position = &cluster.json(&["publish", "q", "next"])["first_position"];
    assert!(
        position.as_u64() > Some(1_000_000_000_000),
        "none that a lost message had: {position}"
    );
}

#[test]
fn healthy_single_node_is_not_recovered() {
    let cluster = Cluster::start(1, &[]);
    cluster
        .quorate(&["cluster", "recover", "apply", "n1"])
        .fails(1, &["MEMBER_UNFIT", "1 of 1 voters"]);
}

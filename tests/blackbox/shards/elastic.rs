//! Tests adding, removing and losing nodes under load.

use super::{add_node, assigned_nodes, create_in_data_shard, has_replica, run, shards, start};
use crate::harness::{Cluster, Load, poll_until, s};

/// The numbers of replicas and of leaders on each node, shard 0 included.
fn replica_and_leader_counts(cluster: &Cluster) -> [Vec<usize>; 2] {
    let all = shards(cluster);
    let holds = |name: &str| {
        all.iter()
            .filter(|it| {
                it["nodes"]
                    .as_array()
                    .is_some_and(|all| all.contains(&name.into()))
            })
            .count()
    };
    let leads = |name: &str| all.iter().filter(|it| it["leader"] == name).count();
    let names = || cluster.nodes().iter().map(|node| node.name.as_str());
    [names().map(holds).collect(), names().map(leads).collect()]
}

fn assert_balanced(cluster: &Cluster) {
    poll_until("counts within one", s(120), || {
        run(cluster, "cluster rebalance --wait").ok();
        let is_even = |counts: &Vec<usize>| {
            counts
                .iter()
                .all(|one| counts.iter().all(|other| one.abs_diff(*other) <= 1))
        };
        replica_and_leader_counts(cluster)
            .iter()
            .all(is_even)
            .then_some(())
    });
}

fn grow_and_shrink(shards: u64) {
    let mut cluster = start(0, &[]);
    (1..=shards)
        .for_each(|nth| assert_eq!(create_in_data_shard(&cluster, &format!("team{nth}")), nth));
    cluster.use_namespace("team1");
    let load = Load::start(&cluster, &cluster.endpoints());
    let mut gaps = vec![load.measure_gap(|| {
        (0..3).for_each(|_| drop(add_node(&mut cluster, &[])));
        assert_balanced(&cluster);
    })];
    for index in (3..6).rev() {
        gaps.push(
            load.measure_gap(|| {
                drop(run(&cluster, &format!("cluster remove n{}", index + 1)).ok())
            }),
        );
        cluster
            .node(index)
            .wait_exit(s(30))
            .fails(8, &["was removed from the cluster"]);
        cluster.forget(index);
    }
    assert_balanced(&cluster);
    println!("longest gaps: {gaps:?}");
    load.verify(&cluster);
}

#[test]
fn cluster_grows_from_three_to_six_nodes_and_shrinks_back_under_load() {
    grow_and_shrink(4);
}

#[test]
#[ignore = "full tier: 39 replicas"]
fn cluster_with_twelve_shards_grows_from_three_to_six_nodes_and_shrinks_back_under_load() {
    grow_and_shrink(12);
}

#[test]
fn lost_node_is_replaced_automatically_and_deletes_its_old_replica_when_it_returns() {
    let mut cluster = start(2, &["--replace-after", "5s"]);
    let shard = create_in_data_shard(&cluster, "shop");
    run(&cluster, "cluster rebalance --pause").ok();
    run(&cluster, "publish q kept --namespace shop").ok();
    let lost = assigned_nodes(&cluster, shard).pop().expect("a host");
    cluster.kill(lost);
    poll_until("three other replicas", s(60), || {
        let now = &shards(&cluster)[1];
        (!assigned_nodes(&cluster, shard).contains(&lost)
            && now["state"] == "active"
            && now["tolerance"] == 1)
            .then_some(())
    });
    let metrics = cluster
        .nodes()
        .iter()
        .enumerate()
        .filter(|(index, _)| *index != lost);
    let metrics: String = metrics.map(|(_, node)| node.get("/metrics").1).collect();
    assert!(
        metrics.contains("quorate_nodes{state=\"down\"} 1.0\n"),
        "{metrics}"
    );
    assert!(
        metrics.contains("quorate_queue_length{shard=\"1\",queue_namespace=\"shop\""),
        "{metrics}"
    );
    cluster.restart(lost);
    poll_until("the old replica is deleted", s(30), || {
        (!has_replica(&cluster, lost, shard)).then_some(())
    });
    assert_eq!(
        run(&cluster, "receive q --count 1 --body --namespace shop")
            .ok()
            .stdout,
        "kept\n"
    );
}

#[test]
fn voter_of_a_shard_without_quorum_is_neither_replaced_nor_removed() {
    let mut cluster = start(2, &["--replace-after", "5s"]);
    super::pin_shard(&cluster, create_in_data_shard(&cluster, "shop"), [2, 3, 4]);
    run(&cluster, "cluster transfer-leader n1 --shard 1")
        .fails(1, &["n1 has no replica of shard 1"]);
    poll_until("n3 leads", s(30), || {
        (run(&cluster, "cluster transfer-leader n3 --shard 1").code == 0).then_some(())
    });
    [3, 4].into_iter().for_each(|index| cluster.kill(index));
    let client = cluster.client(s(10));
    let runtime = crate::harness::runtime();
    // Wait until the leader of shard 0 has noticed that the data shard lost its quorum. Before
    // that, it may legitimately start to move a replica.
    poll_until("the shard has no quorum", s(30), || {
        let layout = runtime.block_on(client.cluster().layout()).ok()?;
        layout
            .shards
            .iter()
            .all(|shard| shard.id == 0 || shard.tolerance < 0)
            .then_some(())
    });
    std::thread::sleep(s(6)); // past --replace-after
    let refused = runtime
        .block_on(client.cluster().remove("n5"))
        .expect_err("shard 1 needs it");
    assert!(
        refused.to_string().contains("may still need it"),
        "{refused}"
    );
    assert_eq!(
        (
            assigned_nodes(&cluster, 1),
            run(&cluster, "cluster status").code
        ),
        (vec![2, 3, 4], 4)
    );
    cluster.restart(4);
    run(&cluster, "publish q x --namespace shop").ok();
}

#[test]
fn rejoin_flag_replaces_only_the_damaged_shard_replica() {
    let mut cluster = Cluster::start(3, &[]);
    let shard = create_in_data_shard(&cluster, "shop");
    let other = create_in_data_shard(&cluster, "bank");
    let dir = cluster.nodes()[2].data_dir.clone();
    cluster.kill(2);
    std::fs::remove_dir_all(dir.join(format!("shards/{shard}/log"))).expect("the log is removed");
    cluster
        .node(2)
        .start_expecting_exit()
        .fails(1, &[&format!("shards/{shard}")]);
    cluster.set_flags(&["--rejoin"]);
    cluster.restart(2);
    cluster.await_convergence();
    assert!(dir.join(format!("shards/{shard}.aside-1")).exists());
    assert!(!dir.join(format!("shards/{other}.aside-1")).exists() && !dir.join("aside-1").exists());
}

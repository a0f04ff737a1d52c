//! Tests that recoveries and restores keep every replica's data that has survived.

use super::disasters::wipe;
use super::{add_node, create_in_data_shard, pin_shard, run, shards, start};
use crate::harness::{Cluster, poll_until, s};

/// Runs `cluster recover plan`, applies its recommendation, and returns the plan.
fn recover(cluster: &Cluster, flags: &str) -> String {
    let plan = run(cluster, &format!("cluster recover plan{flags}"))
        .ok()
        .stdout;
    let name = plan
        .split("recover apply ")
        .nth(1)
        .and_then(|rest| rest.get(..2))
        .expect(&plan);
    run(cluster, &format!("cluster recover apply {name}{flags}")).ok();
    plan
}

fn until_voters(cluster: &Cluster, count: usize) {
    let has = |first: &serde_json::Value| {
        first["leader"].is_string()
            && first["nodes"]
                .as_array()
                .is_some_and(|nodes| nodes.len() == count)
            && first["tolerance"] == (count - 1) / 2
    };
    poll_until("the members of shard 0", s(90), || {
        has(&shards(cluster)[0]).then_some(())
    });
}

fn first_body(cluster: &Cluster, namespace: &str) -> String {
    run(
        cluster,
        &format!("read q --body --namespace {namespace} --timeout 60s"),
    )
    .ok()
    .stdout
}

#[test]
fn survivors_of_shard_0_rejoin_with_their_data_shards() {
    let mut cluster = Cluster::start(3, &["--voters-max", "0"]);
    (0..3).for_each(|_| drop(add_node(&mut cluster, &[])));
    pin_shard(&cluster, create_in_data_shard(&cluster, "shop"), [0, 1, 4]);
    let bank = create_in_data_shard(&cluster, "bank");
    super::move_to(&cluster, bank, [0, 1, 5]);
    for name in ["shop", "bank"] {
        run(&cluster, &format!("publish q {name} --namespace {name}")).ok();
    }
    cluster.await_convergence();
    // n3 and n4 hold no data shard. n6 is down during the recovery.
    [0, 1]
        .into_iter()
        .for_each(|index| wipe(&mut cluster, index));
    cluster.kill(5);
    let plan = recover(&cluster, "");
    for words in [
        "rejoin by themselves",
        "Shard 1 has no quorum, and survives on n5",
        "Shard 2 has no reachable",
    ] {
        assert!(plan.contains(words), "{plan}");
    }
    until_voters(&cluster, 3);
    cluster.node(5).start();
    until_voters(&cluster, 4);
    assert!(
        cluster.nodes()[5].data_dir.join("aside-1/log").exists(),
        "its former shard 0 is kept"
    );

    // The only endpoint has no replica of these shards.
    let only = format!(" --endpoint http://{}", cluster.nodes()[2].client_addr);
    for (shard, name) in [(1, "shop"), (2, "bank")] {
        recover(&cluster, &format!(" --shard {shard}{only}"));
        assert_eq!(first_body(&cluster, name), format!("{name}\n"));
    }
}

#[test]
fn replica_that_a_recovery_left_out_is_set_aside_with_its_later_messages() {
    let mut cluster = start(3, &[]);
    pin_shard(&cluster, create_in_data_shard(&cluster, "shop"), [3, 4, 5]);
    cluster.await_convergence();
    cluster.kill(3);
    run(&cluster, "publish q late --namespace shop").ok();
    [4, 5].into_iter().for_each(|index| cluster.kill(index));
    run(&cluster, "cluster recover plan --shard 1")
        .fails(4, &["no replica of shard 1 is reachable", "n5"]);
    cluster.restart(3);
    recover(&cluster, " --shard 1");
    assert_eq!(first_body(&cluster, "shop"), "");

    cluster.restart(4);
    let aside = cluster.nodes()[4].data_dir.join("shards/1.aside-1");
    poll_until("the replica is set aside", s(60), || {
        aside.exists().then_some(())
    });
    for flag in ["", " --shard 1"] {
        let inspect = format!(
            "inspect {}{flag} --namespace shop --queue q",
            aside.display()
        );
        assert!(run(&cluster, &inspect).ok().stdout.contains("late"));
    }
}

#[test]
fn former_majority_of_a_data_shard_does_not_serve_while_the_recovered_node_is_down() {
    for recovers_again in [false, true] {
        let mut cluster = start(3, &[]);
        pin_shard(&cluster, create_in_data_shard(&cluster, "shop"), [3, 4, 5]);
        cluster.await_convergence();
        run(&cluster, "cluster rebalance --pause").ok();
        [4, 5].into_iter().for_each(|index| cluster.kill(index));
        recover(&cluster, " --shard 1");
        run(&cluster, "publish q late --namespace shop --timeout 60s").ok();
        cluster.kill(3);
        // Restart the shard's two other replicas. Transfer leadership between them until their term
        // exceeds the recovered node's term.
        cluster.node(4).start();
        cluster.restart(5);
        for name in ["n5", "n6"].repeat(3) {
            let only = format!("--endpoint http://{}", cluster.nodes()[4].client_addr);
            let transfer = format!("cluster transfer-leader {name} --shard 1 {only}");
            // Retry, because a leadership transfer is refused if the other node is slow to answer.
            poll_until("a transfer", s(120), || {
                (run(&cluster, &transfer).code == 0).then_some(())
            });
        }
        let plan = || run(&cluster, "cluster recover plan --shard 1").stdout;
        poll_until("they have the catalogue", s(60), || {
            plan().contains("lack the shard's last").then_some(())
        });
        assert_ne!(
            run(&cluster, "publish q lost --namespace shop --timeout 5s").code,
            0
        );
        assert_eq!(run(&cluster, "cluster status").code, 4);

        if recovers_again {
            recover(&cluster, " --shard 1");
            assert_eq!(first_body(&cluster, "shop"), "");
        }
        cluster.restart(3);
        let superseded = if recovers_again { 3..4 } else { 4..6 };
        for node in &cluster.nodes()[superseded] {
            let aside = node.data_dir.join("shards/1.aside-1");
            poll_until("the replica is set aside", s(60), || {
                aside.exists().then_some(())
            });
            let inspect = format!("inspect {} --namespace shop --queue q", aside.display());
            assert_eq!(
                run(&cluster, &inspect).ok().stdout.contains("late"),
                recovers_again
            );
        }
        assert_eq!(
            first_body(&cluster, "shop"),
            if recovers_again { "" } else { "late\n" }
        );
    }
}

#[test]
fn recovered_data_shard_serves_only_after_shard_0_has_recorded_that() {
    let mut cluster = Cluster::start(3, &[]);
    create_in_data_shard(&cluster, "shop");
    cluster.await_convergence();
    [1, 2].into_iter().for_each(|index| cluster.kill(index));
    assert!(recover(&cluster, " --shard 1").contains("Recover shard 0 first"));
    assert_ne!(
        run(&cluster, "publish q early --namespace shop --timeout 10s").code,
        0
    );
    recover(&cluster, "");
    run(&cluster, "publish q late --namespace shop --timeout 60s").ok();
    assert_eq!(first_body(&cluster, "shop"), "late\n");
}

#[test]
fn unrecorded_recovery_gives_way_to_the_majority_that_has_served_since() {
    let mut cluster = Cluster::start(3, &[]);
    create_in_data_shard(&cluster, "shop");
    cluster.await_convergence();
    [1, 2].into_iter().for_each(|index| cluster.kill(index));
    recover(&cluster, " --shard 1");
    poll_until("the recovery", s(60), || {
        cluster.nodes()[0]
            .log_tail()
            .contains("only member")
            .then_some(())
    });
    cluster.kill(0);
    cluster.node(1).start();
    cluster.restart(2);
    run(&cluster, "publish q late --namespace shop --timeout 60s").ok();
    cluster.restart(0);
    let aside = cluster.nodes()[0].data_dir.join("shards/1.aside-1");
    poll_until("the replica is set aside", s(60), || {
        aside.exists().then_some(())
    });
    poll_until("three voters", s(60), || {
        (shards(&cluster)[1]["tolerance"] == 1).then_some(())
    });
    assert_eq!(first_body(&cluster, "shop"), "late\n");
}

#[test]
fn recovered_node_gives_way_if_shard_0_has_gone_on_without_it() {
    for recovers_again in [false, true] {
        let mut cluster = Cluster::start(3, &[]);
        cluster.await_convergence();
        [1, 2].into_iter().for_each(|index| cluster.kill(index));
        recover(&cluster, "");
        run(&cluster, "queue create first --timeout 60s").ok();
        cluster.kill(0);
        cluster.node(1).start();
        if recovers_again {
            recover(&cluster, " --timeout 60s");
        } else {
            cluster.restart(2);
            run(&cluster, "cluster remove n1 --timeout 60s").ok();
        }
        run(&cluster, "queue create second --timeout 60s").ok();

        cluster.node(0).start();
        cluster
            .node(0)
            .wait_exit(s(60))
            .fails(8, &["may hold the last copy"]);
        run(&cluster, "queue show second").ok();
    }
}

#[test]
fn recovered_shard_has_a_quorum_and_its_nodes_are_removed_one_by_one() {
    let mut cluster = start(3, &[]);
    pin_shard(&cluster, create_in_data_shard(&cluster, "shop"), [3, 4, 5]);
    [4, 5].into_iter().for_each(|index| cluster.kill(index));
    recover(&cluster, " --shard 1");
    poll_until("a quorum of one", s(60), || {
        (shards(&cluster)[1]["tolerance"] == 0).then_some(())
    });
    run(&cluster, "cluster status").ok();
    for name in ["n4", "n5", "n6"] {
        run(&cluster, &format!("cluster remove {name} --timeout 60s")).ok();
    }
    poll_until("three voters", s(60), || {
        (shards(&cluster)[1]["tolerance"] == 1).then_some(())
    });
}

#[test]
fn replaced_replica_that_is_the_last_one_is_recovered() {
    let mut cluster = start(3, &[]);
    pin_shard(&cluster, create_in_data_shard(&cluster, "shop"), [3, 4, 5]);
    run(&cluster, "publish q last --namespace shop").ok();
    let leads = || run(&cluster, "cluster transfer-leader n4 --shard 1").code == 0;
    poll_until("n4 has the message", s(60), || leads().then_some(()));
    cluster.kill(3);
    poll_until("a new leader", s(60), || {
        shards(&cluster)[1]["leader"].is_string().then_some(())
    });
    super::move_to(&cluster, 1, [2, 4, 5]);
    [2, 4, 5]
        .into_iter()
        .for_each(|index| wipe(&mut cluster, index));
    cluster.restart(3);
    poll_until("its report", s(60), || {
        (cluster.nodes()[3].get("/readyz").0 == 200).then_some(())
    });
    for name in ["n1", "n4"] {
        run(&cluster, &format!("shard refound 1 --on {name}")).fails(1, &["n4", "former replica"]);
    }
    let plan = recover(&cluster, " --shard 1");
    assert!(plan.contains("n4 had been replaced"), "{plan}");
    assert!(super::assigned_nodes(&cluster, 1).contains(&3));
    assert_eq!(first_body(&cluster, "shop"), "last\n");
}

#[test]
fn waiting_for_balance_includes_missing_replicas_while_it_is_paused() {
    let mut cluster = Cluster::start(1, &[]);
    for name in ["a", "b", "c"] {
        create_in_data_shard(&cluster, name);
    }
    run(&cluster, "cluster rebalance --pause").ok();
    (0..2).for_each(|_| drop(add_node(&mut cluster, &[])));
    let has_all_nodes = || {
        shards(&cluster)[0]["nodes"]
            .as_array()
            .is_some_and(|nodes| nodes.len() == 3)
    };
    poll_until("the new nodes", s(60), || has_all_nodes().then_some(()));
    let result = run(&cluster, "cluster rebalance --wait -o json")
        .ok()
        .json();
    let planned = result["planned"].as_array().expect("a list");
    assert!(
        planned.iter().all(|step| step["leadership"] == true),
        "{result}"
    );
}

#[test]
fn lagging_survivor_does_not_hide_a_newer_member_from_a_recovery() {
    let mut cluster = Cluster::start(3, &["--voters-max", "0"]);
    cluster.await_convergence();
    cluster.kill(0);
    (0..2).for_each(|_| drop(add_node(&mut cluster, &[])));
    run(&cluster, "queue create q").ok();
    // Wait until all five nodes vote. With n1 and n2 down, a majority then needs all three other
    // nodes, so each of them stores the next message.
    poll_until("five voters", s(60), || {
        (shards(&cluster)[0]["tolerance"] == 1).then_some(())
    });
    wipe(&mut cluster, 1);
    run(&cluster, "publish q late").ok();
    [2, 3]
        .into_iter()
        .for_each(|index| wipe(&mut cluster, index));
    // Restart n5 too: if it stayed the leader, it would bring n1 up to date.
    cluster.kill(4);
    [4, 0]
        .into_iter()
        .for_each(|index| cluster.node(index).start());
    for index in [0, 4] {
        let plan = format!(
            "cluster recover plan --endpoint http://{}",
            cluster.nodes()[index].client_addr
        );
        assert!(
            run(&cluster, &plan)
                .ok()
                .stdout
                .contains(&format!("apply n{}", index + 1))
        );
    }

    run(&cluster, "cluster recover apply n1").fails(1, &["shorter log than n5"]);
    recover(&cluster, "");
    assert_eq!(first_body(&cluster, "default"), "late\n");
}

#[test]
fn new_pod_keeps_the_data_that_a_recovery_left_out() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.await_convergence();
    [1, 2].into_iter().for_each(|index| cluster.kill(index));
    recover(&cluster, "");
    run(&cluster, "queue create q").ok();
    cluster.node(1).start();
    cluster
        .node(1)
        .wait_exit(s(30))
        .fails(8, &["may hold the last copy"]);
    // The node must again refuse to start, even though no other member is running to tell it so.
    cluster.kill(0);
    cluster.node(1).start();
    cluster
        .node(1)
        .wait_exit(s(30))
        .fails(8, &["may hold the last copy"]);
    cluster.restart(0);

    cluster
        .node(1)
        .set_env(vec![("QUORATE_POD_UID".into(), "new".into())]);
    cluster.node(1).start();
    cluster
        .node(1)
        .wait_exit(s(30))
        .fails(1, &["restart the node"]);
    cluster.restart(1);
    until_voters(&cluster, 2);
    assert!(cluster.nodes()[1].data_dir.join("aside-1/log").exists());
}

#[test]
fn data_node_that_was_removed_while_it_was_down_rejoins_in_a_new_pod() {
    let mut cluster = start(1, &[]);
    pin_shard(&cluster, create_in_data_shard(&cluster, "shop"), [0, 1, 3]);
    cluster.await_convergence();
    cluster.kill(3);
    run(&cluster, "cluster remove n4").ok();
    cluster
        .node(3)
        .set_env(vec![("QUORATE_POD_UID".into(), "new".into())]);
    cluster.node(3).start();
    cluster
        .node(3)
        .wait_exit(s(60))
        .fails(1, &["restart the node"]);
}

#[test]
fn repeated_restore_keeps_the_replicas_that_the_directory_had() {
    let mut cluster = Cluster::start(1, &[]);
    create_in_data_shard(&cluster, "shop");
    let file = cluster.path("all.backup");
    run(&cluster, &format!("cluster backup {file}")).ok();
    cluster.kill(0);
    let new = cluster.dir().join("new");
    std::fs::create_dir(&new).expect("a directory");
    std::fs::rename(
        cluster.nodes()[0].data_dir.join("shards"),
        new.join("shards"),
    )
    .expect("they are moved");
    let bytes = std::fs::read(&file).expect("the backup");
    let cut = cluster.file("cut.backup", &bytes[..bytes.len() - 8]);
    run(
        &cluster,
        &format!("cluster restore {cut} --data-dir {}", new.display()),
    )
    .fails(1, &["truncated"]);
    run(
        &cluster,
        &format!("cluster restore {file} --data-dir {}", new.display()),
    )
    .ok();
    assert!(new.join("shards/1.aside-1/log").exists() && !new.join("shards/1.aside-2").exists());
}

#[test]
fn leader_that_a_recovery_left_out_rejoins() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.await_convergence();
    let leader = cluster.leader();
    cluster.kill((leader + 1) % 3);
    cluster.nodes()[leader].freeze();
    let survivor = &cluster.nodes()[(leader + 2) % 3];
    let only = format!(" --endpoint http://{} --timeout 60s", survivor.client_addr);
    let has_no_leader = || run(&cluster, &format!("cluster recover plan{only}")).code == 0;
    poll_until("a plan", s(60), || has_no_leader().then_some(()));
    recover(&cluster, &only);
    run(&cluster, &format!("queue create q{only}")).ok();

    cluster.nodes()[leader].thaw();
    until_voters(&cluster, 2);
    assert!(
        cluster.nodes()[leader]
            .data_dir
            .join("aside-1/log")
            .exists()
    );
}

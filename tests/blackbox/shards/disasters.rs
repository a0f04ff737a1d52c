//! Tests backup, restore and recovery with data shards.

use super::{create_in_data_shard, pin_shard, run, shards, start};
use crate::harness::{Cluster, poll_until, s};

fn until_fully_replicated(cluster: &Cluster) {
    let is_whole = |it: &serde_json::Value| it["state"] == "active" && it["tolerance"] == 1;
    poll_until("three replicas of each shard", s(90), || {
        shards(cluster).iter().all(is_whole).then_some(())
    });
}

pub(super) fn wipe(cluster: &mut Cluster, index: usize) {
    cluster.kill(index);
    std::fs::remove_dir_all(&cluster.nodes()[index].data_dir).expect("the directory is removed");
}

#[test]
fn one_backup_restores_all_shards() {
    let mut cluster = Cluster::start(3, &[]);
    run(&cluster, "queue create q").ok();
    let names = ["default", "shop", "bank"];
    assert_eq!(
        [
            create_in_data_shard(&cluster, "shop"),
            create_in_data_shard(&cluster, "bank")
        ],
        [1, 2]
    );
    names
        .iter()
        .for_each(|name| drop(run(&cluster, &format!("publish q {name} --namespace {name}")).ok()));
    let file = cluster.path("all.backup");
    assert_eq!(
        run(&cluster, &format!("cluster backup {file} -o json"))
            .ok()
            .json()["shards"],
        3
    );
    cluster.kill(0);
    let old = cluster.path("n1");
    let new = cluster.path("new");
    let left = run(
        &cluster,
        &format!("inspect {old} --shard 1 --namespace shop --queue q"),
    )
    .ok()
    .stdout;
    assert!(left.contains("shop"), "{left}");
    run(
        &cluster,
        &format!("cluster restore {file} --data-dir {new} --log-from {old}"),
    )
    .fails(1, &["one shard"]);
    let bytes = std::fs::read(&file).expect("the backup");
    let cut = cluster.file("cut.backup", &bytes[..bytes.len() / 2]);
    run(&cluster, &format!("cluster restore {cut} --data-dir {new}")).fails(1, &["truncated"]);

    cluster.restart(0);
    cluster.destroy();
    cluster.set_flags(&["--restore-from", &file]);
    (0..3).for_each(|index| cluster.node(index).start());
    (0..3).for_each(|index| cluster.node(index).wait_ready());
    for name in names {
        let received = run(
            &cluster,
            &format!("receive q --count 1 --body --namespace {name} --timeout 30s"),
        );
        assert_eq!(received.ok().stdout, format!("{name}\n"));
    }
    until_fully_replicated(&cluster);
    cluster.await_convergence();
}

#[test]
fn data_shard_that_is_newer_than_the_backup_repeats_no_numbers() {
    let mut cluster = Cluster::start(1, &[]);
    let file = cluster.path("all.backup");
    run(&cluster, &format!("cluster backup {file}")).ok();
    let first_numbers = |cluster: &Cluster| {
        create_in_data_shard(cluster, "shop");
        [
            ("publish q x", "last_position"),
            ("receive q --count 1", "token"),
            ("kv put k v", "version"),
        ]
        .map(|(command, field)| {
            let output = run(cluster, &format!("{command} --namespace shop -o json")).ok();
            output.json()[field].as_u64().expect(&output.stdout)
        })
    };
    let lost = first_numbers(&cluster);
    cluster.destroy();
    cluster.set_flags(&["--restore-from", &file]);
    cluster.restart(0);
    let new = first_numbers(&cluster);
    assert!(
        new.iter().zip(lost).all(|(new, lost)| *new > lost),
        "{new:?} after {lost:?}"
    );
}

#[test]
fn data_shard_can_be_recovered_from_a_surviving_replica_or_from_a_backup() {
    let mut cluster = start(3, &[]);
    pin_shard(&cluster, create_in_data_shard(&cluster, "shop"), [3, 4, 5]);
    run(&cluster, "publish q saved --namespace shop").ok();
    let file = cluster.path("all.backup");
    run(&cluster, &format!("cluster backup {file}")).ok();
    run(&cluster, "publish q later --namespace shop").ok();
    cluster.await_convergence();
    run(&cluster, "cluster recover apply n4 --shard 1").fails(1, &["majority"]);
    [4, 5]
        .into_iter()
        .for_each(|index| wipe(&mut cluster, index));
    run(&cluster, "shard refound 1 --on n1").fails(1, &["n4 still has a replica"]);
    let plan = run(&cluster, "cluster recover plan --shard 1").ok().stdout;
    assert!(plan.contains("recover apply n4 --shard 1"), "{plan}");
    run(&cluster, "cluster recover apply n4 --shard 1").ok();
    assert_eq!(
        run(&cluster, "stat q --namespace shop --timeout 30s -o json")
            .ok()
            .json()["length"],
        2
    );
    [4, 5].into_iter().for_each(|index| cluster.restart(index));
    until_fully_replicated(&cluster);

    (3..6).for_each(|index| wipe(&mut cluster, index));
    cluster.node(0).stop();
    run(
        &cluster,
        &format!(
            "cluster restore {file} --shard 2 --data-dir {}",
            cluster.path("n1")
        ),
    )
    .fails(1, &["no shard 2"]);
    run(
        &cluster,
        &format!(
            "cluster restore {file} --shard 1 --data-dir {}",
            cluster.path("n1")
        ),
    )
    .ok();
    cluster.restart(0);
    let refound =
        || Some(run(&cluster, "shard refound 1 --on n1 -o json")).filter(|it| it.code == 0);
    assert_eq!(
        poll_until("n1 has reported", s(30), refound).json(),
        serde_json::json!({ "shard": 1, "founder": "n1" })
    );
    assert_eq!(
        run(&cluster, "receive q --count 1 --body --namespace shop")
            .ok()
            .stdout,
        "saved\n"
    );
    assert!(
        run(&cluster, "publish q new --namespace shop -o json")
            .ok()
            .json()["last_position"]
            .as_u64()
            > Some(2)
    );
    until_fully_replicated(&cluster);
}

#[test]
fn force_recovered_metadata_shard_adopts_newer_metadata_from_a_data_node() {
    let mut cluster = start(3, &[]);
    pin_shard(&cluster, create_in_data_shard(&cluster, "shop"), [3, 4, 5]);
    cluster.await_convergence();
    cluster.kill(2);
    let shard = create_in_data_shard(&cluster, "bank");
    pin_without_waiting(&cluster, shard);
    run(&cluster, "publish q kept --namespace bank").ok();
    [0, 1]
        .into_iter()
        .for_each(|index| wipe(&mut cluster, index));
    cluster.restart(2);
    let only = format!("--endpoint http://{}", cluster.nodes()[2].client_addr);
    run(&cluster, &format!("cluster recover apply n3 {only}")).ok();
    poll_until("shard 0 knows the namespace", s(60), || {
        run(&cluster, "namespace list")
            .stdout
            .contains("bank")
            .then_some(())
    });
    assert_eq!(
        run(&cluster, "receive q --count 1 --body --namespace bank")
            .ok()
            .stdout,
        "kept\n"
    );
    assert!(
        create_in_data_shard(&cluster, "mail") > 1000,
        "shard ids that may have been used are skipped"
    );
}

/// Moves a shard's replicas off n1 and n2. Does not wait for the moves to finish, since the caller
/// has a node down.
fn pin_without_waiting(cluster: &Cluster, shard: u64) {
    for from in super::assigned_nodes(cluster, shard)
        .into_iter()
        .filter(|index| *index < 2)
    {
        let to = (3..6)
            .find(|index| !super::assigned_nodes(cluster, shard).contains(index))
            .expect("a free data node");
        run(
            cluster,
            &format!("shard move {shard} --from n{} --to n{}", from + 1, to + 1),
        )
        .ok();
    }
}

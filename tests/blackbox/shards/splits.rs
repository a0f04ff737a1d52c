//! Tests moving namespaces to new shards while they are in use.

use quorate_client::{Message, SplitState};
use serde_json::json;

use super::{add_node, create_in_data_shard, run, start};
use crate::harness::ports::free_addr;
use crate::harness::{Cluster, Load, Stall, poll_until, runtime, s};

fn shard_of(cluster: &Cluster, name: &str) -> serde_json::Value {
    let shown = run(cluster, &format!("namespace show {name} -o json"));
    shown.ok().json()["shard"].clone()
}

#[test]
fn busy_namespace_moves_twice_and_survives_a_restart() {
    let mut cluster = start(1, &[]);
    run(&cluster, "namespace create shop").ok();
    run(&cluster, "namespace create mail").ok();
    cluster.use_namespace("shop");
    let load = Load::start(&cluster, &cluster.endpoints());
    for (arguments, shard) in [("mail --to n1,n2,n3", 1), ("--to n2,n3,n4", 2)] {
        let gap = load.measure_gap(|| {
            let moved = run(&cluster, &format!("shard split shop {arguments} -o json")).ok();
            assert_eq!(moved.json(), json!({ "shard": shard, "moved": true }));
        });
        println!("longest gap: {gap:?}");
        assert_eq!(shard_of(&cluster, "shop"), shard);
    }
    load.measure_gap(|| {
        cluster.kill_all();
        (0..4).for_each(|index| cluster.node(index).start());
        (0..4).for_each(|index| cluster.node(index).wait_ready());
    });
    load.verify(&cluster);
}

/// One node has a slow disk, which delays the split's new shard but not its source shard. Unless
/// the writer is throttled, it changes rows faster than they can be copied to the new shard.
#[test]
#[ignore = "full tier: waits a minute for a slow disk"]
fn writer_is_slowed_until_the_copy_catches_up() {
    const MESSAGE_BYTES: usize = 256 << 10;
    const BACKLOG_MESSAGES: usize = 16;
    const MESSAGES_MAX: usize = 256;

    let mut cluster = Cluster::start(1, &["--voters-max", "1"]);
    let data_node = add_node(&mut cluster, &[]);
    let stall = Stall::build();
    let slow_syncs = vec![("STALL_MS".into(), "200".into())];
    cluster.kill(1);
    let env = [stall.env(&data_node), slow_syncs].concat();
    cluster.node(1).set_env(env);
    cluster.restart(1);
    run(&cluster, "namespace create shop").ok();
    cluster.use_namespace("shop");
    run(&cluster, "queue create q --compression none").ok();

    let published = runtime().block_on(async {
        let client = cluster.client(s(120));
        let queue = client.in_namespace("shop").raw_queue("q");
        let producer = queue.producer().open().await;
        let producer = producer.expect("a producer");
        let publish = async || {
            let message = Message::new(vec![b'x'; MESSAGE_BYTES].into());
            producer.publish(message).await.expect("it is stored");
        };
        for _ in 0..BACKLOG_MESSAGES {
            publish().await;
        }
        let admin = client.cluster();
        let names = ["shop".into()];
        let begun = admin.split_shard(&names, &[], false).await;
        begun.expect("the split begins");
        let mut published = BACKLOG_MESSAGES;
        loop {
            let split = admin.layout().await.expect("the layout").split;
            match split.expect("the split").state {
                SplitState::Forming => tokio::time::sleep(s(1) / 50).await,
                SplitState::Copying => {
                    publish().await;
                    published += 1;
                    assert!(published < MESSAGES_MAX, "the writer outran the copy");
                }
                _ => break published,
            }
        }
    });
    poll_until("the namespace has moved", s(60), || {
        (shard_of(&cluster, "shop") == 1).then_some(())
    });
    assert_eq!(cluster.stat("q", "length"), published as u64);
}

#[test]
#[ignore = "full tier: waits until an idle shard would tick"]
fn stalled_split_refuses_quota_changes_and_writes_nothing() {
    let slow = ["--voters-max=1", "--snapshot-rate=1MiB"];
    let mut cluster = Cluster::start(1, &slow);
    for _ in 0..3 {
        add_node(&mut cluster, &slow);
    }
    run(&cluster, "cluster rebalance --pause").ok();
    let create = "queue create q --partitions 2 --shards 1 --compression none";
    run(&cluster, create).ok();
    run(&cluster, "shard split default@1 --to n2,n3,n4").ok();
    runtime().block_on(async {
        let client = cluster.client(s(120));
        let producer = client.raw_queue("q").producer().open().await;
        let producer = producer.expect("a producer");
        for _ in 0..64 {
            let message = Message::new(vec![b'x'; 512 << 10].into()).partition(1);
            producer.publish(message).await.expect("it is stored");
        }
        let admin = client.cluster();
        let names = ["default@1".into()];
        let nodes = ["n1", "n2", "n3"].map(String::from);
        let begun = admin.split_shard(&names, &nodes, false).await;
        begun.expect("the split begins");
    });
    poll_until("the copy", s(60), || {
        let listed = run(&cluster, "shard list").stdout;
        listed.contains("to copy").then_some(())
    });
    // The split's source shard loses its leader and its quorum, while the target shard keeps both.
    cluster.kill(1);
    cluster.kill(3);

    let before = run(&cluster, "namespace show default -o json").ok().json();
    let update = "namespace update default --max-queues 9 --timeout 2s";
    let refused = run(&cluster, update).stderr;
    assert!(refused.contains("is moving to another shard"), "{refused}");
    let after = run(&cluster, "namespace show default -o json").ok().json();
    assert_eq!(after["revision"], before["revision"]);

    let entries = || {
        let shown = run(&cluster, "shard show 2 -o json").lines();
        shown[0]["applied"].as_u64().expect("an index")
    };
    let first = entries();
    std::thread::sleep(s(15));
    assert!(entries() < first + 10);
}

#[test]
fn existing_partitions_are_spread_with_their_messages() {
    let cluster = Cluster::start(1, &[]);
    run(&cluster, "queue create q --partitions 4 --shards 1").ok();
    let keys = Vec::from_iter((10..30).map(|key| key.to_string()));
    for key in &keys {
        run(&cluster, &format!("publish q {key} --key {key}")).ok();
    }
    for _ in 0..2 {
        run(&cluster, "namespace update default --shards 2").ok();
        let shown = run(&cluster, "namespace show default -o json").ok().json();
        assert_eq!(shown["partition_shards"], json!([0, 1, 0, 1]));
    }
    let received = run(&cluster, "receive q --count 20 --body").ok().stdout;
    let mut received = Vec::from_iter(received.lines());
    received.sort_unstable();
    assert_eq!(received, keys);
}

#[test]
fn namespace_moves_with_all_its_partitions_and_only_once() {
    let cluster = Cluster::start(1, &[]);
    run(&cluster, "namespace create shop").ok();
    run(&cluster, "namespace update shop --partitions 3 --shards 1").ok();
    for moved in [true, false] {
        let split = run(&cluster, "shard split shop -o json").ok();
        assert_eq!(split.json(), json!({ "shard": 1, "moved": moved }));
        let shown = run(&cluster, "namespace show shop -o json").ok().json();
        assert_eq!(shown["partition_shards"], json!([1, 1, 1]));
    }
    let refused = run(&cluster, "namespace update shop --shards 4");
    assert!(refused.stderr.contains("too few partitions"));
}

#[test]
fn impossible_splits_are_refused() {
    let cluster = Cluster::start(1, &[]);
    create_in_data_shard(&cluster, "shop");
    run(&cluster, "namespace create mail").ok();
    for (arguments, cause) in [
        ("default", "always stays in shard 0"),
        ("shop mail", "must be in one shard"),
        ("shpo", "shpo"),
        ("shop@1", "shop"),
        ("mail --to n9", "n9"),
        ("shop --to n9", "shard move 1"),
    ] {
        let refused = run(&cluster, &format!("shard split {arguments}"));
        assert!(
            refused.code != 0 && refused.stderr.contains(cause),
            "{}",
            refused.stderr
        );
    }
    assert_eq!(super::shards(&cluster).len(), 2);
}

#[test]
fn split_refuses_a_node_that_kafka_clients_cannot_reach() {
    let mut cluster = Cluster::start(1, &["--voters-max", "1", "--kafka-addr", &free_addr()]);
    add_node(&mut cluster, &["--kafka-addr", &free_addr()]);
    add_node(&mut cluster, &[]);
    run(&cluster, "namespace create shop").ok();
    for nodes in ["", " --to n1,n2,n3"] {
        let refused = run(&cluster, &format!("shard split shop{nodes}")).stderr;
        assert!(
            refused.contains("n3 was started without --kafka-addr"),
            "{refused}"
        );
    }
    assert_eq!(super::shards(&cluster).len(), 1);

    cluster.kill(2);
    let mut flags = cluster.nodes()[2].flags().to_vec();
    flags.extend(["--kafka-addr".into(), free_addr()]);
    cluster.node(2).set_flags(flags);
    cluster.restart(2);
    poll_until("the split", s(60), || {
        (run(&cluster, "shard split shop").code == 0).then_some(())
    });
    assert_eq!(shard_of(&cluster, "shop"), 1);
}

#[test]
fn member_without_kafka_gives_up_shard_0() {
    let mut cluster = Cluster::start(1, &[]);
    for _ in 0..2 {
        add_node(&mut cluster, &["--kafka-addr", &free_addr()]);
    }
    // Create a data shard, because the placement planner runs only once there is one.
    create_in_data_shard(&cluster, "shop");
    poll_until("a leader with a Kafka listener", s(60), || {
        (cluster.leader() != 0).then_some(())
    });
}

#[test]
fn queue_that_may_feed_itself_is_not_partitioned_just_after_a_split() {
    let cluster = Cluster::start(1, &[]);
    run(&cluster, "namespace create shop").ok();
    let create = "queue create q --order key --max-length 9 --namespace shop";
    run(&cluster, create).ok();
    run(&cluster, "shard split shop").ok();
    let update = "queue update q --partitions 2 --shards 1 --namespace shop";
    let refused = run(&cluster, update).stderr;
    assert!(refused.contains("Retry in"), "{refused}");
}

#[test]
fn series_of_splits_causes_one_scheduled_backup() {
    let folder = tempfile::tempdir().expect("a directory");
    let cluster = Cluster::start(1, &["--backup-to", &folder.path().display().to_string()]);
    let backups = || {
        let files = std::fs::read_dir(&folder).expect("the folder").flatten();
        let paths = files.map(|file| file.path().display().to_string());
        Vec::from_iter(paths.filter(|path| path.ends_with(".backup")))
    };
    let first = poll_until("the first backup", s(60), || backups().pop());
    for name in ["shop", "mail"] {
        run(&cluster, &format!("namespace create {name}")).ok();
    }
    for name in ["shop", "mail"] {
        run(&cluster, &format!("shard split {name}")).ok();
    }
    let second = poll_until("another backup", s(120), || {
        backups().into_iter().find(|path| *path != first)
    });
    let verified = run(&cluster, &format!("backup verify {second}")).ok();
    assert!(verified.stdout.contains("3 shards"), "{}", verified.stdout);
}

#[test]
fn partition_0_leaves_shard_0_after_the_other_partitions() {
    let cluster = Cluster::start(1, &[]);
    run(&cluster, "namespace create shop").ok();
    run(&cluster, "namespace update shop --partitions 3 --shards 1").ok();
    run(&cluster, "shard split shop@0 shop@1").fails(1, &["before shop@2"]);
    run(&cluster, "shard split shop@2").ok();
    run(&cluster, "shard split shop@0 shop@1").ok();
    run(&cluster, "queue create q --partitions 3 --namespace shop").ok();
}

#[test]
fn queue_is_not_partitioned_into_a_shard_that_is_down() {
    let mut cluster = Cluster::start(1, &["--voters-max", "1"]);
    add_node(&mut cluster, &[]);
    run(&cluster, "queue create other --partitions 2 --shards 1").ok();
    run(&cluster, "queue create q --order key").ok();
    run(&cluster, "shard split default@1 --to n1,n2").ok();
    cluster.kill(1);
    for flags in ["--partitions 2", "--partitions 2 --remap-keys"] {
        let refused = run(&cluster, &format!("queue update q {flags} --timeout 2s"));
        assert!(refused.stderr.contains("shard 1"), "{}", refused.stderr);
    }
    for key in 0..8 {
        run(&cluster, &format!("publish q a --key {key}")).ok();
    }
}

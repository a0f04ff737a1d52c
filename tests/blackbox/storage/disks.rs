//! Tests disks that vanish, fill up or hang. The node must report the problem, use bounded memory,
//! stop on request and recover when the disk does.

use std::fs;
use std::time::Duration;

use crate::harness::{Cluster, SmallVolume, Stall, poll_until, s};
use crate::overload::bounds::anonymous_memory;

const MIB: u64 = 1 << 20;

/// Removes a directory that is still being written to.
pub fn remove(dir: &std::path::Path) {
    poll_until("the directory to be gone", s(10), || {
        let _ = fs::remove_dir_all(dir);
        (!dir.exists()).then_some(())
    });
}

/// Guarantees P1, P8: a node acknowledges no write to deleted files. Another node takes over within
/// seconds, and the node that lost its directory rejoins as a new member.
#[test]
fn node_exits_with_a_distinct_code_when_its_directory_is_removed() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster.quorate(&["publish", "q", "before"]).ok();
    cluster.await_convergence();
    let leader = cluster.leader();
    remove(&cluster.nodes()[leader].data_dir);
    let ended = cluster.node(leader).wait_exit(s(5));
    ended.fails(
        5,
        &["changed while in use", "missing", "rejoin as a new member"],
    );
    cluster
        .quorate(&["publish", "q", "after", "--timeout", "5s"])
        .ok();
    assert_ne!(cluster.leader(), leader);
    cluster.restart(leader);
    let received = cluster
        .quorate(&["receive", "q", "--count", "2", "--body"])
        .ok();
    assert_eq!(received.stdout, "before\nafter\n");
}

/// The node also exits if another directory appears at the same path.
#[test]
fn node_exits_when_its_directory_is_replaced() {
    let mut cluster = Cluster::start(1, &[]);
    let dir = cluster.nodes()[0].data_dir.clone();
    let aside = dir.with_extension("aside");
    fs::rename(&dir, &aside)
        .and_then(|()| fs::create_dir(&dir))
        .expect("it is replaced");
    cluster
        .node(0)
        .wait_exit(s(5))
        .fails(5, &["was replaced", "Restore the directory"]);
    fs::remove_dir(&dir)
        .and_then(|()| fs::rename(&aside, &dir))
        .expect("it is put back");
    cluster.restart(0);
    cluster.quorate(&["queue", "list"]).ok();
}

/// Fails the first message with `reason`, and returns its `peek` output.
fn fail_first_message(cluster: &Cluster, reason: &str) -> String {
    cluster
        .quorate(&[
            "receive", "q", "--count", "1", "--retry", "1ms", "--reason", reason,
        ])
        .ok();
    cluster
        .quorate(&["peek", "q", "--count", "1", "-o", "json"])
        .ok()
        .stdout
}

/// Guarantee P11: clients can never fill a small disk. They get an error with the free space and
/// the reserve, operations that free space still work, and publishing then resumes.
#[test]
#[ignore = "full tier: needs root"]
fn nearly_full_disk_causes_publishes_to_be_rejected_until_space_is_freed() {
    let volume = SmallVolume::mount(96);
    let mut cluster = Cluster::prepare(1, &["--disk-reserve", "24MiB"]);
    cluster.node(0).data_dir = volume.path().join("n1");
    cluster.node(0).start();
    cluster.node(0).wait_ready();
    cluster
        .quorate(&["queue", "create", "q", "--compression", "none"])
        .ok();
    let lines = cluster.file("lines", format!("{}\n", "b".repeat(8_000)).repeat(500));
    let mut tries = 0;
    for round in 0..3 {
        let run = format!("run-{round}");
        cluster
            .quorate(&["workflow", "start", "w", "--id", &run, "1"])
            .ok();
        // The log drops purged data only when space runs low, so the first rejection may be
        // temporary. Keep publishing to fill that space too.
        let [publish, create] = poll_until(
            "8 MB stored, and then refusals of a publish and a new queue",
            s(120),
            || {
                let publish =
                    cluster.quorate(&["publish", "q", "--file", &lines, "--timeout", "20s"]);
                tries += 1;
                let create = || cluster.quorate(&["queue", "create", &format!("new-{tries}")]);
                (publish.code != 0 && cluster.stat("q", "length") > 1000)
                    .then(create)
                    .filter(|create| create.code != 0)
                    .map(|create| [publish, create])
            },
        );
        for expected in ["NO_SPACE", "n1 has ", " free (reserve: "] {
            assert!(
                publish.stderr.contains(expected),
                "round {round}: {}",
                publish.stderr
            );
        }
        assert!(
            create.stderr.contains("NO_SPACE"),
            "round {round}: {}",
            create.stderr
        );
        cluster
            .quorate(&["queue", "create", "q", "--compression", "none"])
            .ok();
        cluster
            .quorate(&["workflow", "cancel", "w", &run, "--force"])
            .ok();
        fail_first_message(&cluster, "failing goes on");
        cluster.quorate(&["queue", "purge", "q"]).ok();
        poll_until("room again", s(60), || {
            (cluster.quorate(&["publish", "q", "again"]).code == 0).then_some(())
        });
        assert!(
            fail_first_message(&cluster, "room for this").contains("room for this"),
            "round {round}"
        );
    }
}

/// Guarantees P11, P14: another process fills the disk completely. No node exits, no data is lost,
/// SIGTERM works, and the cluster resumes once space is freed.
#[test]
#[ignore = "full tier: needs root"]
fn nodes_survive_their_disk_being_filled_by_another_process() {
    let volume = SmallVolume::mount(160);
    let mut cluster = Cluster::prepare(3, &["--disk-reserve", "8MiB"]);
    for index in 0..3 {
        let name = cluster.nodes()[index].name.clone();
        cluster.node(index).data_dir = volume.path().join(name);
        cluster.node(index).start();
    }
    (0..3).for_each(|index| cluster.node(index).wait_ready());
    cluster
        .quorate(&["queue", "create", "q", "--compression", "none"])
        .ok();
    cluster.quorate(&["publish", "q", "kept"]).ok();
    volume.fill();
    let lines = cluster.file("lines", format!("{}\n", "b".repeat(60_000)).repeat(800));
    let refused = cluster
        .command(&["publish", "q", "--file", &lines, "--timeout", "10s"])
        .timeout(s(60))
        .run();
    assert_ne!(refused.code, 0, "there is no room");
    assert!(
        (0..3).all(|index| cluster.node(index).is_running()),
        "nobody ends"
    );
    let follower = cluster.follower();
    assert!(
        [0, 6].contains(&cluster.node(follower).stop()),
        "it is not waited for"
    );
    volume.free_space();
    cluster.restart(follower);
    poll_until("room again", s(60), || {
        (cluster.quorate(&["publish", "q", "again"]).code == 0).then_some(())
    });
    cluster.await_convergence();
    let received = cluster
        .quorate(&["receive", "q", "--count", "1", "--body"])
        .ok();
    assert_eq!(received.stdout, "kept\n");
}

#[test]
#[ignore = "full tier: needs root"]
fn node_works_but_warns_when_its_log_is_on_tmpfs_without_direct_io() {
    let volume = SmallVolume::mount(96);
    let library = Stall::build();
    let mut cluster = Cluster::prepare(1, &["--disk-reserve", "24MiB"]);
    cluster.node(0).data_dir = volume.path().join("n1");
    cluster
        .node(0)
        .set_env([library.env("n1"), vec![("NO_DIRECT".into(), "1".into())]].concat());
    cluster.node(0).start();
    cluster.node(0).wait_ready();
    let log = cluster.node(0).log_tail();
    assert!(
        log.contains("the log is on tmpfs") && log.contains("direct I/O is unavailable"),
        "{log}"
    );
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster.quorate(&["publish", "q", "kept"]).ok();
    cluster.kill(0);
    cluster.restart(0);
    assert_eq!(
        cluster
            .quorate(&["receive", "q", "--count", "1", "--body"])
            .ok()
            .stdout,
        "kept\n"
    );
}

/// Guarantee P12: a node with a hung disk applies backpressure to senders instead of buffering
/// their writes.
#[test]
fn memory_stays_bounded_when_a_disk_hangs_under_load() {
    let stall = Stall::build();
    let mut cluster = Cluster::prepare(3, &[]);
    for index in 0..3 {
        let env = stall.env(&cluster.nodes()[index].name.clone());
        cluster.node(index).set_env(env);
        cluster.node(index).start();
    }
    (0..3).for_each(|index| cluster.node(index).wait_ready());
    for of_leader in [true, false] {
        let hung = if of_leader {
            cluster.leader()
        } else {
            cluster.follower()
        };
        let name = cluster.nodes()[hung].name.clone();
        // Without a rate limit, a fast machine would fill a small disk.
        let load = [
            "--rate",
            "1000",
            "--size",
            "16KiB",
            "--seconds",
            "22",
            "--warmup",
            "0s",
        ];
        let load = [&["bench", "publish", "--producers", "4"], &load[..]].concat();
        let load = cluster.command(&load).timeout(s(120)).start();
        std::thread::sleep(s(4));
        let before: Vec<u64> = cluster
            .nodes()
            .iter()
            .map(|node| anonymous_memory(node.pid()))
            .collect();
        stall.begin(&name);
        let mut peak = vec![0; 3];
        for _ in 0..60 {
            std::thread::sleep(Duration::from_millis(250));
            for (index, node) in cluster.nodes().iter().enumerate() {
                peak[index] =
                    peak[index].max(anonymous_memory(node.pid()).saturating_sub(before[index]));
            }
        }
        stall.end(&name);
        println!(
            "{name} hung, leader {of_leader}: grown by {:?} MiB",
            peak.iter().map(|n| n / MIB).collect::<Vec<_>>()
        );
        assert!(peak.iter().all(|grown| *grown < 100 * MIB), "{peak:?}");
        drop(load);
        cluster
            .quorate(&["queue", "create", "after", "--timeout", "30s"])
            .ok();
        cluster.await_convergence();
    }
}

/// Guarantee P14: SIGTERM stops a node in bounded time, even if its disk hangs.
#[test]
fn node_with_a_hung_disk_can_be_stopped() {
    let stall = Stall::build();
    let mut cluster = Cluster::prepare(1, &[]);
    let env = stall.env("n1");
    cluster.node(0).set_env(env);
    cluster.node(0).start();
    cluster.node(0).wait_ready();
    cluster.quorate(&["queue", "create", "q"]).ok();
    stall.begin("n1");
    let publish = cluster
        .command(&["publish", "q", "m", "--timeout", "2s"])
        .run();
    assert_ne!(publish.code, 0, "nothing is acknowledged");
    cluster.node(0).send_sighup();
    assert!(cluster.node(0).is_running(), "SIGHUP never ends it");
    assert_eq!(cluster.node(0).stop(), 6);
    // SIGTERM must also stop a node whose disk hangs during startup.
    cluster.node(0).start();
    std::thread::sleep(s(3));
    assert!([0, 6].contains(&cluster.node(0).stop()));
    stall.end("n1");
    cluster.restart(0);
    cluster.quorate(&["publish", "q", "m"]).ok();
}

#[test]
fn node_waiting_for_peers_can_be_stopped() {
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.node(0).start();
    poll_until("the wait", s(20), || {
        cluster
            .node(0)
            .log_tail()
            .contains("waiting for the other --bootstrap nodes")
            .then_some(())
    });
    assert_eq!(cluster.node(0).stop(), 0);
}

/// Guarantee P14: creating a queue counts against the quota, so there is always space left to
/// delete it.
#[test]
fn deleting_queues_frees_space_in_a_full_state_database() {
    let mut cluster = Cluster::start(1, &["--map-bytes-max", "16MiB", "--log-bytes-max", "1MiB"]);
    let client = cluster.client(s(20));
    let runtime = crate::harness::runtime();
    let filter = "f".repeat(3_500);
    let mut made = Vec::new();
    let refused = runtime.block_on(async {
        for number in 0..40_000 {
            let name = format!("queue-{number}");
            let default = quorate_client::SubscriptionSettings {
                filter: Some(quorate_client::Filter {
                    headers: vec![("h".into(), filter.clone().into())],
                    ..Default::default()
                }),
                ..Default::default()
            };
            match client.queues().create(&name, default).await {
                Ok(_) => made.push(name),
                Err(e) => return Some(e),
            }
        }
        None
    });
    let refused = refused.expect("the map is full").to_string();
    assert!(refused.contains("free (reserve:"), "{refused}");
    println!("{} queues", made.len());
    assert!(cluster.node(0).is_running() && made.len() > 100);
    runtime.block_on(async {
        for some in made.chunks(64) {
            let deleted = futures::future::join_all(
                some.iter()
                    .map(async |name| client.queues().delete(name).await),
            )
            .await;
            for error in deleted.into_iter().filter_map(Result::err) {
                // A slow attempt is retried, and the retry finds the queue already deleted.
                let quorate_client::Error::Unknown { cause } = error else {
                    panic!("{error}")
                };
                assert_eq!(
                    cause.reason(),
                    Some(&quorate_client::Reason::UnknownQueue),
                    "{cause}"
                );
            }
        }
        assert!(client.queues().list().await.expect("a list").is_empty());
    });
    poll_until("room again", s(60), || {
        (cluster.quorate(&["queue", "create", "again"]).code == 0).then_some(())
    });
    assert_eq!(cluster.node(0).stop(), 0);
}

/// Invalid values are rejected at startup.
#[test]
fn error_for_an_out_of_range_storage_setting_names_the_flag() {
    let mut cluster = Cluster::prepare(1, &[]);
    let flags = cluster.nodes()[0].flags().to_owned();
    for (flag, value, expected) in [
        ("--map-bytes-max", "1", "must be from 16MiB"),
        ("--map-bytes-max", "100000TiB", "must be from 16MiB"),
        ("--disk-reserve", "1KiB", "must be at least 1MiB"),
        ("--log-stall-after", "0s", "must be at least 500ms"),
        (
            "--disk-reserve",
            "1000000GiB",
            "every publish would be rejected",
        ),
        ("--log-bytes-max", "0", "must be more than 0"),
    ] {
        cluster
            .node(0)
            .set_flags([&flags[..], &[flag.to_owned(), value.to_owned()]].concat());
        let refused = cluster.node(0).start_expecting_exit();
        refused.fails(2, &[flag.trim_start_matches("--"), expected]);
    }
}

//! Tests mixed-version clusters and data directories from earlier releases.

use std::process::{Command, Stdio};

use quorate_machine::Versions;

use crate::harness::root;
use crate::harness::{Cluster, Load, QUORATE, poll_until, s};
use crate::manual::examples::ensure_built;

fn until_state(cluster: &Cluster, state: &str) {
    poll_until(state, s(60), || {
        (cluster.json(&["cluster", "upgrade", "status"])["state"] == state).then_some(())
    });
}

#[test]
fn upgrade_under_load_can_be_rolled_back_until_it_is_finalized() {
    let next = ensure_built("next_version").display().to_string();
    let mut cluster = Cluster::start(3, &[]);
    let load = Load::start(&cluster, &cluster.endpoints());
    let install = |cluster: &mut Cluster, node: usize, program: &str| {
        assert_eq!(cluster.node(node).stop(), 0);
        cluster.node(node).set_program(&[program]);
        cluster.node(node).set_flags(Vec::new());
    };
    for (program, state) in [
        (next.as_str(), "ready"),
        (QUORATE, "done"),
        (&next, "ready"),
    ] {
        for node in 0..3 {
            install(&mut cluster, node, program);
            load.measure_gap(|| cluster.restart(node));
            if node == 0 {
                until_state(&cluster, "rolling");
                cluster
                    .quorate(&["cluster", "upgrade", "finalize"])
                    .fails(1, &["VERSION_NOT_READ"]);
            }
        }
        until_state(&cluster, state);
    }
    load.measure_gap(|| drop(cluster.quorate(&["cluster", "upgrade", "finalize"]).ok()));
    until_state(&cluster, "done");
    install(&mut cluster, 0, QUORATE);
    cluster
        .node(0)
        .start_expecting_exit()
        .fails(7, &[&format!("version {}", Versions::OWN.writes + 1)]);
    cluster.node(0).set_program(&[&next]);
    load.measure_gap(|| cluster.restart(0));
    load.verify(&cluster);
}

/// `QUORATE_GOLDEN=write` adds the data directory and backup for a new version. Existing ones are
/// never overwritten.
#[test]
fn node_starts_from_data_of_every_supported_version() {
    for version in Versions::OWN.reads_from..=Versions::OWN.reads_to {
        let archive = root().join(format!("tests/blackbox/golden/v{version}.data.tar.gz"));
        let backup = root()
            .join(format!("tests/blackbox/golden/v{version}.backup"))
            .display()
            .to_string();
        let mut cluster = Cluster::prepare(1, &[]);
        let tar = |cluster: &Cluster, how: &[&str]| {
            let done = Command::new("tar")
                .args(how)
                .arg(&archive)
                .arg("n1")
                .current_dir(cluster.dir())
                .status();
            assert!(
                done.is_ok_and(|status| status.success()),
                "{}",
                archive.display()
            );
        };
        let run = |cluster: &Cluster, line: &str| {
            cluster
                .quorate(&line.split(' ').collect::<Vec<_>>())
                .ok()
                .stdout
        };
        if !archive.exists() && std::env::var("QUORATE_GOLDEN").is_ok_and(|what| what == "write") {
            cluster.start_all();
            for line in [
                "queue create q --max-attempts 1",
                "publish q failed",
                "receive q --count 1 --retry --reason broken",
                "publish q flushed --key k --header a=b",
                "kv put k kept",
            ] {
                run(&cluster, line);
            }
            cluster.node(0).stop();
            cluster.start_all();
            run(&cluster, "publish q logged");
            cluster.quorate(&["cluster", "backup", &backup]).ok();
            cluster.kill(0);
            tar(&cluster, &["--numeric-owner", "--remove-files", "-Sczf"]);
        }
        tar(&cluster, &["-xzf"]);
        cluster.start_all();
        run(&cluster, "cluster scrub");
        run(&cluster, "publish q new");
        assert_eq!(
            run(&cluster, "receive q --count 3 --body"),
            "flushed\nlogged\nnew\n"
        );
        assert!(
            run(&cluster, "parked list q").contains("broken")
                && run(&cluster, "kv get k").contains("kept")
        );
        assert_eq!(
            cluster
                .quorate(&["cluster", "version", "-o", "json"])
                .ok()
                .json()["active"],
            version
        );
        // Skip the backup of version 1, which has different contents. `backups.rs` tests it.
        if version > 1 {
            let mut cluster = Cluster::prepare(1, &[]);
            cluster
                .quorate(&[
                    "cluster",
                    "restore",
                    &backup,
                    "--data-dir",
                    &cluster.path("n1"),
                ])
                .ok();
            cluster.start_all();
            assert_eq!(
                run(&cluster, "receive q --count 2 --body"),
                "flushed\nlogged\n"
            );
        }
    }
}

/// Builds a released commit once, unoptimised, and returns its program.
fn build_released_binary(commit: &str) -> String {
    let built = Command::new(root().join("tests/build_released.sh"))
        .arg(commit)
        .stderr(Stdio::inherit())
        .output()
        .expect("the script runs");
    assert!(built.status.success(), "{commit} was not built");
    String::from_utf8_lossy(&built.stdout).trim_end().to_owned()
}

#[test]
#[ignore = "full tier: builds a release"]
fn cluster_upgrades_under_load_from_the_first_release_with_a_segmented_log() {
    let old = build_released_binary("8c615c6");
    let mut cluster = Cluster::prepare(3, &[]);
    (0..3).for_each(|node| cluster.node(node).set_program(&[&old]));
    cluster.start_all();
    let run = |cluster: &Cluster, line: &str| cluster.quorate(&line.split(' ').collect::<Vec<_>>());
    run(&cluster, "queue create dead").ok();
    run(
        &cluster,
        "queue create ring --max-length 1 --on-full drop-oldest --forward dropped=dead",
    )
    .ok();
    run(
        &cluster,
        "schedule create often ring tick --cron *\t*\t*\t*\t*\t*",
    )
    .ok();
    let load = Load::start(&cluster, &cluster.endpoints());
    for (program, state) in [(QUORATE, "ready"), (&old, "done"), (QUORATE, "ready")] {
        for node in 0..3 {
            assert_eq!(cluster.node(node).stop(), 0);
            cluster.node(node).set_program(&[program]);
            load.measure_gap(|| cluster.restart(node));
            // Format version 2 handles these commands differently, but both releases must agree
            // until the upgrade is finalized.
            run(&cluster, "publish ring x --header forwarded-for=shop").ok();
            run(&cluster, "schedule create daily ring x --cron @daily").ok();
        }
        until_state(&cluster, state);
    }
    run(&cluster, "user create a:b --admin --token t").fails(1, &["finalize"]);
    load.measure_gap(|| drop(run(&cluster, "cluster upgrade finalize").ok()));
    let forwarded = cluster.stat("dead", "length");
    poll_until("the schedule and the rule go on", s(30), || {
        (cluster.stat("dead", "length") > forwarded).then_some(())
    });
    run(&cluster, "schedule delete often").ok();
    load.verify(&cluster);
    crate::harness::Command::of(&old, &cluster.endpoints(), &["queue", "show", "ring"])
        .run()
        .ok();
}

#[test]
#[ignore = "full tier: builds a release"]
fn dead_letters_of_format_version_5_survive_an_upgrade_under_load() {
    const MESSAGES: u64 = 10_000;
    let old = build_released_binary("ab427b0");
    let mut cluster = Cluster::prepare(3, &[]);
    (0..3).for_each(|node| cluster.node(node).set_program(&[&old]));
    cluster.start_all();
    let run = |cluster: &Cluster, line: &str| {
        drop(cluster.quorate(&line.split(' ').collect::<Vec<_>>()).ok())
    };
    let targets = ["dead-a", "dead-b", "dead-c"];
    for target in targets {
        run(&cluster, &format!("queue create {target}"));
        run(&cluster, &format!("exchange bind amq.fanout {target}"));
    }
    let lines = cluster.path("lines");
    std::fs::write(&lines, "x\n".repeat(MESSAGES as usize)).expect("a file");
    let load = Load::start(&cluster, &cluster.endpoints());
    // Begin each upgrade step by dead-lettering a whole queue. That work spans many log entries, so
    // it is still in progress during the step.
    for step in 0..4 {
        run(
            &cluster,
            &format!("queue create source-{step} --dead-letter-exchange amq.fanout"),
        );
        run(&cluster, &format!("publish source-{step} --file {lines}"));
        run(
            &cluster,
            &format!("queue update source-{step} --max-length 1 --on-full drop-oldest"),
        );
        run(&cluster, &format!("publish source-{step} last"));
        if step < 3 {
            cluster.kill(step);
            cluster.node(step).set_program(&[QUORATE]);
            load.measure_gap(|| cluster.restart(step));
        } else {
            load.measure_gap(|| run(&cluster, "cluster upgrade finalize"));
        }
    }
    for target in targets {
        poll_until("all dead letters", s(120), || {
            (cluster.stat(target, "length") >= 4 * MESSAGES).then_some(())
        });
        assert_eq!(cluster.stat(target, "length"), 4 * MESSAGES);
    }
    until_state(&cluster, "done");
    load.verify(&cluster);
}

/// An old client can publish to the partitioned queue `wide`, but cannot consume or inspect it.
fn check_old_client_on_partitioned_queue(
    cluster: &Cluster,
    old_client: impl Fn(&str) -> crate::harness::Command,
    root: &str,
) {
    use crate::shards::run;

    // The released client knows no partitions, so partition 0 relays its messages.
    for key in ["a", "b", "c", "d", "e", "f"] {
        old_client(&format!("publish wide {key} --key {key} {root}"))
            .run()
            .ok();
        let home = quorate_client::partition_of(key.as_bytes(), 4);
        let received = run(
            cluster,
            &format!("receive wide --count 1 --body --partition {home} {root}"),
        );
        assert_eq!(received.ok().stdout, format!("{key}\n"));
    }
    for line in ["receive wide --count 1", "stat wide"] {
        old_client(&format!("{line} {root}"))
            .run()
            .fails(1, &["CLIENT_TOO_OLD"]);
    }
}

#[test]
#[ignore = "full tier: builds a release"]
fn cluster_of_format_version_5_gains_shards_while_its_clients_keep_working() {
    use std::os::unix::fs::PermissionsExt as _;

    use crate::shards::run;

    let old = build_released_binary("ab427b0");
    let mut cluster = Cluster::prepare(3, &[]);
    (0..3).for_each(|node| cluster.node(node).set_program(&[&old]));
    cluster.start_all();
    let endpoints = cluster.endpoints();
    let old_client = |line: &str| {
        crate::harness::Command::of(&old, &endpoints, &line.split(' ').collect::<Vec<_>>())
    };
    let token = cluster.file(
        "token",
        old_client("user create root --admin --token t")
            .run()
            .ok()
            .stdout,
    );
    std::fs::set_permissions(&token, std::fs::Permissions::from_mode(0o600)).expect("a file");
    let root = format!("--token-file {token} --timeout 60s");
    let lines = cluster.file(
        "lines",
        (0..5000).map(|n| format!("{n}\n")).collect::<String>(),
    );
    old_client(&format!("queue create backlog --order total {root}"))
        .run()
        .ok();
    old_client(&format!("publish backlog --file {lines} {root}"))
        .run()
        .ok();
    let bench = format!("bench pipeline --rate 200 --seconds 60 {root}");
    let mut load = old_client(&bench).timeout(s(200)).start();
    for node in 0..3 {
        assert_eq!(cluster.node(node).stop(), 0);
        cluster.node(node).set_program(&[QUORATE]);
        cluster.restart(node);
        poll_until("the node is ready", s(60), || {
            (cluster.nodes()[node].get("/readyz").0 == 200).then_some(())
        });
    }
    let create = format!("namespace create shop --partitions 1 {root}");
    poll_until("a refusal", s(30), || {
        run(&cluster, &create)
            .stderr
            .contains("finalize")
            .then_some(())
    });
    run(&cluster, &format!("cluster upgrade finalize {root}")).ok();
    run(&cluster, &create).ok();
    run(&cluster, &format!("queue create q --namespace shop {root}")).ok();
    run(&cluster, "publish q x --namespace shop").fails(1, &["UNAUTHENTICATED"]);
    run(
        &cluster,
        &format!("queue create wide --order key --partitions 4 {root}"),
    )
    .ok();
    assert!(
        load.is_running(),
        "the load ended too early: {}",
        load.error_output()
    );
    // The benchmark verifies that nothing was lost, duplicated or reordered.
    load.wait().ok();
    old_client(&format!("publish q x --namespace shop {root}"))
        .run()
        .fails(1, &["CLIENT_TOO_OLD"]);
    old_client(&format!("cluster backup {} {root}", cluster.path("b")))
        .run()
        .fails(1, &["CLIENT_TOO_OLD"]);
    assert_eq!(
        old_client(&format!("cluster status -o json {root}"))
            .run()
            .ok()
            .lines()
            .len(),
        3
    );
    check_old_client_on_partitioned_queue(&cluster, old_client, &root);
    let received = old_client(&format!("receive backlog --count 5000 --body {root}"))
        .timeout(s(120))
        .run()
        .ok();
    assert_eq!(
        received.stdout,
        std::fs::read_to_string(lines).expect("the file")
    );
}

#[test]
#[ignore = "full tier: builds a release"]
fn relays_fan_ins_and_events_of_format_version_6_finish_after_an_upgrade_under_load() {
    use quorate_client::{Reason, StepOutcome};

    use crate::harness::curl::Curl;
    use crate::harness::runtime;
    use crate::shards::{joins, run};

    let old = build_released_binary("63de46c");
    let mut cluster = Cluster::prepare(3, &[]);
    (0..3).for_each(|node| cluster.node(node).set_program(&[&old]));
    cluster.start_all();
    let runtime = runtime();
    let client = runtime.block_on(async { cluster.client(s(120)) });
    runtime.block_on(async {
        joins::create_queue(&client).await;
        for partition in 0..3 {
            joins::begin_as_before_version_7(&client, partition).await;
        }
        // Until format version 7 is active, a new client must find the events and fan-ins that old
        // clients began. It must not begin any outside partition 0.
        let (_, outcomes) = client
            .transaction()
            .signal("paid-1", &1)
            .commit_with_outcomes()
            .await
            .expect("a commit");
        assert_eq!(outcomes, [StepOutcome::Delivered]);
        let child = client.partition(2).transaction().fan_in(
            "new",
            (0, 2),
            &client.queue::<u32>("then"),
            0,
        );
        let refused = child
            .ack_lease("then", "", 1, 1)
            .commit()
            .await
            .expect_err("a new name");
        assert_eq!(refused.reason(), Some(&Reason::CrossPartition));
    });
    // Partition 2 does not have the queue `mail`, so messages published from there pass through
    // partition 0. Some messages are left waiting in partition 2, and some in partition 0.
    run(&cluster, "queue create mail --partitions 2 --max-length 1").ok();
    run(&cluster, "publish mail full --partition 1").ok();
    let http = Curl::new(&cluster.nodes()[0].http_addr);
    for (from, to, body) in [(2, 1, "passed"), (2, 0, "taken"), (0, 1, "direct")] {
        let publish = serde_json::json!({ "publish": [{ "queue": "mail", "message": { "body": body, "partition": to } }] });
        assert_eq!(
            http.call(
                &format!("POST /v1/transact?partition={from}"),
                publish.to_string()
            )
            .status,
            202
        );
    }
    assert_eq!(
        run(&cluster, "receive mail --partition 0 --count 1 --body")
            .ok()
            .stdout,
        "taken\n"
    );

    let load = Load::start(&cluster, &cluster.endpoints());
    for node in 0..3 {
        cluster.kill(node);
        cluster.node(node).set_program(&[QUORATE]);
        load.measure_gap(|| cluster.restart(node));
    }
    until_state(&cluster, "ready");
    load.measure_gap(|| drop(run(&cluster, "cluster upgrade finalize").ok()));
    until_state(&cluster, "done");

    runtime.block_on(async {
        for partition in 0..3 {
            joins::complete_joins(&client.partition((partition + 1) % 3), partition).await;
        }
        assert_eq!(
            joins::receive_continuations(&client, 6).await,
            [0, 1, 2, 10, 11, 12]
        );
    });
    let received = run(&cluster, "receive mail --count 3 --body").ok().stdout;
    assert_eq!(received, "full\npassed\ndirect\n");
    assert_eq!(
        [
            cluster.stat("mail", "length"),
            cluster.stat("then", "length")
        ],
        [0, 0]
    );
    load.verify(&cluster);
}

#[test]
#[ignore = "full tier: builds a release"]
fn signal_fails_while_the_shard_of_a_waiter_of_format_version_6_is_down() {
    use crate::shards::{add_node, joins, move_to, run};

    let old = build_released_binary("63de46c");
    let mut cluster = Cluster::prepare(3, &["--voters-max", "3"]);
    (0..3).for_each(|node| cluster.node(node).set_program(&[&old]));
    cluster.start_all();
    let runtime = crate::harness::runtime();
    let client = cluster.client(s(120));
    runtime.block_on(joins::create_queue(&client));
    runtime.block_on(joins::begin_as_before_version_7(&client, 1));
    run(&cluster, "cluster rebalance --pause").ok();
    for node in 0..3 {
        cluster.kill(node);
        cluster.node(node).set_program(&[QUORATE]);
        cluster.restart(node);
    }
    until_state(&cluster, "ready");
    run(&cluster, "cluster upgrade finalize").ok();
    until_state(&cluster, "done");

    (0..2).for_each(|_| drop(add_node(&mut cluster, &[])));
    move_to(&cluster, 1, [0, 3, 4]);
    [3, 4].into_iter().for_each(|node| cluster.kill(node));
    run(&cluster, "signal paid-1 --timeout 5s").fails(4, &["shard 1"]);
    cluster.restart(3);
    run(&cluster, "signal paid-1 --timeout 60s").ok();
    assert_eq!(
        runtime.block_on(joins::receive_continuations(&client, 1)),
        [1]
    );
}

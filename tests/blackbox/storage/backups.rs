//! Tests restoring a lost cluster from a backup without reusing positions or tokens (guarantees P4
//! and P14).

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use quorate_client::{Client, Error};
use serde_json::Value;

use crate::harness::root;
use crate::harness::{Cluster, S3, poll_until, runtime, s};

fn number(value: &Value) -> u64 {
    value
        .as_u64()
        .unwrap_or_else(|| panic!("{value} is no number"))
}

fn data_dir_of(cluster: &Cluster, index: usize) -> String {
    cluster.nodes()[index].data_dir.display().to_string()
}

/// Creates the queue `ballast` and fills it with about `megabytes` MB.
pub fn create_ballast(cluster: &Cluster, megabytes: usize) {
    cluster
        .quorate(&["queue", "create", "ballast", "--compression", "none"])
        .ok();
    let lines = cluster.file(
        "ballast",
        format!("{}\n", "b".repeat(100_000)).repeat(10 * megabytes),
    );
    cluster
        .quorate(&["publish", "ballast", "--file", &lines])
        .ok();
}

/// Publishes 1, 2, 3 … to two queues, one transaction per number, and records the last confirmed
/// number.
async fn publish_counter(client: Client, acknowledged: Arc<AtomicU64>) -> Result<(), Error> {
    let [left, right] = ["left", "right"].map(|name| client.raw_queue(name));
    for n in 1.. {
        let body = Bytes::from(n.to_string());
        client
            .transaction()
            .publish(&left, body.clone())
            .publish(&right, body)
            .commit()
            .await?;
        acknowledged.store(n, Ordering::SeqCst);
    }
    Ok(())
}

/// Allocates and returns a new message position, lease token and key version.
fn next_position_token_and_version(cluster: &Cluster) -> [u64; 3] {
    cluster.quorate(&["publish", "fenced", "m"]).ok();
    let got = cluster.json(&["receive", "fenced", "--count", "1"]);
    [
        &got["position"],
        &got["token"],
        &cluster.json(&["kv", "put", "k", "v"])["version"],
    ]
    .map(number)
}

#[test]
fn backup_taken_under_load_restores_a_consistent_state() {
    let mut cluster = Cluster::start(3, &[]);
    for name in ["left", "right", "fenced"] {
        cluster.quorate(&["queue", "create", name]).ok();
    }
    create_ballast(&cluster, 2);
    let runtime = runtime();
    let acknowledged = Arc::<AtomicU64>::default();
    let file = cluster.path("backup");
    let load = runtime.spawn(publish_counter(cluster.client(s(30)), acknowledged.clone()));
    let reach = |n| {
        poll_until("load", s(60), || {
            Some(acknowledged.load(Ordering::SeqCst)).filter(|now| *now >= n)
        })
    };
    let before = reach(100);
    let began = Instant::now();
    let made = cluster.json(&["cluster", "backup", &file, "--rate", "512KiB"]);
    assert!(began.elapsed() > s(3), "the rate is kept");
    assert_eq!(made, cluster.json(&["backup", "verify", &file]));
    assert_eq!(
        fs::metadata(&file).expect("a file").permissions().mode() & 0o77,
        0
    );
    let newer = cluster.path("newer");
    cluster.quorate(&["cluster", "backup", &newer]).ok();
    reach(reach(0) + 10);
    load.abort();

    // The backups predate these numbers, but a restored cluster must not reuse them.
    let mut given = next_position_token_and_version(&cluster);
    for (first, file) in [(1, &file), (0, &newer), (0, &file)] {
        cluster.destroy();
        let name = cluster.nodes()[first].name.clone();
        let dir = data_dir_of(&cluster, first);
        let restored = cluster.json(&[
            "cluster",
            "restore",
            file,
            "--name",
            &name,
            "--data-dir",
            &dir,
        ]);
        assert!(
            restored["former_cluster_id"] == made["cluster_id"]
                && restored["cluster_id"] != made["cluster_id"]
        );
        cluster.start_all();
        cluster.await_convergence();
        cluster.quorate(&["cluster", "transfer-leader"]).ok();
        let [left, right] =
            ["left", "right"].map(|name| cluster.quorate(&["read", name, "--body"]).ok().stdout);
        assert_eq!(left, right, "it is the state after one entry");
        assert!(
            left.lines().zip(1..).all(|(line, n)| line == n.to_string()),
            "in order, each once: {left}"
        );
        assert!(
            (before..reach(0)).contains(&(left.lines().count() as u64)),
            "{before} at least: {left}"
        );
        let now = next_position_token_and_version(&cluster);
        assert!(
            now.iter().zip(given).all(|(now, given)| *now > given),
            "{now:?} after {given:?}"
        );
        given = now;
    }
    assert!(
        cluster
            .quorate(&["cluster", "status"])
            .ok()
            .stdout
            .contains("may have been lost: the cluster was recovered or restored once")
    );
    let audit = cluster.quorate(&["audit"]).ok().stdout;
    assert!(
        audit.contains("back-up-cluster") && audit.contains("restore-cluster"),
        "{audit}"
    );
}

#[test]
fn failed_backup_or_restore_never_looks_complete() {
    let mut cluster = Cluster::start(1, &[]);
    create_ballast(&cluster, 6);
    let file = cluster.path("backup");
    let dir = data_dir_of(&cluster, 0);
    cluster.quorate(&["cluster", "backup", &file]).ok();
    cluster
        .quorate(&["cluster", "backup", &dir])
        .fails(1, &["not a regular file"]);
    let whole = fs::read(&file).expect("the backup");
    let is_partial = |cluster: &Cluster| {
        let mut files = fs::read_dir(cluster.dir())
            .expect("the directory")
            .flatten();
        files.any(|file| file.path().extension().is_some_and(|end| end == "partial"))
    };
    let slow = cluster
        .command(&["cluster", "backup", &file, "--rate", "64KiB"])
        .start();
    poll_until("the second backup to begin", s(30), || {
        is_partial(&cluster).then_some(())
    });
    assert_eq!(cluster.node(0).stop(), 0);
    slow.wait().fails(1, &["interrupted"]);
    assert!(fs::read(&file).expect("the first") == whole && !is_partial(&cluster));

    let restore = |cluster: &Cluster, file: &str| {
        cluster.quorate(&["cluster", "restore", file, "--data-dir", &dir])
    };
    restore(&cluster, &file).fails(1, &["already contains a node's data"]);
    cluster.restart(0);
    cluster.destroy();
    let mut altered = whole.clone();
    altered[5_500_000] ^= 1;
    for (bad, why) in [
        (&whole[..whole.len() - 1], "truncated"),
        (&altered, "corrupt"),
        (b"{}", "not a Quorate backup"),
    ] {
        let bad = cluster.file("bad", bad);
        cluster
            .quorate(&["backup", "verify", &bad])
            .fails(1, &[why]);
        restore(&cluster, &bad).fails(1, &[why]);
        cluster
            .node(0)
            .start_expecting_exit()
            .fails(1, &["did not finish"]);
    }
    let inside = format!("{dir}/state-monday.backup");
    fs::rename(&file, &inside).expect("it is moved");
    restore(&cluster, &inside).ok();
    assert!(
        fs::exists(inside).expect("it can be looked for"),
        "only a node's own files are removed"
    );
    cluster.restart(0);
    assert_eq!(cluster.stat("ballast", "length"), 60);
}

#[test]
fn point_in_time_restore_replays_the_log_up_to_a_given_index_or_time() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let file = cluster.path("backup");
    let former = cluster.path("former");
    cluster.quorate(&["cluster", "backup", &file]).ok();
    cluster.quorate(&["publish", "q", "one"]).ok();
    let time = cluster.json(&["read", "q"])["published_at"]
        .as_str()
        .expect("a time")
        .to_owned();
    cluster.quorate(&["publish", "q", "two"]).ok();
    let index = cluster.json(&["cluster", "status"])["last"].to_string();
    cluster.quorate(&["queue", "purge", "q"]).ok();
    cluster.quorate(&["publish", "q", "three"]).ok();
    cluster.kill(0);
    let dir = data_dir_of(&cluster, 0);
    fs::rename(&dir, &former).expect("it is moved");
    let restore = [
        "cluster",
        "restore",
        &file,
        "--data-dir",
        &dir,
        "--log-from",
        &former,
    ];
    for (until, why) in [
        (["--to-index", "99999"], "cannot restore to entry 99999"),
        (
            ["--to-time", "2001-01-01T00:00:00Z"],
            "after the requested restore time",
        ),
    ] {
        cluster
            .quorate(&[&restore[..], &until].concat())
            .fails(1, &[why]);
    }
    for (until, bodies) in [
        (&["--to-time", &time][..], "one\n"),
        (&["--to-index", &index], "one\ntwo\n"),
        (&[], "three\n"),
    ] {
        cluster.quorate(&[&restore, until].concat()).ok();
        cluster.restart(0);
        assert_eq!(
            cluster.quorate(&["read", "q", "--body"]).ok().stdout,
            bodies,
            "{until:?}"
        );
        cluster
            .quorate(&["cluster", "backup", &cluster.path("other")])
            .ok();
        cluster.destroy();
    }
    fs::rename(cluster.path("other"), &file).expect("it is moved");
    cluster.quorate(&restore).fails(1, &["different clusters"]);
}

#[test]
#[ignore = "full tier: needs an S3 server"]
fn new_cluster_starts_from_a_scheduled_s3_backup() {
    let flags = [
        "--backup-to",
        "s3://backups/daily",
        "--backup-every",
        "3s",
        "--backup-keep",
        "2",
    ];
    let mut cluster = Cluster::prepare(3, &flags);
    let s3 = S3::start();
    (0..3).for_each(|index| cluster.node(index).set_env(s3.env()));
    cluster.start_all();
    create_ballast(&cluster, 9); // more than one part
    cluster.quorate(&["cluster", "transfer-leader"]).ok();
    let earlier = poll_until("a backup", s(60), || {
        Some(s3.keys()).filter(|keys| !keys.is_empty())
    });
    poll_until("two later ones in the place of those", s(120), || {
        let keys = s3.keys();
        (keys.len() == 2 && keys.iter().all(|key| !earlier.contains(key))).then_some(())
    });
    let metrics: String = cluster
        .nodes()
        .iter()
        .map(|node| node.get("/metrics").1)
        .collect();
    let mut times = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("quorate_backup_timestamp_seconds "));
    assert!(
        times.any(|time| time.parse::<f64>().is_ok_and(|time| time > 1e9)),
        "{metrics}"
    );
    cluster.destroy();

    let last = s3.keys().pop().expect("the latest");
    for index in 0..3 {
        let from = ["--restore-from".to_owned(), format!("s3://backups/{last}")];
        let flags = [&cluster.nodes()[index].flags()[..2], &from].concat();
        cluster.node(index).set_flags(flags);
    }
    cluster.start_all();
    assert_eq!(cluster.stat("ballast", "length"), 90);
    // The first node loses its disk with `--restore-from` still set. It must rejoin instead of
    // creating a second cluster.
    cluster.kill(0);
    fs::remove_dir_all(data_dir_of(&cluster, 0)).expect("it is removed");
    cluster.quorate(&["publish", "ballast", "later"]).ok();
    cluster.restart(0);
    assert_eq!(cluster.stat("ballast", "length"), 91);
}

#[test]
fn node_configured_to_restore_a_backup_does_not_join_an_empty_cluster() {
    let mut cluster = Cluster::prepare(2, &[]);
    cluster.node(1).set_env(vec![(
        "QUORATE_RESTORE_FROM".into(),
        "monday.backup".into(),
    )]);
    cluster.node(0).start();
    cluster
        .node(1)
        .start_expecting_exit()
        .fails(1, &["is creating an empty cluster"]);
}

#[test]
fn a_scheduled_backup_that_fails_is_counted_and_tried_again() {
    let scratch = tempfile::tempdir().expect("a directory");
    let folder = scratch.path().join("not mounted yet");
    let cluster = Cluster::start(
        1,
        &[
            "--backup-to",
            &folder.display().to_string(),
            "--backup-every",
            "1s",
        ],
    );
    let has_failed = || {
        !cluster.nodes()[0]
            .get("/metrics")
            .1
            .contains("quorate_failed_backups_total 0")
    };
    poll_until("a failure", s(30), || has_failed().then_some(()));
    fs::create_dir(&folder).expect("the folder");
    let made = poll_until("a backup", s(30), || {
        let mut paths = fs::read_dir(&folder)
            .ok()?
            .flatten()
            .map(|file| file.path());
        paths.find(|path| path.extension().is_some_and(|end| end == "backup"))
    });
    cluster
        .quorate(&["backup", "verify", &made.display().to_string()])
        .ok();
}

/// Old backups must stay readable. `tests/blackbox/golden/` has one per format version, and they
/// are never regenerated.
#[test]
fn backup_in_format_version_1_can_be_restored() {
    let mut cluster = Cluster::prepare(1, &[]);
    let file = root()
        .join("tests/blackbox/golden/v1.backup")
        .display()
        .to_string();
    cluster
        .quorate(&[
            "cluster",
            "restore",
            &file,
            "--data-dir",
            &data_dir_of(&cluster, 0),
        ])
        .ok();
    cluster.start_all();
    assert_eq!(cluster.stat("orders", "parked"), 1);
    assert_eq!(
        cluster
            .quorate(&["receive", "orders", "--count", "2", "--body"])
            .ok()
            .stdout,
        "two\nthree\n"
    );
    assert_eq!(cluster.json(&["kv", "get", "order/1"])["value"], "paid");
}

#[test]
fn backup_is_read_from_an_s3_server_that_ignores_range_requests() {
    use std::io::{BufRead as _, BufReader, Write as _};

    let cluster = Cluster::start(1, &[]);
    let file = cluster.path("whole.backup");
    cluster.quorate(&["cluster", "backup", &file]).ok();
    let backup = std::fs::read(file).expect("the backup");
    let store = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = format!("http://{}", store.local_addr().expect("its address"));
    std::thread::spawn(move || {
        for mut client in store.incoming().flatten() {
            BufReader::new(&client)
                .lines()
                .map_while(Result::ok)
                .find(String::is_empty);
            let head = format!(
                "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
                backup.len()
            );
            let _ = client.write_all(&[head.as_bytes(), &backup].concat());
        }
    });
    let verify = cluster.command(&["backup", "verify", "s3://backups/whole.backup"]);
    let env = S3::env_for(&endpoint);
    env.iter()
        .fold(verify, |command, (name, value)| {
            command.env(name, value.as_ref())
        })
        .run()
        .ok();
}

//! Regression tests for edge cases that new users are likely to hit.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use quorate_client::{Message, Reason};
use quorate_testing::TestCluster;
use rustix::process::Signal;
use serde_json::json;

use crate::harness::{Cluster, Command, QUORATE, Terminal, poll_until, runtime, s};

/// A killed consumer's session lingers for a while, but must get no deliveries. Nothing would
/// process such messages, so with short leases they would fail repeatedly.
#[test]
fn killed_consumer_is_assigned_no_more_messages() {
    let cluster = Cluster::start(1, &[]);
    for order in ["none", "key", "total"] {
        cluster
            .quorate(&["queue", "create", order, "--order", order, "--lease", "1s"])
            .ok();
        let consumer = cluster.command(&["receive", order, "--follow"]).start();
        poll_until("a consumer", s(10), || {
            (cluster.stat(order, "consumers") == 1).then_some(())
        });
        consumer.kill();
        // Use a new key for each message: with order `key`, a repeated key would block behind its
        // first message.
        let mut keys = (0..).map(|key| format!("k{key}"));
        let mut publish = || {
            drop(
                cluster
                    .quorate(&["publish", order, "m", "--key", &keys.next().expect("more")])
                    .ok(),
            )
        };
        // Wait until new messages stay unleased. This should be quick: killing the consumer closes
        // its connection, so the node notices at once.
        poll_until("the end of its credit", s(8), || {
            publish();
            let leased = cluster.stat(order, "leased");
            let newest_is_free = cluster
                .quorate(&["peek", order, "--state", "ready", "-o", "json"])
                .ok();
            (leased < cluster.stat(order, "length") && !newest_is_free.lines().is_empty())
                .then_some(())
        });
        let before = cluster.stat(order, "leased");
        (0..5).for_each(|_| publish());
        assert!(
            cluster.stat(order, "leased") <= before,
            "{order}: nothing more is handed out"
        );
        let first = cluster.quorate(&[
            "receive", order, "--count", "1", "--wait", "20s", "-o", "json",
        ]);
        assert!(
            first.ok().json()["position"].is_u64(),
            "{order}: the next consumer gets it"
        );
    }
}

/// All lines before the rejected one are stored, and none after it.
#[test]
fn publish_stops_at_a_rejected_line() {
    let cluster = Cluster::start(1, &[]);
    cluster
        .quorate(&["queue", "create", "q", "--order", "total"])
        .ok();
    let key = |line: usize| {
        if line == 500 {
            "k".repeat(1025)
        } else {
            "k".to_owned()
        }
    };
    let lines: String = (1..=2000)
        .map(|line| format!("{}\n", json!({ "k": key(line), "n": line })))
        .collect();
    let refused = cluster
        .command(&["publish", "q", "--file", "-", "--key-field", "/k"])
        .stdin(lines.as_bytes());
    let refused = refused.run();
    assert_eq!(refused.code, 1);
    for expected in [
        "line 500: key",
        "499 messages were confirmed, including all lines up to 499",
        "nothing else was stored",
    ] {
        assert!(
            refused.stderr.contains(expected),
            "{expected:?} is not in {}",
            refused.stderr
        );
    }
    assert_eq!(cluster.stat("q", "length"), 499);
    let rest: String = lines
        .lines()
        .skip(500)
        .map(|line| format!("{line}\n"))
        .collect();
    cluster
        .command(&["publish", "q", "--file", "-", "--key-field", "/k"])
        .stdin(rest.as_bytes())
        .run()
        .ok();
    assert_eq!(cluster.stat("q", "length"), 1999);
}

/// Messages waiting in the pipe are not redelivered, however slow the reader is.
#[test]
fn receive_command_piped_to_a_slow_reader_prints_each_message_once() {
    let cluster = Cluster::start(1, &[]);
    cluster
        .quorate(&[
            "queue",
            "create",
            "q",
            "--lease",
            "1s",
            "--max-attempts",
            "2",
        ])
        .ok();
    let line = "x".repeat(16_000) + "\n";
    cluster
        .command(&["publish", "q", "--file", "-"])
        .stdin(line.repeat(40).as_bytes())
        .run()
        .ok();
    let script =
        r#""$0" receive q --body --wait 1s | while read -r line; do sleep 0.1; echo read; done"#;
    let read = Command::of("sh", &cluster.endpoints(), &["-c", script, QUORATE])
        .run()
        .ok();
    assert_eq!(read.stdout.lines().count(), 40);
    assert_eq!(cluster.stat("q", "length"), 0);
}

/// `--no-ack` keeps extending its leases, and releases them on exit.
#[tokio::test]
async fn receive_command_with_no_ack_holds_its_leases_until_exit() {
    let cluster = TestCluster::start().await;
    let command = |args: &[&str]| Command::new(&cluster.endpoints().join(","), args);
    command(&[
        "queue",
        "create",
        "q",
        "--lease",
        "6s",
        "--max-attempts",
        "1",
    ])
    .run()
    .ok();
    command(&["publish", "q", "m"]).run().ok();
    let looking = command(&["receive", "q", "--no-ack", "--follow", "--body"]).start();
    poll_until("the message", s(30), || {
        (looking.output() == "m\n").then_some(())
    });
    let peek = || command(&["peek", "q", "-o", "json"]).run().ok().json();
    let first = peek();
    let extended = poll_until("a new deadline", s(30), || {
        Some(peek()).filter(|now| *now != first)
    });
    assert_eq!(extended["state"], "leased");
    looking.signal(Signal::INT);
    assert_eq!(looking.wait().ok().stdout, "m\n");
    assert_eq!(peek()["state"], "ready");
}

/// Ids that would be rounded, subjects that no pattern matches, and ambiguous times and durations
/// are rejected with a suggested fix.
#[test]
fn ambiguous_ids_subjects_times_and_durations_are_rejected() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let id = b"{\"id\":18446744073709551617}\n";
    let rounded = cluster
        .command(&["publish", "q", "--file", "-", "--id-field", "/id"])
        .stdin(id)
        .run();
    rounded.fails(1, &["line 1", "64-bit integer", "write it as a string"]);
    for (args, code, expected) in [
        (
            &["publish", "q", "m", "--subject", "orders..eu"][..],
            1,
            "empty token",
        ),
        (
            &["publish", "q", "m", "--subject", "orders.*"],
            1,
            "wildcard",
        ),
        (
            &["publish", "q", "m", "--delay", "5M"],
            2,
            "minutes or months",
        ),
        (
            &["publish", "q", "m", "--at", "2035-12-24T18:00:00"],
            2,
            "has no time zone",
        ),
        (
            &["sub", "create", "q", "s", "--from", "2035-12-24T18:00:00Z"],
            1,
            "the time is in the future",
        ),
        (
            &["read", "q", "--from", "2035-12-24T18:00:00Z"],
            1,
            "the time is in the future",
        ),
    ] {
        cluster.quorate(args).fails(code, &[expected]);
    }
    assert_eq!(cluster.stat("q", "length"), 0);
    cluster
        .quorate(&["publish", "q", "m", "--at", "2035-12-24T18:00:00+01:00"])
        .ok();
    let due = cluster.json(&["peek", "q"]);
    assert!(due.to_string().contains("2035-12-24T17:00:00"), "{due}");
}

/// A header name may be repeated, and every value is kept.
#[test]
fn repeated_headers_are_all_shown() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster
        .quorate(&[
            "publish", "q", "m", "--header", "a=1", "--header", "a=2", "--header", "b=3",
        ])
        .ok();
    assert_eq!(
        cluster.json(&["receive", "q", "--count", "1"])["headers"],
        json!({ "a": ["1", "2"], "b": "3" })
    );
}

/// The user should not face a blank terminal until the timeout expires.
#[test]
fn command_warns_early_when_no_node_responds() {
    let alone = Command::new("http://127.0.0.1:1", &["queue", "list", "--timeout", "10s"]).start();
    poll_until("a word about it", s(5), || {
        alone
            .error_output()
            .contains("cannot connect to 127.0.0.1:1")
            .then_some(())
    });
    alone.wait().fails(4, &["no leader found within 10 s"]);
}

/// An overlong name of any kind is rejected immediately, and the error quotes only its beginning.
#[test]
fn long_names_are_rejected_immediately_and_truncated_in_the_error() {
    let cluster = Cluster::start(1, &[]);
    for bytes in [2_000, 5_000, 20_000] {
        let long = "x".repeat(bytes);
        for verb in [
            &["queue", "create"][..],
            &["stat"],
            &["namespace", "create"],
            &["cluster", "drain"],
            &["cluster", "remove"],
            &["cluster", "transfer-leader"],
        ] {
            let refused = cluster.quorate(&[verb, &[long.as_str()][..]].concat());
            refused.fails(1, &["what to do:"]);
            let has_reason = ["(INVALID)", "(UNKNOWN_MEMBER)"]
                .iter()
                .any(|one| refused.stderr.contains(one));
            let is_short = refused.stderr.len() < 600;
            assert!(
                has_reason && is_short,
                "{verb:?} of {bytes} bytes: {}",
                refused.stderr
            );
        }
    }
}

/// A TTL of zero is either rejected or means "never", so data accepted with it must not expire.
#[tokio::test]
async fn zero_ttl_never_causes_data_to_expire() {
    let cluster = TestCluster::start().await;
    let quorate = |args: &[&str]| Command::new(&cluster.endpoints().join(","), args).run();
    quorate(&["queue", "create", "q", "--ttl", "1h"]).ok();
    let is_published = quorate(&["publish", "q", "m", "--ttl", "0"]).code == 0;
    let is_written = quorate(&["kv", "put", "k", "v", "--ttl", "0"]).code == 0;
    cluster.advance(s(7200)).await;
    assert_eq!(
        quorate(&["stat", "q", "-o", "json"]).ok().json()["ready"],
        u64::from(is_published)
    );
    assert_eq!(quorate(&["kv", "get", "k"]).code == 0, is_written);
}

/// A delay and an absolute delivery time have the same upper limit. A value beyond that limit was
/// probably given in the wrong unit.
#[test]
fn delivery_time_too_far_in_the_future_is_rejected() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster
        .quorate(&["publish", "q", "m", "--delay", "1h"])
        .ok();
    for args in [
        &["publish", "q", "m", "--delay", "99999d"][..],
        &["publish", "q", "m", "--at", "9999-12-31T00:00:00Z"],
        &["delayed", "reschedule", "q", "1", "--delay", "99999d"],
        &[
            "delayed",
            "reschedule",
            "q",
            "1",
            "--at",
            "9999-12-31T00:00:00Z",
        ],
    ] {
        cluster.quorate(args).fails(1, &["INVALID", "what to do:"]);
    }
    let micros = UNIX_EPOCH.elapsed().expect("it is later").as_micros();
    let meant = UNIX_EPOCH + Duration::from_millis(u64::try_from(micros).expect("a time"));
    let client = cluster.client(s(10));
    runtime().block_on(async {
        let producer = client
            .raw_queue("q")
            .producer()
            .open()
            .await
            .expect("a session");
        let message = Message::new(Bytes::from_static(b"m")).deliver_at(meant);
        let refused = producer
            .publish(message)
            .await
            .expect_err("the year 58,000");
        assert_eq!(refused.reason(), Some(&Reason::Invalid), "{refused}");
    });
}

/// A frozen consumer's messages go to another consumer without counting as a failed attempt.
#[test]
fn messages_of_a_frozen_consumer_are_reassigned() {
    let cluster = Cluster::start(1, &[]);
    cluster
        .quorate(&["queue", "create", "q", "--max-attempts", "1"])
        .ok();
    let frozen = cluster.command(&["receive", "q", "--follow"]).start();
    poll_until("a consumer", s(10), || {
        (cluster.stat("q", "consumers") == 1).then_some(())
    });
    frozen.signal(Signal::STOP);
    (0..8).for_each(|_| drop(cluster.quorate(&["publish", "q", "m"]).ok()));
    let received = cluster
        .quorate(&[
            "receive", "q", "--count", "8", "--wait", "50s", "-o", "json",
        ])
        .ok();
    assert!(
        received.lines().iter().all(|one| one["attempt"] == 1),
        "{}",
        received.stdout
    );
    assert_eq!(cluster.stat("q", "length"), 0);
    frozen.kill();
}

#[test]
fn bootstrapping_node_logs_each_missing_peer_once() {
    let mut cluster = Cluster::prepare(3, &[]);
    let log_count =
        |cluster: &Cluster, what: &str| cluster.nodes()[0].log_tail().matches(what).count();
    cluster.node(0).start();
    poll_until("the wait for n2", s(20), || {
        (log_count(&cluster, "waiting for n2 at ") > 0).then_some(())
    });
    cluster.node(1).start();
    poll_until("the answer of n2", s(20), || {
        (log_count(&cluster, " is reachable") > 0).then_some(())
    });
    assert_eq!(
        log_count(&cluster, "waiting for n3 at "),
        1,
        "it was asked as often as n2"
    );
}

#[test]
fn deleting_messages_prompts_only_on_a_terminal() {
    let cluster = Cluster::start(1, &[]);
    let on_terminal = |args: &[&str]| Terminal::start(&cluster.endpoints(), args, 24, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster.quorate(&["publish", "q", "m"]).ok();
    for (action, answer, code, length) in [
        ("delete", "", 1, 1),
        ("purge", "n", 1, 1),
        ("purge", "y", 0, 0),
    ] {
        let mut terminal = on_terminal(&["queue", action, "q"]);
        terminal.wait_for("q with 1 message? [y/N]", s(30));
        terminal.type_line(answer);
        assert_eq!(
            (terminal.wait_exit(s(30)).0, cluster.stat("q", "length")),
            (code, length)
        );
    }
    assert_eq!(
        on_terminal(&["queue", "purge", "q"]).wait_exit(s(30)).0,
        0,
        "nothing is lost"
    );
    cluster.quorate(&["publish", "q", "m"]).ok();
    assert_eq!(
        on_terminal(&["queue", "purge", "q", "--yes"])
            .wait_exit(s(30))
            .0,
        0
    );
    cluster.quorate(&["publish", "q", "m"]).ok();
    cluster.quorate(&["queue", "delete", "q"]).ok();
}

#[test]
fn cli_output_shows_user_data_and_hides_internal_keys_by_default() {
    let cluster = Cluster::start(1, &[]);
    cluster
        .quorate(&[
            "queue",
            "create",
            "q",
            "--route",
            "a.>",
            "--max-attempts",
            "17",
        ])
        .ok();
    assert!(
        cluster
            .quorate(&["queue", "show", "q"])
            .ok()
            .stdout
            .trim_end()
            .ends_with(" 17")
    );
    cluster
        .quorate(&["route", "a.b", "m", "--header", "tier=gold"])
        .ok();
    assert_eq!(
        cluster.json(&["peek", "q"])["headers"],
        json!({ "tier": "gold" })
    );
    cluster
        .quorate(&[
            "schedule", "create", "nightly", "q", "x", "--cron", "@daily",
        ])
        .ok();
    let lists = |args: &[&str]| {
        cluster
            .quorate(args)
            .ok()
            .stdout
            .contains("$schedule/nightly")
    };
    assert!(
        !lists(&["kv", "list"])
            && lists(&["kv", "list", "$"])
            && lists(&["kv", "list", "-o", "json"])
    );
}

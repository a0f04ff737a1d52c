//! Tests publishing from files and pipes, and copying between queues.

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::harness::{Cluster, poll_until, s};

/// The messages that `receive` prints for a subscription, without position, publish time, attempt
/// and token.
fn received_messages(cluster: &Cluster, queue: &str, subscription: &str) -> Vec<Value> {
    let receive = [
        "receive",
        queue,
        "--sub",
        subscription,
        "--wait",
        "300ms",
        "-o",
        "json",
    ];
    let mut lines = cluster.quorate(&receive).ok().lines();
    for line in &mut lines {
        let object = line.as_object_mut().expect("an object");
        for name in ["position", "published_at", "attempt", "token"] {
            assert!(object.remove(name).is_some(), "{name} of {object:?}");
        }
    }
    lines
}

#[test]
fn output_of_one_queue_can_be_piped_into_another() {
    let cluster = Cluster::start(1, &[]);
    for queue in ["from", "to", "third"] {
        cluster
            .quorate(&["queue", "create", queue, "--priorities"])
            .ok();
    }
    cluster.quorate(&["sub", "create", "from", "second"]).ok();
    let flags = [
        "--key",
        "k",
        "--id",
        "i",
        "--header",
        "a=1",
        "--header",
        "a=2",
        "--subject",
        "s.t",
        "--priority",
        "3",
    ];
    cluster
        .quorate(&[&["publish", "from", "one"], &flags[..]].concat())
        .ok();
    let picture: Vec<u8> = (0..=255).cycle().take(3_000).collect();
    let whole = [
        "publish", "from", "--file", "-", "--format", "whole", "--id", "picture",
    ];
    let stored = cluster.command(&whole).stdin(&picture).run().ok();
    assert_eq!(
        stored.stdout, "stored at position 2\n",
        "all of it is one message, line ends and all"
    );
    // An empty input is also a message.
    cluster
        .command(&["publish", "from", "--file", "-", "--format", "whole"])
        .run()
        .ok();

    let printed = cluster
        .quorate(&["receive", "from", "--wait", "300ms", "-o", "json"])
        .ok()
        .stdout;
    let again = [
        "publish",
        "to",
        "--file",
        "-",
        "--format",
        "jsonl",
        "--header",
        "copied=yes",
    ];
    let report = cluster.command(&again).stdin(printed.as_bytes()).run().ok();
    assert_eq!(report.stdout, "3 messages stored at positions 1 to 3\n");
    let mut expected = received_messages(&cluster, "from", "second");
    assert_eq!(expected.len(), 3);
    for line in &mut expected {
        line["headers"]["copied"] = "yes".into();
    }
    assert_eq!(received_messages(&cluster, "to", "default"), expected);

    // The output of `read` and `parked list` is accepted too.
    cluster.quorate(&["publish", "from", "bad"]).ok();
    cluster
        .quorate(&[
            "receive", "from", "--count", "1", "--park", "--reason", "why",
        ])
        .ok();
    let parked = cluster
        .quorate(&["parked", "list", "from", "-o", "json"])
        .ok()
        .stdout;
    let read = cluster
        .quorate(&["read", "from", "--from", "4", "-o", "json"])
        .ok()
        .stdout;
    let again = ["publish", "third", "--file", "-", "--format", "jsonl"];
    cluster
        .command(&again)
        .stdin(format!("{parked}{read}").as_bytes())
        .run()
        .ok();
    let bodies: Vec<Value> = received_messages(&cluster, "third", "default")
        .iter()
        .map(|line| line["body"].clone())
        .collect();
    assert_eq!(bodies, ["bad", "bad"]);
}

/// Nothing after an invalid line is stored, even if it was already read.
#[test]
fn publish_stops_at_a_rejected_line() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let good: String = (1..=300)
        .map(|number| format!("{{\"body\":\"{number}\"}}\n"))
        .collect();
    for (bad, expected) in [
        ("no object", "not a JSON object"),
        (
            r#"{"body":"x","colour":"red"}"#,
            "\"colour\" is not a message field",
        ),
        (r#"{"key":"k"}"#, "neither \"body\" nor \"body_base64\""),
    ] {
        let lines = format!("{good}{bad}\n{good}");
        let before = cluster.stat("q", "last_position");
        let publish = [
            "publish", "q", "--file", "-", "--format", "jsonl", "-o", "json",
        ];
        let failed = cluster.command(&publish).stdin(lines.as_bytes()).run();
        assert_eq!((failed.code, &failed.json()["published"]), (1, &json!(300)));
        for part in [
            "line 301: ",
            &expected.replace('"', "\\\""),
            "all lines up to 300",
            "nothing else was stored",
        ] {
            assert!(
                failed.stderr.contains(part),
                "{part:?} is missing in {}",
                failed.stderr
            );
        }
        assert_eq!(cluster.stat("q", "last_position"), before + 300);
    }
    for (flags, expected) in [
        (&["--id", "i"][..], "--id applies to one message"),
        (
            &["--format", "jsonl", "--key-field", "/k"],
            "cannot be used with --format jsonl",
        ),
    ] {
        cluster
            .quorate(&[&["publish", "q", "--file", "-"], flags].concat())
            .fails(2, &[expected, "what to do:"]);
    }
    cluster
        .quorate(&["publish", "q", "body", "--format", "whole"])
        .fails(2, &["--format"]);
    cluster.quorate(&["receive", "q", "--count", "900"]).ok();
}

#[test]
fn stored_messages_can_be_read_by_time_position_key_and_id() {
    let cluster = Cluster::start(1, &[]);
    cluster
        .quorate(&["queue", "create", "q", "--retain", "count:100"])
        .ok();
    for (body, key) in [("a", "k"), ("b", ""), ("c", "k"), ("d", ""), ("e", "k")] {
        cluster
            .quorate(&[
                "publish",
                "q",
                body,
                "--key",
                key,
                "--id",
                &format!("id-{body}"),
            ])
            .ok();
    }
    let read = |flags: &[&str]| {
        let run = cluster
            .quorate(&[&["read", "q", "--body"], flags].concat())
            .ok();
        run.stdout.split_whitespace().collect::<String>()
    };
    let lines = cluster.quorate(&["read", "q", "-o", "json"]).ok().lines();
    let third = lines[2]["published_at"].as_str().expect("a time");
    for (flags, bodies) in [
        (&["--since", "1h"][..], "abcde"),
        (&["--since", "0"], ""),
        (&["--since", third], "cde"),
        (&["--from", "1h"], "abcde"),
        (&["--to", third], "abc"),
        (&["--to", "1h"], ""),
        (&["--to", "4"], "abcd"),
        (&["--from", "2", "--to", "2"], "b"),
        (&["--to", "99"], "abcde"),
        (&["--key", "k"], "ace"),
        (&["--key", "k", "--count", "2"], "ac"),
        (&["--key", "k", "--from", "2", "--to", "4"], "c"),
        (&["--key", ""], "bd"),
        (&["--id", "id-d"], "d"),
        (&["--id", "id-d", "--key", "k"], ""),
    ] {
        assert_eq!(read(flags), bodies, "{flags:?}");
    }
    let follower = cluster
        .command(&[
            "read", "q", "--follow", "--key", "k", "--count", "4", "--body",
        ])
        .start();
    cluster.quorate(&["publish", "q", "other"]).ok();
    cluster.quorate(&["publish", "q", "f", "--key", "k"]).ok();
    assert_eq!(
        follower.wait().ok().stdout,
        "a\nc\ne\nf\n",
        "messages of other keys do not count"
    );

    cluster
        .quorate(&["queue", "update", "q", "--retain", "count:2"])
        .ok();
    let output = cluster
        .quorate(&["read", "q", "--from", "2", "--to", "4"])
        .ok();
    assert_eq!(
        (&*output.stdout, &*output.stderr),
        ("", "note: positions 2 to 4 are no longer stored\n")
    );
    cluster
        .quorate(&["read", "q", "--from", "4", "--to", "2"])
        .fails(2, &["--to 2 is before --from 4"]);
    cluster
        .quorate(&["read", "q", "--since", "soon"])
        .fails(2, &["a duration ago", "1h"]);
    cluster
        .quorate(&["read", "q", "--since", "1h", "--from", "2"])
        .fails(2, &["--from"]);
}

/// `request` prints the reply, or exits with code 3 if none arrives.
#[test]
fn request_command_receives_its_reply() {
    let cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    for (answer, expected) in [
        ("42", "42\n"),
        ("{\"a\": [1]}", "{\"a\":[1]}\n"),
        ("it is", "\"it is\"\n"),
    ] {
        let worker = cluster
            .command(&[
                "receive", "q", "--count", "1", "--wait", "30s", "--reply", answer,
            ])
            .start();
        let asked = cluster
            .quorate(&[
                "request",
                "q",
                "what is it?",
                "--key",
                "k",
                "--timeout",
                "30s",
            ])
            .ok();
        assert_eq!(asked.stdout, expected);
        assert!(worker.wait().ok().stdout.contains("\tk\twhat is it?\n"));
    }
    let worker = cluster
        .command(&[
            "receive", "q", "--count", "1", "--wait", "30s", "--reply", "1", "--body",
        ])
        .start();
    let asked = cluster
        .command(&["request", "q", "-o", "json"])
        .stdin(b"two\nlines\n")
        .run()
        .ok();
    assert_eq!(
        (asked.json(), worker.wait().ok().stdout),
        (json!({"answer": "1"}), "two\nlines\n\n".into())
    );

    let late = cluster.quorate(&["request", "q", "anybody?", "--timeout", "500ms"]);
    late.fails(3, &["no reply received", "--timeout", "quorate explain q"]);
    cluster
        .quorate(&["request", "nowhere", "x"])
        .fails(1, &["UNKNOWN_QUEUE"]);
    poll_until("the question has expired", s(10), || {
        (cluster.stat("q", "length") == 0).then_some(())
    });
    // `--reply` also acknowledges a message that expects no reply.
    cluster.quorate(&["publish", "q", "no question"]).ok();
    cluster
        .quorate(&["receive", "q", "--count", "1", "--reply", "1"])
        .ok();
    assert_eq!(cluster.stat("q", "length"), 0);
}

#[test]
fn snoozed_message_is_redelivered_without_incrementing_its_attempt_count() {
    let cluster = Cluster::start(1, &[]);
    cluster
        .quorate(&["queue", "create", "q", "--max-attempts", "1"])
        .ok();
    cluster.quorate(&["publish", "q", "early"]).ok();
    for _ in 0..2 {
        let line = cluster.json(&["receive", "q", "--count", "1", "--snooze", "700ms"]);
        assert_eq!(line["attempt"], json!(1));
        assert_eq!(
            cluster
                .quorate(&["receive", "q", "--wait", "100ms"])
                .ok()
                .stdout,
            ""
        );
    }
    assert_eq!(
        cluster
            .quorate(&["receive", "q", "--count", "1", "--body"])
            .ok()
            .stdout,
        "early\n"
    );
    let both = ["receive", "q", "--snooze", "1s", "--park"];
    cluster.quorate(&both).fails(2, &["--snooze", "--park"]);
    cluster
        .quorate(&["receive", "q", "--snooze", "1s", "--reason", "why"])
        .fails(2, &["--reason"]);
}

/// A cluster with four varied messages in the queue `from`, and an empty queue `to`.
fn cluster_with_copy_source() -> Cluster {
    let cluster = Cluster::start(1, &[]);
    cluster
        .quorate(&[
            "queue",
            "create",
            "from",
            "--priorities",
            "--retain",
            "count:100",
        ])
        .ok();
    cluster
        .quorate(&["queue", "create", "to", "--priorities"])
        .ok();
    let flags = [
        "--key",
        "k",
        "--id",
        "i",
        "--header",
        "a=1",
        "--header",
        "a=2",
        "--subject",
        "s.t",
        "--priority",
        "3",
    ];
    cluster
        .quorate(&[&["publish", "from", "one"], &flags[..]].concat())
        .ok();
    cluster
        .command(&["publish", "from", "--file", "-", "--key", "j"])
        .stdin(b"two\n\xff\n")
        .run()
        .ok();
    cluster
        .quorate(&["publish", "from", "later", "--delay", "1h"])
        .ok();
    cluster
}

#[test]
fn queue_copy_matches_its_source_without_duplicates() {
    let cluster = cluster_with_copy_source();
    let copy = |flags: &[&str]| {
        cluster
            .quorate(&[&["copy", "from", "to"], flags].concat())
            .ok()
            .stdout
    };
    assert_eq!(copy(&[]), "4 messages copied\n");
    assert_eq!(
        cluster.stat("to", "delayed"),
        1,
        "it is due when the original is"
    );
    assert_eq!(
        received_messages(&cluster, "to", "default"),
        received_messages(&cluster, "from", "default")
    );

    assert_eq!(
        copy(&[]),
        "0 messages copied; resumed after position 4, where an earlier run ended\n"
    );
    cluster
        .quorate(&["publish", "from", "five", "--key", "k"])
        .ok();
    assert_eq!(
        copy(&[]),
        "1 message copied; resumed after position 4, where an earlier run ended\n"
    );
    // `copy` tracks its progress separately for each `--key` filter. It skips messages whose ids
    // the target queue already has.
    cluster
        .quorate(&["publish", "to", "other", "--id", "i"])
        .ok();
    assert_eq!(
        copy(&["--key", "k", "--to", "4"]),
        "0 messages copied, 1 skipped as duplicates by id\n"
    );
    assert_eq!(
        copy(&["--key", "k"]),
        "1 message copied; resumed after position 1, where an earlier run ended\n"
    );
    assert_eq!(
        copy(&["--progress", "mine", "--since", "1h", "--key", "j"]),
        "2 messages copied\n"
    );
    assert_eq!(
        copy(&["--progress", "late", "--since", "0"]),
        "0 messages copied\n"
    );

    // Recreating the target resets the progress.
    cluster.quorate(&["queue", "delete", "to"]).ok();
    cluster.quorate(&["queue", "create", "to"]).ok();
    assert_eq!(copy(&[]), "5 messages copied\n");
    cluster
        .quorate(&["copy", "from", "from"])
        .fails(2, &["into itself"]);
    let long = "x".repeat(120);
    cluster
        .quorate(&["copy", &long, &long])
        .fails(2, &["into itself"]);
    cluster
        .quorate(&["copy", &long, &format!("{long}y")])
        .fails(2, &["--progress"]);
    cluster
        .quorate(&["copy", "from", "nowhere"])
        .fails(1, &["UNKNOWN_QUEUE"]);
}

/// Runs `copy` three times: the first is killed, the second is interrupted, and the third finishes.
/// Together they must copy each message once and in order.
#[test]
fn interrupted_copy_resumes() {
    let cluster = Cluster::start(3, &[]);
    for queue in ["from", "to"] {
        cluster
            .quorate(&["queue", "create", queue, "--order", "total"])
            .ok();
    }
    let lines: String = (1..=5000).map(|number| format!("{number}\n")).collect();
    cluster
        .command(&["publish", "from", "--file", "-"])
        .stdin(lines.as_bytes())
        .run()
        .ok();
    let grows = |before: u64| {
        poll_until("some copies", s(30), || {
            (cluster.stat("to", "length") > before).then_some(())
        });
    };
    let copying = || {
        cluster
            .command(&["copy", "from", "to", "--rate", "1000"])
            .start()
    };
    let killed = copying();
    grows(0);
    killed.kill();
    let before = cluster.stat("to", "length");
    let interrupted = copying();
    grows(before);
    interrupted.signal(Signal::INT);
    let output = interrupted.wait();
    assert_eq!(output.code, 1, "{}", output.stderr);
    for part in [
        "interrupted",
        "messages copied; the next run resumes after position",
        "run the command again",
    ] {
        assert!(
            output.stderr.contains(part),
            "{part:?} is missing in {}",
            output.stderr
        );
    }
    let left = 5000 - cluster.stat("to", "length");
    assert!((1..5000).contains(&left), "it was cut off half way");
    let rest = cluster.json(&["copy", "from", "to"]);
    assert_eq!(
        (&rest["copied"], &rest["duplicates"]),
        (&json!(left), &json!(0))
    );
    let bodies = cluster
        .quorate(&["receive", "to", "--count", "5000", "--body"])
        .ok()
        .stdout;
    assert!(bodies == lines, "each once, in order");
}

/// If two `copy` commands run concurrently, the second one to reach a message fails and stores
/// nothing.
#[test]
fn running_a_copy_twice_creates_no_duplicates() {
    let cluster = Cluster::start(1, &[]);
    for queue in ["from", "to"] {
        cluster
            .quorate(&["queue", "create", queue, "--order", "total"])
            .ok();
    }
    let lines: String = (1..=2000).map(|number| format!("{number}\n")).collect();
    cluster
        .command(&["publish", "from", "--file", "-"])
        .stdin(lines.as_bytes())
        .run()
        .ok();
    let slow = cluster
        .command(&["copy", "from", "to", "--rate", "100"])
        .start();
    poll_until("some copies", s(30), || {
        (cluster.stat("to", "length") > 0).then_some(())
    });
    let quick = cluster.quorate(&["copy", "from", "to"]);
    let refused = match quick.code {
        0 => slow.wait(),
        _ => {
            slow.kill();
            quick
        }
    };
    assert_eq!(refused.code, 1, "{}", refused.stderr);
    assert!(
        refused
            .stderr
            .contains("another run of this copy is in progress"),
        "{}",
        refused.stderr
    );
    cluster.quorate(&["copy", "from", "to"]).ok();
    let bodies = cluster
        .quorate(&["receive", "to", "--count", "2000", "--body"])
        .ok()
        .stdout;
    assert!(bodies == lines, "each once, in order");
}

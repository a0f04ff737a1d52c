//! Tests `--watch` with and without a terminal.

use std::io::Read as _;
use std::process::{Command as Process, Stdio};
use std::time::UNIX_EPOCH;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::harness::{Cluster, QUORATE, Running, Terminal, pages_with, poll_until, s};

/// Waits until a command has written `count` lines that contain `part`.
fn wait_lines(running: &Running, part: &str, count: usize) -> String {
    poll_until(&format!("{count} lines with {part:?}"), s(20), || {
        let output = running.output();
        (output.lines().filter(|line| line.contains(part)).count() >= count).then_some(output)
    })
}

#[test]
fn only_the_expected_read_only_commands_have_a_watch_flag() {
    let mut verbs: Vec<String> = pages_with("watch").iter().map(|page| page.name()).collect();
    verbs.sort();
    let mut expected = [
        "cluster status",
        "consumers",
        "explain",
        "groups",
        "parked list",
        "producers",
        "queue list",
        "queue show",
        "schedule list",
        "shard list",
        "shard show",
        "stat",
        "kv get",
        "kv list",
        "sub list",
        "sub show",
        "workflow list",
        "workflow show",
    ]
    .map(|verb| format!("quorate {verb}"));
    expected.sort();
    assert_eq!(verbs, expected);
}

/// Each command keeps printing frames until Ctrl-C, and then exits successfully.
#[test]
fn watch_refreshes_until_interrupted() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster.quorate(&["kv", "put", "k", "v"]).ok();
    for verb in [
        &["cluster", "status"][..],
        &["consumers", "q"],
        &["explain", "q"],
        &["groups"],
        &["parked", "list", "q"],
        &["producers"],
        &["queue", "list"],
        &["queue", "show", "q"],
        &["shard", "list"],
        &["shard", "show", "0"],
        &["stat", "q"],
        &["kv", "get", "k"],
        &["kv", "list"],
        &["sub", "list", "q"],
        &["sub", "show", "q", "default"],
    ] {
        let running = cluster
            .command(&[verb, &["--watch", "100ms"]].concat())
            .start();
        let output = wait_lines(&running, "every 100ms: quorate", 3);
        assert!(
            output.contains(&verb.join(" ")) && !output.contains('\x1b'),
            "no terminal, no escapes: {output:?}"
        );
        running.signal(Signal::INT);
        running.wait().ok();
    }
}

#[test]
fn json_watch_prints_one_line_per_object_on_each_refresh() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "a"]).ok();
    cluster.quorate(&["queue", "create", "b"]).ok();
    let running = cluster
        .command(&["queue", "list", "-o", "json", "--watch", "100ms"])
        .start();
    wait_lines(&running, "\"name\":\"b\"", 3);
    running.signal(Signal::INT);
    let lines = running.wait().ok().lines();
    let names: Vec<&Value> = lines.iter().map(|line| &line["name"]).collect();
    assert!(
        names.len() >= 6 && names.len().is_multiple_of(2),
        "whole frames: {names:?}"
    );
    names
        .chunks(2)
        .for_each(|frame| assert_eq!(frame, [&json!("a"), &json!("b")]));
}

/// A watch waits for a missing key to appear, but rejects a missing queue.
#[test]
fn watch_rejects_unknown_queues_and_invalid_intervals() {
    let cluster = Cluster::start(1, &[]);
    let running = cluster
        .command(&["kv", "get", "k", "-o", "json", "--watch", "100ms"])
        .start();
    wait_lines(&running, "\"version\":0", 1);
    cluster.quorate(&["kv", "put", "k", "v"]).ok();
    wait_lines(&running, "\"value\":\"v\"", 1);
    running.signal(Signal::INT);
    running.wait().ok();
    cluster
        .quorate(&["stat", "nowhere", "--watch"])
        .fails(1, &["nowhere", "UNKNOWN_QUEUE", "what to do:"]);
    for wrong in ["99ms", "2h", "soon"] {
        cluster
            .quorate(&["stat", "q", "--watch", wrong])
            .fails(2, &[wrong]);
    }
    cluster
        .quorate(&["stat", "--watch", "q"])
        .fails(2, &["put names before --watch"]);
}

/// The watch reports the lost leader, and resumes when the node is back.
#[test]
fn watch_survives_failover() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let people = cluster
        .command(&["stat", "q", "--watch", "100ms", "--timeout", "500ms"])
        .start();
    let programs = cluster
        .command(&[
            "stat",
            "q",
            "-o",
            "json",
            "--watch",
            "100ms",
            "--timeout",
            "500ms",
        ])
        .start();
    wait_lines(&people, "LENGTH", 1);
    wait_lines(&programs, "\"length\":0", 1);
    cluster.kill(0);
    wait_lines(&people, "error: no leader found", 2);
    let before = programs.output().lines().count();
    cluster.restart(0);
    cluster.quorate(&["publish", "q", "m"]).ok();
    wait_lines(&programs, "\"length\":1", 1);
    let output = people.output();
    poll_until("figures again", s(20), || {
        people.output()[output.len()..]
            .contains("LENGTH")
            .then_some(())
    });
    [&people, &programs]
        .iter()
        .for_each(|running| running.signal(Signal::INT));
    people.wait().ok();
    let ended = programs.wait().ok();
    assert!(
        ended.lines().len() > before,
        "every line of standard output is an object"
    );
    let error: Value =
        serde_json::from_str(ended.stderr.lines().next().expect("an error")).expect("JSON");
    assert_eq!(error["exit"], json!(4), "{error}");
}

/// The time in seconds and the publish rate of each `stat` frame. The first frame has no rate.
fn parse_frame_rates(output: &str) -> Vec<(f64, f64)> {
    let lines: Vec<&str> = output.lines().collect();
    let frame = |at: usize| {
        let time = humantime::parse_rfc3339(lines[at].split(' ').next()?).ok()?;
        let seconds = time.duration_since(UNIX_EPOCH).ok()?.as_secs_f64();
        let names = lines.get(at + 2)?;
        let row = lines.get(at + 3)?;
        let at = names.find("PUBLISHED/S")?;
        Some((
            seconds,
            row.get(at..)
                .unwrap_or_default()
                .trim()
                .parse()
                .unwrap_or(0.0),
        ))
    };
    (0..lines.len())
        .filter(|at| lines[*at].contains("every 1s"))
        .filter_map(frame)
        .collect()
}

/// The rate is derived from the change in position between two refreshes.
#[test]
fn stat_shows_the_publish_rate() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let running = cluster.command(&["stat", "q", "--watch", "1s"]).start();
    wait_lines(&running, "PUBLISHED/S", 2);
    let lines: String = (0..100).map(|number| format!("{number}\n")).collect();
    cluster
        .command(&["publish", "q", "--file", "-"])
        .stdin(lines.as_bytes())
        .run()
        .ok();
    let output = wait_lines(&running, " 100 ", 2);
    running.signal(Signal::INT);
    running.wait().ok();
    let frames = parse_frame_rates(&output);
    // Each rate covers the time since the previous frame, however long that was.
    let published: f64 = frames
        .windows(2)
        .map(|pair| pair[1].1 * (pair[1].0 - pair[0].0))
        .sum();
    assert!(
        (90.0..110.0).contains(&published),
        "100 messages, and not {published}: {frames:?} in {output}"
    );
    assert!(
        !cluster
            .quorate(&["stat", "q"])
            .ok()
            .stdout
            .contains("PUBLISHED/S"),
        "one look has no rate"
    );
}

/// `quorate … --watch | head` leaves nothing running.
#[test]
fn watch_exits_when_its_output_pipe_closes() {
    let cluster = Cluster::start(1, &[]);
    for verb in [&["cluster", "status"][..], &["queue", "list", "-o", "json"]] {
        let mut process = Process::new(QUORATE);
        process
            .env("QUORATE_ENDPOINT", cluster.endpoints())
            .args(verb)
            .args(["--watch", "100ms"]);
        let mut child = process
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the command starts");
        let mut stdout = child.stdout.take().expect("a pipe");
        if verb.contains(&"status") {
            stdout.read_exact(&mut [0; 8]).expect("a frame");
        }
        drop(stdout);
        // With no queues there is nothing to write, but the command must still notice the closed
        // pipe.
        let status = poll_until("the end of the watch", s(10), || {
            child.try_wait().expect("a child can be waited for")
        });
        assert_eq!(status.code(), Some(0), "{verb:?}");
    }
}

#[test]
fn watch_redraws_and_clips_to_the_terminal_height() {
    let cluster = Cluster::start(1, &[]);
    for number in 0..20 {
        cluster
            .quorate(&["queue", "create", &format!("queue-{number}")])
            .ok();
    }
    let args = ["queue", "list", "--watch", "100ms"];
    let mut terminal = Terminal::start(&cluster.endpoints(), &args, 10, &[]);
    let output = terminal.wait_for("more lines", s(10));
    let frames = poll_until("three frames", s(10), || {
        let output = terminal.output();
        (output.matches("\x1b[H").count() >= 4).then_some(output)
    });
    assert!(
        output.starts_with("\x1b[2J\x1b[H"),
        "the terminal is cleared once: {output:?}"
    );
    assert_eq!(
        frames.matches("\x1b[2J").count(),
        1,
        "and then written over, which does not flicker"
    );
    let frame = frames.split("\x1b[H").nth(2).expect("a second frame");
    assert_eq!(
        frame.matches("\x1b[K").count(),
        9,
        "ten rows, the last for the cursor: {frame:?}"
    );
    assert!(
        frame.contains("queue-0") && frame.contains("… 15 more lines"),
        "{frame:?}"
    );
    terminal.interrupt();
    let (code, _) = terminal.wait_exit(s(10));
    assert_eq!(code, 0);
}

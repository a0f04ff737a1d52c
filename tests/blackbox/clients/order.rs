//! Tests for message loss, duplication and reordering while leaders, consumers or all nodes are
//! killed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use rustix::process::Signal;
use serde_json::Value;

use crate::clients::sessions::{body, peek_all, publish_until_killed};
use crate::harness::{Cluster, Running, orders, poll_until, s};

/// How many messages to publish between leader kills. This is enough to fill the producer's window,
/// and small enough that the input file lasts for three kills.
const STEP: u64 = 2_000;
const KILLS: u64 = 3;

/// Guarantees P1, P2, P5: a file published across three leader crashes is received byte for byte.
#[test]
fn published_file_is_intact_after_three_failovers() {
    let mut cluster = Cluster::start(3, &[]);
    let text = orders::file(orders::COUNT);
    let input = cluster.file("orders.jsonl", &text);
    cluster.quorate(&["queue", "create", "orders"]).ok();

    let published = publish_through_kills(&mut cluster, &input, |_, _| {});
    let count = orders::COUNT as u64;
    for (key, expected) in [
        ("published", count),
        ("first_position", 1),
        ("last_position", count),
    ] {
        assert_eq!(
            published[key].as_u64(),
            Some(expected),
            "{key} in {published}"
        );
    }
    assert_eq!(cluster.stat("orders", "length"), count);

    let output = cluster.dir().join("received.jsonl");
    let count = count.to_string();
    let receive = ["receive", "orders", "--count", &count, "--body"];
    cluster
        .command(&receive)
        .stdout_to(&output)
        .timeout(s(180))
        .run()
        .ok();
    assert_same_lines(
        &fs::read_to_string(&output).expect("the output is text"),
        &text,
    );
    assert_eq!(cluster.stat("orders", "length"), 0);
    cluster.await_convergence();
}

/// Guarantees P3, P4: with two consumers on a totally ordered queue, messages are first
/// acknowledged in input order even if one consumer dies.
///
/// Acknowledgements cannot be observed directly, so the test checks something stronger. Each line
/// that `receive` prints has its lease token, and a subscription's tokens always increase. Sorting
/// both consumers' lines by token therefore gives the order in which the state machine granted the
/// leases. The checks are:
///
/// * Each file is sorted by token, because a consumer prints and acknowledges its leases in order.
/// * No token appears in both files, so no lease had two holders (P4).
/// * The messages' first leases, sorted by token, have positions 1, 2, 3, …. So no message was
///   delivered before an earlier one.
/// * The same holds for their last leases. Only a message's last lease can have been acknowledged,
///   because a new lease requires the previous one to have ended, and a consumer acknowledges in
///   order. So no message was done before an earlier one (P3): a message leased again after a later
///   one was done would have the greater last token.
/// * The survivor repeats only what the dead consumer printed but did not acknowledge, which its
///   credit limits.
#[test]
fn total_order_is_preserved_when_one_of_two_consumers_dies() {
    let mut cluster = Cluster::start(3, &[]);
    let text = orders::file(orders::COUNT);
    let input = cluster.file("orders.jsonl", &text);
    cluster
        .quorate(&["queue", "create", "orders", "--order", "total"])
        .ok();
    let files = ["first.jsonl", "second.jsonl"].map(|name| cluster.dir().join(name));
    let receive = [
        "receive", "orders", "--follow", "--credit", "256", "-o", "json",
    ];
    let start = |file| {
        cluster
            .command(&receive)
            .stdout_to(file)
            .timeout(s(300))
            .start()
    };
    let mut consumers: Vec<Running> = files.iter().map(|file| start(file)).collect();

    publish_through_kills(&mut cluster, &input, |cluster, kill| {
        if kill == 2 {
            let active = until_half_done(cluster, &files);
            consumers.remove(active).kill();
        }
    });
    poll_until("an empty queue", s(180), || {
        (cluster.stat("orders", "length") == 0).then_some(())
    });
    let survivor = consumers.remove(0);
    survivor.signal(Signal::TERM);
    survivor.wait().ok();

    let leases = files.map(|file| printed_leases(&file));
    assert_leases(&leases, &text);
    cluster.await_convergence();
}

/// Guarantees P1, P2: after all nodes are killed at once, every confirmed message is at the
/// position in its receipt.
#[test]
fn confirmed_publishes_survive_killing_all_nodes() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "orders"]).ok();
    let mut stored = 0;
    let mut term = cluster.await_convergence()[0].term;
    let mut round = 0;
    let mut in_flight = 0;
    while in_flight < 5 {
        round += 1;
        assert!(
            round <= 10,
            "only {in_flight} kills met a message in flight"
        );
        let (receipts, was_in_flight) = publish_until_killed(&mut cluster, "orders", round);
        in_flight += u32::from(was_in_flight);
        for index in 0..3 {
            cluster.node(index).start();
        }
        (0..3).for_each(|index| cluster.node(index).wait_ready());
        let all = peek_all(&cluster, "orders");
        let positions: Vec<u64> = all.iter().map(|(position, _)| *position).collect();
        assert_eq!(
            positions,
            (1..=all.len() as u64).collect::<Vec<_>>(),
            "P2: no gap, nothing twice"
        );
        assert!(
            receipts.len() > 500,
            "the kill came before there was anything to lose: {}",
            receipts.len()
        );
        for (text, position) in &receipts {
            let found = all.get(*position as usize - 1).map(|(_, text)| text);
            assert_eq!(found, Some(text), "P1: what was confirmed at {position}");
        }
        // A single producer sent the messages in order, so the stored ones must be a prefix of
        // those sent.
        let sent = (1..).map(|number| body(round, number));
        let of_round: Vec<&String> = all[stored..].iter().map(|(_, text)| text).collect();
        assert!(
            of_round
                .into_iter()
                .eq(sent.take(all.len() - stored).collect::<Vec<_>>().iter()),
            "round {round}"
        );
        assert!(all.len() - stored >= receipts.len());
        stored = all.len();
        assert_eq!(cluster.stat("orders", "length"), stored as u64);
        assert_eq!(cluster.stat("orders", "last_position"), stored as u64);
        // The term must have increased. A leader may replicate entries before it stores them
        // itself. If it resumed its old term after a crash, it could write different entries with
        // the same index and term, and the replicas would diverge.
        let status = cluster.await_convergence();
        assert!(
            status.iter().all(|replica| replica.term > term),
            "P10: no election after {term}: {status:#?}"
        );
        term = status[0].term;
    }
}

/// Runs `publish --file` and kills the leader three times, each time with a full window of messages
/// in flight. After each election the publisher is paused while the dead node restarts, so that it
/// cannot finish before the last kill. `paused` is called during each pause.
fn publish_through_kills(
    cluster: &mut Cluster,
    input: &str,
    mut paused: impl FnMut(&Cluster, u64),
) -> Value {
    let publish = ["publish", "orders", "--file", input, "-o", "json"];
    let mut publisher = cluster.command(&publish).timeout(s(240)).start();
    let mut mark = 0;
    for kill in 1..=KILLS {
        let leader = cluster.leader();
        publisher.signal(Signal::CONT);
        wait_for_growth(cluster, mark + STEP);
        cluster.kill(leader);
        cluster.leader();
        publisher.signal(Signal::STOP);
        cluster.restart(leader);
        paused(cluster, kill);
        mark = cluster.stat("orders", "last_position");
        let unfinished = publisher.is_running() && mark < orders::COUNT as u64;
        assert!(
            unfinished,
            "all was published before leader {kill} of {KILLS} had died: lower STEP"
        );
    }
    publisher.signal(Signal::CONT);
    publisher.wait().ok().json()
}

/// Waits until the queue's last position reaches `target`.
fn wait_for_growth(cluster: &Cluster, target: u64) {
    let what = format!("position {target}");
    poll_until(&what, s(120), || {
        (cluster.stat("orders", "last_position") >= target).then_some(())
    });
}

/// Waits until half of the messages published so far are done. Returns the index of the active
/// consumer's file.
fn until_half_done(cluster: &Cluster, files: &[impl AsRef<Path>]) -> usize {
    poll_until("half of it to be done", s(120), || {
        let stat = cluster.json(&["stat", "orders"]);
        let figure = |key: &str| stat[key].as_u64().expect("a figure");
        (figure("length") * 2 <= figure("last_position")).then_some(())
    });
    let length = |file: &&Path| fs::metadata(file).map_or(0, |meta| meta.len());
    let files: Vec<&Path> = files.iter().map(AsRef::as_ref).collect();
    let longest = files.iter().map(length).max();
    files
        .iter()
        .position(|file| Some(length(file)) == longest)
        .expect("one of them is the longest")
}

/// A lease, parsed from a line of `receive -o json`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Lease {
    token: u64,
    position: u64,
    body: String,
}

/// The leases that a consumer printed to `file`, in order. A killed consumer may leave a partial
/// last line. That line is skipped; its message was not acknowledged.
fn printed_leases(file: &Path) -> Vec<Lease> {
    let text = fs::read_to_string(file).expect("the output is text");
    let whole = &text[..text.rfind('\n').map_or(0, |end| end + 1)];
    let lease = |line: &str| {
        let line: Value = serde_json::from_str(line).expect("a line of JSON");
        Lease {
            token: line["token"].as_u64().expect("a token"),
            position: line["position"].as_u64().expect("a position"),
            body: line["body"].as_str().expect("a body").to_owned(),
        }
    };
    whole.lines().map(lease).collect()
}

/// Asserts that the leases that two consumers printed respect total order. See
/// [`total_order_is_preserved_when_one_of_two_consumers_dies`].
fn assert_leases(files: &[Vec<Lease>; 2], text: &str) {
    for file in files {
        assert!(!file.is_empty(), "both consumers had their turn");
        let unordered = file.windows(2).find(|pair| pair[0].token >= pair[1].token);
        assert_eq!(
            unordered, None,
            "a consumer prints its leases in their order, each once"
        );
    }
    let tokens = files.each_ref().map(|file| {
        file.iter()
            .map(|lease| lease.token)
            .collect::<BTreeSet<_>>()
    });
    assert_eq!(
        tokens[0].intersection(&tokens[1]).next(),
        None,
        "P4: a lease that two consumers held"
    );

    let mut leases: Vec<&Lease> = files.iter().flatten().collect();
    leases.sort_by_key(|lease| lease.token);
    let mut first = BTreeMap::new();
    let mut last = BTreeMap::new();
    for lease in &leases {
        first.entry(lease.position).or_insert(lease.token);
        last.insert(lease.position, lease.token);
    }
    let expected: Vec<&str> = text.lines().collect();
    let positions: Vec<u64> = first.keys().copied().collect();
    assert_eq!(
        positions.len(),
        expected.len(),
        "P9: every message was printed by somebody"
    );
    assert_eq!(positions.last(), Some(&(expected.len() as u64)));
    for (name, tokens) in [("first", &first), ("last", &last)] {
        let mut pairs = tokens.iter().zip(tokens.iter().skip(1));
        let overtaken = pairs.find(|((_, token), (_, next))| token >= next);
        assert_eq!(
            overtaken, None,
            "P3: a {name} lease that overtook the one of an earlier message"
        );
    }
    let other = leases
        .iter()
        .find(|lease| expected[lease.position as usize - 1] != lease.body);
    assert_eq!(other, None, "P2: a message that is not the one of its line");
    let repeated = leases.len() - expected.len();
    assert!(
        repeated <= 256,
        "{repeated} messages came again, and the credit is 256"
    );
}

/// Like `assert_eq!`, but reports only the first differing line.
fn assert_same_lines(found: &str, expected: &str) {
    if found == expected {
        return;
    }
    let pairs = found.lines().zip(expected.lines()).enumerate();
    let difference = pairs
        .into_iter()
        .find(|(_, (found, expected))| found != expected);
    let lengths = (found.len(), expected.len());
    panic!(
        "what came out is not what went in; lengths {lengths:?}, first other line {difference:#?}"
    );
}

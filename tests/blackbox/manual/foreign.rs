//! Runs `tests/foreign`, a Python client based only on `docs/protocol.md` and the `.proto` files,
//! while the leader crashes or hangs. Its results are compared with the queues' contents.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;

use quorate_client::{Peek, Start};
use serde_json::{Value, json};

use crate::harness::root;
use crate::harness::{Cluster, Command, Running, poll_until, python, runtime, s};

/// The Python interpreter of a virtual environment with `requirements.txt` installed. It is created
/// on first use.
fn python_interpreter() -> PathBuf {
    static PYTHON: LazyLock<PathBuf> =
        LazyLock::new(|| python::ensure_venv("tests/foreign/requirements.txt", "foreign-python"));
    PYTHON.clone()
}

/// The running Python client.
struct PythonClient {
    running: Running,
}

impl PythonClient {
    fn start(endpoint: &str) -> Self {
        let program = root().join("tests/foreign/scenario.py");
        let protos = root().join("proto/proto");
        let [python, program, protos] = [python_interpreter(), program, protos]
            .map(|path| path.to_str().expect("a path in UTF-8").to_owned());
        let args = [
            "-E",
            "-B",
            &program,
            "--endpoint",
            endpoint,
            "--protos",
            &protos,
        ];
        Self {
            running: Command::of(&python, "", &args).timeout(s(90)).start(),
        }
    }

    /// Waits for the client's JSON report of `step` and returns it.
    #[track_caller]
    fn await_report(&mut self, step: &str) -> Value {
        let report = poll_until(&format!("the foreign client says {step:?}"), s(60), || {
            let ended = !self.running.is_running();
            let output = self.running.output();
            let whole = output.rsplit_once('\n').map_or("", |(lines, _)| lines);
            let steps = whole
                .lines()
                .map(|line| serde_json::from_str(line).expect("a line of JSON"));
            let found = steps
                .into_iter()
                .find(|report: &Value| report["step"] == step);
            found.map(Some).or_else(|| ended.then_some(None))
        });
        report.unwrap_or_else(|| panic!("the foreign client ended before {step:?}"))
    }
}

/// All message bodies in a queue, by position.
fn stored_bodies(cluster: &Cluster, queue: &str) -> BTreeMap<u64, String> {
    let client = cluster.client(s(30));
    runtime().block_on(async {
        let mut reader = client.queues().read(queue, Start::Position(1), 0, false);
        let mut all = BTreeMap::new();
        while let Some(message) = reader.next().await {
            let message = message.expect("a queue that can be read");
            let body = String::from_utf8(message.body.to_vec()).expect("texts were published");
            assert_eq!(
                all.insert(message.position, body),
                None,
                "a position is read once"
            );
        }
        all
    })
}

/// Parses the client's receipts into a map from sequence number to (position, is duplicate).
fn parse_receipts(report: &Value) -> BTreeMap<u64, (u64, bool)> {
    let receipts = report.as_object().expect("receipts").iter();
    let one = |(seq, receipt): (&String, &Value)| {
        let position = receipt[0].as_u64().expect("a position");
        (
            seq.parse().expect("a number"),
            (position, receipt[1].as_bool().expect("a flag")),
        )
    };
    receipts.map(one).collect()
}

#[test]
#[ignore = "full tier: downloads gRPC for Python"]
fn generated_python_client_has_no_loss_or_duplicates_on_failover() {
    run_with_fault(|cluster, leader| cluster.kill(leader));
}

#[test]
#[ignore = "full tier: downloads gRPC for Python"]
fn generated_python_client_fails_over_from_a_frozen_leader() {
    run_with_fault(|cluster, leader| cluster.node(leader).freeze());
}

/// Runs the whole scenario, and injects `fault` into the leader during the last step.
fn run_with_fault(fault: impl FnOnce(&mut Cluster, usize)) {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let mut foreign = PythonClient::start(&cluster.nodes()[follower].client_addr);

    let found = foreign.await_report("found");
    assert_eq!(
        found["leader"],
        cluster.nodes()[follower].client_addr,
        "the follower forwards its calls"
    );
    let members: BTreeSet<&str> = cluster
        .nodes()
        .iter()
        .map(|node| &node.client_addr[..])
        .collect();
    assert_eq!(
        found["members"],
        json!(members),
        "it learns the other members"
    );
    assert_eq!(
        found["created"],
        json!([true, true, true, true, true, false])
    );

    let once = foreign.await_report("once");
    assert_eq!(
        parse_receipts(&once["first"]),
        [(1, (1, false)), (2, (2, false))].into()
    );
    let fresh = (3..=5).map(|seq| (seq, (seq, false)));
    let repeated = [(1, (1, true)), (2, (2, true))];
    assert_eq!(
        parse_receipts(&once["receipts"]),
        repeated.into_iter().chain(fresh).collect()
    );
    assert_eq!(once["refused"], "UNKNOWN_QUEUE");
    let resumed = foreign.await_report("resumed");
    assert_eq!(resumed["last_seq"], 5, "what was refused used up no number");
    assert_eq!(
        parse_receipts(&resumed["receipts"]),
        [(6, (6, false))].into(),
        "another holder goes on behind it"
    );
    assert_eq!(foreign.await_report("fenced")["reason"], "PRODUCER_FENCED");
    let known = foreign.await_report("outlived")["known"].as_u64();
    assert!(
        (1..60).contains(&known.expect("a number")),
        "it was killed in the middle: {known:?}"
    );
    let bodies: Vec<String> = stored_bodies(&cluster, "kept").into_values().collect();
    assert_eq!(
        bodies,
        (1..=60)
            .map(|number| number.to_string())
            .collect::<Vec<_>>(),
        "each once"
    );
    check_basic_operations(&foreign.await_report("verbs"), &cluster);
    check_transact(&foreign.await_report("transact"), &cluster);

    foreign.await_report("working");
    fault(&mut cluster, leader);
    let done = foreign.await_report("done");
    foreign.running.wait().ok();
    if cluster.node(leader).is_running() {
        cluster.node(leader).thaw();
    }
    check_stream(&done, &cluster);
    check_retried_transactions(&done, &cluster);
}

fn check_basic_operations(report: &Value, cluster: &Cluster) {
    let seen = [
        "a 1 release done",
        "a 1 retry done",
        "a 2 extend done",
        "then ack done",
        "b 1 park done",
        "c 1 ack unknown",
        "d 1 ack unknown",
        "e 1 ack unknown",
        "f 1 ack unknown",
    ];
    assert_eq!(
        report["seen"],
        json!(seen),
        "what was given back comes first, and nothing before it"
    );
    assert_eq!(report["tokens_grow"], true);
    assert_eq!(report["stale"], "STALE_LEASE");
    assert_eq!(report["headers"], json!([["traceparent", "00-1-2-01"]]));
    assert_eq!(
        (
            cluster.stat("verbs", "length"),
            cluster.stat("verbs", "parked")
        ),
        (1, 1)
    );
    let client = cluster.client(s(30));
    let page = runtime().block_on(async { client.queues().peek("verbs", &Peek::default()).await });
    let page = page.expect("a look into the queue");
    let reasons: Vec<&str> = page.messages[0]
        .failures
        .iter()
        .map(|failure| &failure.reason[..])
        .collect();
    assert_eq!((page.messages[0].position, reasons), (2, vec!["poison"]));
}

fn check_transact(report: &Value, cluster: &Cluster) {
    assert_eq!(report["duplicate"], json!([false, true]), "{report}");
    assert_eq!(report["same"], true, "a repeat has the first answer");
    let version = report["version"].to_string();
    assert_eq!(
        report["refused"],
        json!(["PRECONDITION_FAILED", "require", "0", version])
    );
    let bodies: Vec<String> = stored_bodies(cluster, "work").into_values().collect();
    assert_eq!(
        bodies,
        ["order", "ship"],
        "once, though it was sent twice and refused once"
    );
    assert_eq!(
        cluster.stat("work", "length"),
        1,
        "the first is acknowledged"
    );
}

/// Checks that the leader failure lost and duplicated nothing, and that each position holds the
/// message sent.
fn check_stream(done: &Value, cluster: &Cluster) {
    let sent = done["sent"].as_u64().expect("a figure");
    assert!(
        done["resent"].as_u64() > Some(0),
        "something was under way when the leader died"
    );
    assert!(
        done["attached_again"].as_u64() > Some(0),
        "the consumer lost its leader"
    );
    let receipts = parse_receipts(&done["receipts"]);
    assert!(
        receipts.keys().copied().eq(1..=sent),
        "each message has a receipt"
    );
    let stored = stored_bodies(cluster, "stream");
    let expected = receipts
        .iter()
        .map(|(seq, (position, _))| (*position, format!("message {seq}")));
    assert_eq!(
        stored,
        expected.collect(),
        "positions hold what was sent, and there is nothing else"
    );
    let bodies = stored.values().cloned();
    assert!(
        bodies.eq((1..=sent).map(|seq| format!("message {seq}"))),
        "in the order in which it was sent"
    );

    let handed = done["handed"].as_array().expect("what was handed out");
    let once = stored
        .iter()
        .map(|(position, body)| (json!(position), json!(1), json!(body)));
    let handed_out = handed
        .iter()
        .map(|one| (one[0].clone(), one[1].clone(), one[2].clone()));
    assert!(
        handed_out.eq(once),
        "each is handed out once, in order, as its first attempt: {handed:?}"
    );
    let settled = |one: &Value| one[3] == "done" || one[3] == "unknown";
    assert!(
        handed.iter().all(settled),
        "the session kept its leases: {handed:?}"
    );
    assert_eq!(
        cluster.stat("stream", "length"),
        0,
        "each acknowledgement counts, also those without an answer"
    );
}

/// Checks that transactions retried after a lost response were applied exactly once.
fn check_retried_transactions(done: &Value, cluster: &Cluster) {
    let steps = done["steps"].as_u64().expect("a figure");
    assert!(
        done["reopened"].as_u64() > Some(0),
        "an answer was lost with the leader"
    );
    let bodies: Vec<String> = stored_bodies(cluster, "steps").into_values().collect();
    assert_eq!(
        bodies,
        (1..=steps)
            .map(|number| number.to_string())
            .collect::<Vec<_>>()
    );
    let client = cluster.client(s(30));
    let state = runtime().block_on(async { client.kv().get("steps").await });
    assert_eq!(
        state.expect("a leader").expect("it is there").value,
        steps.to_string()
    );
}

/// The protocol page that the client is based on.
fn protocol_page() -> String {
    fs::read_to_string(root().join("docs/protocol.md")).expect("docs/protocol.md")
}

/// The contents of the files in `dir` whose names end with `end`.
fn read_files(dir: &str, end: &str) -> Vec<String> {
    let files = fs::read_dir(root().join(dir)).expect("a directory");
    let paths = files.map(|entry| entry.expect("an entry").path());
    let paths = paths.filter(|path| path.to_string_lossy().ends_with(end));
    paths
        .map(|path| fs::read_to_string(path).expect("a source file"))
        .collect()
}

#[test]
fn protocol_docs_list_every_client_error_reason() {
    let page = protocol_page();
    let list =
        fs::read_to_string(root().join("client/src/reason.rs")).expect("the client's reasons");
    let (_, list) = list
        .split_once("\nreasons! {")
        .expect("the list of reasons");
    let (list, _) = list.split_once("\n}\n").expect("the end of the list");
    let reasons: Vec<&str> = list.split('"').skip(1).step_by(2).collect();
    let missing: Vec<&&str> = reasons
        .iter()
        .filter(|reason| !page.contains(&format!("\n| `{reason}` | ")))
        .collect();
    assert!(
        reasons.len() >= 30 && missing.is_empty(),
        "{missing:?} of {} are missing",
        reasons.len()
    );
}

#[test]
fn protocol_docs_list_every_rpc() {
    let page = protocol_page();
    let mut service = String::new();
    let mut calls = 0;
    let mut missing = Vec::new();
    for text in read_files("proto/proto/quorate/v1", ".proto") {
        for line in text.lines() {
            if let Some(name) = line.strip_prefix("service ") {
                service = name.trim_end_matches(" {").to_owned();
            }
            if let Some(rpc) = line.trim_start().strip_prefix("rpc ") {
                let call = format!("`{service}.{}`", rpc.split('(').next().unwrap_or_default());
                calls += 1;
                if !page.contains(&call) {
                    missing.push(call);
                }
            }
        }
    }
    assert!(
        calls >= 25 && missing.is_empty(),
        "{missing:?} of {calls} are missing"
    );
}

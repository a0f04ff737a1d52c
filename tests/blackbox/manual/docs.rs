//! Checks that every command in the README and the docs is covered by a test.

use std::fs;
use std::path::Path;

use rustix::process::Signal;
use serde_json::Value;

use crate::harness::pages::{command_blocks, create_bin_dir, fenced_blocks};
use crate::harness::root;
use crate::harness::{Cluster, Command, Running, poll_until, ports, s};

/// Pages whose commands are all run verbatim by `features.rs`, `guide.rs`, `tls.rs`, `http_api/`,
/// `tests/chaos/`, `tests/relays/`, the simulator's `explore.rs` or this file.
const FULLY_TESTED_PAGES: [&str; 17] = [
    "docs/chaos.md",
    "docs/http.md",
    "docs/partitions.md",
    "docs/features.md",
    "docs/guide.md",
    "docs/from-rabbitmq.md",
    "docs/from-kafka.md",
    "docs/from-sqs.md",
    "docs/recipes.md",
    "docs/cli.md",
    "docs/members.md",
    "docs/outbox.md",
    "docs/push.md",
    "docs/scaling.md",
    "docs/schemas.md",
    "docs/security.md",
    "docs/workflows.md",
];
/// Prefixes of the commands that `readme.rs` and the simulator's `sim/tests/suite/commands.rs` run.
/// `tests/chart/suite/pages.rs` checks the Kubernetes commands against the chart.
const TESTED_PREFIXES: [&str; 11] = [
    // This command appears in docs/chaos.md, whose commands are tested.
    "quorate chaos --seeds 20 --worker 'python worker.py' -- python check.py",
    "curl http://localhost:7402/v1/",
    "helm ",
    "kubectl ",
    "cargo run -- ",
    "cargo xtask test",
    "cargo build --manifest-path sim/Cargo.toml",
    "target/debug/quorate-sim ",
    "cargo sim ",
    "cargo run --manifest-path sim/Cargo.toml --example payment -- ",
    "cargo run --manifest-path sim/Cargo.toml --example saga -- ",
];
/// Commands that are run manually because they take half an hour or more, or need other brokers.
/// The file paired with each must exist.
const MANUAL_COMMANDS: [(&str, &str); 5] = [
    ("bench/all.sh", "bench/all.sh"),
    (
        "curl http://127.0.0.1:7402/readyz",
        "tests/blackbox/replication/leadership.rs",
    ),
    (
        "curl http://127.0.0.1:7402/metrics",
        "tests/blackbox/metrics.rs",
    ),
    (
        "cargo bench --manifest-path bench/micro/Cargo.toml",
        "bench/micro/Cargo.toml",
    ),
    (
        "QUORATE_CASES=1000000 cargo test -p quorate-machine --test model",
        "node/machine/tests/model/main.rs",
    ),
];

fn read_page(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// The paths of the README and of the top-level pages in `docs/`.
fn page_paths() -> Vec<String> {
    let entries = fs::read_dir(root().join("docs")).expect("docs");
    let files = entries.map(|entry| {
        entry
            .expect("an entry")
            .file_name()
            .into_string()
            .expect("a name")
    });
    let mut names: Vec<String> = files
        .filter(|name| name.ends_with(".md"))
        .map(|name| format!("docs/{name}"))
        .collect();
    names.push("README.md".into());
    names
}

#[test]
fn every_documented_command_has_a_test() {
    let mut untried = Vec::new();
    for name in page_paths()
        .iter()
        .filter(|name| !FULLY_TESTED_PAGES.contains(&name.as_str()))
    {
        for block in fenced_blocks(&read_page(name))
            .into_iter()
            .filter(|block| block.language == "sh")
        {
            for line in block.lines.iter().filter(|line| !line.trim().is_empty()) {
                let run = TESTED_PREFIXES
                    .iter()
                    .any(|beginning| line.starts_with(beginning));
                if !run && !MANUAL_COMMANDS.iter().any(|(command, _)| command == line) {
                    untried.push(format!("{name}: {line}"));
                }
            }
        }
    }
    assert!(
        untried.is_empty(),
        "no test runs these:\n{}",
        untried.join("\n")
    );
    for (_, file) in MANUAL_COMMANDS {
        assert!(root().join(file).exists(), "{file}");
    }
}

/// Every runbook command must parse, although the cluster may reject it.
#[test]
fn runbook_commands_parse() {
    let cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "orders"]).ok();
    let entries = fs::read_dir(root().join("docs/operations/runbooks")).expect("the runbooks");
    let mut count = 0;
    for path in entries.map(|entry| entry.expect("an entry").path()) {
        let text = fs::read_to_string(&path).expect("a page");
        let lines = fenced_blocks(&text)
            .into_iter()
            .filter(|block| block.language == "sh")
            .flat_map(|b| b.lines);
        for line in lines.filter(|line| line.starts_with("quorate ")) {
            let args: Vec<&str> = line
                .split(' ')
                .skip(1)
                .filter(|word| *word != "--watch")
                .collect();
            let run = cluster.command(&args).current_dir(cluster.dir()).run();
            assert!(
                [0, 1].contains(&run.code),
                "{}: {line}: {}",
                path.display(),
                run.stderr
            );
            count += 1;
        }
    }
    assert!(count > 20, "the commands are found: {count}");
}

#[test]
fn documented_partition_commands_create_a_queue_and_add_partitions() {
    let cluster = Cluster::start(1, &[]);
    cluster.json(&["queue", "create", "bills", "--order", "key"]);
    let blocks = ["docs/partitions.md", "docs/scaling.md"]
        .into_iter()
        .flat_map(|name| fenced_blocks(&read_page(name)))
        .filter(|block| block.language == "sh");
    for line in blocks.flat_map(|block| block.lines) {
        let args: Vec<&str> = line.split(' ').skip(1).chain(["--timeout", "2m"]).collect();
        cluster
            .command(&args)
            .timeout(crate::harness::s(130))
            .run()
            .ok();
    }
    let shown = cluster.json(&["queue", "show", "orders"]);
    assert_eq!(shown["partitions"], 18, "{shown}");
    assert_eq!(cluster.json(&["queue", "show", "bills"])["partitions"], 8);
}

#[test]
fn documented_schema_commands_make_queues_validate() {
    let cluster = Cluster::start(1, &[]);
    cluster.json(&["queue", "create", "rides"]);
    let file = cluster.file("order.schema.json", r#"{"required": ["sku"]}"#);
    let blocks = fenced_blocks(&read_page("docs/schemas.md")).into_iter();
    for line in blocks.flat_map(|block| block.lines) {
        let line = line.replace("order.schema.json", &file);
        let words = line.split_whitespace().take_while(|word| *word != "#");
        cluster.quorate(&Vec::from_iter(words.skip(1))).ok();
    }
    for queue in ["orders", "rides"] {
        let published = cluster.quorate(&["publish", queue, "{}"]);
        assert!(published.stderr.contains("does not match the schema"));
    }
}

/// Formats a number with thousands separators, as the docs do.
fn with_separators(number: u64) -> String {
    let digits = number.to_string();
    let thousands = digits.as_bytes().rchunks(3).rev();
    let groups: Vec<&str> = thousands
        .map(|group| std::str::from_utf8(group).expect("digits"))
        .collect();
    if digits.len() > 4 {
        groups.join(",")
    } else {
        digits
    }
}

/// The expected table rows for limits on messages and names.
fn limits_of_messages() -> Vec<String> {
    use quorate_machine::limits as l;
    let n = |number: usize| with_separators(number as u64);
    let kib = |bytes: usize| bytes / 1024;
    let mib = |bytes: usize| bytes >> 20;
    vec![
        format!(
            "Encoded request | {} bytes; {} fields",
            n(l::REQUEST_BYTES_MAX),
            n(quorate_proto::codec::REQUEST_PARTS_MAX)
        ),
        format!("Message body | {} MiB", mib(l::BODY_BYTES_MAX)),
        format!(
            "Batch | {} messages, {} encoded bytes",
            n(l::PUBLISH_MESSAGES_MAX),
            n(l::PUBLISH_BYTES_MAX)
        ),
        format!(
            "Message fields | id {}, key {}, subject {}, content type {} bytes",
            l::MESSAGE_ID_BYTES_MAX,
            l::MESSAGE_KEY_BYTES_MAX,
            l::SUBJECT_BYTES_MAX,
            l::CONTENT_TYPE_BYTES_MAX
        ),
        format!(
            "Headers | {}, totalling {} KiB including names; besides them {} routing keys, and {} KiB each",
            l::HEADERS_MAX,
            kib(l::HEADER_BYTES_MAX),
            n(l::ROUTING_KEYS_MAX),
            kib(l::PACKED_HEADER_BYTES_MAX)
        ),
        format!("Priority | 0 to {}", l::PRIORITY_MAX),
        format!("Queue or exchange name | {} bytes", l::QUEUE_NAME_BYTES_MAX),
        format!(
            "Exchanges | {} per namespace; {} bytes per routing key",
            with_separators(l::EXCHANGES_MAX),
            l::ROUTING_KEY_BYTES_MAX
        ),
        format!(
            "Bindings | {} to one target; {} per [lookup key](semantics.md#exchanges) of an exchange; {} to all",
            with_separators(l::TARGET_BINDINGS_MAX),
            with_separators(l::FAN_OUT_MAX),
            with_separators(l::BINDINGS_MAX)
        ),
        format!(
            "Fan-out | {} queues per message; {} copies per batch",
            with_separators(l::FAN_OUT_MAX),
            with_separators(l::ROUTED_COPIES_MAX)
        ),
        format!(
            "Labels, headers of a binding | {}, totalling {} KiB",
            l::LABELS_MAX,
            kib(l::LABEL_BYTES_MAX)
        ),
        format!(
            "Subscription or namespace name | {} characters of a-z",
            l::NAME_BYTES_MAX
        ),
        format!(
            "Producer session name, consumer label | {} bytes",
            l::PRODUCER_NAME_BYTES_MAX
        ),
    ]
}

/// The expected table rows for limits on commands and resource counts.
fn limits_of_commands() -> Vec<String> {
    use quorate_machine::limits as l;
    let n = |number: usize| with_separators(number as u64);
    let kib = |bytes: usize| bytes / 1024;
    vec![
        format!("Credit | {}", with_separators(l::CREDIT_MAX.into())),
        format!(
            "Settle | {} ranges, {} messages, {} bytes per reason",
            n(l::SETTLE_REQUEST_RANGES_MAX),
            with_separators(l::SETTLE_REQUEST_MESSAGES_MAX),
            l::REASON_BYTES_MAX
        ),
        format!(
            "Retry delay | {} days",
            l::BACKOFF_MS_MAX / (24 * 60 * 60 * 1000)
        ),
        format!(
            "Transaction | {parts} requirements covering at most {leases} leases, {} ranges totalling {leases} messages, {parts} cancels, {parts} parked messages, {parts} batches totalling {} messages and {} bytes, {parts} puts; {} subscriptions across its target queues",
            n(l::SETTLE_RANGES_MAX),
            n(l::TRANSACTION_MESSAGES_MAX),
            n(l::PUBLISH_BYTES_MAX),
            with_separators(l::TRANSACTION_REACH_MAX),
            leases = l::SETTLE_MESSAGES_MAX,
            parts = l::TRANSACTION_PARTS_MAX
        ),
        format!(
            "KV entry | key {} bytes, value {} KiB",
            l::KV_KEY_BYTES_MAX,
            kib(l::KV_VALUE_BYTES_MAX)
        ),
        format!(
            "Per namespace | {} queues, {} producer sessions; by [default](features.md#namespaces) {} keys, {} GiB of KV and {} idempotency keys",
            with_separators(l::QUEUES_MAX),
            with_separators(l::PRODUCERS_MAX),
            with_separators(l::KV_KEYS_MAX),
            l::KV_BYTES_MAX >> 30,
            with_separators(l::IDEMPOTENCY_KEYS_DEFAULT)
        ),
        format!(
            "Per queue | {} subscriptions, {} routes; {} consumers per subscription",
            l::SUBSCRIPTIONS_MAX,
            l::ROUTES_MAX,
            l::CONSUMERS_MAX
        ),
        format!(
            "Routes and filters | {} bytes per pattern; {} headers and {} encoded bytes per filter",
            l::SUBJECT_BYTES_MAX,
            l::FILTER_HEADERS_MAX,
            n(l::FILTER_BYTES_MAX)
        ),
    ]
}

/// The documented limits must match the constants in the state machine and the codec.
#[test]
fn documented_protocol_limits_match_the_code() {
    use quorate_machine::limits as l;
    let rows: Vec<String> = limits_of_messages()
        .into_iter()
        .chain(limits_of_commands())
        .collect();
    assert_eq!(
        l::PRODUCER_NAME_BYTES_MAX,
        l::CONSUMER_LABEL_BYTES_MAX,
        "one row says both"
    );
    let page = read_page("docs/protocol.md");
    let wrong: Vec<&String> = rows
        .iter()
        .filter(|row| !page.contains(&format!("\n| {row}")))
        .collect();
    assert!(wrong.is_empty(), "not on the page: {wrong:#?}");
}

/// Files are installed at the documented paths, and errors match the documented text.
#[test]
fn cli_docs_match_the_binary() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "orders"]).ok();
    let text = read_page("docs/cli.md");
    let home = cluster.dir().join("home");
    fs::create_dir_all(&home).expect("a home");
    let bin = create_bin_dir(cluster.dir());
    let path = format!(
        "{}:{}",
        bin.display(),
        std::env::var("PATH").unwrap_or_default()
    );
    let all = command_blocks(&text);
    assert_eq!(all.len(), 1, "one block of commands");
    // Without `man`, generate the page but do not display it.
    let has_man = Command::of("sh", "", &["-c", "command -v man"]).run().code == 0;
    let commands = if has_man {
        all[0].commands.clone()
    } else {
        all[0].commands.replace("| man -l -", "")
    };
    let run = Command::of("sh", &cluster.endpoints(), &["-e", "-c", &commands]);
    run.env("HOME", &home)
        .env("PATH", Path::new(&path))
        .run()
        .ok();
    let completions = home.join(".local/share/bash-completion/completions/quorate");
    assert!(
        fs::read_to_string(completions)
            .expect("a script")
            .contains("_quorate")
    );
    assert!(
        home.join(".local/share/man/man1/quorate-queue-create.1")
            .exists()
    );

    let block = |language: &str| {
        let found = fenced_blocks(&text)
            .into_iter()
            .find(|block| block.language == language);
        found.expect("the block").lines.join("\n")
    };
    let output = cluster.quorate(&["stat", "ordres"]);
    assert_eq!(
        (output.code, output.stderr.trim_end()),
        (1, &*block("text"))
    );
    let output = cluster.quorate(&["stat", "ordres", "-o", "json"]);
    let object = |text: &str| serde_json::from_str::<Value>(text).expect("an object");
    assert_eq!(
        (output.code, object(&output.stderr)),
        (1, object(&block("json")))
    );
}

/// The documented hosts are mapped to free loopback ports, and each node gets its own directory.
#[test]
fn documented_membership_commands_work() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let bin = create_bin_dir(scratch.path());
    let path = format!(
        "{}:{}",
        bin.display(),
        std::env::var("PATH").unwrap_or_default()
    );
    let commands: Vec<String> = command_blocks(&read_page("docs/members.md"))
        .into_iter()
        .map(|b| b.commands)
        .collect();
    let [first, joins, recovers, leads, leaves] = &commands[..] else {
        panic!("five blocks: {commands:?}")
    };
    let base = ports::free_range(40);
    let endpoint = format!("http://127.0.0.1:{}", base + 10);
    let here = |line: &str, node: u16| {
        let mut line = line.replace("--data-dir data", &format!("--data-dir data{node}"));
        for host in 1..=4 {
            for port in 0..3 {
                let local = format!("127.0.0.1:{}", base + host * 10 - 10 + port);
                line = line.replace(&format!("host{host}:{}", 7400 + port), &local);
            }
        }
        format!("exec {line}")
    };
    let start = |line: String| -> Running {
        let command = Command::of("sh", "", &["-e", "-c", &line]).current_dir(scratch.path());
        command
            .env("PATH", Path::new(&path))
            .timeout(s(120))
            .start()
    };
    let roles = || {
        let status = Command::new(
            &endpoint,
            &["cluster", "status", "-o", "json", "--timeout", "5s"],
        )
        .run();
        let mut roles = if status.code == 0 {
            status.lines()
        } else {
            Vec::new()
        };
        roles.retain(|line| line["role"] == "leader" || line["role"] == "follower");
        roles.len()
    };
    // Start the other two bootstrap nodes like the first, each under its own name.
    let others = (2..=3).map(|node| {
        let own = first.replace("--name n1", &format!("--name n{node}"));
        own.replace("-addr host1", &format!("-addr host{node}"))
    });
    let lines: Vec<String> = std::iter::once(first.clone()).chain(others).collect();
    let mut nodes: Vec<Running> = (1..)
        .zip(lines)
        .map(|(node, line)| start(here(&line, node)))
        .collect();
    poll_until("three members", s(60), || (roles() == 3).then_some(()));
    let _fourth = start(here(joins, 4));
    let has_fourth = || {
        let status = Command::new(&endpoint, &["cluster", "status"]).run();
        status.stdout.contains("data nodes without replicas: n4")
    };
    poll_until("the fourth to be a data node", s(60), || {
        has_fourth().then_some(())
    });
    let run = |lines: &str| {
        for line in lines.lines() {
            let args: Vec<&str> = line.split(' ').skip(1).collect();
            Command::new(&endpoint, &args).run().ok();
        }
    };
    run(leads);
    let left = Command::of("sh", &endpoint, &["-e", "-c", leaves])
        .env("PATH", Path::new(&path))
        .run()
        .ok();
    assert!(left.stdout.contains("n4"), "{}", left.stdout);
    poll_until("the fourth to be gone", s(30), || {
        (!has_fourth()).then_some(())
    });
    // Only the second node survives.
    let _second = nodes.remove(1);
    nodes.into_iter().for_each(|node| {
        node.signal(Signal::KILL);
        node.wait();
    });
    run(recovers);
    poll_until("the second to go on alone", s(30), || {
        (roles() == 1).then_some(())
    });
}

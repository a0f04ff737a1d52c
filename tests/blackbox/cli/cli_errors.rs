//! Tests that CLI errors give the cause, a suggested fix and the correct exit code.

use serde_json::{Value, json};

use crate::harness::{Cluster, Command, Output, ports, s};

fn cluster_with_queues() -> Cluster {
    let cluster = Cluster::start(1, &[]);
    for queue in ["orders", "orders-eu", "payments", "q"] {
        cluster.quorate(&["queue", "create", queue]).ok();
    }
    cluster
        .quorate(&["sub", "create", "orders", "billing"])
        .ok();
    cluster
}

/// The command's standard error.
fn stderr_of(output: &Output) -> &str {
    output.stderr.as_str()
}

#[test]
fn misspelt_name_gets_suggestions() {
    let cluster = cluster_with_queues();
    for args in [
        &["stat", "ordres"][..],
        &["publish", "ordres", "m"],
        &["receive", "ordres", "--wait", "1s"],
        &["peek", "Ordres"],
        &["read", "ordres"],
        &["queue", "show", "order"],
        &["sub", "list", "ordres"],
        &["transact", "--publish", "ordres=m"],
        &["explain", "ordres", "--watch"],
    ] {
        let name = if args[1] == "Ordres" {
            "Ordres"
        } else if args[2..].contains(&"order") {
            "order"
        } else {
            "ordres"
        };
        let asked = format!("queue {name:?} does not exist; did you mean \"orders\"");
        cluster.quorate(args).fails(
            1,
            &[&asked, "UNKNOWN_QUEUE", "what to do:", "quorate queue list"],
        );
    }
    for args in [
        &["stat", "orders", "--sub", "biling"][..],
        &["sub", "show", "orders", "biling"],
        &["sub", "pause", "orders", "biling"],
        &["receive", "orders", "--sub", "biling", "--wait", "1s"],
    ] {
        let asked = "subscription \"biling\" does not exist; did you mean \"billing\"?";
        cluster.quorate(args).fails(
            1,
            &[asked, "UNKNOWN_SUBSCRIPTION", "quorate sub list orders"],
        );
    }
    let member = cluster.quorate(&["cluster", "remove", "n2"]);
    member.fails(
        1,
        &[
            "member \"n2\" not found; did you mean \"n1\"?",
            "UNKNOWN_MEMBER",
            "quorate cluster status",
        ],
    );
    let far = cluster.quorate(&["stat", "invoices"]);
    far.fails(
        1,
        &[
            "queue \"invoices\" does not exist (UNKNOWN_QUEUE)",
            "quorate queue list",
            "create the queue",
        ],
    );
    assert!(
        !stderr_of(&far).contains("did you mean"),
        "nothing is like it: {}",
        stderr_of(&far)
    );
}

/// If many names are similar, the closest three are suggested.
#[test]
fn at_most_three_names_are_suggested() {
    let cluster = Cluster::start(1, &[]);
    for number in 1..=9 {
        cluster
            .quorate(&["queue", "create", &format!("jobs-{number}")])
            .ok();
    }
    let refused = cluster.quorate(&["stat", "jobs-0", "-o", "json"]);
    refused.fails(1, &[]);
    let error: Value = serde_json::from_str(stderr_of(&refused)).expect("JSON");
    assert_eq!(error["did_you_mean"], json!(["jobs-1", "jobs-2", "jobs-3"]));
}

#[test]
fn misspelt_subcommands_options_and_values_get_suggestions() {
    for (args, tip) in [
        (&["queu", "list"][..], "'queue'"),
        (&["queue", "creat", "q"], "'create'"),
        (&["stat", "q", "--outptu", "json"], "'--output'"),
        (
            &["queue", "create", "q", "--max-atempts", "3"],
            "'--max-attempts'",
        ),
        (&["queue", "create", "q", "--order", "totl"], "'total'"),
        (&["stat", "q", "-o", "jsn"], "'json'"),
    ] {
        Command::new("", args).run().fails(2, &["similar", tip]);
    }
}

/// With `-o json`, an error is one object on standard error. Standard output stays empty and the
/// exit codes are unchanged.
#[test]
fn errors_are_json_when_json_output_is_requested() {
    let cluster = cluster_with_queues();
    let nobody = format!("http://127.0.0.1:{}", ports::free());
    let shape = ["action", "details", "error", "exit", "reason", "retry"];
    for (args, exit, reason, retry) in [
        (&["stat", "nowhere"][..], 1, json!("UNKNOWN_QUEUE"), false),
        (
            &["queue", "create", "orders", "--order", "total"],
            1,
            json!("QUEUE_EXISTS"),
            false,
        ),
        (&["kv", "get", "nothing"], 1, Value::Null, false),
        (
            &["publish", "orders", "--file", "/does/not/exist"],
            1,
            Value::Null,
            false,
        ),
        (&["stat", "orders", "--timeout", "0"], 2, Value::Null, false),
        (
            &["receive", "orders", "--count", "1", "--wait", "100ms"],
            3,
            Value::Null,
            false,
        ),
        (
            &[
                "stat",
                "orders",
                "--endpoint",
                &nobody,
                "--timeout",
                "300ms",
            ],
            4,
            Value::Null,
            true,
        ),
    ] {
        let failed = cluster.quorate(&[args, &["-o", "json"]].concat());
        failed.fails(exit, &[]);
        let error: Value =
            serde_json::from_str(stderr_of(&failed)).unwrap_or_else(|e| panic!("{args:?}: {e}"));
        let keys: Vec<&String> = error.as_object().expect("an object").keys().collect();
        assert_eq!(keys, shape, "{args:?}: {error}");
        assert_eq!(
            (&error["exit"], &error["reason"], &error["retry"]),
            (&json!(exit), &reason, &json!(retry)),
            "{error}"
        );
        assert!(
            ["error", "action"]
                .iter()
                .all(|key| error[key].as_str().is_some_and(|text| !text.is_empty())),
            "{error}"
        );
    }
}

/// The CLI fetches name suggestions only if the cluster answered the failed request.
#[test]
fn an_unreachable_cluster_is_reported_without_suggestions() {
    let mut cluster = cluster_with_queues();
    cluster.kill(0);
    // The CLI must not try to fetch name suggestions. Such an attempt would wait for the default
    // timeout of 30 s, and so exceed this 20 s limit.
    let failed = cluster
        .command(&["stat", "ordres", "--timeout", "200ms"])
        .timeout(s(20))
        .run();
    failed.fails(4, &["no leader", "what to do:"]);
}

/// Every error must say what is wrong, why, and what to do about it.
#[test]
fn every_user_error_suggests_an_action() {
    let cluster = cluster_with_queues();
    let nobody = format!("http://127.0.0.1:{}", ports::free());
    let peers = format!("http://{}", cluster.nodes()[0].peer_addr);
    let http = format!("http://{}", cluster.nodes()[0].http_addr);
    let taken = cluster.nodes()[0]
        .client_addr
        .rsplit(':')
        .next()
        .expect("a port")
        .to_owned();
    let latin = cluster.file("latin.json", b"{\"customer\":\"J\xfcrgen\"}\n");
    for (args, exit, parts) in MISTAKES {
        let place = |word: &&str| -> String {
            word.replace("NOBODY", &nobody)
                .replace("PEERS", &peers)
                .replace("HTTP", &http)
                .replace("LATIN", &latin)
                .replace("TAKEN", &taken)
        };
        let args: Vec<String> = args.iter().map(place).collect();
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        // Run in the cluster's directory, because some of the commands create a data directory.
        cluster
            .command(&args)
            .current_dir(cluster.dir())
            .run()
            .fails(*exit, parts);
    }
}

/// The arguments, the expected exit code, and the text that the error must contain.
const MISTAKES: &[(&[&str], i32, &[&str])] = &[
    // Mistakes in connection options.
    (
        &["stat", "q", "--endpoint", "NOBODY", "--timeout", "300ms"],
        4,
        &["Connection refused", "--endpoint", "quorate dev"],
    ),
    (
        &["stat", "q", "--endpoint", "PEERS", "--timeout", "1s"],
        1,
        &[
            "port for clients (7400 by default)",
            "not the port for peers",
        ],
    ),
    (
        &["stat", "q", "--endpoint", "HTTP", "--timeout", "1s"],
        1,
        &["port for clients (7400 by default)", "or for HTTP"],
    ),
    (
        &["stat", "q", "--endpoint", "not an address"],
        2,
        &["invalid endpoint", "http://host:port", "QUORATE_ENDPOINT"],
    ),
    (
        &[
            "queue",
            "list",
            "--ca-cert",
            "/dev/null",
            "--endpoint",
            "https://127.0.0.1:1",
        ],
        2,
        &["/dev/null", "check the files given as --ca-cert"],
    ),
    (
        &["stat", "q", "--timeout", "0"],
        2,
        &["timeout must be greater than zero", "--timeout 1ms or more"],
    ),
    (
        &["stat", "q", "--timeout", "5"],
        2,
        &["a number with a unit, such as 500ms", "\"5\" is not"],
    ),
    (
        &["stat", "q", "--namespace", "other"],
        1,
        &[
            "namespace \"other\" does not exist",
            "quorate namespace list",
        ],
    ),
    // Subcommand names from other brokers.
    (
        &["queue", "declare", "x"],
        2,
        &["no subcommand `declare`", "`quorate queue create`"],
    ),
    (
        &["receive", "q", "--ack"],
        2,
        &["no option `--ack`", "acknowledges each message by default"],
    ),
    // Mistakes in queue settings.
    (
        &[
            "queue", "create", "orders", "--lease", "5s", "--retain", "count:9",
        ],
        1,
        &[
            "lease_ms=30000 (you asked for 5000); it has retain.count=0 (you asked for 9); it has retain.until_done",
            "queue update",
        ],
    ),
    (
        &["sub", "create", "orders", "default", "--max-attempts", "3"],
        1,
        &[
            "max_attempts=0 (you asked for 3); it has on_exhausted=unset (you asked for park) (SUB",
            "quorate sub update",
        ],
    ),
    (
        &["queue", "create", "x", "--lease", "10ms"],
        1,
        &[
            "must be between 100 and",
            "correct --lease (100ms to 12h); see `quorate queue create --help`",
        ],
    ),
    (
        &["queue", "create", "x", "--per-key-inflight", "4"],
        1,
        &["requires order key", "correct --per-key-inflight"],
    ),
    (
        &["queue", "create", "x", "--on-exhausted", "block"],
        1,
        &["requires max_attempts", "correct --on-exhausted"],
    ),
    (
        &["queue", "create", "x", "--route", ""],
        1,
        &["such as orders.*.created", "correct --route"],
    ),
    (
        &["queue", "create", "a "],
        1,
        &["1 to 240 bytes", "correct NAME"],
    ),
    (
        &[
            "queue", "create", "x", "--retain", "for:1s", "--retain", "for:2s",
        ],
        2,
        &["twice", "specify each kind only once"],
    ),
    (
        &["queue", "create", "orders", "--order", "total"],
        1,
        &[
            "different settings; it has order=none (you asked for total) (QUEUE_EXISTS)",
            "delete the queue first",
        ],
    ),
    (
        &["sub", "create", "orders", "billing", "--order", "key"],
        1,
        &[
            "different settings; it has order=none (you asked for key); it has per_key_inflight",
            "delete the subscription first",
        ],
    ),
    (
        &["sub", "delete", "q", "default"],
        1,
        &["last subscription", "what to do:"],
    ),
    (
        &["sub", "seek", "q", "default", "--to", "99"],
        1,
        &["99 is out of range", "earliest or latest"],
    ),
    // Mistakes in commands on messages.
    (
        &["publish", "q", "--file", "/does/not/exist"],
        1,
        &["No such file", "check the path given to --file"],
    ),
    (
        &["publish", "q", "--file", "/"],
        1,
        &[
            "failed to read /",
            "directory",
            "check the path given to --file",
        ],
    ),
    (
        &[
            "publish",
            "q",
            "--file",
            "LATIN",
            "--key-field",
            "/customer",
        ],
        1,
        &["line 1 is not valid JSON", "correct the line"],
    ),
    (
        &["publish", "q", "x", "--priority", "3"],
        1,
        &["priorities are not enabled", "correct --priority"],
    ),
    (
        &["publish", "q", "x", "--at", "tomorrow"],
        2,
        &["\"tomorrow\" is not a valid time; write 2026-"],
    ),
    (
        &["receive", "q", "--count", "1", "--wait", "100ms"],
        3,
        &["0 of 1 messages", "--wait", "`quorate explain q`"],
    ),
    (
        &["delayed", "cancel", "q", "99"],
        1,
        &[
            "no subscription has a message at position 99",
            "quorate peek",
        ],
    ),
    (
        &["delayed", "cancel", "q"],
        2,
        &["Usage: quorate delayed cancel [OPTIONS] <QUEUE> <POSITION|--id <ID>>"],
    ),
    (
        &["publish", "q"],
        2,
        &["Usage: quorate publish <QUEUE> <BODY>"],
    ),
    (
        &["route", "foo.bar", "x"],
        1,
        &["no queue has a route", "queue update --route"],
    ),
    (
        &["transact"],
        2,
        &[
            "has no operations",
            "--ack, --cancel, --take-parked, --publish, --put or --delete",
        ],
    ),
    (
        &["transact", "--ack", "orders"],
        2,
        &["QUEUE[/SUBSCRIPTION]:POSITION:TOKEN", "orders:7:12"],
    ),
    (
        &["transact", "--put", "k"],
        2,
        &["\"k\" has no =; expected NAME=VALUE"],
    ),
    (
        &["kv", "get", "nothing"],
        1,
        &[
            "the key \"nothing\" does not exist",
            "quorate kv put nothing",
        ],
    ),
    (
        &["kv", "wait", "nothing", "--for", "100ms"],
        3,
        &["timed out waiting for the key", "--for"],
    ),
    // Mistakes in cluster commands.
    (
        &["cluster", "remove", "n1"],
        1,
        &["only voting member", "what to do:"],
    ),
    (
        &["cluster", "remove", "somebody"],
        1,
        &["what to do: see `quorate cluster status`\n"],
    ),
    (
        &["bench", "receive", "--consumers", "1", "--queues", "2"],
        2,
        &["1 consumers cannot drain 2 queues", "--consumers"],
    ),
    (
        &["bench", "publish", "--body", "json", "--size", "30"],
        2,
        &["a JSON body has at least", "--size"],
    ),
    (
        &["serve", "--name", "n1"],
        2,
        &["data-dir: is required", "--data-dir", "QUORATE_DATA_DIR"],
    ),
    (
        &[
            "serve",
            "--name",
            "n1",
            "--data-dir",
            "/proc/nothing",
            "--bootstrap",
            "n1=127.0.0.1:1",
        ],
        1,
        &["/proc/nothing", "--data-dir"],
    ),
    (
        &[
            "serve",
            "--name",
            "n1",
            "--data-dir",
            "d",
            "--heartbeat",
            "900ms",
        ],
        2,
        &["heartbeat: must be", "ms (half of election-timeout)"],
    ),
    (
        &[
            "serve",
            "--name",
            "n 1",
            "--data-dir",
            "d",
            "--bootstrap",
            "n 1=127.0.0.1:7401",
        ],
        2,
        &["name: \"n 1\" must contain only", "--name"],
    ),
    (
        &[
            "serve",
            "--name",
            "n1",
            "--data-dir",
            "d",
            "--peer-addr",
            "127.0.0.1:7400",
        ],
        2,
        &[
            "peer-addr: 127.0.0.1:7400 conflicts with client-addr",
            "--peer-addr",
        ],
    ),
    (
        &[
            "serve",
            "--name",
            "n1",
            "--data-dir",
            "d",
            "--peer-addr",
            "127.0.0.1:7",
            "--bootstrap",
            "n1=127.0.0.1:8",
        ],
        2,
        &[
            "peer-addr: the port of 127.0.0.1:7 differs from this node's --bootstrap address 127.0.0.1:8",
            "--advertise-peer-addr",
        ],
    ),
    (
        &["serve", "--config", "/does/not/exist"],
        2,
        &["No such file", "--config"],
    ),
    (
        &["dev", "--nodes", "1", "--ephemeral", "--port-base", "TAKEN"],
        1,
        &["Address already in use", "--port-base"],
    ),
];

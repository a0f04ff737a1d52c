//! Tests that the simulated clients cover every RPC and state machine command, apart from listed
//! exceptions.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_machine::command::Op;

/// Each RPC and command, with the names of the wrappers that exercise it. A wrapper is a file in
/// this directory or a function in `simple.rs`.
const USED: &[(&str, &[&str])] = &[
    ("rpc Audit", &["audit"]),
    ("rpc Backup", &["backup"]),
    ("rpc Compact", &["upkeep"]),
    ("rpc Scrub", &["upkeep"]),
    ("rpc Members", &["members"]),
    ("rpc Status", &["status"]),
    ("rpc Diagnose", &[]), // does not touch the state; called in `drills/`
    ("rpc Recover", &[]),  // in `operator.rs`
    ("rpc Occupy", &[]),   // does not touch the state; the gateway calls it in `drills/amqp`
    ("rpc Close", &[]),    // in `drills/mqtt`, like the next three
    ("rpc Subscribe", &[]),
    ("rpc Unsubscribe", &[]),
    ("rpc CopyRetained", &[]),
    ("rpc SetOptions", &[]), // in `drills/jobs.rs`, like the next two
    ("rpc MessageStatus", &[]),
    ("Op::SetSubOptions", &[]),
    ("rpc Locate", &[]),       // the client learns shards from errors
    ("rpc RefoundShard", &[]), // in `operator.rs`
    ("rpc Shards", &[]),       // in `operator.rs` or `drills/shards/`, like the next fourteen
    ("rpc MoveShard", &[]),
    ("rpc SplitShard", &[]),
    ("rpc CancelSplit", &[]),
    ("Op::Import", &[]),
    ("Op::EndSplit", &[]),
    ("rpc SetBalancing", &[]),
    ("rpc SetVoters", &[]),
    ("rpc Load", &[]),
    ("rpc PinShard", &[]),
    ("rpc SetLeaving", &[]),
    ("Op::PutLayout", &[]),
    ("Op::PlaceNamespace", &[]),
    ("Op::ClosePlacement", &[]),
    ("Op::SyncCatalogue", &[]),
    ("rpc AddPartitions", &[]), // in `operator.rs` and `flows/`, like the next five
    ("rpc Repartition", &[]),
    ("Op::AvoidPartitions", &[]),
    ("Op::PartitionQueue", &[]),
    ("Op::Relay", &[]),
    ("Op::TrimRelayed", &[]),
    ("rpc ListOffsets", &[]),      // in `tests/kafka/`
    ("rpc ListTransactions", &[]), // in `drills/kafka/`, like the next six
    ("rpc AbortTransaction", &[]),
    ("Op::CreateLog", &[]),
    ("Op::UpdateLog", &[]),
    ("Op::Append", &[]),
    ("Op::Mark", &[]),
    ("Op::TrimLog", &[]),
    ("rpc Register", &[]), // in `drills/schemas.rs`, like the next three
    ("rpc Check", &[]),
    ("rpc Configure", &[]),
    ("rpc Decode", &[]),
    ("rpc RemoveMember", &["remove_member"]),
    ("rpc TransferLeader", &["transfer_leader"]),
    ("rpc Drain", &["drain"]),
    ("rpc Version", &["version"]),
    ("rpc RaiseVersion", &["raise_version"]),
    (
        "rpc Receive",
        &[
            "attach", "credit", "detach", "ack", "retry", "release", "extend", "park",
        ],
    ),
    (
        "rpc Publish",
        &["open_producer", "publish", "close_producer"],
    ),
    (
        "rpc Create",
        &[
            "create_queue",
            "create_subscription",
            "create_user",
            "create_namespace",
        ],
    ),
    (
        "rpc List",
        &[
            "list_queues",
            "list_subscriptions",
            "list_producers",
            "list_kv",
            "list_users",
            "list_namespaces",
            "list_schedules",
        ],
    ),
    ("rpc Commit", &["transact"]),
    ("rpc Open", &["transact"]),
    ("rpc Transact", &["transact", "move_parked"]),
    ("rpc Get", &["get_kv"]),
    ("rpc Await", &["await_kv"]),
    ("rpc Show", &["show_queue", "show_namespace"]),
    ("rpc Put", &["put_schedule"]),
    (
        "rpc Delete",
        &[
            "delete_queue",
            "delete_subscription",
            "delete_user",
            "delete_namespace",
            "delete_schedule",
        ],
    ),
    (
        "rpc Update",
        &[
            "update_queue",
            "update_subscription",
            "update_user",
            "update_namespace",
        ],
    ),
    ("rpc Purge", &["purge"]),
    ("rpc Reschedule", &["reschedule"]),
    ("rpc Pause", &["pause"]),
    ("rpc Seek", &["seek"]),
    ("rpc Unpark", &["unpark"]),
    ("rpc Read", &["read"]),
    ("rpc Explain", &["explain"]),
    ("rpc Consumers", &["list_consumers"]),
    ("rpc Peek", &["peek"]),
    ("rpc Stat", &["stat"]),
    ("rpc Trace", &["trace"]),
    ("rpc CreateToken", &["create_token"]),
    ("rpc RevokeToken", &["revoke_token"]),
    ("rpc WhoAmI", &["who_am_i"]),
    ("rpc Can", &["can"]),
    ("rpc DeclareQueue", &["topology"]),
    ("rpc RenewQueue", &["topology"]),
    ("rpc RemoveQueue", &["topology"]),
    ("rpc DeclareExchange", &["topology"]),
    ("rpc RemoveExchange", &["topology"]),
    ("rpc Bind", &["topology"]),
    ("rpc GetQueue", &["topology"]),
    ("rpc ListExchanges", &["topology"]),
    ("rpc ListBindings", &["topology"]),
    ("Op::DeclareQueue", &["topology"]),
    ("Op::RenewQueue", &["topology"]),
    ("Op::RemoveQueue", &["topology"]),
    ("Op::DeclareExchange", &["topology"]),
    ("Op::RemoveExchange", &["topology"]),
    ("Op::Bind", &["topology"]),
    ("Op::CreateQueue", &["create_queue"]),
    ("Op::DeleteQueue", &["delete_queue"]),
    ("Op::OpenProducer", &["open_producer"]),
    ("Op::CloseProducer", &["close_producer"]),
    ("Op::Publish", &["publish"]),
    ("Op::Attach", &["attach"]),
    ("Op::Credit", &["credit"]),
    ("Op::Detach", &["detach"]),
    ("Op::Settle", &["ack", "retry", "release", "extend", "park"]),
    ("Op::UpdateQueue", &["update_queue"]),
    ("Op::Purge", &["purge"]),
    ("Op::CreateSub", &["create_subscription"]),
    ("Op::UpdateSub", &["update_subscription"]),
    ("Op::DeleteSub", &["delete_subscription"]),
    ("Op::Pause", &["pause"]),
    ("Op::Seek", &["seek"]),
    ("Op::Reschedule", &["reschedule"]),
    ("Op::Unpark", &["unpark"]),
    ("Op::Transact", &["transact"]),
    ("Op::Tick", &[]), // clients cannot request it: the leader proposes it
    // The leader proposes this command for a new member: see `faults/process/remove.rs`.
    ("Op::GiveNodeIds", &[]),
    ("Op::BeginEpoch", &[]), // written by a forced recovery: see `quorate_raft::recover`
    ("Op::RaiseVersion", &["raise_version"]),
    (
        "Op::PutUser",
        &[
            "create_user",
            "update_user",
            "delete_user",
            "create_token",
            "revoke_token",
        ],
    ),
    (
        "Op::PutNamespace",
        &["create_namespace", "update_namespace", "delete_namespace"],
    ),
    ("Op::RecordAudit", &["remove_member", "raise_version"]),
    ("Outcome::Unspecified", &[]),
    ("Outcome::Ack", &["ack"]),
    ("Outcome::Retry", &["retry"]),
    ("Outcome::Release", &["release"]),
    ("Outcome::Extend", &["extend"]),
    ("Outcome::Park", &["park"]),
];

fn path_in_crate(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

fn names_in(dir: &str, extension: &str) -> BTreeSet<String> {
    let entries = std::fs::read_dir(path_in_crate(dir))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let files = entries.filter(|path| path.extension().is_some_and(|e| e == extension));
    files
        .map(|path| path.file_stem().unwrap().to_str().unwrap().to_owned())
        .collect()
}

/// The word at the start of a text.
fn first_word(text: &str) -> String {
    text.chars()
        .take_while(|c| c.is_alphanumeric() || *c == '_')
        .collect()
}

fn parse_rpc_names(proto: &str) -> Vec<String> {
    let lines = proto
        .lines()
        .filter_map(|line| line.trim().strip_prefix("rpc "));
    lines
        .map(|line| format!("rpc {}", first_word(line)))
        .collect()
}

/// The variants of one of the state machine's enums, which must be written one per line.
fn parse_variant_names(source: &str, of: &str) -> Vec<String> {
    let (_, rest) = source
        .split_once(&format!("pub enum {of} {{"))
        .expect("the enum is there");
    let (inside, _) = rest.split_once("\n}").expect("the enum ends");
    let lines = inside.lines().map(str::trim);
    let variants = lines.filter(|line| line.starts_with(|c: char| c.is_ascii_uppercase()));
    variants
        .map(|line| format!("{of}::{}", first_word(line)))
        .collect()
}

fn all_rpcs_and_commands() -> BTreeSet<String> {
    let protos = names_in("../proto/proto/quorate/v1", "proto");
    let mut offered = BTreeSet::new();
    for proto in protos {
        let text = std::fs::read_to_string(path_in_crate(&format!(
            "../proto/proto/quorate/v1/{proto}.proto"
        )));
        offered.extend(parse_rpc_names(&text.unwrap()));
    }
    let machine = |file| {
        std::fs::read_to_string(path_in_crate("../node/machine/src/command").join(file)).unwrap()
    };
    offered.extend(Op::ALL.iter().map(|(_, name)| format!("Op::{name}")));
    offered.extend(parse_variant_names(&machine("consumer.rs"), "Outcome"));
    offered
}

#[test]
fn every_operation_has_a_workload() {
    let known: BTreeSet<String> = USED.iter().map(|(name, _)| (*name).to_owned()).collect();
    assert_eq!(
        all_rpcs_and_commands(),
        known,
        "left: what the product offers; right: what has a workload"
    );
    let used: BTreeSet<String> = USED
        .iter()
        .flat_map(|(_, files)| files.iter().map(|file| (*file).to_owned()))
        .collect();
    let mut files = names_in("src/workload/operations", "rs");
    assert!(files.remove("mod") && files.remove("coverage") && files.remove("simple"));
    files.extend(
        include_str!("simple.rs")
            .split("async fn ")
            .skip(1)
            .map(first_word),
    );
    assert_eq!(
        files, used,
        "left: files here; right: files named in the table"
    );
}

#[test]
fn source_scanner_extracts_rpc_and_operation_names() {
    assert_eq!(
        parse_rpc_names("service S {\n  // rpc.\n  rpc Move(A) returns (B);\n}"),
        ["rpc Move"]
    );
    let source = "pub enum Op {\n    /// Parks.\n    #[prost(message)]\n    Park(Park),\n    Tick(Tick),\n}\n";
    assert_eq!(parse_variant_names(source, "Op"), ["Op::Park", "Op::Tick"]);
}

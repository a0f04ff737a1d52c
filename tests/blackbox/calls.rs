//! A call of the wire is worth nothing until people can make it: the client has a method for each, the
//! command line a verb, and the pages say what it does.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::architecture::{assert_none, root, sources};
use crate::harness::Command;

/// Each call, and how the command line makes it. A call that people never make by themselves says which verb
/// makes it for them.
const CALLS: &[(&str, &[&str])] = &[
    ("Cluster.Audit", &["audit"]),
    ("Cluster.Backup", &["cluster backup"]),
    ("Cluster.Compact", &["cluster compact"]),
    ("Cluster.Diagnose", &["debug bundle"]),
    ("Cluster.Drain", &["cluster drain", "cluster undrain"]),
    ("Cluster.Members", &["cluster status"]),
    ("Cluster.RaiseVersion", &["cluster version"]),
    ("Cluster.Recover", &["cluster recover plan", "cluster recover apply"]),
    ("Cluster.RemoveMember", &["cluster remove"]),
    ("Cluster.Scrub", &["cluster scrub"]),
    ("Cluster.Status", &["cluster status"]),
    ("Cluster.TransferLeader", &["cluster transfer-leader"]),
    ("Cluster.Version", &["cluster version"]),
    ("Consumer.Receive", &["receive"]),
    ("Kv.Await", &["kv wait"]),
    ("Kv.Get", &["kv get"]),
    ("Kv.List", &["kv list"]),
    ("Namespaces.Create", &["namespace create"]),
    ("Namespaces.Delete", &["namespace delete"]),
    ("Namespaces.List", &["namespace list"]),
    ("Namespaces.Show", &["namespace show"]),
    ("Namespaces.Update", &["namespace update"]),
    ("Producer.List", &["producers"]),
    ("Producer.Publish", &["publish"]),
    ("Queues.Create", &["queue create"]),
    ("Queues.Delete", &["queue delete"]),
    ("Queues.List", &["queue list"]),
    ("Queues.Peek", &["peek"]),
    ("Queues.Purge", &["queue purge"]),
    ("Queues.Read", &["read"]),
    ("Queues.Reschedule", &["delayed cancel", "delayed reschedule"]),
    ("Queues.Show", &["queue show"]),
    ("Queues.Stat", &["stat"]),
    ("Queues.Trace", &["trace"]),
    ("Queues.Update", &["queue update"]),
    ("Schedules.Delete", &["schedule delete"]),
    ("Schedules.List", &["schedule list"]),
    ("Schedules.Put", &["schedule create"]),
    ("Subscriptions.Consumers", &["consumers"]),
    ("Subscriptions.Create", &["sub create"]),
    ("Subscriptions.Delete", &["sub delete"]),
    ("Subscriptions.Explain", &["explain"]),
    ("Subscriptions.List", &["sub list"]),
    ("Subscriptions.Pause", &["sub pause", "sub resume"]),
    ("Subscriptions.Seek", &["sub seek"]),
    ("Subscriptions.Unpark", &["parked redrive", "parked discard"]),
    ("Subscriptions.Update", &["sub update"]),
    ("Transactions.Open", &["transact"]),
    ("Transactions.Transact", &["transact"]),
    ("Users.Can", &["can"]),
    ("Users.Create", &["user create"]),
    ("Users.CreateToken", &["token create"]),
    ("Users.Delete", &["user delete"]),
    ("Users.List", &["user list"]),
    ("Users.RevokeToken", &["token revoke"]),
    ("Users.Update", &["user password", "grant add", "grant remove"]),
    ("Users.WhoAmI", &["whoami"]),
];

/// `Service.Call`, as the .proto files of the public API have them, and the type of its request.
fn offered() -> BTreeMap<String, String> {
    let wire = fs::read_to_string(root().join("proto/descriptors.txt")).expect("the wire as text");
    let call = |line: &str| {
        let (asked, _) = line.strip_prefix("call quorate.v1.")?.split_once(" -> ")?;
        Some((asked.split_once(' ')?.0.replace('/', "."), asked.rsplit_once('.')?.1.to_owned()))
    };
    wire.lines().filter_map(call).collect()
}

#[test]
fn every_call_has_a_method_of_the_client() {
    let client: String = sources()
        .iter()
        .filter(|source| source.path.starts_with("client/src/"))
        .map(|source| source.product().to_owned())
        .collect();
    let missing: Vec<String> = offered()
        .into_iter()
        .filter(|(_, request)| !client.contains(&format!("v1::{request} {{")))
        .map(|(call, _)| call)
        .collect();
    assert_none(&missing, "client/src/ makes no such call: give a handle a method for it");
}

#[test]
fn every_call_has_a_verb_of_the_command_line_and_is_described() {
    let known: BTreeSet<String> = CALLS.iter().map(|(call, _)| (*call).to_owned()).collect();
    assert_eq!(
        offered().into_keys().collect::<BTreeSet<_>>(),
        known,
        "left: the calls of the wire; right: those of which this table knows the verb"
    );
    let page = |name: &str| fs::read_to_string(root().join(name)).expect("a page");
    let (features, protocol) = (
        ["docs/features.md", "docs/members.md", "docs/security.md", "docs/operations/README.md"]
            .map(page)
            .concat(),
        page("docs/protocol.md"),
    );
    let mut missing = Vec::new();
    for (call, verbs) in CALLS {
        if !protocol.contains(call) {
            missing.push(format!("docs/protocol.md says nothing of {call}"));
        }
        for verb in *verbs {
            let words: Vec<&str> = verb.split(' ').chain(["--help"]).collect();
            let help = Command::new("", &words).run().ok();
            if !help.stdout.contains(&format!("quorate {verb}")) {
                missing.push(format!("`quorate {verb} --help` does not name itself"));
            }
            if !features.contains(&format!("quorate {verb}")) {
                missing.push(format!("no page of docs/ has a `quorate {verb}`"));
            }
        }
    }
    assert_none(&missing, "a verb is made, and shown where people look for it");
}

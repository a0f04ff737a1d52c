//! Rules on determinism and simulation hooks. Each failure message explains the fix.

use std::collections::BTreeSet;
use std::fs;

use super::dependencies::{dependencies, members};
use super::sources::{Source, assert_none, find_uses, has_word, sources};
use crate::run::root;

#[test]
fn state_machine_uses_only_deterministic_apis() {
    let allowed = [
        "base64",
        "bytes",
        "lz4_flex",
        "prost",
        "serde",
        "serde_json",
        "smallvec",
        "quorate-simpoint",
        "quorate-terms",
        "thiserror",
        "twox-hash",
        "zstd",
    ]
    .map(str::to_owned);
    let more: Vec<String> = dependencies("node/machine")
        .difference(&allowed.into())
        .cloned()
        .collect();
    assert_none(
        &more,
        "node/machine is a pure function: do this work in the shell, and give the machine the result",
    );
    let broken: Vec<String> = sources()
        .iter()
        .filter(|source| source.path.starts_with("node/machine/src") && !source.is_test())
        .flat_map(|source| {
            let banned = [
                "HashMap",
                "HashSet",
                "f32",
                "f64",
                "std::time",
                "std::thread",
                "std::fs",
                "std::net",
                "std::env",
            ];
            let lines = source
                .code_lines()
                .filter(move |(_, line)| banned.iter().any(|word| has_word(line, word)));
            lines
                .map(|(number, line)| format!("{}:{number}: {}", source.path, line.trim()))
                .collect::<Vec<_>>()
        })
        .collect();
    assert_none(
        &broken,
        "node/machine must give the same bytes everywhere: use ordered maps, integers, and the entry's time",
    );
}

#[test]
fn nondeterministic_apis_are_confined_to_allowed_files() {
    assert_none(
        &find_uses(
            &["SystemTime::now", "Utc::now"],
            &[
                "node/service/src/clock.rs",
                "node/cli/src/clock.rs",
                "client/relay/src/push/headers.rs",
            ],
        ),
        "take the injected Clock; only node/service/src/clock.rs reads the system's, and the command line, which no simulation runs",
    );
    assert_none(
        &find_uses(
            &["rand::", "getrandom::"],
            &["node/service/src/random.rs", "client/src/random.rs"],
        ),
        "take the injected Random; only node/service/src/random.rs and client/src/random.rs draw from the system",
    );
    // Besides disk threads, these are allowed: a simulation's single thread (`on_a_fresh_thread`),
    // the load generator's pacing thread (never simulated), and the runtime thread of the Python
    // and TypeScript clients.
    let starting = [
        "client/binding/src/engine.rs",
        "node/storage/src/disk.rs",
        "sim/src/interpose/mod.rs",
        "client/load/src/alarm.rs",
    ];
    assert_none(
        &find_uses(
            &[
                "thread::spawn",
                "thread::scope",
                "thread::Builder",
                "spawn_blocking",
            ],
            &starting,
        ),
        "take the injected DiskRunner; only node/storage/src/disk.rs starts threads",
    );
    // The simulator's commands run simulations in child processes. They use `std::thread` to count
    // cores and to sleep while waiting.
    let waiting = [
        "sim/src/cli/mutants.rs",
        "sim/src/cli/process.rs",
        "sim/src/cli/sweep.rs",
        "sim/src/simulation/explore.rs",
    ];
    // Dropping a delivery only checks whether the thread is panicking.
    let unwinding = ["client/src/consumer/held.rs"];
    assert_none(
        &find_uses(
            &["std::thread"],
            &[&starting[..], &waiting, &unwinding].concat(),
        ),
        "whatever runs in a simulation knows nothing of threads: take the injected DiskRunner",
    );
    assert_none(
        &find_uses(&["statvfs"], &["node/storage/src/disk.rs"]),
        "ask the injected DiskRunner what the disk has left",
    );
    assert_none(
        &find_uses(&["std::time::Instant"], &[]),
        "use tokio::time::Instant, which a simulation can move",
    );
    assert_none(
        &find_uses(
            &["TcpListener::bind", "TcpStream::connect"],
            // The simulator uses turmoil's simulated network types, which have the same names. The
            // chaos gateway binds its own port, so that the port stays bound while the gateway's
            // runtime is replaced.
            &[
                "node/raft/src/transport.rs",
                "client/src/connect.rs",
                "sim/src/world/",
                "node/cli/src/chaos/gateway.rs",
                "node/cli/src/relay/mod.rs",
            ],
        ),
        "take the injected Transport or Connector, which a simulation replaces",
    );
}

/// Whether the guard of a `borrow()` on this line stays alive while other code runs.
fn keeps_borrow_guard(line: &str) -> bool {
    let Some(at) = line
        .find(".borrow()")
        .or_else(|| line.find(".borrow_and_update()"))
    else {
        return false;
    };
    let expression = line[..at]
        .rsplit('|')
        .next()
        .unwrap_or_default()
        .trim_start();
    expression.matches('(').count() > expression.matches(')').count()
        || ["match ", "if let ", "while let "]
            .iter()
            .any(|keyword| expression.starts_with(keyword))
}

#[test]
fn watch_channel_borrow_guards_are_not_held_across_other_calls() {
    assert!(keeps_borrow_guard(
        "let progress = || (*written().borrow(), backlog());"
    ));
    let mut broken = Vec::new();
    for source in sources()
        .iter()
        .filter(|s| !s.is_test() && !s.path.starts_with("sim/"))
    {
        let lines = source
            .code_lines()
            .filter(|(_, line)| keeps_borrow_guard(line));
        broken.extend(
            lines.map(|(number, line)| format!("{}:{number}: {}", source.path, line.trim())),
        );
    }
    assert_none(
        &broken,
        "copy the value in its own `let`: a second borrow deadlocks if a sender is waiting",
    );
}

/// The location and name of every `buggify("…")` call in the product.
fn buggify_sites() -> Vec<(String, String)> {
    let mut found = Vec::new();
    for source in sources()
        .iter()
        .filter(|s| !s.is_test() && !s.path.starts_with("proto/points/"))
    {
        for part in source.non_test_text().split("buggify(\"").skip(1) {
            found.push((
                source.path.clone(),
                part.split('"').next().unwrap_or_default().to_owned(),
            ));
        }
    }
    found
}

/// The required prefix of hook names in this file: the crate and the file name, or the directory
/// name for a `mod.rs`.
fn site_prefix(path: &str) -> String {
    let (krate, below) = path.split_once("/src/").unwrap_or_default();
    let file = below
        .trim_end_matches("/mod.rs")
        .trim_end_matches(".rs")
        .rsplit('/')
        .next();
    // The node's crates share the prefix `node`, because the simulator's fault profiles refer to
    // the hooks by name.
    let krate = match krate.rsplit('/').next().unwrap_or_default() {
        "service" | "net" | "grpc" | "server" => "node",
        other => other,
    };
    format!("{krate}/{}/", file.unwrap_or_default())
}

#[test]
fn fault_injection_hook_names_are_unique_and_prefixed_with_their_crate_and_file() {
    let mut seen = BTreeSet::new();
    let mut broken = Vec::new();
    for (path, site) in buggify_sites() {
        let what = site.strip_prefix(&site_prefix(&path)).unwrap_or_default();
        let formed = !what.is_empty() && what.chars().all(|c| c.is_ascii_lowercase() || c == '_');
        if !formed || !seen.insert(site.clone()) {
            broken.push(format!("{path}: {site:?}"));
        }
    }
    assert!(seen.len() >= 20, "the sites are found: {}", seen.len());
    assert_none(
        &broken,
        "name a site `crate/file/what`, each with a name of its own",
    );
    assert_eq!(
        site_prefix("node/service/src/shards/proposal/mod.rs"),
        "node/proposal/"
    );
    assert_eq!(
        site_prefix("node/storage/src/log/writer.rs"),
        "storage/writer/"
    );
}

#[test]
fn every_injectable_bug_has_a_call_site_and_can_be_enabled_only_by_the_simulator() {
    let text =
        fs::read_to_string(root().join("proto/points/src/bug.rs")).expect("the list of bugs");
    let listed = text.lines().filter_map(|line| {
        line.trim()
            .split_once(" = \"")
            .map(|(name, _)| name.to_owned())
    });
    let listed = listed.filter(|name| !name.starts_with("#["));
    let product: Vec<Source> = sources()
        .into_iter()
        .filter(|s| !s.is_test() && !s.path.starts_with("proto/points/"))
        .collect();
    let unused: Vec<String> = listed
        .filter(|name| {
            let point = format!("planted(Bug::{name})");
            !product
                .iter()
                .any(|source| source.non_test_text().contains(&point))
        })
        .collect();
    assert_none(&unused, "plant the bug somewhere, or take it off the list");
    let asking: Vec<String> = members()
        .into_iter()
        .filter(|member| member != "proto/points")
        .filter(|member| {
            let text =
                fs::read_to_string(root().join(member).join("Cargo.toml")).expect("a Cargo.toml");
            text.contains("\"simulation\"") || text.contains("quorate-simpoint/")
        })
        .collect();
    assert_none(
        &asking,
        "the feature `simulation` is for sim/ alone: no build of the product has its points",
    );
}

#[test]
fn every_select_macro_uses_biased_polling_for_determinism() {
    let mut broken = Vec::new();
    for source in sources() {
        let lines: Vec<&str> = source.text.lines().collect();
        for (index, line) in lines
            .iter()
            .enumerate()
            .filter(|(_, line)| line.trim_end().ends_with("select! {"))
        {
            if lines
                .get(index + 1)
                .is_none_or(|next| next.trim() != "biased;")
            {
                broken.push(format!("{}:{}: {}", source.path, index + 1, line.trim()));
            }
        }
    }
    assert_none(
        &broken,
        "write `biased;` first: an unbiased select draws from a random generator that no seed reaches",
    );
}

#[test]
fn wire_types_are_confined_to_conversion_modules() {
    assert_none(
        &find_uses(
            &["quorate_proto"],
            &[
                "proto/",
                // `client_layers.rs` checks that the client's public API exposes no wire types.
                "client/src/",
                "node/raft/",
                "node/protocols/grpc/src/",
                // This file only passes Raft's cluster-formation types through.
                "node/server/src/node.rs",
            ],
        ),
        "the wire's types stop at the edge, at raft and in the client's crate: convert there \
         (node/protocols/grpc/src/convert.rs, client/src/answers/)",
    );
    assert_none(
        &find_uses(
            &["v1::Message {", "message::Message {"],
            &[
                "node/protocols/grpc/src/convert.rs",
                "node/protocols/http/src/json/",
                "client/src/message.rs",
                "node/machine/",
            ],
        ),
        "messages are converted in node/protocols/grpc/src/convert.rs, node/protocols/http/src/json/ and client/src/message.rs only",
    );
    assert_none(
        &find_uses(
            &["ErrorDetails::"],
            &["node/protocols/grpc/src/status.rs", "client/src/status.rs"],
        ),
        "errors become gRPC statuses in the status.rs of the edge and of the client only",
    );
    assert_none(
        &find_uses(
            &["unsafe"],
            &[
                "node/storage/src/map.rs",
                // One system call without pointers, made through libc so the simulator intercepts
                // it.
                "node/storage/src/preallocate.rs",
                "node/cli/src/allocator.rs",
                // Raw system calls, and the symbols that override libc's.
                "sim/src/interpose/",
                "sim/src/disk/mod.rs",
                "sim/src/disk/medium.rs",
            ],
        ),
        "unsafe code is limited to LMDB's map, preallocation, the allocator and the simulator",
    );
}

#[test]
fn no_unfinished_work_markers_remain() {
    let words = ["todo!", "unimplemented!", "dbg!"].map(|word| format!("{word}("));
    let marks = ["FIX", "TO", "XX"]
        .iter()
        .zip(["ME", "DO", "X"])
        .map(|(a, b)| format!("{a}{b}"));
    let words: Vec<String> = words.into_iter().chain(marks).collect();
    let mut broken = Vec::new();
    for source in sources()
        .iter()
        .filter(|source| source.path != "tests/xtask/src/tidy/rules.rs")
    {
        for (index, line) in source.text.lines().enumerate() {
            if words.iter().any(|word| has_word(line, word)) {
                broken.push(format!("{}:{}: {}", source.path, index + 1, line.trim()));
            }
        }
    }
    assert_none(
        &broken,
        "finish it, or write an issue and say there what is missing",
    );
}

/// Every file that ARCHITECTURE.md names must exist, especially the tests of its invariants.
#[test]
fn the_architecture_page_names_files_that_exist() {
    let read = |page| fs::read_to_string(root().join(page)).expect(page);
    let page = [
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "docs/internals/invariants.md",
    ]
    .map(read)
    .concat();
    let named = page
        .split('`')
        .skip(1)
        .step_by(2)
        .filter(|name| !name.contains([' ', '*', ':', '<']));
    let rooted = |name: &&str| {
        ["node/", "client/", "proto/", "tests/", "docs/", "sim/"]
            .iter()
            .any(|top| name.starts_with(top))
    };
    let missing: Vec<String> = named
        .filter(rooted)
        .filter(|name| !root().join(name).exists())
        .map(str::to_owned)
        .collect();
    assert_none(
        &missing,
        "a contributor page names a file that does not exist",
    );
}

#[test]
fn tidy_rules_detect_violations() {
    assert!(has_word("let x = rand::random();", "rand::") && !has_word("operand::x", "rand::"));
    assert!(
        !find_uses(&["SystemTime::now"], &[]).is_empty(),
        "the one place is seen when it is not allowed"
    );
}

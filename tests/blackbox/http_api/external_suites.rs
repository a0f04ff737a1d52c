//! Runs the suites that are written in other languages. Schemathesis fuzzes the API from its
//! OpenAPI description, and a browser tests the console.

use std::path::Path;

use super::{admin_token, api_of, with_token};
use crate::harness::curl::Curl;
use crate::harness::{Cluster, Command, QUORATE, python, root, s};

/// The schemathesis configuration. It makes most generated requests use the names of existing
/// resources, so that they do not just get a 404.
const CONFIG: &str = r#"
# Deleting a namespace with 1,024 partitions takes an unoptimised build longer than the default of 10 s.
request-timeout = 120
[dictionaries.queues]
values = ["q", "keyed"]
[dictionaries.subscriptions]
values = ["default"]
[dictionaries.namespaces]
values = ["default"]
[dictionaries.waits]
values = [0, 1, 60001]
[parameters]
"path.queue" = { dictionary = "queues", probability = 0.8 }
"path.subscription" = { dictionary = "subscriptions", probability = 0.8 }
"query.namespace" = { dictionary = "namespaces", probability = 0.9 }
"query.wait_ms" = { dictionary = "waits" }
"body.wait_ms" = { dictionary = "waits" }
"query.follow" = false
# This phase would try the longest wait.
[[operations]]
include-operation-id = ["receive", "receive_from", "get_key"]
phases.coverage.enabled = false
"#;

const CHECKS: &str = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance";

/// Runs schemathesis, and returns how many cases it tried.
fn fuzz(dir: &Path, api: &Curl, options: &[&str]) -> u64 {
    let program = python::ensure_venv("tests/blackbox/http_api/schemathesis.txt", "schemathesis")
        .with_file_name("st");
    std::fs::write(dir.join("schemathesis.toml"), CONFIG).expect("a file");
    let url = api.url("/v1/openapi.json");
    let args = [
        &[
            "run",
            &url,
            "--checks",
            CHECKS,
            "--no-color",
            "--suppress-health-check",
            "all",
        ],
        options,
    ]
    .concat();
    let ran = Command::of(program.to_str().expect("a path in UTF-8"), "", &args)
        .current_dir(dir)
        .timeout(s(1200))
        .run()
        .ok();
    let count = |line: &str| line.trim().split_once(" generated")?.0.parse().ok();
    let cases = ran
        .stdout
        .lines()
        .find_map(count)
        .unwrap_or_else(|| panic!("no summary: {}", ran.stdout));
    println!("{cases} cases");
    cases
}

#[test]
#[ignore = "full tier: slow, and installs schemathesis"]
fn fuzzed_requests_get_only_responses_that_the_openapi_spec_documents() {
    // Limit the shards: the generated test cases add partitions, and each new shard slows down the
    // remaining cases.
    let cluster = Cluster::start(3, &["--shards-per-node", "1"]);
    let api = api_of(&cluster, cluster.follower());
    let token = admin_token(&api);
    let admin = with_token(&api, &token);
    for (queue, settings) in [
        ("q", r#"{"trace_bytes":65536,"routes":[">"]}"#),
        ("keyed", r#"{"order":"key"}"#),
    ] {
        admin.ok(&format!("PUT /v1/queues/{queue}"), settings);
        admin.ok(&format!("POST /v1/queues/{queue}/messages"), "x");
    }
    let header = format!("Authorization: Bearer {token}");
    // These operations would delete the other cases' queues, or legitimately cause a brief 503.
    let last = "delete_queue|delete_subscription|transfer_leader|remove_member|drain";
    let run = |options: &[&str]| fuzz(cluster.dir(), &api, options);
    let cases = run(&[
        "--phases",
        "coverage,fuzzing",
        "-n",
        "100",
        "-H",
        &header,
        "--exclude-operation-id-regex",
        last,
    ]) + run(&["--phases", "fuzzing", "-n", "45"])
        + run(&[
            "--phases",
            "fuzzing",
            "-n",
            "20",
            "-H",
            &header,
            "--include-operation-id-regex",
            "delete_|remove_|drain",
        ]);
    assert!(cases >= 10_000, "{cases} cases");
}

#[test]
#[ignore = "full tier: needs Chromium and Node.js"]
fn the_console_works_in_a_browser() {
    for args in [&["ci", "--no-audit", "--no-fund"][..], &["run", "e2e"]] {
        let npm = Command::of("npm", "", args).current_dir(&root().join("node/console"));
        npm.env("QUORATE_BIN", Path::new(QUORATE))
            .timeout(s(1200))
            .run()
            .ok();
    }
}

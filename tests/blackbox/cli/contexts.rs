//! Tests that updating one CLI connection context does not change the others.

use std::os::unix::fs::PermissionsExt as _;

use serde_json::Value;

use crate::harness::{Cluster, Command};

#[test]
fn logging_in_or_adding_a_cli_context_leaves_other_contexts_unchanged() {
    let cluster = Cluster::start(1, &[]);
    let password = cluster.file("pw", "long-enough");
    std::fs::set_permissions(&password, std::fs::Permissions::from_mode(0o600)).expect("a mode");
    cluster
        .quorate(&[
            "user",
            "create",
            "ada",
            "--admin",
            "--new-password",
            &password,
        ])
        .ok();
    let run = |args: &[&str]| {
        Command::new("", args)
            .env("XDG_CONFIG_HOME", cluster.dir())
            .run()
            .ok()
    };
    let context = |name: &str| {
        let all = run(&["context", "list", "-o", "json"]).lines();
        all.into_iter()
            .find(|one| one["name"] == name)
            .expect("it is listed")
    };
    run(&["context", "add", "prod", "--endpoint", &cluster.endpoints()]);
    run(&[
        "context",
        "add",
        "staging",
        "--endpoint",
        "http://127.0.0.1:1",
    ]);
    let before = context("staging");
    run(&[
        "login",
        "--context",
        "prod",
        "--user",
        "ada",
        "--password-file",
        &password,
    ]);
    assert_eq!(context("staging"), before);
    run(&["whoami", "--context", "prod"]);

    run(&["context", "use", "prod"]);
    run(&["context", "add", "west", "--endpoint", "http://127.0.0.1:1"]);
    assert_eq!(
        context("west")["token_file"],
        Value::Null,
        "it does not inherit the token of prod"
    );
}

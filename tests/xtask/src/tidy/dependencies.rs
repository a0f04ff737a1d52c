//! Rules on which crates may depend on which, and on dependency versions.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use super::sources::{assert_none, find_uses};
use crate::run::root;

/// The crate names in a workspace member's `[dependencies]`.
pub fn dependencies(member: &str) -> BTreeSet<String> {
    let text = fs::read_to_string(root().join(member).join("Cargo.toml")).expect("a Cargo.toml");
    let manifest: toml::Table = text.parse().expect("a manifest");
    let table = manifest.get("dependencies").and_then(toml::Value::as_table);
    table
        .map(|table| table.keys().cloned().collect())
        .unwrap_or_default()
}

pub fn members() -> Vec<String> {
    let text = fs::read_to_string(root().join("Cargo.toml")).expect("the root's Cargo.toml");
    let manifest: toml::Table = text.parse().expect("a manifest");
    let members = manifest["workspace"]["members"]
        .as_array()
        .expect("members");
    members
        .iter()
        .map(|member| member.as_str().expect("a path").to_owned())
        .collect()
}

#[test]
fn crates_depend_only_on_lower_layers() {
    let banned = |member: &str, names: &[&str]| {
        let found = dependencies(member);
        let of = |name: &&&str| found.contains(**name);
        names
            .iter()
            .filter(of)
            .map(|name| format!("{member} depends on {name}"))
            .collect::<Vec<_>>()
    };
    let wire = [
        "tonic",
        "tonic-prost",
        "prost",
        "quorate-proto",
        "openraft",
        "quorate-raft",
        "quorate-node",
        "quorate-service",
        "quorate-client",
    ];
    assert_none(
        &banned("node/storage", &wire),
        "storage keeps bytes: convert in node/protocols or node/raft",
    );
    let server = [
        "quorate-node",
        "quorate-service",
        "quorate-raft",
        "quorate-storage",
        "quorate-machine",
        "heed",
        "openraft",
    ];
    assert_none(
        &banned("client", &server),
        "the client knows the wire and nothing of the server",
    );
    assert_none(
        &banned("node/raft", &["quorate-node", "quorate-client", "heed"]),
        "raft knows neither queues' clients nor LMDB",
    );
    let elsewhere: Vec<String> = members()
        .into_iter()
        .filter(|member| member != "node/raft")
        .filter(|member| {
            dependencies(member)
                .iter()
                .any(|name| name.starts_with("openraft"))
        })
        .collect();
    assert_none(
        &elsewhere,
        "only node/raft instantiates openraft: give its face (Replica) what is missing",
    );
    let lmdb: Vec<String> = members()
        .into_iter()
        .filter(|member| member != "node/storage" && dependencies(member).contains("heed"))
        .collect();
    assert_none(
        &lmdb,
        "only node/storage knows LMDB: give its face what is missing",
    );
}

#[test]
fn crate_dependencies_follow_the_layering_of_the_top_level_directories() {
    let layer = |path: &str| {
        ["proto", "client", "node", "tests"]
            .iter()
            .position(|top| path.starts_with(top))
    };
    let manifest = table_of("Cargo.toml");
    let path_of = |name: &str| {
        manifest["workspace"]["dependencies"]
            .get(name)?
            .get("path")?
            .as_str()
    };
    let mut upward = Vec::new();
    for member in members() {
        for path in dependencies(&member)
            .iter()
            .filter_map(|name| path_of(name))
        {
            if layer(path).is_none() || layer(path) > layer(&member) {
                upward.push(format!("{member} depends on {path}"));
            }
        }
    }
    assert_none(
        &upward,
        "dependencies run one way: proto <- client <- node <- sim, tests, bench",
    );
}

#[test]
fn every_dependency_is_pinned_in_the_workspace_table() {
    let mut broken = Vec::new();
    for member in members() {
        let text =
            fs::read_to_string(root().join(&member).join("Cargo.toml")).expect("a Cargo.toml");
        let own = text.lines().filter(|line| {
            line.contains("version = \"")
                || line.contains("path = \".") && line.contains("quorate-")
        });
        broken.extend(own.map(|line| format!("{member}: {line}")));
    }
    assert_none(
        &broken,
        "versions stand in the root's [workspace.dependencies] only: write `workspace = true`",
    );
}

/// Maps each dependency to its version requirement, whether written as a string or in a table.
fn version_requirements(manifest: &toml::Table) -> BTreeMap<String, String> {
    let version = |value: &toml::Value| match value {
        toml::Value::Table(table) => table
            .get("version")
            .and_then(toml::Value::as_str)
            .map(str::to_owned),
        value => value.as_str().map(str::to_owned),
    };
    let entries = manifest
        .iter()
        .filter_map(|(name, value)| Some((name.clone(), version(value)?)));
    entries.collect()
}

/// The simulator is a separate workspace, so its manifest repeats the versions.
#[test]
fn simulator_uses_the_same_dependency_versions_as_the_product() {
    let product = table_of("Cargo.toml");
    let sim = table_of("sim/Cargo.toml");
    let named = version_requirements(
        product["workspace"]["dependencies"]
            .as_table()
            .expect("a table"),
    );
    let broken: Vec<String> =
        version_requirements(sim["dependencies"].as_table().expect("a table"))
            .into_iter()
            .filter(|(name, version)| named.get(name).is_some_and(|other| other != version))
            .map(|(name, version)| format!("{name} {version}"))
            .collect();
    assert_none(
        &broken,
        "sim/Cargo.toml asks for another version than the root's [workspace.dependencies]",
    );
    let locked = |path: &str| -> BTreeSet<(String, String)> {
        let lock = table_of(path);
        let packages = lock["package"].as_array().expect("packages").iter();
        let text =
            |package: &toml::Value, key: &str| package[key].as_str().expect("a text").to_owned();
        packages
            .map(|package| (text(package, "name"), text(package, "version")))
            .collect()
    };
    let product = locked("Cargo.lock");
    let sim = locked("sim/Cargo.lock");
    let names: BTreeSet<&String> = product.iter().map(|(name, _)| name).collect();
    let other: Vec<String> = sim
        .iter()
        .filter(|package| names.contains(&package.0) && !product.contains(*package))
        .map(|(name, version)| format!("{name} {version}"))
        .collect();
    assert_none(
        &other,
        "sim/Cargo.lock has another version than Cargo.lock: `cargo update -p NAME --precise VERSION`",
    );
    assert_eq!(
        product_profile(&table_of("Cargo.toml")),
        product_profile(&table_of("sim/Cargo.toml")),
        "what both workspaces build is built once only if it is built alike"
    );
}

/// Each package with its resolved features.
fn resolved_features(selection: &str) -> BTreeSet<String> {
    let tree = format!("cargo tree --locked {selection} --prefix none --format '{{p}} {{f}}'");
    let tree = crate::run::shell_output(&tree).expect("cargo tree succeeds");
    tree.lines()
        .map(|line| line.trim_end_matches(" (*)").trim().to_owned())
        .collect()
}

#[test]
fn simulator_and_workspace_tests_enable_the_same_cargo_features() {
    let edges = "--edges no-build,no-proc-macro";
    let product = resolved_features(&format!("--workspace --exclude xtask {edges}"));
    let package = |line: &str| line.split(' ').take(2).collect::<Vec<_>>().join(" ");
    // These crates may be built twice with different features, because no large crate depends on
    // them.
    let may_differ = [
        "quorate-",
        "futures ",
        "rand v0.9",
        "regex-",
        "tower-http ",
        "tracing-subscriber ",
    ];
    let differing: Vec<String> =
        resolved_features(&format!("--manifest-path sim/Cargo.toml {edges}"))
            .difference(&product)
            .filter(|line| product.iter().any(|other| package(other) == package(line)))
            .filter(|line| !may_differ.iter().any(|name| line.starts_with(name)))
            .cloned()
            .collect();
    assert_none(
        &differing,
        "these and their dependents are built twice: enable the same features in both",
    );
}

#[test]
fn the_client_builds_without_server_dependencies() {
    let is_heavy = |line: &String| {
        ["axum ", "x509-parser ", "tokio-postgres "]
            .iter()
            .any(|name| line.starts_with(name))
    };
    let heavy: Vec<String> = resolved_features("-p quorate-client --edges normal")
        .into_iter()
        .filter(is_heavy)
        .collect();
    assert_none(&heavy, "every user of the client would compile these");
}

#[test]
fn the_client_only_command_builds_without_the_server() {
    let is_server = |line: &String| {
        ["openraft ", "heed "]
            .iter()
            .any(|name| line.starts_with(name))
    };
    let packages = resolved_features("-p quorate-cli --no-default-features --edges normal");
    let server: Vec<String> = packages.into_iter().filter(is_server).collect();
    assert_none(
        &server,
        "make the dependency that needs these optional, in the feature `node`",
    );
}

fn table_of(path: &str) -> toml::Table {
    fs::read_to_string(root().join(path))
        .expect("a file of cargo's")
        .parse()
        .expect("TOML")
}

/// A workspace's profile overrides for the third-party crates that both workspaces build.
fn product_profile(manifest: &toml::Table) -> BTreeMap<&String, String> {
    let of = |profile| manifest["profile"].get(profile)?["package"].as_table();
    let packages = ["dev", "test"].into_iter().filter_map(of).flatten();
    let alone = ["libsqlite3-sys", "turmoil"];
    let of_others = packages
        .filter(|(name, _)| !name.starts_with("quorate") && !alone.contains(&name.as_str()));
    of_others
        .map(|(name, profile)| (name, profile.to_string()))
        .collect()
}

#[test]
fn only_the_simulator_intercepts_system_calls() {
    let links = |member: &String| {
        let text =
            fs::read_to_string(root().join(member).join("Cargo.toml")).expect("a Cargo.toml");
        let manifest: toml::Table = text.parse().expect("a manifest");
        let sections = ["dependencies", "dev-dependencies", "build-dependencies"];
        let tables = sections
            .iter()
            .filter_map(|section| manifest.get(*section)?.as_table());
        tables
            .flat_map(toml::Table::keys)
            .any(|name| name == "turmoil" || name == "libc")
    };
    // The storage crate calls `fallocate` through libc, so that the simulator can intercept it.
    let may = |member: &String| member != "node/storage";
    let linking: Vec<String> = members().into_iter().filter(may).filter(links).collect();
    assert_none(
        &linking,
        "only sim/ simulates hosts and answers system calls",
    );
    assert!(links(&"sim".to_owned()), "the rule sees what it is about");
    assert_none(
        &find_uses(
            &["interpose!"],
            &[
                "sim/src/main.rs",
                "sim/src/interpose/mod.rs",
                "sim/examples/",
                "sim/template/",
            ],
        ),
        "only a binary says `interpose!`: a library must not change the clock of whoever links it",
    );
}

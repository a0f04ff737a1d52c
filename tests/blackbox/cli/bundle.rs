//! Tests `quorate debug bundle` on a cluster without a leader.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;

use crate::harness::Cluster;

const SECRET: &str = "n0b0dy-sees-th1s";

fn bundle_files(path: &str) -> BTreeMap<String, String> {
    let mut archive = tar::Archive::new(File::open(path).expect("the bundle"));
    let read = |file: tar::Entry<'_, File>| {
        let name = file
            .path()
            .expect("a name")
            .display()
            .to_string()
            .replace("quorate-bundle/", "");
        (name, std::io::read_to_string(file).expect("text"))
    };
    archive
        .entries()
        .expect("an archive")
        .map(|file| read(file.expect("a file")))
        .collect()
}

#[test]
fn debug_bundle_covers_reachable_members_and_omits_secrets() {
    let collector = format!("http://ada:{SECRET}@127.0.0.1:1/?key={SECRET}");
    let mut cluster = Cluster::start(3, &["--otlp-endpoint", &collector]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster.quorate(&["publish", "q", SECRET]).ok();
    let path = cluster.file("bundle.tar", "an older one");
    assert_eq!(
        cluster.json(&["debug", "bundle", &path])["missing"],
        serde_json::json!([])
    );
    assert_eq!(
        fs::metadata(&path).expect("a file").permissions().mode() & 0o77,
        0
    );
    let all = bundle_files(&path);
    assert_eq!(
        ["status.jsonl", "versions.jsonl"].map(|name| all[name].lines().count()),
        [3, 3]
    );
    for node in cluster.nodes() {
        let file = |name: &str| &all[&format!("{}/{name}", node.name)];
        assert!(
            file("settings.toml").contains(&node.http_addr)
                && file("settings.toml").contains("***@")
        );
        assert!(
            file("log.txt").contains("--bootstrap") && file("metrics.txt").contains("quorate_")
        );
        assert_eq!(file("program.txt").trim(), env!("CARGO_PKG_VERSION"));
    }
    assert!(all.values().all(|text| !text.contains(SECRET)), "{all:#?}");

    cluster.kill(0);
    cluster.node(1).freeze();
    let output = cluster.quorate(&["debug", "bundle", &path]).ok().stderr;
    assert!(
        output.contains("n1 is missing") && output.contains("n2 is missing"),
        "{output}"
    );
    let rest = bundle_files(&path);
    for name in ["status.jsonl", "n1.error", "n2.error", "n3/log.txt"] {
        assert!(rest.contains_key(name), "{name} in {:?}", rest.keys());
    }
}

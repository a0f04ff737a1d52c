//! Checks that the Kubernetes docs match the objects that the chart creates.

use std::collections::BTreeSet;
use std::fs;

use chart::{Release, only, root};

/// The lines of a page's `sh` code blocks.
fn commands(page: &str) -> Vec<&str> {
    let blocks = page
        .split("```sh\n")
        .skip(1)
        .filter_map(|rest| rest.split("```").next());
    blocks.flat_map(str::lines).collect()
}

#[test]
fn documented_kubernetes_commands_match_the_chart() {
    let page = fs::read_to_string(root().join("docs/kubernetes.md")).expect("the page");
    let commands = commands(&page);
    assert!(commands.len() > 20, "the commands are found: {commands:?}");
    let mut release = Release::new("quorate").upgrade();
    let outside = release
        .clone()
        .set(&[
            "external.type=LoadBalancer",
            "external.host=$(POD_NAME).x",
            "replicaCount=5",
        ])
        .objects();
    let mut known: BTreeSet<String> = outside
        .iter()
        .map(|object| object.name().to_owned())
        .collect();
    known.extend((0..5).flat_map(|pod| [format!("quorate-{pod}"), format!("data-quorate-{pod}")]));
    let labels = only(&outside, "StatefulSet").texts("/spec/template/metadata/labels");
    for line in commands {
        let words: Vec<&str> = line
            .split(' ')
            .map(|word| word.trim_matches('\''))
            .collect();
        if words[0] == "helm" && words.contains(&"--set") {
            let after = |pair: &[&str]| (pair[0] == "--set").then(|| pair[1].to_owned());
            let values: Vec<String> = words.windows(2).filter_map(after).collect();
            let values: Vec<&str> = values.iter().map(String::as_str).collect();
            release
                .clone()
                .set(&values)
                .text()
                .unwrap_or_else(|error| panic!("{line}: {error}"));
            // Keep this value, because the page's later commands rely on it.
            if values == ["votersMax=3"] {
                release = release.set(&values);
            }
        }
        for word in words.iter().filter(|word| word.contains("quorate")) {
            let is_label = word.split_once('=').is_some_and(|(key, value)| {
                labels.get(key).is_some_and(|found| found == value) || line.starts_with("helm")
            });
            let is_there = is_label || known.contains(*word) || *word == "helm/quorate";
            assert!(
                is_there,
                "{line}: there is no {word}; there are {known:?} and {labels:?}"
            );
        }
    }
}

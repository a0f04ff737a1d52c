//! Renders every example with unusual release names and several Kubernetes versions.

use std::process::Command;
use std::thread;

use chart::{Object, Release, Schemas, Tools, root, tools};

use crate::{examples, object_rules};

/// The oldest version that the chart supports, an intermediate one, and the newest with schemas.
const VERSIONS: [&str; 3] = ["1.30", "1.34", "1.37"];
/// Release names. Unless they are quoted, YAML parses the last three as booleans or numbers.
const NAMES: [&str; 4] = ["rel", "n", "on", "1e3"];

#[test]
fn test_matrix_covers_the_oldest_and_newest_supported_kubernetes_versions() {
    let tools = tools();
    let chart = std::fs::read_to_string(root().join("helm/quorate/Chart.yaml")).expect("the chart");
    assert!(
        chart.contains(&format!("kubeVersion: \">={}.0-0\"", VERSIONS[0])),
        "{chart}"
    );
    let known = std::fs::read_dir(&tools.schemas)
        .expect("schemas")
        .map(|entry| {
            let name = entry
                .expect("an entry")
                .file_name()
                .into_string()
                .expect("a name");
            name.split('.')
                .nth(1)
                .and_then(|minor| minor.parse::<u32>().ok())
                .expect("v1.MINOR.0")
        });
    assert_eq!(
        known.max().map(|minor| format!("1.{minor}")).as_deref(),
        Some(VERSIONS[2])
    );
    let older = Release::new("rel")
        .on("1.29")
        .text()
        .expect_err("an older version is refused");
    assert!(older.contains("1.30.0-0"), "{older}");
}

#[test]
fn helm_lint_passes() {
    let Tools { helm, .. } = tools();
    for example in examples() {
        let mut lint = Command::new(helm);
        lint.args(["lint", "--strict", "--quiet"])
            .arg(root().join("helm/quorate"));
        let printed = lint.arg("--values").arg(&example).output().expect("helm");
        let text =
            String::from_utf8_lossy(&printed.stdout) + String::from_utf8_lossy(&printed.stderr);
        assert!(
            printed.status.success() && !text.contains("WARNING"),
            "{}: {text}",
            example.display()
        );
    }
}

/// Renders every example as an upgrade, so that the scale-down hook is included.
fn render_examples(name: &str, version: &str) -> Vec<(String, Vec<Object>)> {
    let all = examples().into_iter().map(|example| {
        let release = Release::new(name).on(version).values(&example).upgrade();
        let release = release.set(&["scaleDown.hook=always"]);
        let text = release
            .text()
            .unwrap_or_else(|error| panic!("{name} {}: {error}", example.display()));
        let again = if version == VERSIONS[0] {
            release.text().expect("as before")
        } else {
            text.clone()
        };
        assert_eq!(text, again, "rendered twice, equal");
        let what = format!("{} as {name} on {version}", example.display());
        (what, Object::read_all(&text).expect("objects"))
    });
    all.collect()
}

fn validate_examples(tools: &Tools, version: &str) -> usize {
    let mut schemas = Schemas::of(tools, version);
    let mut wrong = Vec::new();
    let mut count = 0;
    for (what, objects) in NAMES.iter().flat_map(|name| render_examples(name, version)) {
        count += objects.len();
        for object in &objects {
            let errors = schemas.errors(object);
            wrong.extend(
                errors
                    .iter()
                    .map(|error| format!("{what}: {} {error}", object.kind())),
            );
        }
        wrong.extend(
            object_rules::find_violations(&objects)
                .iter()
                .map(|error| format!("{what}: {error}")),
        );
    }
    assert!(
        wrong.is_empty(),
        "{} errors:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    count
}

#[test]
fn every_object_is_valid_for_kubernetes() {
    let tools = tools();
    let counts: Vec<usize> = thread::scope(|scope| {
        let running =
            VERSIONS.map(|version| scope.spawn(move || validate_examples(tools, version)));
        running.map(|one| one.join().expect("a version")).into()
    });
    assert!(counts.iter().all(|count| *count > 300), "{counts:?}");
}

#[test]
fn every_release_name_yields_valid_object_names() {
    let longest = "a".repeat(45) + "-1234567";
    for name in ["shop.orders", "0", &longest, "quorate", "my-quorate"] {
        let objects = Release::new(name)
            .set(&["external.type=NodePort"])
            .objects();
        assert_eq!(
            object_rules::find_violations(&objects),
            Vec::<String>::new(),
            "{name}"
        );
    }
}

#[test]
fn schema_validation_detects_invalid_objects() {
    let tools = tools();
    let mut schemas = Schemas::of(tools, VERSIONS[2]);
    let mut errors = |text: &str| {
        let objects = Object::read_all(text).expect("objects");
        schemas.errors(&objects[0]).join("; ")
    };
    let service = "apiVersion: v1\nkind: Service\nmetadata: {name: x, labels: {a: n, b: 1e3}}\n";
    let printed = errors(&format!("{service}spec: {{ports: [{{nodeport: 1}}]}}"));
    assert!(
        printed.contains("/metadata/labels/a: false is not of type"),
        "{printed}"
    );
    assert!(
        printed.contains("/metadata/labels/b: 1000.0 is not of type"),
        "{printed}"
    );
    assert!(
        printed.contains("/spec/ports/0/nodeport: there is no such field"),
        "{printed}"
    );
    assert!(
        printed.contains("/spec/ports/0: port is missing"),
        "{printed}"
    );
    let monitor = "apiVersion: monitoring.coreos.com/v1\nkind: PodMonitor\nmetadata: {name: x}\n";
    let printed = errors(&format!(
        "{monitor}spec: {{podMetricsEndpoints: [{{scheme: ftp, prt: a}}]}}"
    ));
    assert!(
        printed.contains("\"ftp\" is none of") && printed.contains("prt: there is no such field"),
        "{printed}"
    );
}

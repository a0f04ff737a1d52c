//! Checks that alerts, runbooks and dashboards have valid references, and that each alert fires and
//! resolves.
//!
//! `promtool` evaluates the expressions on synthetic series; `alerts/` fires each alert in a
//! running cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use chart::{Object, root};
use serde_json::{Value, json};

use crate::promql_cases::{CASES, Case, HEALTHY_SERIES};

const RULES: &str = "helm/quorate/rules/quorate.yaml";
const DASHBOARDS: &str = "helm/quorate/dashboards";
const PAGES: &str = "docs/operations/runbooks";
const TABLE: &str = "node/service/src/metrics/table.rs";
/// The page that documents the relays' metrics in its Metrics section. Nodes do not serve those
/// metrics.
const RELAY_METRICS: &str = "docs/outbox.md";

fn read(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// The files of a directory, by their names without the extension.
fn files_by_stem(dir: &str, extension: &str) -> BTreeMap<String, PathBuf> {
    let entries = fs::read_dir(root().join(dir))
        .expect(dir)
        .map(|entry| entry.expect("an entry").path());
    let files = entries.filter(|path| path.extension().is_some_and(|one| one == extension));
    files
        .map(|path| {
            (
                path.file_stem()
                    .and_then(|s| s.to_str())
                    .expect("a name")
                    .to_owned(),
                path,
            )
        })
        .collect()
}

/// The alerts by their names.
fn alerts() -> BTreeMap<String, Object> {
    let rules = Object::read_all(&read(RULES)).expect("rules").remove(0);
    let all = rules
        .list("/groups")
        .iter()
        .flat_map(|group| group["rules"].as_array().expect("rules"));
    all.map(|rule| {
        (
            rule["alert"].as_str().expect("a name").to_owned(),
            Object(rule.clone()),
        )
    })
    .collect()
}

fn dashboards() -> BTreeMap<String, Object> {
    let parse = |path: &Path| {
        serde_json::from_str(&fs::read_to_string(path).expect("a file")).expect("JSON")
    };
    files_by_stem(DASHBOARDS, "json")
        .into_iter()
        .map(|(name, path)| (name, Object(parse(&path))))
        .collect()
}

/// Parses the metrics table into full metric names and their labels.
fn documented_metrics() -> BTreeMap<String, Vec<String>> {
    let text = read(TABLE);
    let quoted = |text: &str| -> Vec<String> {
        text.split('"').skip(1).step_by(2).map(Into::into).collect()
    };
    let constants = text.split("\nconst ").skip(1);
    let lists: BTreeMap<_, _> = constants
        .filter_map(|rest| rest.split(';').next()?.split_once(": &[&str] ="))
        .map(|(name, list)| (name, quoted(list)))
        .collect();
    let mut found = BTreeMap::new();
    for line in text.lines().map(str::trim) {
        let Some((_, row)) = line.split_once(" = \"").filter(|_| line.ends_with("\";")) else {
            continue;
        };
        let [name, kind, unit, rest] = row.splitn(4, ", ").collect::<Vec<_>>()[..] else {
            continue;
        };
        let labels = match rest
            .strip_prefix("&[")
            .and_then(|rest| rest.split_once(']'))
        {
            Some((list, _)) => quoted(list),
            None => lists[rest.split(',').next().expect("labels")].clone(),
        };
        let unit = if unit == "\"\"" {
            String::new()
        } else {
            format!("_{}", unit.trim_matches('"'))
        };
        let name = format!("quorate_{}{unit}", name.trim_matches('"'));
        match kind {
            "Counter" => drop(found.insert(name + "_total", labels)),
            "Histogram" => {
                drop(found.insert(name + "_bucket", [labels, vec!["le".into()]].concat()))
            }
            _ => drop(found.insert(name, labels)),
        }
    }
    assert!(found.len() > 40, "the table is found: {found:?}");
    assert!(lists.values().all(|labels| !labels.is_empty()), "{lists:?}");
    found
}

/// The names of metrics in a text.
fn metric_names_in(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("quorate_")).collect()
}

#[test]
fn every_referenced_metric_is_documented() {
    let metrics = documented_metrics();
    let page = read(RELAY_METRICS);
    let section = page.split("\n## ").find(|part| part.starts_with("Metrics"));
    let mut of_relays = metric_names_in(section.expect("the metrics of relays"));
    // A runbook queries this SQL table.
    of_relays.insert("quorate_outbox");
    let pages = files_by_stem(PAGES, "md")
        .into_values()
        .chain(files_by_stem(DASHBOARDS, "json").into_values());
    let mut unknown = Vec::new();
    for path in pages.chain([root().join(RULES)]) {
        let text = fs::read_to_string(&path).expect("a file");
        let names = metric_names_in(&text)
            .into_iter()
            .filter(|name| !metrics.contains_key(*name) && !of_relays.contains(name));
        unknown.extend(names.map(|name| format!("{}: {name}", path.display())));
    }
    assert!(
        unknown.is_empty(),
        "not in {TABLE} or {RELAY_METRICS}:\n{}",
        unknown.join("\n")
    );
}

#[test]
fn every_alert_has_a_runbook_and_a_test_case() {
    let alerts = alerts();
    let index = read(&format!("{PAGES}/README.md"));
    let pages = files_by_stem(PAGES, "md")
        .into_keys()
        .filter(|name| name != "README");
    assert_eq!(
        alerts.keys().cloned().collect::<Vec<_>>(),
        pages.collect::<Vec<_>>()
    );
    let fired: BTreeSet<&str> = CASES
        .iter()
        .flat_map(|(_, steps)| steps.iter())
        .flat_map(|(_, all)| *all)
        .copied()
        .collect();
    assert_eq!(
        alerts.keys().map(String::as_str).collect::<BTreeSet<_>>(),
        fired,
        "each fires in a case"
    );
    for (name, alert) in &alerts {
        assert!(
            index.contains(&format!("]({name}.md)")),
            "the index has no {name}"
        );
        assert_eq!(
            alert.text("/annotations/runbook_url"),
            format!("{PAGES}/{name}.md")
        );
        assert!(
            ["critical", "warning"].contains(&alert.text("/labels/severity")),
            "{name}"
        );
        assert!(
            index.contains(&format!(
                "({name}.md) | {} |",
                alert.text("/labels/severity")
            )),
            "{name}"
        );
        assert!(!alert.text("/annotations/summary").is_empty(), "{name}");
        assert!(
            alert.text("/annotations/description").contains("$labels."),
            "{name}"
        );
    }
}

#[test]
fn dashboards_are_portable_across_grafana_instances() {
    let mut ids = BTreeSet::new();
    for (name, dashboard) in dashboards() {
        assert!(
            ids.insert(dashboard.text("/uid").to_owned()),
            "{name}: its id is that of another one"
        );
        let variables = dashboard.list("/templating/list").iter();
        let variables: BTreeSet<&str> = variables
            .filter_map(|variable| variable["name"].as_str())
            .collect();
        assert!(
            variables.contains("datasource") && variables.contains("job"),
            "{name}: {variables:?}"
        );
        let mut taken = BTreeSet::new();
        for panel in dashboard.list("/panels") {
            let title = format!("{name}: {}", panel["title"]);
            assert_eq!(panel["datasource"]["uid"], "${datasource}", "{title}");
            assert!(
                panel["fieldConfig"]["defaults"]["unit"].is_string(),
                "{title} has no unit"
            );
            let [x, y, w, h] =
                ["x", "y", "w", "h"].map(|key| panel["gridPos"][key].as_u64().expect("a place"));
            assert!(x + w <= 24, "{title} is too wide");
            let cells = (x..x + w).flat_map(|x| (y..y + h).map(move |y| (x, y)));
            assert!(
                cells.into_iter().all(|cell| taken.insert(cell)),
                "{title} lies on another panel"
            );
        }
    }
    assert_eq!(ids.len(), 4);
}

/// Runs `promtool test rules`.
fn run_promtool(tests: &Value) {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("tests.json"); // JSON is valid YAML
    let all =
        json!({ "rule_files": [root().join(RULES)], "evaluation_interval": "1m", "tests": tests });
    fs::write(&file, all.to_string()).expect("a file");
    let ran = Command::new("promtool")
        .args(["test", "rules"])
        .arg(&file)
        .output();
    let ran = ran.expect("this test needs promtool, from the Debian package prometheus");
    let printed = String::from_utf8_lossy(&ran.stdout) + String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{printed}");
}

/// Converts `n1 metric a=b` to Prometheus's series notation.
fn series_name(job: &str, short: &str) -> String {
    let mut words = short.split_whitespace();
    let node = words.next().expect("a node");
    let metric = words.next().expect("a metric");
    let labels = words.map(|label| label.split_once('=').expect("a label"));
    let labels = labels.chain([("job", job), ("instance", node)]);
    let labels: Vec<String> = labels
        .map(|(name, value)| format!("{name}=\"{value}\""))
        .collect();
    format!("{metric}{{{}}}", labels.join(","))
}

/// Builds promtool's input series, with their values, for one test case.
fn input_series(job: &str, (changes, _): &Case) -> Vec<Value> {
    let mut all = BTreeMap::new();
    for (metric, leader, other) in HEALTHY_SERIES {
        for (node, value) in [("n1", leader), ("n2", other), ("n3", other)]
            .into_iter()
            .filter(|(_, v)| !v.is_empty())
        {
            all.insert(format!("{node} {metric}"), (value, format!("{value}x200")));
        }
    }
    for (beginning, values) in *changes {
        let (node, metric) = beginning.split_once(' ').unwrap_or((beginning, ""));
        let is_meant = |short: &str| {
            short
                .split_once(' ')
                .is_some_and(|(one, rest)| one.starts_with(node) && rest.starts_with(metric))
        };
        let mut is_new = true;
        for (_, (usual, now)) in all.iter_mut().filter(|(short, _)| is_meant(short)) {
            *now = values.replace('=', usual);
            is_new = false;
        }
        if is_new {
            all.insert((*beginning).to_owned(), ("", (*values).to_owned()));
        }
    }
    all.iter()
        .map(|(short, (_, values))| json!({ "series": series_name(job, short), "values": values }))
        .collect()
}

/// Each test case is a separate Prometheus job. The few long cases are evaluated in one group, and
/// the rest in another.
#[test]
#[ignore = "full tier: needs promtool"]
fn each_alert_fires_and_resolves() {
    let mut tests = [(); 2].map(|()| (Vec::new(), Vec::new()));
    for (index, case) in CASES.iter().enumerate() {
        let job = format!("case {index}");
        let is_long = case.1.iter().any(|(minute, _)| *minute > 80);
        let (series, steps) = &mut tests[usize::from(is_long)];
        series.extend(input_series(&job, case));
        for (minute, alerts) in [(8, &[][..])].into_iter().chain(case.1.iter().copied()) {
            let sample =
                |name: &&str| json!({ "labels": format!("{{alertname=\"{name}\"}}"), "value": 1 });
            steps.push(json!({
                "expr": format!("group by (alertname) (ALERTS{{alertstate=\"firing\", job=\"{job}\"}})"),
                "eval_time": format!("{minute}m"),
                "exp_samples": alerts.iter().map(sample).collect::<Vec<_>>(),
            }));
        }
    }
    let tests = tests.map(
        |(series, steps)| json!({ "interval": "1m", "input_series": series, "promql_expr_test": steps }),
    );
    run_promtool(&json!(tests));
}

/// On two nodes that report every metric, each query finds something.
#[test]
#[ignore = "full tier: needs promtool"]
fn every_query_of_a_dashboard_has_a_result() {
    let mut input = vec![json!({
        "series": "ALERTS{alertname=\"QuorateExample\",alertstate=\"firing\",job=\"quorate\"}", "values": "1x10"
    })];
    for (metric, labels) in documented_metrics() {
        for node in ["n1", "n2"] {
            let value = |label: &str| match label {
                "role" => "voter",
                "le" => "+Inf",
                "node" => node,
                _ => "some",
            };
            let labels: Vec<String> = labels
                .iter()
                .map(|label| format!("{label}={}", value(label)))
                .collect();
            let short = format!("{node} {metric} {}", labels.join(" "));
            let grows = metric.ends_with("_total") || metric.ends_with("_bucket");
            input.push(json!({ "series": series_name("quorate", &short), "values": if grows { "1+1x10" } else { "1x10" } }));
        }
    }
    let mut steps = Vec::new();
    for (name, dashboard) in dashboards() {
        for target in dashboard
            .list("/panels")
            .iter()
            .flat_map(|panel| panel["targets"].as_array().expect("queries"))
        {
            let query = target["expr"]
                .as_str()
                .unwrap_or_else(|| panic!("{name}: {target}"));
            let variables = [
                ("$job", "quorate"),
                ("$queue", ".+"),
                ("$namespace", "some"),
                ("$__rate_interval", "5m"),
            ];
            let query = variables
                .iter()
                .fold(query.to_owned(), |query, (name, value)| {
                    query.replace(name, value)
                });
            assert!(!query.contains('$'), "an unknown variable: {query}");
            let found = json!([{ "labels": "{}", "value": 1 }]);
            steps.push(json!({ "expr": format!("group({query})"), "eval_time": "9m", "exp_samples": found }));
        }
    }
    run_promtool(&json!([{ "interval": "1m", "input_series": input, "promql_expr_test": steps }]));
}

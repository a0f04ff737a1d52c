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

const RULES: &str = "helm/quorate/rules/quorate.yaml";
const DASHBOARDS: &str = "helm/quorate/dashboards";
const PAGES: &str = "docs/operations/runbooks";
const TABLE: &str = "node/service/src/metrics/table.rs";

/// The series of three healthy nodes: a metric with its labels, its value on the leader n1, and its
/// value on the others.
const HEALTHY_SERIES: [(&str, &str, &str); 32] = [
    ("quorate_build_info commit=1", "1", "1"),
    ("quorate_cluster_info cluster_id=c1", "1", "1"),
    ("quorate_ready check=in_touch", "1", "1"),
    ("quorate_ready check=not_drained", "1", "1"),
    ("quorate_leader shard=0", "1", "0"),
    ("quorate_raft_term shard=0", "7", "7"),
    ("quorate_log_stalled_seconds shard=0", "0", "0"),
    ("quorate_room_bytes shard=0", "9000", "9000"),
    ("quorate_reserve_bytes shard=0", "100", "100"),
    ("quorate_members shard=0 role=voter", "3", ""),
    (
        "quorate_member_answers shard=0 member=n2 role=voter",
        "1",
        "",
    ),
    (
        "quorate_member_answers shard=0 member=n3 role=voter",
        "1",
        "",
    ),
    (
        "quorate_member_lag_entries shard=0 member=n2 role=voter",
        "5",
        "",
    ),
    (
        "quorate_member_clock_ahead_seconds shard=0 member=n2 role=voter",
        "-0.02",
        "",
    ),
    (
        "quorate_member_clock_ahead_seconds shard=0 member=n3 role=voter",
        "0.3",
        "",
    ),
    ("quorate_refusing_new_bytes shard=0", "0", ""),
    ("quorate_catalogue_age_seconds", "0", "1"),
    (
        "quorate_certificate_expiry_timestamp_seconds",
        "9000000",
        "0",
    ),
    ("quorate_failed_logins_total", "7", "0"),
    ("quorate_failed_backups_total", "4", "0"),
    ("quorate_backup_timestamp_seconds", "0", "0"),
    ("quorate_backup_interval_seconds", "0", "0"),
    ("quorate_namespace_used resource=keys", "80", ""),
    ("quorate_namespace_limit resource=keys", "100", ""),
    ("quorate_queue_ready queue=q", "3", ""),
    ("quorate_queue_leased queue=q", "0", ""),
    ("quorate_queue_delayed queue=q", "0", ""),
    ("quorate_queue_parked queue=q", "0", ""),
    ("quorate_queue_pending_copies queue=q", "0", ""),
    ("quorate_transit_blocked_seconds shard=0", "0", ""),
    ("quorate_queue_consumers queue=q", "1", ""),
    ("quorate_queue_oldest_age_seconds queue=q", "20", ""),
];

/// The series that change, and the alerts that must fire at given minutes. None may fire at
/// minute 8.
/// A change is a series prefix, in which `n` matches all nodes, and per-minute values in promtool's
/// notation, in which `=` is the healthy value. A prefix that matches nothing adds a series.
type Case = (
    &'static [(&'static str, &'static str)],
    &'static [(u32, &'static [&'static str])],
);

const CASES: [Case; 46] = [
    // The leader fails, and the others find no new one for a while.
    (
        &[
            ("n1 ", "=x9 stale"),
            ("n2 quorate_ready check=in_touch", "1x9 0x19 1x30"),
            ("n3 quorate_ready check=in_touch", "1x9 0x19 1x30"),
            ("n2 quorate_leader", "0x29 1x30"),
        ],
        &[
            (12, &["QuorateNoLeader"]),
            (25, &["QuorateNoLeader", "QuorateNodeNotReady"]),
            (40, &[]),
        ],
    ),
    // The leader is cut off, and still believes that it leads.
    (
        &[("n1 quorate_ready check=in_touch", "1x9 0x5 1x30")],
        &[(12, &["QuorateNoLeader"]), (20, &[])],
    ),
    // All nodes are down at once.
    (
        &[("n", "=x9 stale _x59 =x9")],
        &[
            (12, &["QuorateNoLeader"]),
            (65, &["QuorateNoLeader"]),
            (75, &[]),
        ],
    ),
    // A leader change needs no alert.
    (
        &[
            ("n1 quorate_leader", "1x9 0x30"),
            ("n2 quorate_leader", "0x9 1x30"),
            ("n1 quorate_member", "=x9 stale"),
            ("n2 quorate_members shard=0 role=voter", "_x10 3x30"),
            (
                "n2 quorate_member_answers shard=0 member=n1 role=voter",
                "_x10 1x30",
            ),
        ],
        &[(11, &[]), (16, &[]), (30, &[])],
    ),
    // One of three voters is silent, across a leader change.
    (
        &[
            ("n1 quorate_leader", "1x24 0x30"),
            ("n2 quorate_leader", "0x24 1x30"),
            ("n1 quorate_members", "3x24 stale"),
            (
                "n1 quorate_member_answers shard=0 member=n2 role=voter",
                "1x24 stale",
            ),
            (
                "n1 quorate_member_answers shard=0 member=n3 role=voter",
                "1x9 0x14 stale",
            ),
            ("n2 quorate_members shard=0 role=voter", "_x26 3x30"),
            (
                "n2 quorate_member_answers shard=0 member=n3 role=voter",
                "_x26 0x13 1x20",
            ),
        ],
        &[
            (16, &["QuorateMemberSilent"]),
            (22, &["QuorateMemberSilent", "QuorateQuorumCritical"]),
            (25, &["QuorateMemberSilent", "QuorateQuorumCritical"]),
            (28, &["QuorateMemberSilent", "QuorateQuorumCritical"]),
            (45, &[]),
        ],
    ),
    // A silent learner does not endanger the quorum.
    (
        &[(
            "n1 quorate_member_answers shard=0 member=n4 role=learner",
            "_x10 0x60",
        )],
        &[(30, &["QuorateMemberSilent"])],
    ),
    // One of five voters is silent.
    (
        &[
            ("n1 quorate_members", "5x60"),
            (
                "n1 quorate_member_answers shard=0 member=n3 role=voter",
                "1x9 0x60",
            ),
        ],
        &[(30, &["QuorateMemberSilent"])],
    ),
    (
        &[("n1 quorate_member_lag_entries", "5x9 20000x19 5x30")],
        &[(22, &["QuorateMemberLags"]), (35, &[])],
    ),
    (
        &[("n2 quorate_ready check=not_drained", "1x9 0x19 1x30")],
        &[(22, &["QuorateNodeNotReady"]), (35, &[])],
    ),
    (
        &[("n quorate_raft_term", "7x39 13x60")],
        &[(42, &["QuorateLeadershipUnstable"]), (75, &[])],
    ),
    (
        &[
            ("n quorate_cluster_info", "1x9 stale"),
            ("n1 quorate_cluster_info cluster_id=c2", "_x10 1x90"),
        ],
        &[(12, &["QuorateClusterChanged"]), (90, &[])],
    ),
    (
        &[
            ("n3 quorate_build_info commit=1", "1x9 stale _x159 1x30"),
            ("n3 quorate_build_info commit=2", "_x10 1x159 stale"),
        ],
        &[(120, &[]), (140, &["QuorateVersionsDiffer"]), (180, &[])],
    ),
    (
        &[("n1 quorate_refusing_new_bytes", "0x9 1x9 0x30")],
        &[(12, &["QuorateNewBytesRefused"]), (25, &[])],
    ),
    (
        &[(
            "n1 quorate_refused_batches_total reason=NO_SPACE",
            "_x9 1+5x9 50x40",
        )],
        &[(14, &["QuorateNewBytesRefused"]), (35, &[])],
    ),
    (
        &[("n2 quorate_room_bytes", "9000x9 50x9 9000x30")],
        &[(16, &["QuorateDiskShort"]), (25, &[])],
    ),
    (
        &[("n2 quorate_room_bytes", "9000x9 150x19 9000x30")],
        &[(22, &["QuorateDiskLow"]), (35, &[])],
    ),
    (
        &[("n2 quorate_room_bytes", "9000x9 9000-10x99 8000x200")],
        &[(60, &[]), (90, &["QuorateDiskFills"]), (200, &[])],
    ),
    // The log grew until it was purged.
    (
        &[("n2 quorate_room_bytes", "9000x9 9000-20x9 8800x200")],
        &[(80, &[]), (110, &[])],
    ),
    (
        &[("n2 quorate_log_stalled", "0x9 30+60x9 0x30")],
        &[(12, &["QuorateLogStalled"]), (25, &[])],
    ),
    (
        &[
            (
                "n1 quorate_publish_seconds_bucket le=0.256",
                "0+60x9 600x29 660+60x30",
            ),
            ("n1 quorate_publish_seconds_bucket le=1.024", "0+60x80"),
            ("n1 quorate_publish_seconds_bucket le=+Inf", "0+60x80"),
        ],
        &[(30, &["QuorateSlowPublishes"]), (55, &[])],
    ),
    // The test's clock starts at the Unix epoch.
    (
        &[(
            "n1 quorate_certificate_expiry_timestamp_seconds",
            "9000000x9 1000000x9 9000000x30",
        )],
        &[(12, &["QuorateCertificateExpires"]), (25, &[])],
    ),
    (
        &[(
            "n1 quorate_member_clock_ahead_seconds shard=0 member=n2",
            "-0.02x9 -1.5x19 -0.02x30",
        )],
        &[(12, &[]), (18, &["QuorateClocksDiffer"]), (35, &[])],
    ),
    (
        &[
            (
                "n2 quorate_log_sync_seconds_bucket le=0.256",
                "0+60x9 600x29 660+60x30",
            ),
            ("n2 quorate_log_sync_seconds_bucket le=1.024", "0+60x80"),
            ("n2 quorate_log_sync_seconds_bucket le=+Inf", "0+60x80"),
        ],
        &[(30, &["QuorateDiskSlow"]), (55, &[])],
    ),
    (
        &[("n2 quorate_failed_logins", "0x9 20+20x9 200x30")],
        &[(11, &[]), (16, &["QuorateLoginsFail"]), (35, &[])],
    ),
    (
        &[("n1 quorate_failed_backups", "4x9 5+1x9 14x30")],
        &[(14, &["QuorateBackupsFail"]), (35, &[])],
    ),
    // The retry succeeds.
    (&[("n1 quorate_failed_backups", "4x9 5x30")], &[(14, &[])]),
    // The first backup succeeds after an hour.
    (
        &[
            ("n quorate_backup_interval", "600x99"),
            ("n1 quorate_backup_timestamp", "0x59 3600+60x39"),
        ],
        &[(45, &[]), (55, &["QuorateBackupOld"]), (65, &[])],
    ),
    (
        &[("n1 quorate_queue_parked", "0x9 3x90")],
        &[(13, &["QuorateParkedGrow"]), (50, &[])],
    ),
    // Unlike the alert for parked messages, it lasts until the runs are resumed.
    (
        &[
            (
                "n1 quorate_workflow_runs queue=q state=parked",
                "0x9 3x49 0x30",
            ),
            ("n1 quorate_queue_parked", "0x9 3x49 0x30"),
        ],
        &[
            (13, &["QuorateRunsParked"]),
            (55, &["QuorateRunsParked"]),
            (65, &[]),
        ],
    ),
    (
        &[("n1 quorate_queue_pending_copies", "0x9 3x19 0x30")],
        &[(13, &[]), (17, &["QuorateCopiesPending"]), (40, &[])],
    ),
    (
        &[("n1 quorate_transit_blocked", "0x9 60+60x19 0x30")],
        &[(13, &[]), (17, &["QuorateTransitBlocked"]), (40, &[])],
    ),
    // The quota is raised.
    (
        &[
            ("n1 quorate_namespace_used", "80x9 81x60"),
            ("n1 quorate_namespace_limit", "100x29 200x40"),
        ],
        &[(13, &[]), (17, &["QuorateNamespaceNearLimit"]), (40, &[])],
    ),
    // A new subscription that already has parked messages.
    (
        &[("n1 quorate_queue_parked queue=new", "_x10 3x90")],
        &[(13, &["QuorateParkedGrow"]), (50, &[])],
    ),
    (
        &[("n1 quorate_queue_consumers", "1x9 0x29 1x30")],
        &[(20, &[]), (27, &["QuorateQueueNotConsumed"]), (45, &[])],
    ),
    (
        &[(
            "n1 quorate_queue_oldest_age_seconds",
            "20x9 4000+60x19 20x30",
        )],
        &[(22, &["QuorateQueueBehind"]), (35, &[])],
    ),
    // One of a data shard's three voters is silent, though it answers in shard 0, which has five.
    (
        &[
            ("n1 quorate_members", "5x60"),
            ("n2 quorate_members shard=1 role=voter", "3x60"),
            (
                "n2 quorate_member_answers shard=1 member=n3 role=voter",
                "1x9 0x19 1x30",
            ),
        ],
        &[
            (22, &["QuorateMemberSilent", "QuorateQuorumCritical"]),
            (35, &[]),
        ],
    ),
    // Two nodes are silent, but no shard has both.
    (
        &[
            ("n1 quorate_members", "5x60"),
            ("n1 quorate_member_answers shard=0 member=n3", "1x9 0x50"),
            ("n2 quorate_members shard=1 role=voter", "5x60"),
            (
                "n2 quorate_member_answers shard=1 member=n6 role=voter",
                "1x9 0x50",
            ),
        ],
        &[(30, &["QuorateMemberSilent"])],
    ),
    // A data shard's leader has lost its majority, and its node is in touch through shard 0.
    (
        &[
            ("n2 quorate_leader shard=1", "1x60"),
            ("n2 quorate_members shard=1 role=voter", "3x60"),
            (
                "n2 quorate_member_answers shard=1 member=n4 role=voter",
                "1x9 0x3 1x30",
            ),
            (
                "n2 quorate_member_answers shard=1 member=n5 role=voter",
                "1x9 0x3 1x30",
            ),
        ],
        &[(12, &["QuorateNoLeader"]), (20, &[])],
    ),
    // All nodes of a data shard are down.
    (
        &[
            ("n4 quorate_ready check=in_touch", "1x9 stale _x18 1x30"),
            ("n4 quorate_leader shard=1", "1x9 stale _x18 1x30"),
            ("n1 quorate_shards state=leaderless", "0x9 1x19 0x30"),
        ],
        &[
            (12, &["QuorateNoLeader"]),
            (25, &["QuorateNoLeader"]),
            (35, &[]),
        ],
    ),
    // A shard that did not form is abandoned.
    (
        &[("n2 quorate_leader shard=2", "_x10 0 stale")],
        &[(14, &[]), (30, &[])],
    ),
    // A growing replica moves to another node.
    (
        &[
            ("n2 quorate_room_bytes shard=1", "9000x9 9000-100x39 stale"),
            ("n2 quorate_reserve_bytes shard=1", "100x49 stale"),
        ],
        &[(75, &[])],
    ),
    (
        &[("n1 quorate_nodes state=down", "0x9 1x19 0x30")],
        &[(22, &["QuorateNodeDown"]), (35, &[])],
    ),
    (
        &[("n2 quorate_catalogue_age", "1x9 60+60x9 1x30")],
        &[(17, &["QuorateCatalogueOld"]), (25, &[])],
    ),
    (
        &[("n1 quorate_shards state=lagging", "0x9 1x9 0x30")],
        &[(17, &["QuorateShardsLagging"]), (25, &[])],
    ),
    (
        &[("n1 quorate_shards state=moving", "0x34 1x34 0x30")],
        &[(60, &[]), (68, &["QuorateShardStuck"]), (75, &[])],
    ),
    // One move follows another.
    (
        &[
            ("n1 quorate_shards state=moving", "0x34 1x60"),
            ("n2 quorate_leader shard=1", "_x55 1x30"),
        ],
        &[(68, &[]), (80, &[])],
    ),
];

fn read(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// The files of a directory, by their names without the extension.
fn files(dir: &str, extension: &str) -> BTreeMap<String, PathBuf> {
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
    files(DASHBOARDS, "json")
        .into_iter()
        .map(|(name, path)| (name, Object(parse(&path))))
        .collect()
}

/// Parses the metrics table into full metric names and their labels.
fn metrics() -> BTreeMap<String, Vec<String>> {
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
    let metrics = metrics();
    let pages = files(PAGES, "md")
        .into_values()
        .chain(files(DASHBOARDS, "json").into_values());
    let mut unknown = Vec::new();
    for path in pages.chain([root().join(RULES)]) {
        let text = fs::read_to_string(&path).expect("a file");
        let names = metric_names_in(&text)
            .into_iter()
            .filter(|name| !metrics.contains_key(*name));
        unknown.extend(names.map(|name| format!("{}: {name}", path.display())));
    }
    assert!(
        unknown.is_empty(),
        "not in {TABLE}:\n{}",
        unknown.join("\n")
    );
}

#[test]
fn every_alert_has_a_runbook_and_a_test_case() {
    let alerts = alerts();
    let index = read(&format!("{PAGES}/README.md"));
    let pages = files(PAGES, "md")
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
fn promtool(tests: &Value) {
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
fn series(job: &str, short: &str) -> String {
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

/// The series of a case with their values.
fn input(job: &str, (changes, _): &Case) -> Vec<Value> {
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
        .map(|(short, (_, values))| json!({ "series": series(job, short), "values": values }))
        .collect()
}

/// Each case is a separate job. They are evaluated in two groups: the few long cases, and the rest.
#[test]
#[ignore = "full tier: needs promtool"]
fn each_alert_fires_and_resolves() {
    let mut tests = [(); 2].map(|()| (Vec::new(), Vec::new()));
    for (index, case) in CASES.iter().enumerate() {
        let job = format!("case {index}");
        let is_long = case.1.iter().any(|(minute, _)| *minute > 80);
        let (series, steps) = &mut tests[usize::from(is_long)];
        series.extend(input(&job, case));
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
    promtool(&json!(tests));
}

/// On two nodes that report every metric, each query finds something.
#[test]
#[ignore = "full tier: needs promtool"]
fn every_query_of_a_dashboard_has_a_result() {
    let mut input = vec![json!({
        "series": "ALERTS{alertname=\"QuorateExample\",alertstate=\"firing\",job=\"quorate\"}", "values": "1x10"
    })];
    for (metric, labels) in metrics() {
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
            input.push(json!({ "series": series("quorate", &short), "values": if grows { "1+1x10" } else { "1x10" } }));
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
    promtool(&json!([{ "interval": "1m", "input_series": input, "promql_expr_test": steps }]));
}

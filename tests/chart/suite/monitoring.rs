//! Tests how the chart installs alerts, dashboards and scrape settings.

use std::fs;

use chart::{Object, Release, Schemas, copy_chart, find, only, root, tools};

const RULES: &str = "\
groups:
  - name: example
    rules:
      - alert: Example
        expr: up == 0
        for: 1m
        labels: { severity: page }
        annotations: { summary: '{{ $labels.pod }} is down' }
";
const DASHBOARD: &str = "{ \"title\": \"{{instance}}\" }\n";

fn release_with_monitoring() -> Release {
    Release::new("rel").values(&root().join("helm/quorate/ci/metrics-values.yaml"))
}

#[test]
fn prometheus_rules_and_grafana_dashboards_are_installed_unmodified() {
    let tools = tools();
    let dir = tempfile::tempdir().expect("a directory");
    copy_chart(dir.path());
    for (name, text) in [
        ("rules/example.yaml", RULES),
        ("dashboards/example.json", DASHBOARD),
    ] {
        let file = dir.path().join(name);
        fs::create_dir_all(file.parent().expect("a directory")).expect("a directory");
        fs::write(file, text).expect("a file");
    }
    let objects = release_with_monitoring().of(dir.path()).objects();
    let rule = find(&objects, "PrometheusRule", "rel-quorate-example");
    let groups = &Object::read_all(RULES).expect("rules")[0];
    assert_eq!(rule.at("/spec/groups"), groups.at("/groups"));
    assert_eq!(rule.text("/metadata/labels/release"), "prometheus");
    assert_eq!(
        Schemas::of(tools, "1.37").errors(rule),
        Vec::<String>::new()
    );
    let dashboard = find(&objects, "ConfigMap", "rel-quorate-dashboard-example");
    assert_eq!(dashboard.text("/data/example.json"), DASHBOARD);
    assert_eq!(dashboard.text("/metadata/labels/grafana_dashboard"), "1");

    fs::write(dir.path().join("rules/example.yaml"), "alerts: []\n").expect("a file");
    let printed = release_with_monitoring()
        .of(dir.path())
        .text()
        .expect_err("a file without rules");
    assert!(
        printed.contains("rules/example.yaml has no groups"),
        "{printed}"
    );
}

#[test]
fn each_pod_is_scraped_once_on_a_declared_port() {
    let objects = release_with_monitoring().objects();
    let monitor = only(&objects, "PodMonitor");
    let ports = only(&objects, "StatefulSet")
        .list("/spec/template/spec/containers/0/ports")
        .to_vec();
    assert_eq!(monitor.list("/spec/podMetricsEndpoints").len(), 1);
    let port = monitor.at("/spec/podMetricsEndpoints/0/port");
    assert!(ports.iter().any(|one| one["name"] == *port), "{port}");
    assert!(
        !objects
            .iter()
            .any(|object| object.kind() == "ServiceMonitor"),
        "it would ask a second time"
    );
}

#[test]
fn pod_monitor_uses_a_bearer_token_only_if_a_token_secret_is_configured() {
    let endpoint = |release: Release| {
        only(&release.objects(), "PodMonitor")
            .at("/spec/podMetricsEndpoints/0/authorization")
            .clone()
    };
    assert!(endpoint(release_with_monitoring()).is_null());
    let shown = endpoint(release_with_monitoring().set(&["metrics.tokenSecret=scrape"]));
    assert_eq!(
        shown,
        serde_json::json!({ "credentials": { "name": "scrape", "key": "token" } })
    );
}

//! Tests the nodes' pods: when they restart, how they find each other, and how they stop.

use std::fs;

use chart::{Object, Pod, Release, copy_chart, find, only, root};
use serde_json::Value;

fn node_stateful_set(release: &Release) -> Object {
    only(&release.objects(), "StatefulSet").clone()
}

pub fn node_pod_template(release: &Release) -> Value {
    node_stateful_set(release).at("/spec/template").clone()
}

/// The settings in the node's configuration file.
pub fn settings(objects: &[Object]) -> toml::Table {
    let pod = Pod::of(only(objects, "StatefulSet"), 0);
    let arguments = pod.arguments();
    assert_eq!(arguments[..2], ["serve", "--config"]);
    let text = &pod.files(objects)[&arguments[2]];
    text.parse()
        .unwrap_or_else(|error| panic!("{error}: {text}"))
}

#[test]
fn server_config_changes_restart_pods_but_scaling_and_service_changes_do_not() {
    let release = Release::new("rel");
    let before = node_pod_template(&release);
    let quiet = [
        "replicaCount=5",
        "bootstrap.enabled=false",
        "metrics.podMonitor=true",
        "networkPolicy.enabled=true",
        "service.type=LoadBalancer",
        "updateStrategy.partition=2",
        "persistence.size=20Gi",
        "commonLabels.team=a",
        "scaleDown.hook=never",
        "scaleDown.deadlineSeconds=600",
    ];
    for value in quiet {
        assert_eq!(
            node_pod_template(&release.clone().set(&[value])),
            before,
            "{value} restarts every node"
        );
    }
    let checksum = |release: &Release| {
        node_stateful_set(release)
            .text("/spec/template/metadata/annotations/checksum~1config")
            .to_owned()
    };
    let changed = release.clone().set(&["config.heartbeat=50ms"]);
    assert_ne!(
        checksum(&changed),
        checksum(&release),
        "a setting that changes restarts the nodes"
    );
    // A new image tag restarts the pods too, but must not change the configuration checksum.
    assert_eq!(
        checksum(&release.clone().set(&["image.tag=next"])),
        checksum(&release)
    );
}

/// Kubernetes rejects changes to immutable fields. If a new chart version changed one, existing
/// releases could not be upgraded.
#[test]
fn chart_upgrade_does_not_change_immutable_fields() {
    let dir = tempfile::tempdir().expect("a directory");
    copy_chart(dir.path());
    let file = dir.path().join("Chart.yaml");
    let text = fs::read_to_string(&file).expect("the chart");
    let later = text.replace("\nversion: 0.1.0\n", "\nversion: 9.9.9+build.1\n");
    assert_ne!(text, later);
    fs::write(&file, later).expect("the chart");
    let old = node_stateful_set(&Release::new("rel"));
    let new = node_stateful_set(&Release::new("rel").of(dir.path()));
    assert_ne!(
        old.at("/metadata/labels"),
        new.at("/metadata/labels"),
        "it is another version"
    );
    let fixed = [
        "selector",
        "serviceName",
        "podManagementPolicy",
        "volumeClaimTemplates",
        "template",
    ];
    for part in fixed.map(|part| format!("/spec/{part}")) {
        assert_eq!(old.at(&part), new.at(&part), "{part}");
    }
}

#[test]
fn nodes_find_peers_by_stable_names() {
    let objects = Release::new("rel")
        .set(&["replicaCount=5"])
        .namespace("queues")
        .objects();
    let headless = find(&objects, "Service", "rel-quorate-headless");
    assert_eq!(
        (
            headless.text("/spec/clusterIP"),
            headless.at("/spec/publishNotReadyAddresses")
        ),
        { ("None", &Value::Bool(true)) }
    );
    let nodes = only(&objects, "StatefulSet");
    assert_eq!(nodes.text("/spec/serviceName"), headless.name());
    assert_eq!(
        nodes.text("/spec/podManagementPolicy"),
        "Parallel",
        "the first nodes wait for each other"
    );

    let address =
        |pod: u32| format!("rel-quorate-{pod}.rel-quorate-headless.queues.svc.cluster.local");
    let first: Vec<String> = (0..3).map(|pod| format!("{}:7401", address(pod))).collect();
    let members: Vec<String> = first
        .iter()
        .enumerate()
        .map(|(pod, at)| format!("rel-quorate-{pod}={at}"))
        .collect();
    let settings = settings(&objects);
    assert_eq!(settings["bootstrap"].as_str(), Some(&*members.join(",")));
    assert_eq!(settings["join"].as_str(), Some(&*first.join(",")));
    let pod = Pod::of(nodes, 2);
    let variables = pod.variables("");
    assert_eq!(variables["QUORATE_POD_UID"], pod.uid);
    assert_eq!(variables["QUORATE_NAME"], "rel-quorate-2");
    assert_eq!(
        variables["QUORATE_ADVERTISE_PEER_ADDR"],
        format!("{}:7401", address(2))
    );
    assert_eq!(
        variables["QUORATE_ADVERTISE_CLIENT_ADDR"],
        format!("{}:7400", address(2))
    );
}

#[test]
fn each_pod_has_its_own_service_as_a_fallback_peer_address() {
    const VARIABLE: &str = "QUORATE_PEER_FALLBACK_HOST";
    let release = Release::new("rel")
        .set(&["replicaCount=5"])
        .namespace("queues");
    let objects = release.objects();
    for index in 0..5 {
        let pod = Pod::of(only(&objects, "StatefulSet"), index);
        let host = pod.variables("")[VARIABLE].replace("{}", &pod.name);
        let name = host
            .strip_suffix(".queues.svc.cluster.local.")
            .expect("a name in the namespace");
        let service = find(&objects, "Service", name);
        assert_eq!(
            service.texts("/spec/selector")["statefulset.kubernetes.io/pod-name"],
            pod.name
        );
        assert_eq!(service.number("/spec/ports/0/port"), 7401);
        assert_eq!(
            service.at("/spec/publishNotReadyAddresses"),
            &Value::Bool(true)
        );
    }
    let without = release.set(&["peerServices.enabled=false"]).objects();
    assert!(
        without
            .iter()
            .all(|object| !object.name().ends_with("-peer"))
    );
    assert!(
        !Pod::of(only(&without, "StatefulSet"), 0)
            .variables("")
            .contains_key(VARIABLE)
    );
}

/// `helm upgrade --reuse-values` renders the new templates with the old chart's defaults.
#[test]
fn chart_renders_the_same_objects_with_the_oldest_and_the_current_default_values() {
    let dir = tempfile::tempdir().expect("a directory");
    copy_chart(dir.path());
    fs::copy(
        root().join("tests/chart/first-values.yaml"),
        dir.path().join("values.yaml"),
    )
    .expect("a copy");
    let release = Release::new("rel")
        .upgrade()
        .set(&["scaleDown.hook=always"]);
    assert_eq!(release.clone().of(dir.path()).objects(), release.objects());
}

#[test]
fn disabling_bootstrap_configures_nodes_to_join_an_existing_cluster() {
    let settings = settings(
        &Release::new("rel")
            .set(&["bootstrap.enabled=false"])
            .objects(),
    );
    assert!(
        settings.contains_key("join") && !settings.contains_key("bootstrap"),
        "{settings}"
    );
}

#[test]
fn termination_grace_period_covers_node_shutdown() {
    /// The longest that a node takes to stop after SIGTERM.
    const DRAIN_SECONDS: i64 = 20;
    let nodes = node_stateful_set(&Release::new("rel").set(&["terminationGracePeriodSeconds=30"]));
    let (pause, grace) = Pod::of(&nodes, 0).stop_seconds();
    assert!(
        pause > 0 && grace > pause + DRAIN_SECONDS,
        "{pause} {grace}"
    );
}

#[test]
fn rolling_updates_and_evictions_take_down_one_node_at_a_time() {
    let objects = Release::new("rel").objects();
    let nodes = only(&objects, "StatefulSet");
    assert_eq!(
        nodes.number("/spec/updateStrategy/rollingUpdate/maxUnavailable"),
        1
    );
    assert!(nodes.number("/spec/minReadySeconds") > 0);
    assert_eq!(
        only(&objects, "PodDisruptionBudget").number("/spec/maxUnavailable"),
        1
    );
    let single = Release::new("rel")
        .set(&["replicaCount=1", "bootstrap.expect=1"])
        .objects();
    let budgets = single
        .iter()
        .filter(|object| object.kind() == "PodDisruptionBudget")
        .count();
    assert_eq!(
        budgets, 0,
        "a host with a single node could never be drained"
    );
}

#[test]
fn hard_spread_setting_adds_a_required_pod_anti_affinity_by_hostname() {
    let affinity = |values: &[&str]| {
        let nodes = node_stateful_set(&Release::new("rel").set(values));
        nodes.at("/spec/template/spec/affinity").clone()
    };
    assert_eq!(
        affinity(&[]),
        Value::Null,
        "a cluster of one host is enough to try it"
    );
    let value = "affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=1";
    let hard = affinity(&["spread=hard", value]);
    let term = &hard["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][0];
    assert_eq!(term["topologyKey"], "kubernetes.io/hostname");
    assert_eq!(
        term["labelSelector"]["matchLabels"]["app.kubernetes.io/instance"],
        "rel"
    );
    assert!(
        hard["nodeAffinity"].is_object(),
        "the user's own remains: {hard}"
    );
}

#[test]
fn image_digest_takes_precedence_over_the_tag() {
    let image = |values: &[&str]| {
        node_stateful_set(&Release::new("rel").set(values))
            .text("/spec/template/spec/containers/0/image")
            .to_owned()
    };
    assert_eq!(image(&[]), format!("quorate:{}", env!("CARGO_PKG_VERSION")));
    assert_eq!(
        image(&["image.repository=r.example:5000/q", "image.tag=next"]),
        "r.example:5000/q:next"
    );
    let digest = format!("sha256:{}", "0a".repeat(32));
    assert_eq!(
        image(&["image.tag=next", &format!("image.digest={digest}")]),
        format!("quorate@{digest}")
    );
}

/// The names of the server's settings, parsed from its source code.
fn server_setting_names() -> Vec<String> {
    let source = root().join("node/cli/src/server/settings.rs");
    let source = fs::read_to_string(source).expect("the settings of the program");
    let (_, list) = source
        .split_once("const KEYS:")
        .expect("the list of settings");
    let (list, _) = list.split_once("];").expect("its end");
    list.split('"')
        .skip(1)
        .step_by(2)
        .map(str::to_owned)
        .collect()
}

#[test]
fn every_server_setting_is_in_the_values_schema_or_set_by_the_chart() {
    let schema =
        fs::read_to_string(root().join("helm/quorate/values.schema.json")).expect("the schema");
    let schema: Value = serde_json::from_str(&schema).expect("JSON");
    let free = schema["properties"]["config"]["properties"]
        .as_object()
        .expect("settings");
    /// The settings that the chart derives from other values.
    const OWN: [&str; 25] = [
        "name",
        "pod-uid",
        "data-dir",
        "client-addr",
        "peer-addr",
        "http-addr",
        "no-http-api",
        "amqp-addr",
        "mqtt-addr",
        "stomp-addr",
        "kafka-addr",
        "advertise-kafka-addr",
        "advertise-client-addr",
        "advertise-peer-addr",
        "peer-fallback-host",
        "bootstrap",
        "join",
        "zone",
        "voters-max",
        "tls-cert",
        "tls-key",
        "tls-client-ca",
        "tls-peer-ca",
        "first-token-file",
        "insecure",
    ];
    let known = server_setting_names();
    assert!(known.len() > 20, "the list is found: {known:?}");
    let missing: Vec<&String> = known
        .iter()
        .filter(|key| !free.contains_key(*key) && !OWN.contains(&key.as_str()))
        .collect();
    assert!(
        missing.is_empty(),
        "add them to `config` in helm/quorate/values.schema.json: {missing:?}"
    );
    let unknown: Vec<&String> = free.keys().filter(|key| !known.contains(key)).collect();
    assert!(
        unknown.is_empty(),
        "no settings of the program: {unknown:?}"
    );
    let secured = root().join("helm/quorate/ci/production-values.yaml");
    let settings = settings(
        &Release::new("rel")
            .values(&secured)
            .set(&["config.rejoin=true"])
            .objects(),
    );
    let wrong: Vec<&String> = settings.keys().filter(|key| !known.contains(key)).collect();
    assert!(wrong.is_empty(), "the program does not know {wrong:?}");
    assert_eq!(settings["rejoin"].as_str(), Some("true"));
    let odd = Release::new("rel")
        .values(&root().join("helm/quorate/ci/odd-names-values.yaml"))
        .objects();
    let large = &self::settings(&odd)["client-connections-max"];
    assert_eq!(
        large.as_str(),
        Some("1000000"),
        "and not 1e+06, which the program does not read"
    );
}

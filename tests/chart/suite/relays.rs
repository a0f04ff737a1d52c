//! Tests the Deployments of `quorate outbox run` and `quorate push`.

use std::collections::BTreeMap;
use std::fs;

use chart::{Object, Pod, Release, copy_chart, find, only, root};
use serde_json::json;

use crate::access::example_release;
use crate::object_rules::selects;

const DIR: &str = "/etc/quorate/relay";
const OUTBOX: &str = "rel-quorate-outbox-shop";
const PUSH: &str = "rel-quorate-push-invoices";
/// The minimal chart values for each kind of relay.
const SMALLEST: &str =
    "relays.outbox.a.urlSecret=db,relays.push.a.queue=q,relays.push.a.url=http://a";

/// Invalid values to add to [`SMALLEST`], each with words that Helm's error must contain.
const INVALID_VALUES: [(&str, &str); 15] = [
    ("relays.pull.a.queue=q", "'pull' not allowed"),
    ("relays.outbox.My_Shop.urlSecret=db", "'My_Shop'"),
    ("relays.outbox.b.replicas=1", "missing property 'urlSecret'"),
    ("relays.outbox.a.urlSecret=", "/relays/outbox/a/urlSecret"),
    ("relays.outbox.a.url=postgres://a", "'url' not allowed"),
    ("relays.outbox.a.extraArgs={--postgres=a}", "set urlSecret"),
    ("relays.push.b.url=http://a", "missing property 'queue'"),
    ("relays.push.b.queue=q", "one of url and urlSecret"),
    ("relays.push.a.urlSecret=a", "one of url and urlSecret"),
    ("relays.push.a.url=a.example", "/relays/push/a/url"),
    ("relays.push.a.url=http://a:b@c", "contains credentials"),
    (
        "relays.push.a.extraArgs={--request-timeout,5m}",
        "set requestTimeoutSeconds",
    ),
    (
        "relays.push.a.clientCertSecret=a",
        "requires tls.clientCaSecret",
    ),
    ("auth.existingSecret=a", "set relays.outbox.a.tokenSecret"),
    (
        "tls.existingSecret=a,tls.clientCaSecret=b",
        "set relays.outbox.a.clientCertSecret",
    ),
];

fn relay_pod(objects: &[Object], name: &str) -> Pod {
    Pod::of(find(objects, "Deployment", name), 0)
}

/// The source of each secret file, as `SECRET/KEY`, by its path.
fn secret_files(pod: &Pod) -> BTreeMap<String, String> {
    assert_eq!(pod.container("/volumeMounts/1/mountPath"), DIR);
    let sources = pod.object.list("/spec/volumes/1/projected/sources").iter();
    sources
        .map(|source| {
            let secret = Object(source["secret"].clone());
            assert_eq!(secret.list("/items").len(), 1, "{source}");
            (
                format!("{DIR}/{}", secret.text("/items/0/path")),
                format!("{}/{}", secret.text("/name"), secret.text("/items/0/key")),
            )
        })
        .collect()
}

/// The arguments and variables, with the source of each secret file in place of its path.
fn resolve_command(pod: &Pod) -> (String, BTreeMap<String, String>) {
    let files = secret_files(pod);
    let resolve = |text: String| {
        files
            .iter()
            .fold(text, |text, (path, source)| text.replace(path, source))
    };
    let variables = pod.variables("").into_iter();
    (
        resolve(pod.arguments().join(" ")),
        variables
            .map(|(name, value)| (name, resolve(value)))
            .collect(),
    )
}

#[test]
fn outbox_relay_reads_its_database_and_credentials_from_secrets() {
    let (arguments, variables) =
        resolve_command(&relay_pod(&example_release("relays").objects(), OUTBOX));
    assert_eq!(
        arguments,
        "outbox run --http-addr=0.0.0.0:7410 --postgres-password-file=shop-database-password/password"
    );
    assert_eq!(
        json!(variables),
        json!({
            "QUORATE_ENDPOINT": "https://rel-quorate.default.svc.cluster.local:7400",
            "QUORATE_NAMESPACE": "shop",
            "QUORATE_CA_CERT": "quorate-tls/ca.crt",
            "QUORATE_TOKEN_FILE": "shop-outbox-token/token",
            "QUORATE_POSTGRES": "shop-database/url",
            "PGSSLROOTCERT": "shop-database-ca/ca.crt",
            "PGSSLMODE": "verify-full",
        })
    );
}

#[test]
fn push_relay_reads_its_credentials_from_secrets_and_outlasts_its_requests() {
    let pod = relay_pod(&example_release("relays").objects(), PUSH);
    let (arguments, variables) = resolve_command(&pod);
    assert_eq!(
        arguments,
        "push --sub=invoices --request-timeout=120s --http-addr=0.0.0.0:7410 \
         --secret-file=billing-signing/secret --headers-file=billing-headers/headers \
         --to-ca-cert=billing-ca/ca.crt --concurrency=4 -- orders"
    );
    assert_eq!(
        variables["QUORATE_PUSH_TO"],
        "https://billing.example.com/hooks/orders"
    );
    assert_eq!(pod.stop_seconds(), (0, 135));

    let hidden = example_release("relays").set(&[
        "relays.push.invoices.url=",
        "relays.push.invoices.urlSecret=hook",
        "relays.push.invoices.urlKey=uri",
    ]);
    let variables = relay_pod(&hidden.objects(), PUSH).variables("");
    assert_eq!(variables["QUORATE_PUSH_TO"], "hook/uri");
}

#[test]
fn relays_get_neither_the_key_of_the_nodes_nor_the_token_of_the_administrator() {
    let objects = example_release("relays")
        .values(&root().join("helm/quorate/ci/openshift-values.yaml"))
        .set(&[
            "tls.clientCaSecret=clients",
            "relays.outbox.shop.clientCertSecret=own",
            "relays.push.invoices.clientCertSecret=own",
        ])
        .objects();
    for name in [OUTBOX, PUSH] {
        let pod = relay_pod(&objects, name);
        let mut shared = secret_files(&pod);
        shared.retain(|_, source| source.starts_with("quorate-"));
        assert_eq!(Vec::from_iter(shared.values()), ["quorate-tls/ca.crt"]);
        let (_, variables) = resolve_command(&pod);
        assert_eq!(variables["QUORATE_CLIENT_CERT"], "own/tls.crt");
        assert_eq!(variables["QUORATE_CLIENT_KEY"], "own/tls.key");
        let mode = pod.object.number("/spec/volumes/1/projected/defaultMode");
        assert_eq!(mode, 0o440);
        assert!(pod.object.at("/spec/securityContext/runAsUser").is_null());
    }
}

#[test]
fn relay_values_stay_text() {
    let objects = Release::new("rel")
        .set(&[
            SMALLEST,
            "relays.push.a.queue=-$(HOME): #1",
            "relays.push.a.subscription=$$",
            "relays.push.a.namespace=no",
            "relays.push.a.url=http://a/$(HOME)",
            "relays.push.a.extraArgs={1e3,$(HOME)}",
        ])
        .objects();
    let pod = relay_pod(&objects, "rel-quorate-push-a");
    // Kubernetes reads `$$` as `$`.
    assert_eq!(pod.arguments()[1], "--sub=$$$$");
    assert_eq!(
        pod.arguments()[4..],
        ["1e3", "$$(HOME)", "--", "-$$(HOME): #1"]
    );
    assert_eq!(pod.variables("")["QUORATE_NAMESPACE"], "no");
    assert_eq!(pod.variables("")["QUORATE_PUSH_TO"], "http://a/$$(HOME)");
}

#[test]
fn relays_reach_the_nodes_and_are_never_selected_as_nodes() {
    let objects = example_release("relays").objects();
    let nodes = only(&objects, "StatefulSet");
    let policy = find(&objects, "NetworkPolicy", "rel-quorate");
    let monitor = find(&objects, "PodMonitor", "rel-quorate");
    let of_nodes = [
        nodes.texts("/spec/selector/matchLabels"),
        nodes.texts("/spec/template/spec/topologySpreadConstraints/0/labelSelector/matchLabels"),
        only(&objects, "PodDisruptionBudget").texts("/spec/selector/matchLabels"),
        monitor.texts("/spec/selector/matchLabels"),
        policy.texts("/spec/podSelector/matchLabels"),
        policy.texts("/spec/ingress/1/from/0/podSelector/matchLabels"),
    ];
    let clients = policy.texts("/spec/ingress/0/from/0/podSelector/matchLabels");
    let of_relays = [
        find(&objects, "PodMonitor", "rel-quorate-relays").texts("/spec/selector/matchLabels"),
        find(&objects, "NetworkPolicy", "rel-quorate-relays")
            .texts("/spec/podSelector/matchLabels"),
    ];
    let node = nodes.texts("/spec/template/metadata/labels");
    for (name, other) in [(OUTBOX, PUSH), (PUSH, OUTBOX)] {
        let labels = relay_pod(&objects, name).object.texts("/metadata/labels");
        assert!(selects(&clients, &labels), "{name} connects");
        for selector in &of_nodes {
            assert!(selects(selector, &node) && !selects(selector, &labels));
        }
        for selector in &of_relays {
            assert!(selects(selector, &labels) && !selects(selector, &node));
        }
        let selector =
            |name| find(&objects, "Deployment", name).texts("/spec/selector/matchLabels");
        assert!(selects(&selector(name), &labels) && !selects(&selector(other), &labels));
    }
}

#[test]
fn relay_alerts_come_with_relays_and_have_the_label_that_they_need() {
    let has_alerts = |objects: &[Object]| {
        let groups = only(objects, "PrometheusRule").list("/spec/groups");
        groups.iter().any(|group| group["name"] == "quorate-relays")
    };
    assert!(!has_alerts(&example_release("metrics").objects()));
    let objects = example_release("relays").objects();
    assert!(has_alerts(&objects));
    let monitor = find(&objects, "PodMonitor", "rel-quorate-relays");
    assert_eq!(monitor.list("/spec/podTargetLabels"), ["relay"]);
    let pod = relay_pod(&objects, OUTBOX);
    assert_eq!(pod.object.text("/metadata/labels/relay"), "outbox-shop");
    assert_eq!(
        monitor.at("/spec/podMetricsEndpoints/0/port"),
        pod.container("/ports/0/name")
    );
}

/// A relay has no readiness probe. Helm's `--wait` needs every pod to be ready, so an unready relay
/// would block even upgrades that do not touch it.
#[test]
fn a_relay_that_has_started_stays_ready_for_kubernetes() {
    let objects = example_release("relays").objects();
    for name in [OUTBOX, PUSH] {
        let pod = relay_pod(&objects, name);
        assert!(pod.container("/readinessProbe").is_null());
        for (key, path) in [("startupProbe", "/readyz"), ("livenessProbe", "/livez")] {
            assert_eq!(pod.container(&format!("/{key}/httpGet/path")), path);
            let probe = pod.probe(key);
            assert_eq!((&*probe.scheme, probe.port), ("http", 7410));
        }
    }
}

#[test]
fn relays_are_scheduled_like_hooks_unless_they_have_their_own_settings() {
    let objects = example_release("relays")
        .set(&[
            "spread=hard",
            "nodeSelector.pool=queues",
            "affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=1",
            "affinity.podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=1",
            "relays.push.invoices.nodeSelector.egress=open",
        ])
        .objects();
    let [outbox, push] = [OUTBOX, PUSH].map(|name| relay_pod(&objects, name).object);
    let hook = only(&objects, "Pod");
    for part in ["/spec/nodeSelector", "/spec/affinity"] {
        assert_eq!(outbox.at(part), hook.at(part), "{part}");
    }
    assert_eq!(push.at("/spec/nodeSelector"), &json!({ "egress": "open" }));
    assert_eq!(
        push.at("/spec/topologySpreadConstraints/0/labelSelector/matchLabels"),
        push.at("/metadata/labels")
    );
}

#[test]
fn relays_can_be_added_stopped_and_removed_with_the_oldest_and_the_current_default_values() {
    let dir = tempfile::tempdir().expect("a directory");
    copy_chart(dir.path());
    let first = root().join("tests/chart/first-values.yaml");
    fs::copy(first, dir.path().join("values.yaml")).expect("a copy");
    for release in [Release::new("rel"), Release::new("rel").of(dir.path())] {
        let replicas = |values: &[&str]| -> Vec<i64> {
            let objects = release.clone().set(&[SMALLEST]).set(values).objects();
            let relays = objects.iter().filter(|one| one.kind() == "Deployment");
            relays.map(|one| one.number("/spec/replicas")).collect()
        };
        assert_eq!(replicas(&[]), [2, 2]);
        assert_eq!(replicas(&["relays.push.a.replicas=0"]), [2, 0]);
        assert_eq!(replicas(&["relays.push.a=null"]), [2]);
    }
}

#[test]
fn invalid_relays_are_rejected_with_a_helpful_message() {
    for (value, words) in INVALID_VALUES {
        let release = Release::new("rel").set(&[SMALLEST, value]);
        let printed = release.text().expect_err(value);
        assert!(printed.contains(words), "{value}: {printed}");
    }
}

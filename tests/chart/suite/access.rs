//! Tests the chart's certificates, tokens, network policies, hooks and external services.

use std::collections::BTreeMap;

use chart::{Object, Pod, Release, find, only, root};
use serde_json::Value;

use crate::object_rules::selects;

pub fn example_release(name: &str) -> Release {
    Release::new("rel").values(&root().join(format!("helm/quorate/ci/{name}-values.yaml")))
}

/// The host in `scheme://host:port` or `host:port`.
fn host(address: &str) -> &str {
    let address = address.split("://").last().unwrap_or_default();
    address.rsplit_once(':').expect("a port").0
}

/// Whether a certificate name, which may be a wildcard, matches the host.
fn covers(name: &str, host: &str) -> bool {
    let below = name.strip_prefix("*.");
    name == host
        || below.is_some_and(|domain| host.split_once('.').is_some_and(|(_, rest)| rest == domain))
}

#[test]
fn tls_certificate_covers_every_pod_identity_and_client_address() {
    let objects = example_release("cert-manager")
        .set(&["external.type=", "replicaCount=9"])
        .objects();
    let certificate = only(&objects, "Certificate");
    for pod in 0..9 {
        let uri = Value::from(format!(
            "quorate://default.rel-quorate/node/rel-quorate-{pod}"
        ));
        assert!(certificate.list("/spec/uris").contains(&uri), "{uri}");
    }
    let names: Vec<&str> = certificate
        .list("/spec/dnsNames")
        .iter()
        .filter_map(Value::as_str)
        .collect();
    let node = Pod::of(only(&objects, "StatefulSet"), 2).variables("");
    let test = Pod::of(find(&objects, "Pod", "rel-quorate-test"), 0).variables("");
    for address in [
        &node["QUORATE_ADVERTISE_CLIENT_ADDR"],
        &node["QUORATE_ENDPOINT"],
        &test["QUORATE_ENDPOINT"],
    ] {
        assert!(
            names.iter().any(|name| covers(name, host(address))),
            "{address} is not in {names:?}"
        );
    }
    let secret = certificate.text("/spec/secretName");
    let volumes = only(&objects, "StatefulSet")
        .list("/spec/template/spec/volumes")
        .to_vec();
    assert!(
        volumes
            .iter()
            .any(|volume| volume["secret"]["secretName"] == secret),
        "{volumes:?}"
    );
    let fewer = example_release("cert-manager")
        .set(&["external.type="])
        .objects();
    assert_eq!(
        only(&fewer, "Certificate"),
        certificate,
        "scaling needs no new certificate"
    );
}

/// Kubernetes does not update a file that is mounted with `subPath` when its secret changes.
#[test]
fn certificates_are_mounted_without_subpath_so_that_renewals_reach_the_pods() {
    let objects = example_release("tls-secret").objects();
    let pod = Pod::of(only(&objects, "StatefulSet"), 0);
    let mounts = pod.container("/volumeMounts").as_array().expect("files");
    assert!(
        mounts.iter().all(|mount| mount["subPath"].is_null()),
        "{mounts:?}"
    );
    for probe in ["startupProbe", "readinessProbe", "livenessProbe"] {
        assert_eq!(
            (&*pod.probe(probe).scheme, pod.probe(probe).port),
            ("https", 7402)
        );
    }
}

#[test]
fn secret_volumes_use_mode_0440_and_the_auth_token_secret_is_optional() {
    let objects = example_release("production")
        .upgrade()
        .set(&["scaleDown.hook=always"])
        .objects();
    let pods: Vec<Pod> = objects
        .iter()
        .filter(|o| o.pod().is_some())
        .map(|o| Pod::of(o, 0))
        .collect();
    assert_eq!(
        pods.len(),
        3,
        "nodes, test, and the step before scaling down"
    );
    for pod in pods {
        let volumes = pod.object.list("/spec/volumes").iter();
        let secrets: Vec<&Value> = volumes
            .map(|volume| &volume["secret"])
            .filter(|s| s.is_object())
            .collect();
        assert_eq!(secrets.len(), 2, "certificate and token");
        assert!(
            secrets.iter().all(|secret| secret["defaultMode"] == 0o440),
            "{secrets:?}"
        );
        let token = secrets
            .iter()
            .find(|secret| secret["secretName"] == "quorate-token")
            .expect("a token");
        assert_eq!(
            token["optional"], true,
            "pods must start when the token was deleted"
        );
        assert_eq!(
            pod.variables("")["QUORATE_TOKEN_FILE"],
            "/etc/quorate/auth/token"
        );
    }
}

#[test]
fn network_policy_allows_required_traffic() {
    let objects = example_release("metrics")
        .upgrade()
        .set(&["scaleDown.hook=always"])
        .objects();
    let policy = only(&objects, "NetworkPolicy");
    let from = |port: &str| -> Vec<Value> {
        let rules = policy
            .list("/spec/ingress")
            .iter()
            .filter(|rule| rule["ports"][0]["port"] == port);
        rules
            .flat_map(|rule| rule["from"].as_array().cloned().unwrap_or_default())
            .collect()
    };
    let admits = |port: &str, labels: &BTreeMap<String, String>| {
        from(port).into_iter().any(|peer| {
            let peer = Object(peer);
            selects(&peer.texts("/podSelector/matchLabels"), labels)
        })
    };
    for object in objects.iter().filter(|object| object.pod().is_some()) {
        let labels = object.pod().expect("a pod").texts("/metadata/labels");
        assert!(
            admits("client", &labels),
            "{} {} connects",
            object.kind(),
            object.name()
        );
        assert_eq!(
            admits("peer", &labels),
            object.kind() == "StatefulSet",
            "only nodes are peers"
        );
    }
    assert_eq!(from("client").len(), 3, "and those that the values name");
    assert_eq!(
        from("http")[0]["namespaceSelector"]["matchLabels"]["kubernetes.io/metadata.name"],
        "monitoring"
    );
    let open = Release::new("rel")
        .set(&["networkPolicy.enabled=true"])
        .objects();
    let rules = only(&open, "NetworkPolicy").list("/spec/ingress").to_vec();
    let closed: Vec<&Value> = rules
        .iter()
        .filter(|rule| rule["from"].is_array())
        .collect();
    assert_eq!(
        closed.len(),
        1,
        "without names only the port of the nodes is closed: {rules:?}"
    );
}

#[test]
fn external_clients_get_an_address_that_routes_to_the_pod() {
    let advertised = |objects: &[Object]| {
        let variables = Pod::of(only(objects, "StatefulSet"), 2).variables("10.0.0.2");
        variables["QUORATE_ADVERTISE_CLIENT_ADDR"].clone()
    };
    let objects = example_release("cert-manager").objects();
    assert_eq!(
        advertised(&objects),
        "rel-quorate-2.queues.example.com:7400"
    );
    let service = find(&objects, "Service", "rel-quorate-2");
    let name = service.text("/metadata/annotations/external-dns.alpha.kubernetes.io~1hostname");
    assert_eq!(name, "rel-quorate-2.queues.example.com");
    assert_eq!(
        service.text("/spec/selector/statefulset.kubernetes.io~1pod-name"),
        "rel-quorate-2"
    );

    let objects = Release::new("rel")
        .set(&["external.type=NodePort"])
        .objects();
    let port = find(&objects, "Service", "rel-quorate-2").number("/spec/ports/0/nodePort");
    assert_eq!(advertised(&objects), format!("10.0.0.2:{port}"));
}

#[test]
fn member_removal_hook_is_a_pre_upgrade_job_rendered_only_when_needed_or_forced() {
    let job = |release: &Release| {
        release
            .objects()
            .into_iter()
            .find(|object| object.kind() == "Job")
    };
    let release = Release::new("rel");
    let always = release.clone().set(&["scaleDown.hook=always"]);
    assert_eq!(job(&always), None, "a new release has nobody to remove");
    assert_eq!(
        job(&release.clone().upgrade()),
        None,
        "there are no more pods than wanted"
    );
    assert_eq!(job(&release.set(&["scaleDown.hook=never"]).upgrade()), None);
    let job = job(&always.upgrade()).expect("the step");
    assert_eq!(
        job.text("/metadata/annotations/helm.sh~1hook"),
        "pre-upgrade"
    );
    let args = job.list("/spec/template/spec/containers/0/args");
    assert_eq!(
        args[..4],
        ["cluster", "shrink", "--to", "3"].map(Value::from)
    );
    // The hook must time out before Helm does, which is after five minutes.
    assert!(job.number("/spec/activeDeadlineSeconds") < 300);
}

#[test]
fn install_notes_warn_about_insecure_settings() {
    let notes = |release: Release| release.notes().expect("notes");
    let open = notes(Release::new("rel"));
    assert!(
        open.contains("WARNING: NOT SECURED") && open.contains("tls.existingSecret"),
        "{open}"
    );
    assert!(open.lines().count() <= 20, "{open}");
    let closed = notes(example_release("production"));
    assert!(!closed.contains("WARNING"), "{closed}");
    assert!(notes(example_release("tls-secret")).contains("until you create an administrator"));
    assert!(notes(example_release("single")).contains("lost with it"));
    assert!(
        notes(Release::new("rel").set(&["bootstrap.enabled=false"])).contains("will not form one")
    );
}

#[test]
fn http_api_is_not_exposed_by_default_with_a_load_balancer_or_network_policy() {
    let served_and_exposed = |values: &[&str]| {
        let objects = example_release("default").set(values).objects();
        let config = find(&objects, "ConfigMap", "rel-quorate")
            .text("/data/quorate.toml")
            .to_owned();
        let ports = find(&objects, "Service", "rel-quorate").list("/spec/ports");
        (
            !config.contains("no-http-api"),
            ports.iter().any(|port| port["port"] == 7402),
        )
    };
    let restricted = [
        "networkPolicy.enabled=true",
        "networkPolicy.clients[0].podSelector.matchLabels.a=b",
    ];
    assert_eq!(served_and_exposed(&[]), (true, true));
    assert_eq!(
        served_and_exposed(&["service.type=LoadBalancer"]),
        (true, false)
    );
    assert_eq!(served_and_exposed(&restricted), (false, false));
    assert_eq!(
        served_and_exposed(&[restricted[0], restricted[1], "httpApi=always"]),
        (true, true)
    );
    assert_eq!(served_and_exposed(&["httpApi=never"]), (false, false));
}

#[test]
fn ingress_routes_the_api_and_all_console_assets() {
    let objects = example_release("production").objects();
    let paths = only(&objects, "Ingress").list("/spec/rules/0/http/paths");
    let files = std::fs::read_dir(root().join("node/console/dist")).expect("the console");
    let served = files
        .map(|file| format!("/{}", file.unwrap().file_name().display()).replace("index.html", ""));
    for path in served.chain(["/v1".to_owned()]) {
        let rule = paths
            .iter()
            .find(|rule| rule["path"] == path)
            .unwrap_or_else(|| panic!("{path}"));
        let service = find(
            &objects,
            "Service",
            rule["backend"]["service"]["name"].as_str().unwrap(),
        );
        assert!(
            service
                .list("/spec/ports")
                .iter()
                .any(|port| port["name"] == rule["backend"]["service"]["port"]["name"])
        );
    }
}

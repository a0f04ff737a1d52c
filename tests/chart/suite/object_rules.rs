//! Checks rendered objects against Kubernetes and project rules that the schemas do not express.

use std::collections::{BTreeMap, BTreeSet};

use chart::Object;
use serde_json::Value;

/// Returns the rule violations in a release's objects, including hooks.
pub fn find_violations(objects: &[Object]) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut seen = BTreeSet::new();
    for object in objects {
        let kind = object.kind();
        let name = object.name();
        let mut say = |what: String| wrong.push(format!("{kind} {name}: {what}"));
        if !seen.insert((kind, name)) {
            say("there are two".into());
        }
        if !is_name(name, kind == "Service") {
            say("no name for it".into());
        }
        if kind == "Secret" {
            say("the chart makes no secrets: they would change with every upgrade".into());
        }
        for (key, value) in object.texts("/metadata/labels") {
            if !is_label(&value) {
                say(format!("the label {key} cannot be {value:?}"));
            }
        }
        if let Some(pod) = object.pod() {
            pod_errors(object, &pod, objects)
                .into_iter()
                .for_each(&mut say);
        }
        if kind == "Service" {
            service_errors(object, objects)
                .into_iter()
                .for_each(&mut say);
        }
    }
    wrong
}

/// Service names are DNS labels that start with a letter. Other names may contain dots and start
/// with a digit.
fn is_name(name: &str, of_service: bool) -> bool {
    let allowed = |c: char| {
        c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.' && !of_service
    };
    let begins = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() && !of_service;
    name.len() <= 63
        && name.chars().all(allowed)
        && name.starts_with(begins)
        && !name.ends_with(['-', '.'])
}

fn is_label(value: &str) -> bool {
    let ends = |c: char| c.is_ascii_alphanumeric();
    let allowed = |c: char| ends(c) || "-_.".contains(c);
    value.is_empty()
        || value.len() <= 63
            && value.chars().all(allowed)
            && value.starts_with(ends)
            && value.ends_with(ends)
}

fn names(list: &[Value]) -> BTreeSet<&str> {
    list.iter()
        .filter_map(|item| item["name"].as_str())
        .collect()
}

fn pod_errors(owner: &Object, pod: &Object, objects: &[Object]) -> Vec<String> {
    let mut wrong = Vec::new();
    let claims = owner.list("/spec/volumeClaimTemplates").iter();
    let claims = claims.filter_map(|claim| claim["metadata"]["name"].as_str());
    let volumes: BTreeSet<&str> = names(pod.list("/spec/volumes"))
        .into_iter()
        .chain(claims)
        .collect();
    for volume in pod.list("/spec/volumes") {
        let own = volume["configMap"]["name"]
            .as_str()
            .filter(|name| name.ends_with("quorate"));
        if own.is_some_and(|name| {
            !objects
                .iter()
                .any(|o| o.kind() == "ConfigMap" && o.name() == name)
        }) {
            wrong.push(format!("there is no {volume}"));
        }
    }
    if pod.at("/spec/automountServiceAccountToken") != &Value::Bool(false) {
        wrong.push("it needs no access to Kubernetes".into());
    }
    if pod.at("/spec/enableServiceLinks") != &Value::Bool(false) {
        wrong.push("variables for services look like settings".into());
    }
    if pod.at("/spec/securityContext/runAsNonRoot") != &Value::Bool(true)
        || pod.at("/spec/securityContext/seccompProfile/type") != "RuntimeDefault"
    {
        wrong.push("it may run as root, or call whatever it likes".into());
    }
    for container in pod.list("/spec/containers") {
        wrong.extend(container_errors(container, &volumes));
    }
    wrong
}

fn container_errors(container: &Value, volumes: &BTreeSet<&str>) -> Vec<String> {
    let mut wrong = Vec::new();
    let security = &container["securityContext"];
    if security["allowPrivilegeEscalation"] != false
        || security["readOnlyRootFilesystem"] != true
        || security["capabilities"]["drop"][0] != "ALL"
    {
        wrong.push("the standard for restricted pods refuses it".into());
    }
    let image = container["image"].as_str().unwrap_or_default();
    let (_, version) = image
        .rsplit_once('/')
        .unwrap_or(("", image))
        .1
        .split_once(':')
        .unwrap_or_default();
    if version.is_empty() || version == "latest" {
        wrong.push(format!("{image} may be another one tomorrow"));
    }
    let mounts = container["volumeMounts"].as_array().expect("volumes");
    let missing = names(mounts)
        .into_iter()
        .filter(|name| !volumes.contains(name));
    wrong.extend(missing.map(|name| format!("there is no volume {name}")));
    let ports = container["ports"].as_array().map_or(&[][..], Vec::as_slice);
    for probe in ["startupProbe", "readinessProbe", "livenessProbe"] {
        let port = container[probe]["httpGet"]["port"].as_str();
        if port.is_some_and(|port| !names(ports).contains(port)) {
            wrong.push(format!("{probe} asks at no port"));
        }
    }
    wrong
}

/// Whether a selector matches these labels.
pub fn selects(selector: &BTreeMap<String, String>, labels: &BTreeMap<String, String>) -> bool {
    !selector.is_empty()
        && selector
            .iter()
            .all(|(key, value)| labels.get(key) == Some(value))
}

/// Checks that a service selects only the nodes, and targets ports that they have.
fn service_errors(service: &Object, objects: &[Object]) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut selector = service.texts("/spec/selector");
    // Kubernetes adds this label to each pod of a stateful set.
    selector.remove("statefulset.kubernetes.io/pod-name");
    for object in objects {
        let Some(pod) = object.pod() else { continue };
        let is_node = object.kind() == "StatefulSet";
        if selects(&selector, &pod.texts("/metadata/labels")) != is_node {
            wrong.push(format!("it selects the wrong pods: {}", object.name()));
        }
        let ports = pod.list("/spec/containers/0/ports");
        for port in service.list("/spec/ports").iter().filter(|_| is_node) {
            if !names(ports).contains(port["targetPort"].as_str().unwrap_or_default()) {
                wrong.push(format!("{port} leads nowhere"));
            }
        }
    }
    wrong
}

//! Tests the chart's Kafka listeners, and the addresses that they advertise.

use chart::{Object, Pod, Release, find, only};
use serde_json::json;

use crate::access::example_release;
use crate::nodes::{node_pod_template, settings};

const INTERNAL: &str = "rel-quorate-1.rel-quorate-headless.default.svc.cluster.local:9092";

/// The Kafka addresses that pod 1 advertises on the host 192.0.2.7.
fn advertised_addresses(objects: &[Object]) -> String {
    let variables = Pod::of(only(objects, "StatefulSet"), 1).variables("192.0.2.7");
    variables["QUORATE_ADVERTISE_KAFKA_ADDR"].clone()
}

#[test]
fn kafka_is_off_by_default() {
    for release in [
        Release::new("rel"),
        example_release("production"),
        example_release("cert-manager"),
    ] {
        let text = release.text().expect("objects") + &release.notes().expect("notes");
        assert!(!text.to_lowercase().contains("kafka"), "{text}");
    }
    let text = example_release("kafka")
        .set(&["kafka.enabled=false"])
        .text()
        .expect("objects");
    assert!(
        !text.contains("kafka-addr") && !text.contains("kafka-external"),
        "{text}"
    );
}

#[test]
fn internal_listener_advertises_the_name_of_the_pod() {
    let release = example_release("production").set(&["kafka.enabled=true"]);
    let objects = release.objects();
    assert_eq!(
        settings(&objects)["kafka-addr"].as_str(),
        Some("0.0.0.0:9092")
    );
    assert_eq!(advertised_addresses(&objects), INTERNAL);
    let pod = Pod::of(only(&objects, "StatefulSet"), 0);
    assert_eq!(
        pod.container("/ports/3"),
        &json!({ "name": "kafka", "containerPort": 9092 })
    );
    for service in ["rel-quorate", "rel-quorate-headless"] {
        let ports = find(&objects, "Service", service).list("/spec/ports");
        assert!(
            ports
                .iter()
                .any(|one| one["port"] == 9092 && one["targetPort"] == "kafka"),
            "{ports:?}"
        );
    }
    let for_clients = only(&objects, "NetworkPolicy").at("/spec/ingress/0/ports");
    assert_eq!(
        for_clients,
        &json!([{ "port": "client" }, { "port": "kafka" }])
    );
    let notes = release.notes().expect("notes");
    assert!(
        notes.contains("rel-quorate.default.svc.cluster.local:9092"),
        "{notes}"
    );
}

#[test]
fn external_listener_advertises_the_node_port_of_the_pod() {
    let objects = example_release("kafka").objects();
    assert_eq!(
        settings(&objects)["kafka-addr"].as_str(),
        Some("0.0.0.0:9092,0.0.0.0:9094")
    );
    assert_eq!(
        settings(&objects)["kafka-auto-create"].as_str(),
        Some("false")
    );
    assert_eq!(
        advertised_addresses(&objects),
        format!("{INTERNAL},192.0.2.7:30941")
    );
    let service = find(&objects, "Service", "rel-quorate-1");
    assert_eq!(service.text("/spec/ports/1/targetPort"), "kafka-external");
    assert_eq!(service.number("/spec/ports/1/nodePort"), 30941);
    let for_clients = only(&objects, "NetworkPolicy").at("/spec/ingress/0/ports");
    assert_eq!(
        for_clients,
        &json!([{ "port": "client" }, { "port": "kafka" }, { "port": "kafka-external" }])
    );
    let larger = example_release("kafka").set(&["replicaCount=5"]);
    assert_eq!(
        node_pod_template(&larger),
        node_pod_template(&example_release("kafka")),
        "scaling restarts no node"
    );
}

#[test]
fn certificate_covers_the_advertised_load_balancers() {
    let objects = example_release("cert-manager")
        .set(&["kafka.enabled=true,kafka.external=true"])
        .objects();
    assert_eq!(
        advertised_addresses(&objects),
        format!("{INTERNAL},rel-quorate-1.queues.example.com:9094")
    );
    assert_eq!(
        find(&objects, "Service", "rel-quorate-1").number("/spec/ports/1/port"),
        9094
    );
    let names = only(&objects, "Certificate").list("/spec/dnsNames");
    assert!(
        names.contains(&json!("rel-quorate-8.queues.example.com")),
        "{names:?}"
    );
}

#[test]
fn kafka_settings_that_cannot_work_are_rejected() {
    for (value, words) in [
        ("external.type=", "set external.type"),
        ("external.host=0.0.0.0", "one host that they can connect to"),
        (
            "external.host=*.example.com",
            "one host that they can connect to",
        ),
        (
            "external.type=LoadBalancer,external.host=queues.example.com",
            "its own host name",
        ),
        ("kafka.nodePortBase=30400", "are both 30400"),
        ("kafka.nodePortBase=30945", "multipleOf"),
        (
            "tls.issuerRef.name=ca,auth.existingSecret=token",
            "has no IP addresses",
        ),
        ("config.kafka-addr=:9092", "'kafka-addr' not allowed"),
        ("config.kafka-partitions=1025", "maximum"),
    ] {
        let printed = example_release("kafka")
            .set(&[value])
            .text()
            .expect_err(value);
        assert!(printed.contains(words), "{value}: {printed}");
    }
}

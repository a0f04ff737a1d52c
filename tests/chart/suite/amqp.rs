//! Tests the chart's AMQP port and its policy file.

use chart::{Pod, Release, find, only};
use serde_json::{Value, json};

use crate::access::example_release;
use crate::nodes::{node_pod_template, settings};

#[test]
fn amqp_is_off_by_default() {
    for release in [Release::new("rel"), example_release("production")] {
        let text = release.text().expect("objects") + &release.notes().expect("notes");
        assert!(!text.contains("amqp"), "{text}");
    }
    let settings = settings(
        &example_release("amqp")
            .set(&["amqp.enabled=false"])
            .objects(),
    );
    assert!(
        !settings.contains_key("amqp-policy"),
        "a node without the port would reject it"
    );
}

#[test]
fn amqp_port_is_5672_without_tls_and_5671_with_tls() {
    for (name, login, port) in [
        ("amqp", "amqp://guest:guest", 5672),
        ("production", "amqps://USER:PASSWORD", 5671),
    ] {
        let only_amqp = [
            "amqp.enabled=true",
            "mqtt.enabled=false",
            "stomp.enabled=false",
        ];
        let release = example_release(name).set(&only_amqp);
        let objects = release.objects();
        assert_eq!(
            settings(&objects)["amqp-addr"].as_str(),
            Some(&*format!("0.0.0.0:{port}"))
        );
        let pod = Pod::of(only(&objects, "StatefulSet"), 0);
        assert_eq!(
            pod.container("/ports/3"),
            &json!({ "name": "amqp", "containerPort": port })
        );
        for service in ["rel-quorate", "rel-quorate-headless"] {
            let ports = find(&objects, "Service", service).list("/spec/ports");
            assert!(
                ports
                    .iter()
                    .any(|one| one["port"] == port && one["targetPort"] == "amqp"),
                "{ports:?}"
            );
        }
        let for_clients = only(&objects, "NetworkPolicy").at("/spec/ingress/0/ports");
        assert_eq!(
            for_clients,
            &json!([{ "port": "client" }, { "port": "amqp" }])
        );
        let notes = release.notes().expect("notes");
        let url = format!("{login}@rel-quorate.default.svc.cluster.local:{port}/");
        assert!(notes.contains(&url), "{notes}");
    }
}

#[test]
fn mqtt_and_stomp_have_their_usual_ports_without_and_with_tls() {
    for (name, ports) in [("amqp", [1883, 61613]), ("production", [8883, 61614])] {
        let release = example_release(name).set(&["mqtt.enabled=true", "stomp.enabled=true"]);
        let objects = release.objects();
        let allowed = only(&objects, "NetworkPolicy").list("/spec/ingress/0/ports");
        for (protocol, port) in ["mqtt", "stomp"].into_iter().zip(ports) {
            assert_eq!(
                settings(&objects)[&format!("{protocol}-addr")].as_str(),
                Some(&*format!("0.0.0.0:{port}"))
            );
            for service in ["rel-quorate", "rel-quorate-headless"] {
                let ports = find(&objects, "Service", service).list("/spec/ports");
                let serves = |one: &Value| one["port"] == port && one["targetPort"] == protocol;
                assert!(ports.iter().any(serves), "{ports:?}");
            }
            assert!(allowed.contains(&json!({ "port": protocol })));
        }
    }
}

#[test]
fn amqp_policies_are_mounted_and_changing_them_restarts_the_nodes() {
    let objects = example_release("amqp").objects();
    let files = Pod::of(only(&objects, "StatefulSet"), 0).files(&objects);
    let text = &files[settings(&objects)["amqp-policy"].as_str().expect("a path")];
    let file: Value = serde_json::from_str(text).expect("JSON");
    assert_eq!(
        file["policies"][0]["definition"]["max-length"].as_u64(),
        Some(1_000_000),
        "not 1e+06"
    );

    let changed = example_release("amqp").set(&["amqp.policies[0].priority=1"]);
    assert_ne!(
        node_pod_template(&changed),
        node_pod_template(&example_release("amqp"))
    );
    let both = example_release("amqp")
        .set(&["config.amqp-policy=/own.json"])
        .text()
        .expect_err("two files");
    assert!(both.contains("leave amqp.policies empty"), "{both}");
}

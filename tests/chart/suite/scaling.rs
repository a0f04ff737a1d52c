//! Tests clusters with more pods than voters: their size, their zones, and waiting for replica
//! moves.

use chart::{Object, Pod, Release, find, only};
use serde_json::{Value, json};

use crate::access::example_release;
use crate::lookup::try_upgrade;
use crate::nodes::{node_pod_template, settings};
use crate::object_rules;

fn release_with_three_voters(pods: u32) -> Release {
    Release::new("rel").set(&["votersMax=3", &format!("replicaCount={pods}")])
}

/// The settings in the file that this pod reads.
fn settings_of(objects: &[Object], index: u32) -> toml::Table {
    let pod = Pod::of(only(objects, "StatefulSet"), index);
    let path = pod.arguments()[2].replace("$(POD_NAME)", &pod.variables("")["POD_NAME"]);
    pod.files(objects)[&path].parse().expect("TOML")
}

/// An older image exits if its configuration file has a setting that it does not know.
#[test]
fn shard_settings_appear_in_the_node_config_only_when_set_in_helm_values() {
    let plain = Release::new("rel").text().expect("objects");
    for word in [
        "voters-max",
        "zone =",
        "QUORATE_ZONE",
        "replace-after",
        "shards-per-node",
        "catalogue",
    ] {
        assert!(!plain.contains(word), "{word}");
    }
    let config = "config.replicas=5,config.replace-after=1h,config.shards-per-node=2";
    let settings = settings(
        &release_with_three_voters(3)
            .set(&[config, "config.catalogue-max-age=0"])
            .objects(),
    );
    let keys = [
        "voters-max",
        "replicas",
        "replace-after",
        "shards-per-node",
        "catalogue-max-age",
    ];
    assert_eq!(
        keys.map(|key| settings[key].as_str()),
        ["3", "5", "1h", "2", "0"].map(Some)
    );
}

#[test]
fn scaling_up_adds_a_peer_service_per_pod_without_restarting_existing_pods() {
    let values = ["networkPolicy.enabled=true", "zones.byOrdinal={a,b,c}"];
    let three = release_with_three_voters(3).set(&values).objects();
    for pods in [4, 6, 12, 65] {
        let objects = release_with_three_voters(pods).set(&values).objects();
        let nodes = only(&objects, "StatefulSet");
        assert_eq!(nodes.number("/spec/replicas"), i64::from(pods));
        assert_eq!(
            nodes.at("/spec/template"),
            only(&three, "StatefulSet").at("/spec/template")
        );
        assert_eq!(
            only(&objects, "NetworkPolicy"),
            only(&three, "NetworkPolicy")
        );
        for pod in (0..pods).map(|index| format!("rel-quorate-{index}")) {
            let service = find(&objects, "Service", &format!("{pod}-peer"));
            assert_eq!(
                service.texts("/spec/selector")["statefulset.kubernetes.io/pod-name"],
                pod
            );
        }
        assert!(settings_of(&objects, pods - 1).contains_key("zone"));
    }
    let longest = format!("fullnameOverride={}", "a".repeat(46));
    assert_eq!(
        object_rules::find_violations(&release_with_three_voters(101).set(&[&longest]).objects()),
        Vec::<String>::new()
    );
}

#[test]
fn pod_names_are_added_to_the_certificate_in_blocks_of_64() {
    let names = |values: &str| {
        only(
            &example_release("cert-manager").set(&[values]).objects(),
            "Certificate",
        )
        .list("/spec/uris")
        .to_vec()
    };
    let first = |pods: u32| -> Vec<Value> {
        (0..pods)
            .map(|pod| format!("quorate://default.rel-quorate/node/rel-quorate-{pod}").into())
            .collect()
    };
    assert_eq!(
        names("replicaCount=3"),
        first(9),
        "existing certificates are not issued again"
    );
    assert_eq!(names("votersMax=3,replicaCount=3"), first(64));
    assert_eq!(names("votersMax=3,replicaCount=64"), first(64));
    assert_eq!(names("votersMax=3,replicaCount=65"), first(128));
}

#[test]
fn tenth_pod_advertises_the_node_port_of_its_own_service() {
    let objects = release_with_three_voters(10)
        .set(&["external.type=NodePort"])
        .objects();
    let port = find(&objects, "Service", "rel-quorate-9").number("/spec/ports/0/nodePort");
    let variables = Pod::of(only(&objects, "StatefulSet"), 9).variables("10.0.0.2");
    assert_eq!(
        variables["QUORATE_ADVERTISE_CLIENT_ADDR"],
        format!("10.0.0.2:{port}")
    );
}

#[test]
fn zones_are_assigned_round_robin_by_pod_ordinal() {
    let release = release_with_three_voters(12).set(&["zones.byOrdinal={a,b,c}"]);
    let objects = release.objects();
    let common = settings(&release_with_three_voters(12).objects());
    for (pod, zone) in [(0, "a"), (1, "b"), (2, "c"), (3, "a"), (11, "c")] {
        let mut own = settings_of(&objects, pod);
        assert_eq!(own.remove("zone"), Some(zone.into()));
        assert_eq!(own, common);
    }
    let changed = release_with_three_voters(12).set(&["zones.byOrdinal={a,c,b}"]);
    assert_ne!(
        node_pod_template(&changed),
        node_pod_template(&release),
        "nodes read their zone when they start"
    );
}

#[test]
fn the_zone_can_come_from_a_pod_label() {
    let template = Object(node_pod_template(&example_release("elastic")));
    let variables = template.list("/spec/containers/0/env");
    let zone = variables
        .iter()
        .find(|variable| variable["name"] == "QUORATE_ZONE")
        .expect("a zone");
    assert_eq!(
        zone["valueFrom"]["fieldRef"]["fieldPath"],
        "metadata.labels['topology.kubernetes.io/zone']"
    );
}

#[test]
fn scale_down_hook_deadline_allows_an_hour_for_replica_moves() {
    let objects = example_release("elastic")
        .upgrade()
        .set(&["scaleDown.hook=always"])
        .objects();
    assert_eq!(
        only(&objects, "Job").number("/spec/activeDeadlineSeconds"),
        3600
    );
}

/// On a scale-up, the new pods start before the old pods restart with the new settings. The new
/// pods also join in any order.
#[test]
fn scale_up_is_rejected_if_a_pod_beyond_the_voter_limit_could_become_a_voter() {
    let upgrade = |from: &str, to: &str| {
        let objects = Release::new("rel").set(&[from]).objects();
        let spec = only(&objects, "StatefulSet").at("/spec");
        try_upgrade(&Release::new("rel").set(&[to]), "rel-quorate", spec).map(drop)
    };
    let printed = upgrade("replicaCount=3", "votersMax=3,replicaCount=6")
        .expect_err("the leader has no limit");
    assert!(
        printed.contains("first upgrade with votersMax=3 and replicaCount=3"),
        "{printed}"
    );
    let printed =
        upgrade("votersMax=5", "votersMax=5,replicaCount=8").expect_err("five pods for two places");
    assert!(
        printed.contains("first upgrade with votersMax=5 and replicaCount=5"),
        "{printed}"
    );
    for (from, to) in [
        ("replicaCount=7", "votersMax=5,replicaCount=7"),
        ("replicaCount=3", "votersMax=5,replicaCount=5"),
        ("votersMax=3", "votersMax=3,replicaCount=6"),
        ("votersMax=3,replicaCount=6", "votersMax=3,replicaCount=4"),
    ] {
        assert_eq!(upgrade(from, to), Ok(()), "from {from} to {to}");
    }
    try_upgrade(
        &release_with_three_voters(6),
        "rel-quorate",
        &json!({ "replicas": 0 }),
    )
    .expect("a stopped cluster starts");
}

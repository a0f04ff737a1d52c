//! Tests the pods of `helm test` and of the scale-down job.

use chart::{Object, Release, only};
use serde_json::json;

/// The pod template of the nodes, and the pods of the hooks.
fn render_pods(values: &[&str]) -> (Object, [Object; 2]) {
    let objects = Release::new("rel")
        .upgrade()
        .set(&["scaleDown.hook=always"])
        .set(values)
        .objects();
    let pod = |kind| only(&objects, kind).pod().expect("a pod");
    (pod("StatefulSet"), [pod("Pod"), pod("Job")])
}

#[test]
fn helm_hook_pods_have_their_own_resource_requests_and_limits() {
    let (_, hooks) = render_pods(&[
        "resources.requests.cpu=4",
        "hooks.resources.limits.memory=1Gi",
    ]);
    let wanted = json!({
        "requests": { "cpu": "50m", "memory": "64Mi" },
        "limits": { "cpu": "500m", "memory": "1Gi" },
    });
    for hook in hooks {
        assert_eq!(hook.at("/spec/containers/0/resources"), &wanted);
    }
}

#[test]
fn helm_hook_pods_inherit_scheduling_constraints_except_anti_affinity() {
    let (node, hooks) = render_pods(&[
        "nodeSelector.pool=queues",
        "tolerations[0].key=queues",
        "priorityClassName=important",
        "affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=1",
        "affinity.podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=1",
        "spread=hard",
    ]);
    for hook in hooks {
        for part in [
            "nodeSelector",
            "tolerations",
            "priorityClassName",
            "affinity/nodeAffinity",
        ] {
            let part = format!("/spec/{part}");
            assert!(!hook.at(&part).is_null(), "{part}");
            assert_eq!(hook.at(&part), node.at(&part), "{part}");
        }
        assert!(hook.at("/spec/affinity/podAntiAffinity").is_null());
    }
}

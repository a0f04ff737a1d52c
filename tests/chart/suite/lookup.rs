//! Tests the chart's use of Helm's `lookup` against a fake Kubernetes API server.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use chart::{Object, Release};
use serde_json::{Value, json};

/// The API groups, with their versions and the kinds that the chart uses.
const APIS: [(&str, &str, &[&str]); 4] = [
    ("", "v1", &["ConfigMap", "Pod", "Service", "ServiceAccount"]),
    ("apps", "apps/v1", &["StatefulSet"]),
    ("batch", "batch/v1", &["Job"]),
    ("policy", "policy/v1", &["PodDisruptionBudget"]),
];

/// The discovery response that lists these kinds.
fn kinds_discovery_response(version: &str, kinds: &[&str]) -> Value {
    let resource = |kind: &&str| {
        let name = format!("{}s", kind.to_lowercase());
        json!({ "name": name, "kind": kind, "namespaced": true, "verbs": ["get"] })
    };
    let resources: Vec<Value> = kinds.iter().map(resource).collect();
    json!({ "kind": "APIResourceList", "groupVersion": version, "resources": resources })
}

fn groups_discovery_response() -> Value {
    let groups = APIS[1..].iter().map(|(name, version, _)| {
        json!({ "name": name, "versions": [{ "groupVersion": version, "version": "v1" }] })
    });
    json!({ "kind": "APIGroupList", "groups": groups.collect::<Vec<_>>() })
}

/// Answers a request like a Kubernetes API server whose stateful set `set` has this `spec`.
fn answer_api_request(mut stream: TcpStream, set: &str, spec: &Value) -> io::Result<()> {
    let mut request = String::new();
    let mut lines = BufReader::new(&stream);
    while lines.read_line(&mut request)? > 2 {}
    let path = request.split([' ', '?']).nth(1).unwrap_or_default();
    let listed = APIS.iter().find(|(group, version, _)| {
        let root = if group.is_empty() { "/api/" } else { "/apis/" };
        path.strip_prefix(root) == Some(version)
    });
    let (status, body) = match (path, listed) {
        (_, Some((_, version, names))) => (200, kinds_discovery_response(version, names)),
        ("/version", _) => (
            200,
            json!({ "major": "1", "minor": "34", "gitVersion": "v1.34.0" }),
        ),
        ("/api", _) => (200, json!({ "kind": "APIVersions", "versions": ["v1"] })),
        ("/apis", _) => (200, groups_discovery_response()),
        (path, _)
            if path.strip_prefix("/apis/apps/v1/namespaces/default/statefulsets/") == Some(set) =>
        {
            (
                200,
                json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "spec": spec }),
            )
        }
        _ => (
            404,
            json!({ "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404 }),
        ),
    };
    let body = body.to_string();
    let head = "content-type: application/json\r\nconnection: close";
    write!(
        stream,
        "HTTP/1.1 {status} .\r\n{head}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// The objects that an upgrade renders if the stateful set `set` exists with `replicas` pods.
pub fn upgrade(release: &Release, set: &str, replicas: u32) -> Vec<Object> {
    try_upgrade(release, set, &json!({ "replicas": replicas })).expect("objects")
}

/// Like [`upgrade`], for a stateful set with this `spec`. Returns Helm's error if it fails.
pub fn try_upgrade(release: &Release, set: &str, spec: &Value) -> Result<Vec<Object>, String> {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let is_done = AtomicBool::new(false);
    let text = thread::scope(|scope| {
        scope.spawn(|| {
            for stream in listener
                .incoming()
                .take_while(|_| !is_done.load(Ordering::SeqCst))
            {
                // Ignore errors on a connection, because Helm opens more than it uses.
                scope.spawn(move || {
                    stream
                        .and_then(|stream| answer_api_request(stream, set, spec))
                        .ok()
                });
            }
        });
        let text = release.clone().upgrade().asking(address).text();
        is_done.store(true, Ordering::SeqCst);
        drop(TcpStream::connect(address).expect("the stand-in"));
        text
    });
    Object::read_all(&text?)
}

#[test]
fn member_removal_hook_is_rendered_only_when_an_upgrade_lowers_the_replica_count() {
    let jobs = |replicas| {
        let objects = upgrade(&Release::new("rel"), "rel-quorate", replicas);
        objects
            .iter()
            .filter(|object| object.kind() == "Job")
            .count()
    };
    assert_eq!([3, 5, 1].map(jobs), [0, 1, 0]);
}

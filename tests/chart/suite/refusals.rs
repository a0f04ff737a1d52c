//! Tests that invalid chart values are rejected with a helpful message.

use chart::Release;

/// Invalid values in the syntax of `helm --set`, each with words that Helm's error must contain.
const INVALID_VALUES: [(&str, &[&str]); 59] = [
    ("replicas=5", &["replicas", "not allowed"]),
    ("replicaCount=2", &["replicaCount is 2", "1, 3, 5, 7, 9"]),
    ("replicaCount=6", &["replicaCount is 6", "votersMax=3"]),
    ("replicaCount=11", &["replicaCount is 11", "votersMax=3"]),
    (
        "replicaCount=three",
        &["/replicaCount", "got string, want integer"],
    ),
    ("votersMax=3,replicaCount=0", &["/replicaCount", "minimum"]),
    (
        "votersMax=3,replicaCount=2",
        &["replicaCount is 2", "any number from 3"],
    ),
    ("votersMax=4", &["/votersMax", "0, 3, 5"]),
    (
        "votersMax=3,replicaCount=5,bootstrap.expect=5",
        &["votersMax is 3", "set bootstrap.expect=3"],
    ),
    (
        "votersMax=5,replicaCount=6",
        &["whichever pods join first", "set bootstrap.expect=5"],
    ),
    (
        "votersMax=3,replicaCount=11,external.type=NodePort",
        &["at most 10 pods", "service.type=NodePort"],
    ),
    (
        "zones.podLabel=zone,zones.byOrdinal={a,b,c}",
        &["are both set"],
    ),
    ("zones.podLabel=a b", &["/zones/podLabel"]),
    ("zones.byOrdinal={a b}", &["/zones/byOrdinal/0"]),
    ("config.replicas=4", &["/config/replicas", "3, 5"]),
    (
        "config.voters-max=3",
        &["/config", "'voters-max' not allowed"],
    ),
    (
        "scaleDown.deadlineSeconds=0",
        &["/scaleDown/deadlineSeconds", "minimum"],
    ),
    (
        "replicaCount=1",
        &["bootstrap.expect is 3", "set bootstrap.expect=1"],
    ),
    (
        "bootstrap.expect=5",
        &["replicaCount is 3", "set bootstrap.expect=3"],
    ),
    (
        "bootstrap.expect=1",
        &["would form another cluster", "Set bootstrap.expect=3"],
    ),
    ("bootstrap.expect=0", &["/bootstrap/expect", "1, 3, 5"]),
    ("image.tag=latest", &["/image/tag"]),
    ("image.tag=a b", &["/image/tag"]),
    (
        "image.digest=sha256:12",
        &["/image/digest", "sha256:[0-9a-f]{64}"],
    ),
    ("image.repository=", &["/image/repository"]),
    (
        "image.pullPolicy=Sometimes",
        &["/image/pullPolicy", "'IfNotPresent'"],
    ),
    (
        "imagePullSecrets[0]=regcred",
        &["/imagePullSecrets/0", "got string, want object"],
    ),
    (
        "config.log-byte-max=1GiB",
        &["/config", "'log-byte-max' not allowed"],
    ),
    (
        "config.log-bytes-max=1.5GiB",
        &["/config/log-bytes-max", "KiB|MiB|GiB"],
    ),
    (
        "config.heartbeat=100",
        &["/config/heartbeat", "got number, want string"],
    ),
    (
        "config.client-connections-max=-1",
        &["/config/client-connections-max", "minimum"],
    ),
    (
        "config.data-dir=/data",
        &["/config", "'data-dir' not allowed"],
    ),
    (
        "config.amqp-addr=:5672",
        &["/config", "'amqp-addr' not allowed"],
    ),
    (
        "config.amqp-connections-max=0",
        &["/config/amqp-connections-max", "minimum"],
    ),
    (
        "config.amqp-policy=/policy.json",
        &["set amqp.enabled=true"],
    ),
    (
        "amqp.policies[0].pattern=a",
        &["/amqp/policies/0", "definition"],
    ),
    (
        "insecure=false",
        &["tls.existingSecret or tls.issuerRef.name", "insecure=true"],
    ),
    ("insecure=no", &["/insecure", "got string, want boolean"]),
    (
        "tls.existingSecret=certs",
        &[
            "not authenticated",
            "auth.existingSecret",
            "tls.clientCaSecret",
        ],
    ),
    (
        "tls.existingSecret=a,tls.issuerRef.name=b",
        &["are both set"],
    ),
    (
        "tls.clientCaSecret=a",
        &["requires TLS", "tls.existingSecret"],
    ),
    ("tls.enabled=true", &["/tls", "'enabled' not allowed"]),
    (
        "tls.issuerRef.kind=ClusterIssuer",
        &["/tls/issuerRef", "name"],
    ),
    ("auth.existingSecret=My_Secret", &["/auth/existingSecret"]),
    ("auth.token=secret", &["/auth", "'token' not allowed"]),
    (
        "persistence.enabled=false",
        &["lose acknowledged messages", "replicaCount=1"],
    ),
    ("persistence.size=10GB", &["/persistence/size", "Mi|Gi|Ti"]),
    (
        "persistence.whenScaled=Keep",
        &["/persistence/whenScaled", "'Retain', 'Delete'"],
    ),
    (
        "resources.memory=1Gi",
        &["/resources", "'memory' not allowed"],
    ),
    (
        "external.type=LoadBalancer",
        &["needs external.host", "$(POD_NAME)"],
    ),
    ("external.type=ClusterIP", &["/external/type", "'NodePort'"]),
    (
        "external.nodePortBase=30405",
        &["/external/nodePortBase", "multipleOf"],
    ),
    ("external.host=a.example:7400", &["/external/host"]),
    ("listen=10.0.0.1", &["/listen", "'0.0.0.0'"]),
    (
        "terminationGracePeriodSeconds=5",
        &["/terminationGracePeriodSeconds", "minimum"],
    ),
    ("scaleDown.hook=true", &["/scaleDown/hook", "'auto'"]),
    ("spread=strict", &["/spread", "'soft', 'hard', 'none'"]),
    (
        "podLabels.tier=1",
        &["/podLabels/tier", "got number, want string"],
    ),
    (
        "podTemplateOverrides.containers=x",
        &["/podTemplateOverrides", "'containers' not allowed"],
    ),
];

#[test]
fn invalid_values_are_rejected_with_a_helpful_message() {
    let mut silent = Vec::new();
    for (value, words) in INVALID_VALUES {
        match Release::new("rel").set(&[value]).text() {
            Ok(_) => silent.push(format!("{value} is accepted")),
            Err(printed) if !words.iter().all(|word| printed.contains(word)) => {
                silent.push(format!("{value}: {words:?} are not all in: {printed}"));
            }
            Err(_) => {}
        }
    }
    assert!(silent.is_empty(), "{}", silent.join("\n"));
}

#[test]
fn upgrade_may_set_the_replica_count_below_the_initial_cluster_size() {
    Release::new("rel")
        .set(&["replicaCount=1"])
        .upgrade()
        .text()
        .expect("the cluster is there already");
}

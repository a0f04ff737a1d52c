//! Tests that requests reach a namespace's shard through any node.

use quorate_client::{Client, Reason};
use quorate_proto::v1::kv_client::KvClient;
use quorate_proto::{REDIRECT_HEADER, SHARD_HEADER, v1};
use serde_json::json;
use tonic_types::StatusExt as _;

use super::{create_in_data_shard, has_replica, pin_shard, run, shards, start, with_shard_on};
use crate::harness::curl::Curl;
use crate::harness::{Cluster, Command, poll_until, runtime, s};

#[test]
fn http_and_grpc_requests_work_through_a_node_without_a_replica_of_the_shard() {
    let cluster = start(1, &[]);
    let shard = create_in_data_shard(&cluster, "shop");
    pin_shard(&cluster, shard, [1, 2, 3]);
    poll_until("n1 deletes its replica", s(30), || {
        (!has_replica(&cluster, 0, shard)).then_some(())
    });
    run(&cluster, "queue create q").ok();
    // n1 has no replica of the data shard, and n4 none of shard 0.
    for (index, namespace) in [(0, "shop"), (3, "default")] {
        let node = &cluster.nodes()[index];
        let http = Curl::new(&node.http_addr);
        http.ok(
            &format!("POST /v1/queues/q/messages?namespace={namespace}"),
            "by-http",
        );
        let cli = |line: &str| {
            let args: Vec<_> = line.split(' ').chain(["--namespace", namespace]).collect();
            Command::new(&format!("http://{}", node.client_addr), &args)
                .run()
                .ok()
                .stdout
        };
        cli("publish q by-grpc");
        assert_eq!(cli("receive q --count 2 --body"), "by-http\nby-grpc\n");
        let listed = http.get("/v1/namespaces")["namespaces"].clone();
        assert_eq!(
            [
                &listed[1]["name"],
                &listed[1]["shard"],
                &listed[1]["queues"]
            ],
            [&json!("shop"), &json!(shard), &json!(1)]
        );
        assert_eq!(http.get("/api/queues/shop/q")["messages"], 0);
        http.call("GET /api/queues", "")
            .fails(400, "several shards");
        assert_eq!(http.get("/v1/shards")["nodes"][3]["data_node"], true);
    }
    let audit = run(&cluster, "audit -o json").ok().lines();
    let created: Vec<_> = audit
        .iter()
        .filter(|act| act["act"] == "create-queue")
        .map(|act| act["shard"].clone())
        .collect();
    assert_eq!(
        created,
        [json!(shard), json!(0)],
        "each shard records its own, and they are merged by time"
    );
}

#[test]
fn plain_grpc_client_must_send_the_correct_shard_header() {
    let cluster = start(1, &[]);
    let shard = create_in_data_shard(&cluster, "shop");
    pin_shard(&cluster, shard, [1, 2, 3]);
    runtime().block_on(async {
        let mut kv = KvClient::connect(format!("http://{}", cluster.nodes()[0].client_addr))
            .await
            .expect("a connection");
        let mut get = async |namespace: &str, header: Option<&str>| {
            let keys = vec!["k".into()];
            let mut request = tonic::Request::new(v1::GetKvRequest {
                namespace: namespace.into(),
                keys,
            });
            header.map(|id| {
                request
                    .metadata_mut()
                    .insert(SHARD_HEADER, id.parse().expect("a header"))
            });
            let info = kv
                .get(request)
                .await
                .err()
                .map(|status| status.get_details_error_info().expect("details"));
            info.map(|info| format!("{} {}", info.reason, info.metadata["shard"]))
        };
        assert_eq!(get("shop", Some("1")).await, None);
        assert_eq!(get("default", None).await, None);
        assert_eq!(get("shop", None).await.as_deref(), Some("CLIENT_TOO_OLD 1"));
        assert_eq!(
            get("default", Some("1")).await.as_deref(),
            Some("WRONG_SHARD 0")
        );
        for wrong in ["0", "7", "one"] {
            assert_eq!(
                get("shop", Some(wrong)).await.as_deref(),
                Some("WRONG_SHARD 1")
            );
        }
    });
}

#[test]
fn namespace_recreated_in_another_shard_does_not_reuse_message_positions() {
    let cluster = Cluster::start(1, &[]);
    let client: Client = cluster.client(s(30)).in_namespace("shop");
    let publish = || {
        run(&cluster, "publish q x --namespace shop -o json")
            .ok()
            .json()["last_position"]
            .as_u64()
    };
    let shard = create_in_data_shard(&cluster, "shop");
    let rt = runtime();
    let first = publish();
    assert_eq!(
        rt.block_on(client.queues().list())
            .expect("the queues")
            .len(),
        1
    );
    run(&cluster, "namespace create shop").fails(1, &["NAMESPACE_EXISTS"]);
    run(&cluster, "namespace delete shop").fails(1, &["NAMESPACE_IN_USE"]);
    run(&cluster, "namespace update shop --max-queues 1").ok();
    run(&cluster, "queue create other --namespace shop").fails(1, &["QUOTA_REACHED"]);
    run(&cluster, "queue delete q --namespace shop --yes").ok();
    run(&cluster, "namespace delete shop").ok();
    let gone = rt
        .block_on(client.queues().list())
        .expect_err("it was deleted");
    assert_eq!(gone.reason(), Some(&Reason::UnknownNamespace));
    run(&cluster, "namespace create shop").ok();
    run(&cluster, "queue create q --namespace shop").ok();
    assert!(publish() > first);
    assert_eq!(
        rt.block_on(client.namespaces().locate("shop"))
            .expect("an answer"),
        [0]
    );
    assert_eq!(
        create_in_data_shard(&cluster, "bank"),
        shard,
        "an empty shard is used again"
    );
}

#[test]
fn new_namespaces_share_existing_shards_once_the_shard_limit_is_reached() {
    let cluster = Cluster::start(1, &["--shards-per-node", "2"]);
    run(&cluster, "namespace create default --partitions 1").fails(1, &["NAMESPACE_EXISTS"]);
    run(&cluster, "namespace create a/b --partitions 1").fails(1, &["INVALID"]);
    assert_eq!(shards(&cluster).len(), 1);
    let first = run(&cluster, "namespace create a --partitions 1").ok();
    assert!(
        first.stderr.contains("no point-in-time recovery"),
        "{}",
        first.stderr
    );
    assert_eq!(
        ["b", "c", "d"].map(|name| create_in_data_shard(&cluster, name)),
        [2, 1, 2]
    );
    let file = cluster.file("all.yaml", run(&cluster, "export").ok().stdout);
    let other = Cluster::start(1, &[]);
    run(&other, &format!("import {file}")).ok();
    assert_eq!(
        run(&other, "namespace show b -o json").ok().json()["shard"],
        2,
        "definitions keep the placement"
    );
    run(&cluster, "shard move 0 --from n1 --to n1").fails(1, &["UNKNOWN_SHARD"]);
    run(&cluster, "shard move 1 --from n1 --to n9").fails(1, &["UNKNOWN_MEMBER"]);
    run(&cluster, "shard move 1 --from n1 --to n1").fails(1, &["already has a replica"]);
    run(&cluster, "cluster transfer-leader --shard 9").fails(1, &["UNKNOWN_SHARD"]);
    run(&cluster, "cluster remove n1").fails(1, &["last voting member"]);
}

#[test]
fn node_that_receives_a_replica_keeps_forwarding_requests() {
    let cluster = with_shard_on(1, [0, 1, 2]);
    run(&cluster, "queue create orders --namespace shop").ok();
    // The new replica learns the leader's address only after it has replicated these messages.
    let lines = cluster.file("lines", format!("{}\n", "x".repeat(100)).repeat(20_000));
    run(
        &cluster,
        &format!("publish orders --namespace shop --file {lines}"),
    )
    .ok();
    let follower = if shards(&cluster)[1]["leader"] == "n1" {
        "n2"
    } else {
        "n1"
    };
    let http = Curl::new(&cluster.nodes()[3].http_addr);
    std::thread::scope(|scope| {
        let moving =
            scope.spawn(|| run(&cluster, &format!("shard move 1 --from {follower} --to n4")).ok());
        runtime().block_on(async {
            let address = format!("http://{}", cluster.nodes()[3].client_addr);
            let mut kv = KvClient::connect(address).await.expect("a connection");
            while !moving.is_finished() {
                http.get("/v1/queues/orders?namespace=shop");
                let mut request = tonic::Request::new(v1::GetKvRequest {
                    namespace: "shop".into(),
                    keys: vec!["k".into()],
                });
                request.metadata_mut().insert(SHARD_HEADER, 1.into());
                request
                    .metadata_mut()
                    .insert(REDIRECT_HEADER, "true".parse().expect("a header"));
                if let Err(status) = kv.get(request).await {
                    assert_eq!(
                        status.get_details_error_info().expect("details").reason,
                        "NOT_LEADER"
                    );
                }
            }
        });
    });
}

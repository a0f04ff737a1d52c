//! Tests the streaming commit RPC, as a client in another language uses it.

use quorate_proto::v1;
use quorate_proto::v1::commit_result::Result as Outcome;
use quorate_proto::v1::transactions_client::TransactionsClient;
use tonic::Code;

use crate::harness::{Cluster, runtime};

fn create_key_request(namespace: &str, key: &str) -> v1::TransactRequest {
    let absent = v1::require::Condition::Version(v1::RequireVersion {
        key: key.into(),
        version: 0,
    });
    let require = v1::Require {
        condition: Some(absent),
    };
    let put = v1::Put {
        key: key.into(),
        ..Default::default()
    };
    v1::TransactRequest {
        namespace: namespace.into(),
        require: vec![require],
        put: vec![put],
        ..Default::default()
    }
}

#[test]
fn each_streamed_transaction_gets_its_own_result_through_a_follower() {
    let cluster = Cluster::start(3, &[]);
    let follower = format!(
        "http://{}",
        cluster.nodes()[(cluster.leader() + 1) % 3].client_addr
    );
    runtime().block_on(async {
        let mut grpc = TransactionsClient::connect(follower)
            .await
            .expect("it listens");
        let first = vec![
            create_key_request("", "a"),
            create_key_request("", "a"),
            create_key_request("gone", "b"),
            create_key_request("", ""),
            create_key_request("", "b"),
        ];
        let requests = [
            first,
            vec![create_key_request("", "c")],
            vec![create_key_request("", "d"); 129],
        ];
        let requests =
            tokio_stream::iter(requests.map(|transactions| v1::CommitRequest { transactions }));
        let mut responses = grpc
            .commit(requests)
            .await
            .expect("it is opened")
            .into_inner();
        let mut reasons = async || {
            let results = responses.message().await?.expect("a response").results;
            let reason = |one: v1::CommitResult| match one.result.expect("a result") {
                Outcome::Committed(_) => "ok".to_owned(),
                Outcome::Refused(refusal) => refusal.reason,
            };
            Ok::<Vec<_>, tonic::Status>(results.into_iter().map(reason).collect())
        };
        let expected = [
            "ok",
            "PRECONDITION_FAILED",
            "UNKNOWN_NAMESPACE",
            "INVALID",
            "ok",
        ];
        assert_eq!(reasons().await.expect("answered"), expected);
        assert_eq!(reasons().await.expect("answered"), ["ok"]);
        let refused = reasons().await.expect_err("too many");
        assert!(
            refused.code() == Code::InvalidArgument && refused.message().contains("128"),
            "{refused:?}"
        );
    });
    let keys = cluster.quorate(&["kv", "list", "-o", "json"]).ok().stdout;
    assert!(
        keys.contains(r#""key":"c""#) && !keys.contains(r#""key":"d""#),
        "{keys}"
    );
}

#[test]
fn transaction_benchmark_verifies_its_results_and_deletes_its_keys() {
    let cluster = Cluster::start(1, &[]);
    let line = "bench transact --seconds 1 --warmup 0 --producers 2 --consumers 2 --keys 50 --depth 8 --kv-keys";
    let args = |keys| line.split(' ').chain([keys]).collect::<Vec<_>>();
    assert_eq!(cluster.json(&args("300"))["verified"], true);
    assert!(
        !cluster
            .quorate(&["kv", "list"])
            .ok()
            .stdout
            .contains("bench-")
    );
    cluster.quorate(&args("15")).fails(2, &["too few"]);
}

//! Tests compatibility with data and clients from commit `1b0962f`, which stored the log in LMDB.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use quorate_node::clock::Clock;
use quorate_node::{Components, Config, Node};
use quorate_proto::v1::receive_request::Request;
use quorate_proto::v1::receive_response::Response;
use quorate_proto::v1::{self, consumer_client::ConsumerClient, state_client::StateClient};

use crate::harness::{Cluster, root, runtime};

/// Unpacks into `old/` three data directories written by release `1b0962f`. `how` says how that
/// cluster ended: `stopped`, `killed`, or `refused` (killed after a command that exceeds today's
/// limits).
pub fn unpack_old_cluster(how: &str, dir: &Path) -> PathBuf {
    let archive = root().join(format!("tests/blackbox/golden/lmdb-{how}.tar.gz"));
    assert!(
        Command::new("tar")
            .arg("-xzf")
            .arg(archive)
            .current_dir(dir)
            .status()
            .is_ok_and(|it| it.success())
    );
    dir.join("old")
}

fn convert(cluster: &Cluster, nodes: &[&str], flags: &[&str]) -> crate::harness::Output {
    let from: Vec<String> = nodes
        .iter()
        .map(|node| cluster.path(&format!("old/{node}")))
        .collect();
    let to = cluster.path("n1");
    let from: Vec<&str> = from.iter().map(String::as_str).collect();
    cluster.quorate(&[&["cluster", "convert", "--data-dir", &to], &from[..], flags].concat())
}

/// A clock fixed at just after the time when the fixtures were written. With the real clock, the
/// leases and delays in the fixtures would already have ended.
struct FixtureClock;

impl Clock for FixtureClock {
    fn now_ms(&self) -> u64 {
        1_798_460_460_000
    }
}

async fn start_with_fixture_clock(node: &crate::harness::Node) -> Node {
    let config = Config {
        client_addr: node.client_addr.clone(),
        peer_addr: node.peer_addr.clone(),
        http_addr: node.http_addr.clone(),
        disk_reserve_bytes: 16 << 20,
        ..Config::new(&node.name, &node.data_dir)
    };
    let parts = Components {
        clock: Arc::new(FixtureClock),
        ..Components::system()
    };
    Node::start(config, parts)
        .await
        .expect("the converted directory")
}

#[test]
fn converting_legacy_data_preserves_message_states() {
    for how in ["stopped", "killed"] {
        let mut cluster = Cluster::prepare(1, &[]);
        let old = unpack_old_cluster(how, cluster.dir());
        let listing = || {
            Command::new("ls")
                .args(["-lR", "--full-time"])
                .arg(&old)
                .output()
                .expect("ls")
                .stdout
        };
        let before = listing();
        convert(&cluster, &["n1", "n2", "n3"], &[]).ok();
        assert_eq!(listing(), before);
        let runtime = runtime();
        let node = runtime.block_on(start_with_fixture_clock(cluster.node(0)));
        let run = |line: &str| cluster.quorate(&line.split(' ').collect::<Vec<_>>()).ok();
        let states = run("peek q -o json").lines();
        let states: Vec<_> = states
            .iter()
            .map(|one| [&one["body"], &one["state"]].map(|it| it.as_str().unwrap_or_default()))
            .collect();
        let expected = [
            ["failed", "parked"],
            ["held", "leased"],
            ["later", "delayed"],
            ["last", "ready"],
        ];
        assert_eq!(states, expected, "{how}");
        assert_eq!(run("state get k").stdout.trim_end(), "kept");
        assert_eq!(
            run("publish q again --id one -o json").json()["duplicates"],
            1
        );
        assert_eq!(
            run("queue create q --max-attempts 1 --lease 12h -o json").json()["created"],
            false
        );
        run("cluster scrub");
        runtime.block_on(node.shutdown());
    }
}

#[test]
fn converting_legacy_data_is_refused_if_it_could_lose_writes() {
    let mut cluster = Cluster::prepare(3, &["--rejoin"]);
    let old = unpack_old_cluster("refused", cluster.dir());
    convert(&cluster, &["n1", "n1"], &[]).fails(1, &["1 of the 3 voters", "--allow-minority"]);
    convert(&cluster, &["n1", "n2"], &[])
        .fails(1, &["not stopped cleanly", "start the old release once"]);
    std::fs::remove_dir_all(cluster.path("n1")).expect("what the conversion left");
    std::fs::rename(old.join("n1"), cluster.path("n1")).expect("the directory");
    assert!(
        cluster
            .node(0)
            .start_expecting_exit()
            .stderr
            .contains("quorate cluster convert")
    );
    assert!(
        cluster.dir().join("n1/log/data.mdb").exists(),
        "nothing is set aside"
    );
}

#[test]
fn requests_in_the_style_of_legacy_clients_still_work() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["kv", "put", "k", "v"]).ok();
    cluster.quorate(&["queue", "create", "q"]).ok();
    cluster
        .command(&["publish", "q", "--file", "-"])
        .stdin("m\n".repeat(4096).as_bytes())
        .run()
        .ok();
    runtime().block_on(async {
        let mut state = StateClient::connect(cluster.endpoints())
            .await
            .expect("a connection");
        let found = state
            .get(v1::GetKvRequest {
                keys: vec!["k".into()],
                ..Default::default()
            })
            .await;
        assert_eq!(found.expect("the key").into_inner().entries[0].value, "v");

        let mut consumer = ConsumerClient::connect(cluster.endpoints())
            .await
            .expect("a connection");
        let (requests, stream) = futures::channel::mpsc::unbounded();
        let send = |request| {
            requests
                .unbounded_send(v1::ReceiveRequest {
                    request: Some(request),
                })
                .expect("open")
        };
        let session = vec![1; 16].into();
        send(Request::Attach(v1::Attach {
            queue: "q".into(),
            session,
            credit: 4096,
            ..Default::default()
        }));
        let mut responses = consumer
            .receive(stream)
            .await
            .expect("a stream")
            .into_inner();
        let mut ranges = Vec::new();
        loop {
            match responses
                .message()
                .await
                .expect("no error")
                .and_then(|one| one.response)
            {
                Some(Response::Deliveries(batch)) => {
                    ranges.extend(batch.deliveries.iter().map(|one| v1::SettleRange {
                        first_position: one.position,
                        first_token: one.token,
                        count: 1,
                        outcome: v1::Outcome::Ack.into(),
                        ..Default::default()
                    }))
                }
                Some(Response::Settled(settled)) => break assert_eq!(settled.refused, []),
                other => assert!(other.is_some()),
            }
            if ranges.len() == 4096 {
                send(Request::Settle(v1::Settle {
                    id: 1,
                    ranges: std::mem::take(&mut ranges),
                    ..Default::default()
                }));
            }
        }
    });
    assert_eq!(cluster.stat("q", "length"), 0);
}

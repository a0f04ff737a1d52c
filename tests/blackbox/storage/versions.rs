//! Tests that a node exits with an error on formats that it cannot read. A fake leader poses as a
//! newer release. `upgrades.rs` and the simulator cover mixed-version clusters.

use std::sync::Arc;

use bytes::Bytes;
use quorate_machine::FORMAT_VERSION as OWN;
use quorate_machine::command::{Batch, Op, RaiseVersion, Tick};
use quorate_proto::peer::v1 as wire;
use quorate_proto::peer::v1::peer_client::PeerClient;
use quorate_raft::peers;
use quorate_raft::transport::{Tcp, Transport};
use tokio::runtime::Runtime;
use tonic::transport::Channel;

use crate::harness::{Cluster, poll_until, runtime, s};

/// The exit code of a node that cannot read the cluster's format.
const UNREADABLE: i32 = 7;

/// Impersonates a killed leader towards one follower.
struct FakeLeader {
    runtime: Runtime,
    peer: PeerClient<Channel>,
    hello: wire::HelloResponse,
    leader: wire::Member,
    last: wire::LogId,
    term: u64,
}

impl FakeLeader {
    /// Kills all nodes but one follower, and poses as that follower's leader in a later term. Also
    /// returns the follower's index.
    fn replace_leader_of(cluster: &mut Cluster) -> (Self, usize) {
        cluster.quorate(&["queue", "create", "q"]).ok();
        cluster.await_convergence();
        let leader = cluster.leader();
        let follower = cluster.follower();
        let name = cluster.nodes()[leader].name.clone();
        for index in (0..cluster.nodes().len()).filter(|index| *index != follower) {
            cluster.kill(index);
        }
        (
            Self::connect_to(&cluster.nodes()[follower].peer_addr, &name, 50),
            follower,
        )
    }

    fn connect_to(addr: &str, leader: &str, term: u64) -> Self {
        let runtime = runtime();
        let transport: Arc<dyn Transport> = Arc::new(Tcp);
        let (peer, hello) = runtime.block_on(async {
            let mut peer = peers::client(&transport, addr);
            let hello = peer
                .hello(wire::HelloRequest::default())
                .await
                .expect("it says who it is")
                .into_inner();
            (peer, hello)
        });
        let member = hello
            .members
            .iter()
            .find(|member| member.name == leader)
            .expect("it knows its leader");
        let leader = member.clone();
        let last = hello.tails[0].last.expect("it has a log");
        Self {
            runtime,
            peer,
            hello,
            leader,
            last,
            term,
        }
    }

    fn heartbeat(&self) -> wire::AppendRequest {
        wire::AppendRequest {
            route: Some(wire::Route {
                cluster_id: self.hello.cluster_id.clone(),
                from: self.leader.id,
                from_incarnation: self.leader.incarnation.clone(),
                to: self.hello.node_id,
                shard: 0,
            }),
            vote: Some(wire::Vote {
                term: self.term,
                node: self.leader.id,
                committed: true,
            }),
            prev: Some(self.last),
            ..wire::AppendRequest::default()
        }
    }

    /// Appends one entry at the end of the follower's log and marks it as committed.
    fn append_entry(&mut self, kind: u32, payload: impl Into<Bytes>) -> Result<(), tonic::Status> {
        let id = wire::LogId {
            term: self.term,
            node: self.leader.id,
            index: self.last.index + 1,
        };
        let entry = wire::Entry {
            id: Some(id),
            kind,
            payload: payload.into(),
        };
        let request = wire::AppendRequest {
            entries: vec![entry],
            committed: Some(id),
            ..self.heartbeat()
        };
        let appended = self.runtime.block_on(async {
            let answers = self
                .peer
                .append(futures::stream::iter([request.clone()]))
                .await?;
            let answer = answers.into_inner().message().await?;
            let heartbeat = wire::AppendRequest {
                entries: Vec::new(),
                prev: Some(id),
                ..request
            };
            let _ = self.peer.heartbeat(heartbeat).await; // the node may have exited
            Ok(answer)
        });
        appended.map(|_| self.last = id)
    }

    fn announce_version(&mut self, active_version: u32) {
        let request = wire::HelloRequest {
            name: self.leader.name.clone(),
            cluster_id: self.hello.cluster_id.clone(),
            node_id: self.leader.id,
            incarnation: self.leader.incarnation.clone(),
            active_version,
            ..wire::HelloRequest::default()
        };
        let _ = self.runtime.block_on(self.peer.hello(request)); // the node may have exited
    }
}

fn encode_batch(format_version: u32, verbs: Vec<Op>) -> Vec<u8> {
    let commands = verbs.into_iter().map(Into::into).collect();
    Batch {
        format_version,
        time_ms: 1,
        commands,
    }
    .encode()
    .to_vec()
}

/// Guarantee P10: an entry in a newer format is not even stored, and the error says which version
/// is needed.
#[test]
fn follower_exits_instead_of_storing_a_log_entry_in_an_unknown_format() {
    let mut cluster = Cluster::start(3, &[]);
    let (mut fake_leader, follower) = FakeLeader::replace_leader_of(&mut cluster);
    let leader = fake_leader.leader.name.clone();
    let first_term = fake_leader.term;
    let first = format!("the entry at index {}", fake_leader.last.index + 1);
    let later: [(u32, Vec<u8>, &str); 3] = [
        (
            1,
            encode_batch(99, vec![Op::Tick(Tick {})]),
            "it has format version 99, but this build supports versions 1 to",
        ),
        (9, Vec::new(), "a kind unknown to this build"),
        (2, b"\x7a\x01\x00".to_vec(), "fields unknown to this build"),
    ];
    for (term, (kind, payload, why)) in (first_term + 1..).zip(later) {
        fake_leader
            .append_entry(kind, payload)
            .expect_err("it is not taken");
        let ended = cluster.node(follower).wait_exit(s(30));
        ended.fails(
            UNREADABLE,
            &["cannot be read", &first, why, "upgrade this node"],
        );
        cluster.node(follower).start();
        let addr = cluster.nodes()[follower].peer_addr.clone();
        fake_leader = poll_until("the node is back with its log", s(30), || {
            let transport: Arc<dyn Transport> = Arc::new(Tcp);
            let hello = runtime().block_on(async {
                peers::client(&transport, &addr)
                    .hello(wire::HelloRequest::default())
                    .await
                    .ok()
            });
            let there = hello.is_some_and(|hello| !hello.get_ref().tails.is_empty());
            there.then(|| FakeLeader::connect_to(&addr, &leader, term))
        });
        assert_eq!(
            format!("the entry at index {}", fake_leader.last.index + 1),
            first,
            "nothing was stored"
        );
    }
}

/// Guarantee P10: a node exits at an entry that it cannot apply, and again after every restart.
#[test]
fn node_exits_on_an_unknown_operation_instead_of_skipping_it() {
    let mut cluster = Cluster::start(3, &[]);
    let (mut fake_leader, follower) = FakeLeader::replace_leader_of(&mut cluster);
    fake_leader
        .append_entry(1, encode_batch(1, vec![Op::Tick(Tick {})]))
        .expect("it is taken");
    let unknown = [
        encode_batch(1, Vec::new()),
        b"\x1a\x03\x9a\x06\x00".to_vec(),
    ]
    .concat();
    let _ = fake_leader.append_entry(1, unknown); // stored, and possibly applied before the response
    let ended = cluster.node(follower).wait_exit(s(30));
    let at = format!(
        "the entry at index {}",
        fake_leader
            .last
            .index
            .max(fake_leader.hello.tails[0].last.unwrap().index + 2)
    );
    ended.fails(
        UNREADABLE,
        &[
            "cannot be read",
            &at,
            "its command 0 has no operation known to this build",
        ],
    );
}

/// Guarantee P10: divergence is also detected in an idle cluster. Digests are normally compared at
/// every 64th entry, and an idle cluster never reaches the next one.
#[test]
fn node_with_a_diverged_state_digest_exits_even_without_new_log_entries() {
    let mut cluster = Cluster::start(3, &[]);
    let (mut fake_leader, follower) = FakeLeader::replace_leader_of(&mut cluster);
    fake_leader
        .append_entry(1, encode_batch(1, vec![Op::Tick(Tick {})]))
        .expect("it is taken");
    let theirs = Some(wire::Checkpoint {
        index: fake_leader.last.index,
        digest: Bytes::from_static(&[7; 16]),
    });
    let verdict = wire::AppendRequest {
        checkpoint: theirs.clone(),
        differs: theirs,
        committed: Some(fake_leader.last),
        ..fake_leader.heartbeat()
    };
    poll_until("its end", s(30), || {
        let _ = fake_leader
            .runtime
            .block_on(fake_leader.peer.heartbeat(verdict.clone())); // the node may have exited
        (!cluster.node(follower).is_running()).then_some(())
    });
    cluster
        .node(follower)
        .wait_exit(s(1))
        .fails(9, &["07070707"]);
}

/// A node exits when it learns that the cluster uses a version it cannot read, whether from a
/// handshake or from a log entry.
#[test]
fn node_exits_on_an_unsupported_format_version() {
    let mut cluster = Cluster::start(3, &[]);
    let (mut fake_leader, follower) = FakeLeader::replace_leader_of(&mut cluster);
    fake_leader.announce_version(1);
    assert!(cluster.node(follower).is_running());
    fake_leader.announce_version(99);
    let ended = cluster.node(follower).wait_exit(s(30));
    ended.fails(
        UNREADABLE,
        &[
            "the cluster's data cannot be read",
            "it has format version 99",
            "upgrade this node",
        ],
    );
    drop(cluster);

    let mut cluster = Cluster::start(3, &[]);
    let (mut fake_leader, follower) = FakeLeader::replace_leader_of(&mut cluster);
    let _ = fake_leader.append_entry(
        1,
        encode_batch(
            1,
            vec![Op::RaiseVersion(RaiseVersion {
                to: OWN + 1,
                voters: 0,
            })],
        ),
    );
    let ended = cluster.node(follower).wait_exit(s(30));
    let next = OWN + 1;
    let why = format!(
        "it raises the cluster to format version {next}, but this build supports versions 1 to"
    );
    ended.fails(UNREADABLE, &[&why]);
}

/// Tests `quorate cluster version` and the version check on joining.
#[test]
fn cluster_lists_members_format_versions_and_rejects_an_incompatible_joining_node() {
    let cluster = Cluster::start(3, &[]);
    let shown = cluster
        .quorate(&["cluster", "version", "-o", "json"])
        .ok()
        .lines();
    let names: Vec<_> = shown
        .iter()
        .map(|line| line["name"].as_str().unwrap_or_default())
        .collect();
    assert_eq!(names, ["n1", "n2", "n3"]);
    for line in &shown {
        let figures = ["reads_from", "reads_to", "writes", "active"].map(|key| line[key].as_u64());
        assert_eq!(
            figures,
            [1, OWN, OWN, OWN].map(|version| Some(version.into()))
        );
    }
    // The cluster already runs the highest format version, so `--raise` has nothing to do.
    let raised = cluster
        .quorate(&["cluster", "version", "--raise"])
        .ok()
        .stdout;
    let lines: Vec<Vec<&str>> = raised
        .lines()
        .map(|line| line.split_whitespace().collect())
        .collect();
    assert_eq!(lines[0], ["NAME", "ID", "READS", "WRITES", "ACTIVE"]);
    assert_eq!(
        lines[1],
        format!("n1 1 1 to {OWN} {OWN} {OWN}")
            .split(' ')
            .collect::<Vec<_>>()
    );
    let client = cluster.client(s(10));
    let runtime = runtime();
    let refused = runtime
        .block_on(client.cluster().raise_version(Some(OWN + 1)))
        .expect_err("nobody reads it");
    assert_eq!(
        refused.reason().map(|reason| reason.to_string()).as_deref(),
        Some("VERSION_NOT_READ")
    );

    let transport: Arc<dyn Transport> = Arc::new(Tcp);
    let leader = cluster.nodes()[cluster.leader()].peer_addr.clone();
    let request = wire::JoinRequest {
        shard: 0,
        cluster_id: Default::default(),
        name: "n4".into(),
        incarnation: Bytes::from_static(&[4; 16]),
        peer_addr: "127.0.0.1:1".into(),
        client_addr: "127.0.0.1:2".into(),
        versions: Some(wire::Versions {
            reads_from: 98,
            reads_to: 99,
            writes: 99,
        }),
    };
    let answer = runtime.block_on(async { peers::client(&transport, &leader).join(request).await });
    let status = answer.expect_err("it is not taken in");
    assert_eq!(status.code(), tonic::Code::FailedPrecondition);
    assert!(
        status.message().contains(&format!(
            "supports versions 98 to 99, but the cluster is at version {OWN}"
        )),
        "{status}"
    );
}

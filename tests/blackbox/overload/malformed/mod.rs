//! Tests that a node keeps serving in bounded memory when its ports receive garbage (guarantees P8
//! and P12).
//!
//! Set `QUORATE_INPUTS=1000000` for a longer run.

mod grammar;
mod raw;

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use quorate_client::{Client, Error, SubscriptionSettings};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use tower::{Service as _, ServiceExt as _};

use crate::harness::wire::request;
use crate::harness::{Cluster, poll_until, runtime, s};
use crate::overload::bounds::{MIB, anonymous_memory};
use grammar::Grammar;

/// The number of requests and connections, unless `QUORATE_INPUTS` is set.
const INPUTS: u64 = 20_000;
/// One in this many inputs is a raw connection that does not speak valid gRPC.
const RAW_ONE_IN: u64 = 20;
/// How long to wait before abandoning a call that the node keeps open.
const WAIT_TIMEOUT: Duration = Duration::from_millis(200);
const CALLERS: u64 = 48;
/// The memory growth allowed after the first tenth of the inputs.
const GROWTH_MAX: u64 = 48 * MIB;

/// The most log output that the whole run may cause.
const LOG_BYTES_MAX: u64 = 64 * 1024;
/// Phrases in the errors for requests that cannot be decoded.
const UNREADABLE: [&str; 4] = [
    "cannot be read",
    "decod",
    "protocol error",
    "Missing request",
];
/// An error that is expected. Some random calls start a valid shard split, and calls that arrive
/// during the split's handover get this error.
const MOVING: &str = "the namespace is moving to another shard";
/// The prefix for outcomes that indicate a server error instead of bad input.
const SERVER_ERROR: &str = "a fault of the node";

/// The node under test, and the number of inputs left to send.
struct Target {
    grammar: Grammar,
    ports: [String; 3],
    token: String,
    left: AtomicU64,
}

impl Target {
    /// Claims the next input. Returns `None` if none are left.
    fn claim_input(&self) -> Option<u64> {
        self.left
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |left| {
                left.checked_sub(1)
            })
            .ok()
    }

    /// Sends calls until no inputs are left, and counts the outcomes by kind.
    async fn send_calls(&self, seed: u64) -> BTreeMap<String, u64> {
        let mut random = SmallRng::seed_from_u64(seed);
        let is_peer = seed.is_multiple_of(4);
        let calls = self.grammar.calls(if is_peer {
            "quorate.peer"
        } else {
            "quorate.v1"
        });
        let address = format!("http://{}", self.ports[usize::from(is_peer)]);
        let channel = Endpoint::from_shared(address)
            .expect("an address")
            .connect_lazy();
        let mut answers = BTreeMap::new();
        while self.claim_input().is_some() {
            let call = grammar::one_of(&calls, &mut random);
            let body = self.grammar.generate_body(call, &mut random);
            let token = if random.random_ratio(1, 20) {
                "qrt_nobody"
            } else {
                &self.token
            };
            let outcome = call_outcome(channel.clone(), &call.path, body, token).await;
            *answers
                .entry(outcome.unwrap_or_else(|| "nothing".into()))
                .or_default() += 1;
        }
        answers
    }
}

/// Makes a call and classifies its status. Returns `None` if it does not end with a status in time.
async fn call_outcome(
    mut channel: Channel,
    path: &str,
    body: Vec<u8>,
    token: &str,
) -> Option<String> {
    let mut request = request(path, vec![Bytes::from(body)], true);
    let shown = format!("Bearer {token}").parse().expect("a header");
    request.headers_mut().insert("authorization", shown);
    let answer = async {
        let answer = channel.ready().await.ok()?.call(request).await.ok()?;
        let mut status = Status::from_header_map(answer.headers());
        let mut body = answer.into_body();
        while let Some(frame) = body.frame().await {
            status = frame
                .ok()?
                .trailers_ref()
                .and_then(Status::from_header_map)
                .or(status);
        }
        let status = status?;
        // On streams, gRPC reports an undecodable request as `Internal`.
        let is_unreadable = UNREADABLE.iter().any(|why| status.message().contains(why));
        Some(match status.code() {
            _ if is_unreadable => "unreadable".into(),
            Code::Unavailable if status.message() == MOVING => "moving".into(),
            Code::Internal | Code::Unknown | Code::DataLoss | Code::Unavailable => {
                format!("{SERVER_ERROR}, {path}: {status}")
            }
            code => format!("{code:?}"),
        })
    };
    tokio::time::timeout(WAIT_TIMEOUT, answer).await.ok()?
}

/// Publishes continuously in a namespace whose quotas the random calls cannot change. Returns the
/// message count.
async fn publish_continuously(client: Client, target: &Target) -> u64 {
    // On a slow machine, a retry can find the namespace that the first attempt created.
    let created = client
        .namespaces()
        .create("served", Default::default())
        .await;
    assert_matches!(created, Ok(()) | Err(Error::Unknown { .. }));
    client
        .queues()
        .create("served", SubscriptionSettings::default())
        .await
        .expect("a queue");
    let producer = client
        .raw_queue("served")
        .producer()
        .open()
        .await
        .expect("a session");
    let mut served = 0;
    while target.left.load(Ordering::Relaxed) > 0 {
        producer
            .publish(Bytes::from_static(b"work"))
            .await
            .expect("a receipt");
        served += 1;
    }
    served
}

/// Spawns a thread that opens up to `limit` raw connections and returns how many it opened.
fn spawn_raw_sender(target: Arc<Target>, seed: u64, limit: u64) -> JoinHandle<u64> {
    std::thread::spawn(move || {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut connections = 0;
        while connections < limit && target.claim_input().is_some() {
            raw::send_garbage(&target.ports, &mut random);
            connections += 1;
        }
        connections
    })
}

/// Malformed input must not flood the node's log output either.
#[test]
fn malformed_input_on_any_port_causes_no_outage_or_memory_growth() {
    let inputs =
        std::env::var("QUORATE_INPUTS").map_or(INPUTS, |inputs| inputs.parse().expect("a number"));
    let cluster = Cluster::start(1, &[]);
    let file = cluster.dir().join("token");
    let to = file.to_str().expect("a path in UTF-8");
    cluster
        .quorate(&[
            "user", "create", "admin", "--admin", "--token", "t", "--to", to,
        ])
        .ok();
    let node = &cluster.nodes()[0];
    let target = Arc::new(Target {
        grammar: Grammar::read(),
        ports: [&node.client_addr, &node.peer_addr, &node.http_addr].map(String::clone),
        token: std::fs::read_to_string(&file)
            .expect("a token")
            .trim()
            .to_owned(),
        left: AtomicU64::new(inputs),
    });
    let runtime = runtime();
    let raw_senders: Vec<_> = (0..2)
        .map(|seed| spawn_raw_sender(target.clone(), seed, inputs / RAW_ONE_IN / 2))
        .collect();
    let callers: Vec<_> = (1..=CALLERS)
        .map(|seed| {
            let target = target.clone();
            runtime.spawn(async move { target.send_calls(seed).await })
        })
        .collect();
    let client = Client::builder()
        .endpoints([format!("http://{}", node.client_addr)])
        .token_file(&file)
        .namespace("served")
        .timeout(s(20));
    let client = client.build().expect("a client");
    let works = runtime.spawn({
        let target = target.clone();
        async move { publish_continuously(client, &target).await }
    });

    let pid = node.pid();
    poll_until("a tenth of them", s(600), || {
        (target.left.load(Ordering::Relaxed) < inputs / 10 * 9).then_some(())
    });
    let before = anonymous_memory(pid);
    let mut peak = before;
    poll_until("all of them", s(3000), || {
        peak = peak.max(anonymous_memory(pid));
        (target.left.load(Ordering::Relaxed) == 0).then_some(())
    });
    let mut answers: BTreeMap<String, u64> = BTreeMap::new();
    for caller in callers {
        for (outcome, times) in runtime.block_on(caller).expect("no panic") {
            *answers.entry(outcome).or_default() += times;
        }
    }
    let connections: u64 = raw_senders
        .into_iter()
        .map(|sender| sender.join().expect("no panic"))
        .sum();
    let served = runtime.block_on(works).expect("no panic");
    println!(
        "{inputs} inputs, {connections} of them without gRPC; calls were answered {answers:?}"
    );
    println!(
        "{served} publishes beside them, {} MiB, {} at most",
        before / MIB,
        peak / MIB
    );
    assert!(
        !answers
            .keys()
            .any(|outcome| outcome.starts_with(SERVER_ERROR)),
        "{answers:#?}"
    );
    assert!(answers.len() > 6, "all calls end alike: {answers:?}");
    assert!(node.log_bytes() < LOG_BYTES_MAX, "{}", node.log_tail());
    assert!(
        peak - before < GROWTH_MAX,
        "{} MiB more",
        (peak - before) / MIB
    );
    assert!(served > 0, "no publish was served");
}

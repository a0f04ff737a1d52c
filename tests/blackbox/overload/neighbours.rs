//! Tests that a hostile client makes a node use only bounded memory (guarantee P12). The
//! simulator's `neighbours` drill checks that other clients keep their rate.

use std::io::Write as _;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use prost::Message as _;
use quorate_proto::v1::{PeekRequest, ReadRequest};
use tonic::transport::Endpoint;

use crate::harness::frames::{CONTINUATION, DATA, END_HEADERS, HEADERS, connect, frame, headers};
use crate::harness::{Cluster, runtime};
use crate::overload::bounds::{MIB, anonymous_memory};
use crate::overload::hostile::{LARGE_REQUEST_BYTES, half_send};

/// A client that misbehaves against the given client address until the flag is set.
type Attack = fn(&str, &AtomicBool);

const ATTACKS: [(&str, Attack); 6] = [
    ("requests that arrive byte by byte", send_byte_by_byte),
    ("a thousand connections a second", flood_with_connections),
    ("headers of a mebibyte", send_long_headers),
    ("streams that are not read", open_unread_streams),
    (
        "long messages that are not taken",
        request_unread_large_messages,
    ),
    ("messages that do not end", send_unfinished_requests),
];
/// The most memory that a node may use during any of the attacks.
const MEMORY_MAX: u64 = 400 * MIB;

/// Stops an attack on drop, even if the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The pause between an attack's steps, so that its own CPU use does not slow the node.
const STEP: Duration = Duration::from_millis(10);

fn keep_running(stop: &AtomicBool) -> bool {
    thread::sleep(STEP);
    !stop.load(Ordering::Relaxed)
}

fn send_byte_by_byte(address: &str, stop: &AtomicBool) {
    let call = frame(
        HEADERS,
        END_HEADERS,
        1,
        &headers("/quorate.v1.Queues/List", &[]),
    );
    let mut connections: Vec<(Option<TcpStream>, usize)> = (0..500).map(|_| (None, 0)).collect();
    for turn in (0..10).cycle() {
        for (connection, sent) in connections.iter_mut().skip(turn).step_by(10) {
            let byte = call.get(*sent..=*sent).unwrap_or_default();
            *sent += 1;
            if connection
                .as_mut()
                .is_none_or(|connection| connection.write_all(byte).is_err())
            {
                *connection = connect(address).ok();
                *sent = 0;
            }
        }
        if !keep_running(stop) {
            return;
        }
    }
}

fn flood_with_connections(address: &str, stop: &AtomicBool) {
    let mut last = Vec::new();
    while keep_running(stop) {
        last = (0..10).filter_map(|_| connect(address).ok()).collect();
    }
    drop(last);
}

fn send_long_headers(address: &str, stop: &AtomicBool) {
    let value = "x".repeat(16_000);
    let block = headers("/quorate.v1.Queues/List", &[("a", &*value); 64]);
    let mut frames = Vec::new();
    for (index, piece) in block.chunks(16_384).enumerate() {
        frames.extend(frame(
            if index == 0 { HEADERS } else { CONTINUATION },
            0,
            1,
            piece,
        ));
    }
    while keep_running(stop) {
        // Ignore write errors: the node rejects the headers before they are complete.
        let _ = connect(address).and_then(|mut connection| connection.write_all(&frames));
    }
}

fn open_unread_streams(address: &str, stop: &AtomicBool) {
    let request = ReadRequest {
        queue: "long".into(),
        ..ReadRequest::default()
    };
    call_without_reading(
        address,
        stop,
        &[("/quorate.v1.Queues/Read", request.encode_to_vec())],
    );
}

fn request_unread_large_messages(address: &str, stop: &AtomicBool) {
    let read = ReadRequest {
        queue: "huge".into(),
        ..ReadRequest::default()
    };
    let peek = PeekRequest {
        queue: "huge".into(),
        ..PeekRequest::default()
    };
    let read = ("/quorate.v1.Queues/Read", read.encode_to_vec());
    call_without_reading(
        address,
        stop,
        &[read, ("/quorate.v1.Queues/Peek", peek.encode_to_vec())],
    );
}

/// Makes 1,000 calls, cycling through `requests`, and never reads a response.
fn call_without_reading(address: &str, stop: &AtomicBool, requests: &[(&str, Vec<u8>)]) {
    let mut calls = Vec::new();
    for (stream, (path, request)) in (1..100).step_by(2).zip(requests.iter().cycle()) {
        let body = [&[0][..], &(request.len() as u32).to_be_bytes(), request].concat();
        calls.extend(frame(HEADERS, END_HEADERS, stream, &headers(path, &[])));
        calls.extend(frame(DATA, 1, stream, &body));
    }
    let ask = |_| {
        connect(address)
            .and_then(|mut connection| connection.write_all(&calls).map(|()| connection))
    };
    let connections: Vec<_> = (0..20).map(ask).collect();
    while keep_running(stop) {}
    drop(connections);
}

fn send_unfinished_requests(address: &str, stop: &AtomicBool) {
    let runtime = runtime();
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("an address");
    let channel = runtime.block_on(endpoint.connect()).expect("a connection");
    for _ in 0..60 {
        runtime.spawn(half_send(channel.clone(), LARGE_REQUEST_BYTES));
    }
    while keep_running(stop) {}
}

/// A cluster with a queue that takes long to read, and one with a message of nearly 16 MiB.
fn cluster_with_large_queues() -> Cluster {
    let cluster = Cluster::start(3, &[]);
    cluster.quorate(&["queue", "create", "long"]).ok();
    let lines = cluster.file("lines", format!("{}\n", "x".repeat(1000)).repeat(20_000));
    cluster.quorate(&["publish", "long", "--file", &lines]).ok();
    cluster.quorate(&["queue", "create", "huge"]).ok();
    let line = cluster.file("line", "x".repeat(16_000_000));
    cluster.quorate(&["publish", "huge", "--file", &line]).ok();
    cluster
}

/// The publish rate in messages per second, measured by `bench publish` with these flags.
fn measure_publish_rate(cluster: &Cluster, flags: &[&str]) -> f64 {
    let bench = ["bench", "publish", "--warmup", "500ms"];
    cluster.json(&[&bench, flags].concat())["msgs_per_second"]
        .as_f64()
        .expect("a rate")
}

/// Measures the publish rate during an attack, and asserts that the nodes' memory stays bounded.
fn rate_under_attack(cluster: &Cluster, attack: Attack, flags: &[&str]) -> f64 {
    let address = &cluster.nodes()[cluster.leader()].client_addr;
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| attack(address, &stop));
        let _stop_on_drop = StopOnDrop(&stop);
        let rate = measure_publish_rate(cluster, flags);
        let taken = cluster
            .nodes()
            .iter()
            .map(|node| anonymous_memory(node.pid()))
            .max()
            .unwrap_or_default();
        println!("a node has {} MiB", taken / MIB);
        assert!(taken < MEMORY_MAX, "a node took {} MiB", taken / MIB);
        rate
    })
}

/// Stalled readers and connection floods must not exhaust the node's send buffers or accept
/// backlog.
#[test]
#[ignore = "full tier: slow"]
fn hostile_client_cannot_exhaust_node_memory_or_lock_out_a_publisher() {
    for (name, attack) in ATTACKS {
        let rate = rate_under_attack(
            &cluster_with_large_queues(),
            attack,
            &["--rate", "500", "--seconds", "3"],
        );
        assert!(rate > 0.0, "nothing was published beside {name}");
    }
}

/// Flags for a short run without a rate limit.
const SHORT: &[&str] = &["--seconds", "2"];

/// Compares the maximum publish rate with and without each attack. Run it on an idle machine.
#[test]
#[ignore = "measures"]
fn how_much_a_hostile_client_slows_a_loaded_node() {
    let pair = |attack| {
        let cluster = cluster_with_large_queues();
        rate_under_attack(&cluster, attack, SHORT) / measure_publish_rate(&cluster, SHORT)
    };
    for (name, attack) in ATTACKS {
        let mut ratios: Vec<f64> = (0..7).map(|_| pair(attack)).collect();
        ratios.sort_by(f64::total_cmp);
        println!(
            "beside {name}: {:.2} of the rate ({:.2} to {:.2})",
            ratios[3], ratios[0], ratios[6]
        );
        assert!(ratios[3] >= 0.8, "beside {name}: {ratios:.2?}");
    }
}

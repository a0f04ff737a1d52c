//! Tests that unfinished requests and silent connections cannot exhaust a node (guarantees P8 and
//! P12).

use std::io::Read as _;
use std::net::TcpStream;

use bytes::Bytes;
use tonic::transport::{Channel, Endpoint};
use tower::{Service as _, ServiceExt as _};

use crate::harness::wire::request;
use crate::harness::{Cluster, poll_until, runtime, s};
use crate::overload::bounds::{MIB, anonymous_memory};

/// The memory bound for a node that holds half-sent requests. Those may use 128 MiB, and the rest
/// allows for unread connection buffers and other overhead.
const HALF_SENT_BOUND: u64 = 200 * MIB;
/// The size of a large request whose last byte is never sent.
pub const LARGE_REQUEST_BYTES: usize = 16 * 1024 * 1024;

/// Sends all but the last byte of a `length`-byte transaction request, and returns the error
/// message.
pub async fn half_send(mut channel: Channel, length: usize) -> String {
    let piece = Bytes::from(vec![0; 64 * 1024]);
    let mut header = vec![0];
    header.extend_from_slice(&(length as u32).to_be_bytes());
    let mut pieces = vec![Bytes::from(header)];
    let mut left = length - 1;
    while left > 0 {
        let next = piece.slice(..left.min(piece.len()));
        left -= next.len();
        pieces.push(next);
    }
    let request = request("/quorate.v1.Transactions/Transact", pieces, false);
    let ready = channel.ready().await.expect("a connection");
    match ready.call(request).await {
        Ok(answer) => format!("{:?}", answer.headers().get("grpc-message")),
        Err(e) => e.to_string(),
    }
}

#[test]
fn half_sent_requests_use_bounded_memory_and_do_not_block_other_clients() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let node = cluster.nodes()[0].pid();
    let before = anonymous_memory(node);
    let address = format!("http://{}", cluster.nodes()[0].client_addr);
    runtime().block_on(async {
        let channel = Endpoint::from_shared(address)
            .expect("an address")
            .connect()
            .await
            .expect("a connection");
        let calls: Vec<_> = (0..60)
            .map(|_| tokio::spawn(half_send(channel.clone(), LARGE_REQUEST_BYTES)))
            .collect();
        let mut peak = 0;
        let began = std::time::Instant::now();
        // Calls that get no memory are rejected, some after a wait of 5 s. Small requests are
        // served meanwhile.
        poll_until("half of the calls to be rejected", s(60), || {
            peak = peak.max(anonymous_memory(node).saturating_sub(before));
            cluster.quorate(&["publish", "q", "small"]).ok();
            let rejected = calls.iter().filter(|call| call.is_finished()).count();
            (rejected >= 30 && began.elapsed() > s(7)).then_some(())
        });
        assert!(
            peak > LARGE_REQUEST_BYTES as u64 / 2,
            "nothing was gathered: {peak} bytes"
        );
        assert!(peak < HALF_SENT_BOUND, "the node took {} MiB", peak / MIB);
        let mut refused = 0;
        for call in calls {
            // A call that was granted memory is still waiting, since it times out only after more
            // than a minute. The other calls have been rejected by now.
            if call.is_finished() {
                let message = call.await.expect("no panic");
                assert!(message.contains("partially%20received"), "{message}");
                refused += 1;
            } else {
                call.abort();
            }
        }
        assert!((30..60).contains(&refused), "{refused} were refused");
    });
    poll_until("the memory to be free again", s(20), || {
        cluster.quorate(&["publish", "q", "small"]).ok();
        (anonymous_memory(node).saturating_sub(before) < HALF_SENT_BOUND / 2).then_some(())
    });
}

#[test]
fn silent_connections_are_closed_and_do_not_lock_out_clients() {
    let cluster = Cluster::start(3, &["--client-connections-max", "40"]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let leader = cluster.leader();
    let address = cluster.nodes()[leader].client_addr.clone();
    let mut idle: Vec<TcpStream> = (0..500)
        .map(|_| TcpStream::connect(&address).expect("a connection"))
        .collect();
    let pid = cluster.nodes()[leader].pid();
    let descriptors = || {
        std::fs::read_dir(format!("/proc/{pid}/fd"))
            .expect("the process is there")
            .count()
    };
    poll_until("what is too much to be closed", s(30), || {
        (descriptors() < 150).then_some(())
    });
    cluster.quorate(&["publish", "q", "1"]).ok();
    assert_eq!(cluster.leader(), leader, "the leader leads on");
    // Even the admitted connections are closed, because they never sent a request.
    for stream in &mut idle {
        stream.set_read_timeout(Some(s(60))).expect("a timeout");
        let read = stream.read(&mut [0; 1]);
        let is_open = matches!(&read, Err(e) if e.kind() == std::io::ErrorKind::WouldBlock);
        assert!(!is_open, "a connection is still open: {read:?}");
    }
}

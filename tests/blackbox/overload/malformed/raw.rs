//! Opens connections that send invalid gRPC, from the start or midway.

use std::io::{Read as _, Write as _};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng as _, RngExt as _};

use super::grammar::{corrupt, one_of};
use crate::harness::frames::{ACK, DATA, END_HEADERS, HEADERS, PING, connect, frame, headers};

/// The node may keep the connection open, so wait only briefly for a response.
const WAIT_TIMEOUT: Duration = Duration::from_millis(5);

/// Sends garbage to a random port. The last address must be the HTTP port.
pub fn send_garbage(addresses: &[String; 3], random: &mut SmallRng) {
    let port = random.random_range(0..3);
    let bytes = match random.random_range(0..8) {
        0 => random_bytes(4096, random),
        1..=5 if port < 2 => random_http2_frames(random),
        _ => http1_requests(random),
    };
    // The node may close the connection at any time, even during setup.
    let Ok(mut connection) = connect(&addresses[port]) else {
        return;
    };
    let _ = connection.set_read_timeout(Some(WAIT_TIMEOUT));
    if connection.write_all(&bytes).is_ok() {
        while connection.read(&mut [0; 4096]).is_ok_and(|read| read > 0) {}
    }
}

fn random_bytes(limit: usize, random: &mut SmallRng) -> Vec<u8> {
    let mut noise = vec![0; random.random_range(0..limit)];
    random.fill_bytes(&mut noise);
    noise
}

/// Random HTTP/2 frames. Some open real calls, but most violate the protocol.
fn random_http2_frames(random: &mut SmallRng) -> Vec<u8> {
    let mut frames = Vec::new();
    for _ in 0..random.random_range(1..40) {
        let stream = *one_of(&[0, 1, 1, 3, 5, 7, 2, 1 << 30, 1 << 31], random);
        let mut next = match random.random_range(0..5) {
            0 => frame(
                HEADERS,
                END_HEADERS,
                stream,
                &headers("/quorate.v1.Queues/List", &[]),
            ),
            1 => frame(
                DATA,
                random.random_range(0..2),
                stream,
                &random_bytes(64, random),
            ),
            // A burst of unsolicited acks: the node must not react to each one separately.
            2 => frame(PING, ACK, 0, &[7; 8]).repeat(*one_of(&[1, 300], random)),
            _ => frame(
                random.random_range(0..11),
                random.random(),
                stream,
                &random_bytes(32, random),
            ),
        };
        if random.random_ratio(1, 8) {
            corrupt(&mut next, random);
        }
        frames.extend(next);
    }
    frames
}

/// Nearly valid HTTP/1.1 requests.
fn http1_requests(random: &mut SmallRng) -> Vec<u8> {
    let mut lines = Vec::new();
    for _ in 0..random.random_range(1..8) {
        let method = one_of(&["GET", "POST", "HEAD", "get", "OPTIONS", ""], random);
        let path = one_of(
            &[
                "/readyz",
                "/livez",
                "/",
                "*",
                "//",
                "/%00",
                "/../etc/passwd",
                "readyz",
            ],
            random,
        );
        let header = one_of(
            &[
                "Host: q",
                "Content-Length: 18446744073709551616",
                "Transfer-Encoding: chunked",
                "Host",
                ": x",
                "Expect: 100-continue",
                "Upgrade: h2c",
            ],
            random,
        );
        let more = "x".repeat(*one_of(&[0, 0, 10, 20_000], random));
        let mut next =
            format!("{method} {path}{more} HTTP/1.1\r\n{header}\r\nX: {more}\r\n\r\n").into_bytes();
        if random.random() {
            corrupt(&mut next, random);
        }
        lines.extend(next);
    }
    lines
}

//! Simulated abusive clients that try to exhaust a node's connections and its memory for requests
//! and responses.

use std::io;

use futures::future::try_join_all;
use tokio::io::AsyncWriteExt as _;
use tokio::time::sleep;

use super::frames::{CONTINUATION, DATA, END_HEADERS, HEADERS, PREFACE, SETTINGS, frame, headers};
use crate::drills::harness::ms;
use crate::world::ClientHost;

pub(super) const LARGE_BYTES: usize = 2_100_000;
const END_STREAM: u8 = 1;
const LIST: &str = "/quorate.v1.Queues/List";

#[derive(Debug, Clone, Copy)]
pub(super) enum Abuse {
    UnfinishedRequests,
    /// Enough unfinished requests to use up the node's memory for messages of [`LARGE_BYTES`].
    UnfinishedLargeMessages,
    ByteByByte,
    ConnectionFlood,
    LongHeaders,
    UnreadStreams,
    UnreadLargeMessages,
}

impl Abuse {
    pub(super) const ALL: [Self; 7] = [
        Self::UnfinishedRequests,
        Self::UnfinishedLargeMessages,
        Self::ByteByByte,
        Self::ConnectionFlood,
        Self::LongHeaders,
        Self::UnreadStreams,
        Self::UnreadLargeMessages,
    ];

    /// Sends the abusive traffic to `node`. Returns only if the node cannot be reached.
    pub(super) async fn run(self, host: &ClientHost, node: usize) -> io::Result<()> {
        let open = async |count: usize, frames: &[u8]| {
            let bytes = [PREFACE, &frame(SETTINGS, 0, 0, &[]), frames].concat();
            let one = async |_| {
                let mut connection = host.dial(node).await?;
                connection.write_all(&bytes).await.map(|()| connection)
            };
            try_join_all((0..count).map(one)).await
        };
        let _held = match self {
            Self::UnfinishedRequests => {
                open(
                    2,
                    &call_frames("/quorate.v1.Transactions/Transact", 16_000_000, &[0; 99]),
                )
                .await?
            }
            Self::UnfinishedLargeMessages => {
                let path = "/quorate.v1.Transactions/Transact";
                open(12, &call_frames(path, LARGE_BYTES, &[0; 99])).await?
            }
            Self::ByteByByte => {
                let mut connections = open(500, &[]).await?;
                for byte in frame(HEADERS, END_HEADERS, 1, &headers(LIST, &[])) {
                    for connection in &mut connections {
                        let _ = connection.write_all(&[byte]).await; // the node may have closed it
                    }
                    sleep(ms(100)).await;
                }
                connections
            }
            Self::ConnectionFlood => loop {
                futures::join!(open(10, &[]), sleep(ms(10))).0?;
            },
            Self::LongHeaders => {
                let block = headers(LIST, &[("a", &*"x".repeat(16_000)); 64]);
                let piece = |(nth, piece)| {
                    frame(if nth == 0 { HEADERS } else { CONTINUATION }, 0, 1, piece)
                };
                let frames = block
                    .chunks(16_384)
                    .enumerate()
                    .map(piece)
                    .collect::<Vec<_>>()
                    .concat();
                loop {
                    futures::join!(open(1, &frames), sleep(ms(10))).0?;
                }
            }
            Self::UnreadStreams => {
                open(20, &queue_call_frames("/quorate.v1.Queues/Read", "many")).await?
            }
            Self::UnreadLargeMessages => {
                open(20, &queue_call_frames("/quorate.v1.Queues/Peek", "large")).await?
            }
        };
        std::future::pending().await
    }
}

/// Encodes calls to the RPC at `path`. That RPC's request message must have the queue's name in
/// field 2.
fn queue_call_frames(path: &str, queue: &str) -> Vec<u8> {
    let mut request = Vec::new();
    prost::encoding::string::encode(2, &queue.to_owned(), &mut request);
    call_frames(path, request.len(), &request)
}

/// Encodes fifty gRPC calls. Each announces a request of `length` bytes, but carries only the bytes
/// in `sent`.
fn call_frames(path: &str, length: usize, sent: &[u8]) -> Vec<u8> {
    let body = [&[0][..], &(length as u32).to_be_bytes(), sent].concat();
    let flags = if sent.len() == length { END_STREAM } else { 0 };
    let call = |stream| {
        [
            frame(HEADERS, END_HEADERS, stream, &headers(path, &[])),
            frame(DATA, flags, stream, &body),
        ]
    };
    (1..100).step_by(2).flat_map(call).flatten().collect()
}

//! Fuzzes the decoding of messages between nodes.

#![no_main]

use prost::Message;
use quorate_proto::peer::v1;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let Some((which, bytes)) = data.split_first() else {
        return;
    };
    match which % 7 {
        0 => drop(v1::HelloRequest::decode(bytes)),
        1 => drop(v1::AppendRequest::decode(bytes)),
        2 => drop(v1::VoteRequest::decode(bytes)),
        3 => drop(v1::SnapshotRequest::decode(bytes)),
        4 => drop(v1::AdoptRequest::decode(bytes)),
        5 => drop(v1::JoinRequest::decode(bytes)),
        _ => drop(v1::AppendResponse::decode(bytes)),
    }
});

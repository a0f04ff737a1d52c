//! Fuzzes the decoding of packets that MQTT clients send.

#![no_main]

use bytes::Bytes;
use quorate_mqtt::packet::{FixedHeader, Version, decode, decode_connect};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let Ok(Some(header)) = FixedHeader::parse(data) else {
        return;
    };
    let body = Bytes::copy_from_slice(&data[header.bytes..]);
    drop(decode_connect(body.clone()));
    for version in [Version::V3, Version::V5] {
        if let Err(fault) = decode(header, body.clone(), version) {
            assert!(fault.code.0 >= 0x80 && !fault.text.is_empty());
        }
    }
});

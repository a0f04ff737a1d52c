//! Fuzzes the decoding of Kafka requests and record batches.

#![no_main]

use bytes::Bytes;
use quorate_kafka::decode_only;
use quorate_kafka::limits::DECOMPRESSED_BYTES_MAX;
use quorate_kafka::wire::encode::Writer;
use quorate_kafka::wire::{decode, produce};

/// An accepted batch has to survive being fetched and produced again.
fn check_batch_round_trip(batch: &[u8]) {
    let read = |batch: &[u8]| {
        decode::batch(batch, true, &mut { DECOMPRESSED_BYTES_MAX }).map(|it| it.append)
    };
    let Ok(append) = read(batch) else { return };
    let mut rest = &append.messages[..];
    for length in &append.lengths {
        let message = rest.split_off(..*length as usize).expect("lengths fit");
        let mut writer = Writer::default();
        writer.push(0, 0, message);
        assert_eq!(
            read(&writer.finish())
                .expect("a fetched batch is valid")
                .messages,
            message
        );
    }
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let [key, version, body @ ..] = data else {
        return;
    };
    decode_only(
        (*key).into(),
        (*version).into(),
        Bytes::copy_from_slice(body),
    );
    for (_, batches) in produce::request(body, (*version).into())
        .unwrap_or_default()
        .topics
    {
        batches
            .iter()
            .for_each(|(_, batch)| check_batch_round_trip(batch));
    }
    // Most mutations would break the length or checksum, so also wrap the input in a valid header.
    let length = body.len() as u32 + 9;
    let checksum = crc_fast::crc32_iscsi(body);
    check_batch_round_trip(
        &[
            &[0; 8][..],
            &length.to_be_bytes(),
            &[0, 0, 0, 0, 2],
            &checksum.to_be_bytes(),
            body,
        ]
        .concat(),
    );
});

//! Tests the record codec against the library's, and with hostile input.

use std::io::Write as _;

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::records::RecordBatchDecoder;
use proptest::prelude::*;
use proptest::{collection, option};
use prost::Message as _;
use quorate_machine::message::{Header, Message, RecordFields};
use quorate_machine::read::Stretch;

use super::encode::{Record, Writer, messages};
use super::{CHECKED_FROM, CRC_AT, HEADER_BYTES, checksum, decode, produce};
use crate::decode_only;
use crate::limits::{BATCH_BYTES_MAX, DECOMPRESSED_BYTES_MAX};

type Nullable = Option<Vec<u8>>;

fn stored(
    key: &Nullable,
    value: &Nullable,
    headers: &[(String, Nullable)],
    time_ms: i64,
) -> Vec<u8> {
    let bytes = |it: &Nullable| Bytes::from(it.clone().unwrap_or_default());
    let all = headers.iter().map(|(name, value)| Header {
        name: name.clone(),
        value: bytes(value),
    });
    let message = Message {
        key: bytes(key),
        body: bytes(value),
        headers: all.collect(),
        ..Message::default()
    };
    let fields = RecordFields {
        key: Bytes::new(),
        time_ms: Some(time_ms),
        has_empty_key: key.as_ref().is_some_and(Vec::is_empty),
        has_null_body: value.is_none(),
        null_headers: (0..)
            .zip(headers)
            .filter(|(_, it)| it.1.is_none())
            .map(|(at, _)| at)
            .collect(),
    };
    [message.encode_to_vec(), fields.encode_to_vec()].concat()
}

fn batch_of(all: &[Vec<u8>]) -> Bytes {
    let mut writer = Writer::default();
    (0..)
        .zip(all)
        .for_each(|(offset, message)| writer.push(offset, 7, message));
    writer.finish()
}

/// Replaces a batch's records and codec, and updates its length and checksum.
fn with_records(batch: &[u8], codec: u8, records: &[u8]) -> Vec<u8> {
    let mut batch = [&batch[..HEADER_BYTES], records].concat();
    let length = batch.len() as i32 - 12;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[CHECKED_FROM + 1] = codec;
    let crc = checksum(&batch[CHECKED_FROM..]);
    batch[CRC_AT..CHECKED_FROM].copy_from_slice(&crc.to_be_bytes());
    batch
}

fn compressed(plain: &[u8]) -> [(u8, Vec<u8>); 5] {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
    gzip.write_all(plain)
        .and_then(|()| lz4.write_all(plain))
        .expect("memory works");
    let snappy = |bytes: &[u8]| {
        snap::raw::Encoder::new()
            .compress_vec(bytes)
            .expect("it is short")
    };
    let block = |bytes: &[u8]| {
        [
            (snappy(bytes).len() as u32).to_be_bytes().to_vec(),
            snappy(bytes),
        ]
        .concat()
    };
    let (first, second) = plain.split_at(plain.len() / 2);
    [
        (1, gzip.finish().expect("memory works")),
        (2, snappy(plain)),
        (
            2,
            [
                b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01".to_vec(),
                block(first),
                block(second),
            ]
            .concat(),
        ),
        (3, lz4.finish().expect("memory works")),
        (4, zstd::encode_all(plain, 1).expect("memory works")),
    ]
}

fn converted(batch: &[u8]) -> Result<decode::Batch, Code> {
    decode::batch(batch, true, &mut { DECOMPRESSED_BYTES_MAX }).map_err(|fault| fault.code)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn records_keep_nulls_repeated_headers_and_timestamps_with_every_compression_codec(
        all in collection::vec(
            (
                option::of(collection::vec(any::<u8>(), 0..3)),
                option::of(collection::vec(any::<u8>(), 0..200)),
                collection::vec(("[aé]?", option::of(collection::vec(any::<u8>(), 0..3))), 0..4),
                -1..1i64 << 50,
            ),
            1..5,
        ),
    ) {
        let originals = Vec::from_iter(all.iter().map(|(key, value, headers, time)| stored(key, value, headers, *time)));
        let batch = batch_of(&originals);
        let by_library = RecordBatchDecoder::decode(&mut batch.clone()).expect("it is valid").records;
        let seen = by_library.iter().map(|it| (it.key.as_deref(), it.value.as_deref(), it.timestamp));
        prop_assert!(seen.eq(all.iter().map(|it| (it.0.as_deref(), it.1.as_deref(), it.3))));
        let records = &batch[HEADER_BYTES..];
        for (codec, records) in compressed(records).into_iter().chain([(0, records.to_vec())]) {
            let append = converted(&with_records(&batch, codec, &records)).expect("it is valid").append;
            let stretch = Stretch { offset: 0, published_at_ms: 0, lengths: append.lengths, messages: append.messages };
            for ((_, message), original) in messages(&stretch).zip(&originals) {
                prop_assert_eq!(Record::of(message), Record::of(original));
                prop_assert_eq!(Message::decode(message), Message::decode(&original[..]));
                prop_assert_eq!(RecordFields::decode(message), RecordFields::decode(&original[..]));
            }
        }
    }

    #[test]
    fn arbitrary_bytes_never_panic_a_decoder(bytes in collection::vec(prop_oneof![0..4u8, any::<u8>()], 0..100)) {
        let batch = batch_of(&[Vec::new()]);
        (0..6).for_each(|codec| drop(converted(&with_records(&batch, codec, &bytes))));
        drop(super::message_sets::to_batch(&bytes, &mut { DECOMPRESSED_BYTES_MAX }));
        drop((converted(&bytes), Record::of(&bytes), produce::request(&bytes, 3), produce::request(&bytes, 9)));
        for (key, version) in (0..80).flat_map(|key| (0..13).map(move |version| (key, version))) {
            decode_only(key, version, bytes.clone().into());
        }
    }
}

#[test]
fn decompression_bomb_is_rejected_as_too_large() {
    let batch = batch_of(&[Vec::new()]);
    for (codec, bomb) in compressed(&vec![0; 100_000]) {
        let bomb = with_records(&batch, codec, &bomb);
        let mut budget = 99_999;
        let refused = decode::batch(&bomb, true, &mut budget).expect_err("it is too large");
        assert_eq!((refused.code, budget), (Code::MessageTooLarge, 0));
    }
    let mut announced = Vec::new();
    super::reader::put_varint(&mut announced, BATCH_BYTES_MAX as u64 + 1);
    assert_eq!(
        converted(&with_records(&batch, 2, &announced)).err(),
        Some(Code::MessageTooLarge)
    );
}

#[test]
fn damaged_batch_is_refused() {
    let batch = batch_of(&[stored(&None, &Some(b"value".to_vec()), &[], 1)]);
    for at in CRC_AT..batch.len() {
        let mut damaged = batch.to_vec();
        damaged[at] ^= 1;
        assert_eq!(
            converted(&damaged).err(),
            Some(Code::CorruptMessage),
            "byte {at}"
        );
    }
    assert_eq!(
        converted(&[&batch[..], &batch[..]].concat()).err(),
        Some(Code::InvalidRecord)
    );
}

#[test]
fn record_batch_writer_preserves_offset_gaps() {
    let mut writer = Writer::default();
    [3, 5, 1 << 40]
        .into_iter()
        .for_each(|offset| writer.push(offset, 7, &[]));
    writer.skip_to(0, (1 << 40) + 10);
    let batches = RecordBatchDecoder::decode_all(&mut writer.finish()).expect("they are valid");
    let found = batches
        .iter()
        .map(|batch| Vec::from_iter(batch.records.iter().map(|it| (it.offset, it.control))));
    assert!(found.eq([
        vec![(3, false), (5, false)],
        vec![(1 << 40, false)],
        vec![((1 << 40) + 9, true)]
    ]));
}

#[test]
fn each_further_compressed_message_of_a_set_costs_budget() {
    let message = |codec: u8, value: &[u8]| {
        let body = [
            &[0, codec][..],
            &[0xff; 4],
            &(value.len() as u32).to_be_bytes(),
            value,
        ]
        .concat();
        let length = body.len() as u32 + 4;
        [
            &[0; 8][..],
            &length.to_be_bytes(),
            &crc_fast::crc32_iso_hdlc(&body).to_be_bytes(),
            &body,
        ]
        .concat()
    };
    let [_, _, _, (codec, lz4), _] = compressed(&message(0, b"x"));
    let convert = |count| {
        let set = message(codec, &lz4).repeat(count);
        super::message_sets::to_batch(&set, &mut { DECOMPRESSED_BYTES_MAX })
            .err()
            .map(|fault| fault.code)
    };
    assert_eq!(
        [convert(10), convert(100)],
        [None, Some(Code::MessageTooLarge)]
    );
}

#[test]
fn gzip_stream_that_is_mostly_empty_blocks_is_refused() {
    let batch = batch_of(&[stored(&None, &Some(b"value".to_vec()), &[], 1)]);
    let [(codec, gzip), ..] = compressed(&batch[HEADER_BYTES..]);
    let padded = |count| {
        let stream = [
            &gzip[..10],
            &b"\x02\x08\x20\x80\x00".repeat(count),
            &gzip[10..],
        ]
        .concat();
        converted(&with_records(&batch, codec, &stream)).err()
    };
    assert_eq!(
        [padded(1000), padded(100_000)],
        [None, Some(Code::InvalidRecord)]
    );
}

#[test]
fn headers_that_identify_a_workflow_step_are_not_stored() {
    let record = |headers: &[(&str, Option<&str>)]| {
        let header = |&(name, value): &(&str, Option<&str>)| (name.into(), value.map(Vec::from));
        stored(&None, &None, &Vec::from_iter(headers.iter().map(header)), 1)
    };
    let step = "0b6e7d52-8a41-8c3f-9d20-5f1e6a7b8c9d";
    let sent = record(&[
        ("quorate-seed", Some(step)),
        ("quorate-seed", Some("42")),
        ("quorate-target", Some(&format!("q/{step}/default"))),
        ("quorate-target", None),
    ]);
    let kept = record(&[("quorate-seed", Some("42")), ("quorate-target", None)]);
    let batch = converted(&batch_of(&[sent])).expect("it is valid");
    assert_eq!(Record::of(&batch.append.messages), Record::of(&kept));
}

use std::assert_matches;

use proptest::prelude::*;

use super::super::head::Head;
use super::super::{Kind, LogId, Record, Vote};
use super::*;

fn encode_record(shard: ShardId, record: &Record, prev: u64) -> (Vec<u8>, u64) {
    let (header, checksum) = encode_header(shard, record, prev);
    ([&header[..], &record.payload].concat(), checksum)
}

fn read(shard: ShardId, index: u64, value: &[u8]) -> Result<(Record, Header), Error> {
    decode(shard, index, &Bytes::copy_from_slice(value))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

fn example() -> Record {
    let id = LogId {
        term: 3,
        node: 5,
        index: 7,
    };
    Record {
        id,
        kind: Kind::Commands,
        payload: Bytes::from_static(b"quorate"),
    }
}

/// These bytes are the on-disk format. Changing them requires a new format version.
#[test]
fn record_encoding_is_stable() {
    let (value, _) = encode_record(2, &example(), 0x0102_0304_0506_0708);
    let expected = concat!(
        "51524543",
        "0100",
        "01",
        "00",
        "02000000",
        "07000000",
        "0700000000000000",
        "0300000000000000",
        "0500000000000000",
        "0807060504030201",
        "6b30050f4755bb28",
        "71756f72617465"
    );
    assert_eq!(hex(&value), expected);
}

/// These bytes are the on-disk format. Changing them requires a new format version.
#[test]
fn log_metadata_encoding_is_stable() {
    let head = Head {
        last: Some(LogId {
            term: 3,
            node: 5,
            index: 7,
        }),
        last_sum: 17,
        purged: Some(LogId {
            term: 2,
            node: 4,
            index: 6,
        }),
        purged_sum: 18,
        committed: None,
        vote: Some(Vote {
            term: 9,
            node: 5,
            committed: true,
        }),
        start: 7,
    };
    let row = head.encode(2);
    let expected = concat!(
        "51484544",
        "0100",
        "1b00",
        "02000000",
        "00000000",
        "0300000000000000",
        "0500000000000000",
        "0700000000000000",
        "1100000000000000",
        "0200000000000000",
        "0400000000000000",
        "0600000000000000",
        "1200000000000000",
        "0000000000000000",
        "0000000000000000",
        "0000000000000000",
        "0900000000000000",
        "0500000000000000",
        "0700000000000000",
        "03593bd464bd705d"
    );
    assert_eq!(hex(&row), expected);
    assert_eq!(Head::decode(2, &row).unwrap(), head);
    assert!(Head::decode(3, &row).is_err());
    for bit in 0..row.len() * 8 {
        let mut bad = row;
        bad[bit / 8] ^= 1 << (bit % 8);
        assert!(Head::decode(2, &bad).is_err(), "bit {bit}");
    }
}

#[test]
fn every_bit_flip_is_detected() {
    for length in [0, 1, 7, 100, 300] {
        let record = Record {
            payload: Bytes::from(vec![0xa5; length]),
            ..example()
        };
        let (value, _) = encode_record(2, &record, 11);
        assert_eq!(read(2, 7, &value).unwrap().0, record);
        for bit in 0..value.len() * 8 {
            let mut bad = value.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_matches!(
                read(2, 7, &bad),
                Err(Error::Corrupt { .. }),
                "bit {bit} of {length}"
            );
        }
        for cut in 0..value.len() {
            assert_matches!(
                read(2, 7, &value[..cut]),
                Err(Error::Corrupt { .. }),
                "cut at {cut}"
            );
        }
    }
}

#[test]
fn record_read_from_the_wrong_location_is_reported_as_corrupt() {
    let (value, _) = encode_record(2, &example(), 11);
    assert_matches!(read(3, 7, &value), Err(Error::Corrupt { .. }));
    assert_matches!(read(2, 8, &value), Err(Error::Corrupt { .. }));
}

#[test]
fn newer_record_format_is_not_reported_as_corruption() {
    let with = |place: usize, byte: u8| {
        let (mut value, _) = encode_record(2, &example(), 0);
        value[place] = byte;
        let head: [u8; HEADER_BYTES] = value[..HEADER_BYTES].try_into().unwrap();
        let checksum = compute_checksum(&head, &value[HEADER_BYTES..]);
        value[48..56].copy_from_slice(&checksum.to_le_bytes());
        read(2, 7, &value)
    };
    assert_matches!(
        with(4, 2),
        Err(Error::NewerFormat {
            found: 2,
            supported: 1,
            ..
        }),
        "its version"
    );
    assert_matches!(
        with(6, 3),
        Err(Error::NewerFormat {
            found: 3,
            supported: 2,
            ..
        }),
        "its kind"
    );
}

proptest! {
    #[test]
    fn records_round_trip(
        shard: u32, term: u64, node: u64, index: u64, kind in 0u8..3, payload: Vec<u8>,
        prev: u64,
    ) {
        let id = LogId { term, node, index };
        let record = Record { id, kind: Kind::from_byte(kind).unwrap(), payload: payload.into() };
        let (value, checksum) = encode_record(shard, &record, prev);
        prop_assert_eq!(value.len() as u64, encoded_bytes(&record));
        let (found, header) = read(shard, index, &value).unwrap();
        prop_assert_eq!((found, header.prev, header.checksum), (record, prev, checksum));
    }
}

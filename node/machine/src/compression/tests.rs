use prost::Message as _;

use super::*;
use crate::command::Publish;
use crate::message::Message;

const CODECS: [Compression; 2] = [Compression::Lz4, Compression::Zstd];

fn message(number: usize) -> Message {
    let body = format!("{{\"order\":{number},\"state\":\"paid\"}}")
        .repeat(number % 7)
        .into();
    match number % 5 {
        0 => Message::default(),
        1 => Message {
            body,
            key: format!("key-{number}").into(),
            ..Message::default()
        },
        _ => Message {
            body,
            content_type: "application/json".into(),
            ..Message::default()
        },
    }
}

fn batch(count: usize) -> (Vec<u32>, Bytes) {
    Publish::pack(&Vec::from_iter(
        (0..count).map(|number| message(number).encode_to_vec()),
    ))
}

#[test]
fn every_range_of_a_compressed_batch_reads_back_unchanged() {
    let (lengths, plain) = batch(24);
    for codec in CODECS {
        let stored =
            compress(codec, Policy::EVERYTHING, &lengths, &plain).expect("it is compressed");
        assert!(is_well_formed(&lengths, &stored) && blocks(&stored).count() > 4);
        let body = Body::new(stored.clone());
        let mut still_compressed = 0;
        for (from, to) in (0..=24).flat_map(|to| (0..=to).map(move |from| (from, to))) {
            let bytes = sum_lengths(&lengths[..from])..sum_lengths(&lengths[..to]);
            assert_eq!(
                body.read_plain(bytes.clone()).expect("it is intact"),
                plain[bytes.clone()]
            );
            let part = slice(&lengths, &stored, from..to).expect("it is intact");
            assert!(is_well_formed(&lengths[from..to], &part));
            assert_eq!(decompress(&part).expect("it is intact"), plain[bytes]);
            still_compressed += usize::from(is_compressed(&part));
        }
        assert!(still_compressed > 10, "whole blocks are not decompressed");
    }
}

#[test]
fn compressed_batch_exposes_message_metadata_without_the_body_or_content_type() {
    let (lengths, plain) = batch(24);
    let stored =
        compress(Compression::Lz4, Policy::EVERYTHING, &lengths, &plain).expect("it is compressed");
    assert_eq!(heads(&stored).count(), 24);
    for (number, head) in heads(&stored).enumerate() {
        let Message { key, body, .. } = message(number);
        assert_eq!(
            Message::decode(head.fields),
            Ok(Message {
                key,
                ..Message::default()
            })
        );
        assert_eq!(head.body_bytes, Some(body.len() as u32));
    }
}

#[test]
fn flipping_any_bit_of_a_block_never_yields_different_messages() {
    let (lengths, plain) = batch(8);
    for codec in CODECS {
        let stored =
            compress(codec, Policy::EVERYTHING, &lengths, &plain).expect("it is compressed");
        let mut detected = 0;
        // Skip the magic bytes. Damage to them is detected elsewhere, by the chunk's length and
        // checksum checks.
        for bit in 8 * block::MAGIC.len()..8 * stored.len() {
            let mut damaged = stored.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            match Body::new(damaged.into()).read_plain(0..plain.len()) {
                Ok(read) => assert_eq!(read, plain, "bit {bit}"),
                Err(_) => detected += 1,
            }
        }
        assert!(detected > 4 * stored.len());
    }
}

#[test]
fn decompression_fails_as_soon_as_a_block_exceeds_its_declared_size() {
    let encoded = Message {
        body: vec![0; 1 << 20].into(),
        ..Message::default()
    }
    .encode_to_vec();
    for codec in CODECS {
        let stored = compress(codec, Policy::DEFAULT, &[encoded.len() as u32], &encoded);
        let mut stored = stored.expect("it shrinks").to_vec();
        stored[4..8].copy_from_slice(&100u32.to_le_bytes());
        let mut out = Vec::new();
        assert!(
            Block::parse(&stored)
                .expect("the header is valid")
                .decompress(&mut out)
                .is_err()
        );
        assert_eq!(out.len(), 100);
        stored[4..8].copy_from_slice(&u32::MAX.to_le_bytes());
        assert!(Block::parse(&stored).is_none());
    }
}

#[test]
fn small_and_incompressible_batches_stay_uncompressed() {
    let noise = |count: u64| {
        (0..count).flat_map(|at| twox_hash::XxHash3_64::oneshot(&at.to_le_bytes()).to_le_bytes())
    };
    let is_shrunk = |codec, body: Vec<u8>| {
        let encoded = Message {
            body: body.into(),
            ..Message::default()
        }
        .encode_to_vec();
        compress(codec, Policy::DEFAULT, &[encoded.len() as u32], &encoded).is_some()
    };
    for codec in CODECS {
        assert!(is_shrunk(codec, vec![7; 5000]) && !is_shrunk(codec, vec![7; 4000]));
        assert!(
            !is_shrunk(codec, noise(1000).collect()) && !is_shrunk(codec, noise(20_000).collect())
        );
    }
    assert!(!is_shrunk(Compression::None, vec![7; 5000]));
}

#[test]
fn reading_one_message_decompresses_only_its_block() {
    let (lengths, plain) = batch(3000);
    let stored = compress(Compression::Lz4, Policy::DEFAULT, &lengths, &plain).expect("it shrinks");
    assert!(blocks(&stored).all(|(_, block)| block.plain_bytes <= Policy::DEFAULT.block_bytes));
    let mut damaged = stored.to_vec();
    damaged[16] ^= 1;
    let body = Body::new(damaged.into());
    let last = sum_lengths(&lengths[..2999])..plain.len();
    assert_eq!(
        body.read_plain(last.clone()).expect("its block is intact"),
        plain[last]
    );
    assert!(body.read_plain(0..sum_lengths(&lengths[..2])).is_err());
}

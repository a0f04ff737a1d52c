//! Tests compressed batches. The random comparison with the model mixes them with plain ones.

use std::assert_matches;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{
    Batch, Compression, CreateQueue, CreateSub, Filter, Measured, Op, Order, Publish, PublishTo,
    Purge, PutNamespace, QueueSettings, Quotas, Retain, Transact, UpdateQueue,
};
use quorate_machine::compression::{Policy, is_compressed};
use quorate_machine::effect::Effect;
use quorate_machine::message::{Header, Message, attributes};
use quorate_machine::reply::Refusal;
use quorate_machine::store::Store as _;
use quorate_machine::tables::Table;
use quorate_machine::{Applied, FORMAT_VERSION, MemoryStore, apply, check, read};
use quorate_terms::routing::{EXCHANGE_HEADER, EXCHANGES};

use crate::batched::{create, publish};
use crate::common::{attach, golden};
use crate::exchanges::bind;
use crate::golden::{hex, unhex};

fn order_message(number: usize) -> Message {
    Message {
        id: format!("order-{number}"),
        key: format!("customer-{}", number % 3).into(),
        subject: "orders.paid".into(),
        headers: vec![Header {
            name: EXCHANGE_HEADER.into(),
            value: "amq.topic".into(),
        }],
        body: format!("{{\"order\":{number},\"state\":\"paid\"}}")
            .repeat(40)
            .into(),
        ..Message::default()
    }
}

fn order_batch(queue: &str, numbers: std::ops::Range<usize>) -> PublishTo {
    let (lengths, messages) = Publish::pack(&Vec::from_iter(
        numbers.map(|at| order_message(at).encode_to_vec()),
    ));
    PublishTo {
        queue: queue.into(),
        lengths,
        messages,
        attributes: attributes(&order_message(0)),
    }
}

fn transact(to: PublishTo) -> Op {
    Transact {
        publish: vec![to],
        ..Transact::default()
    }
    .into()
}

fn create_with_codec(name: &str, compression: Compression) -> Op {
    let queue = QueueSettings {
        compression: compression.into(),
        ..QueueSettings::default()
    };
    CreateQueue {
        name: name.into(),
        queue,
        ..CreateQueue::default()
    }
    .into()
}

/// The Raft entry that a leader with this state would propose for `ops`.
fn proposed_entry(store: &MemoryStore, ops: impl IntoIterator<Item = Op>) -> Bytes {
    let commands = ops.into_iter().map(|op| {
        let mut command = Measured::of(op).expect("it is short");
        command.compress(Policy::DEFAULT, |to, lengths, bytes| {
            read::compression(store, to, lengths, bytes)
        });
        command
    });
    Batch::pack(FORMAT_VERSION, 1_000, commands.collect())
}

fn apply_ops(store: &mut MemoryStore, ops: impl IntoIterator<Item = Op>) -> Applied {
    let applied = apply(store, &proposed_entry(store, ops)).expect("memory works");
    check::check(store).expect("the state is sound");
    applied
}

fn store_after(ops: impl IntoIterator<Item = Op>) -> MemoryStore {
    let mut store = MemoryStore::new();
    let replies = apply_ops(&mut store, ops).replies;
    assert!(replies.iter().all(Result::is_ok), "{replies:?}");
    store
}

fn body_rows(store: &MemoryStore) -> Vec<(Vec<u8>, Bytes)> {
    let rows = store.rows().filter(|(key, _)| key[0] == Table::Body as u8);
    rows.map(|(key, value)| (key.to_vec(), value.clone()))
        .collect()
}

fn peek_all(store: &MemoryStore, queue: &str) -> Vec<Message> {
    let (found, _) = read::peek(store, "", queue, "", 0, 100, None).expect("it exists");
    found
        .into_iter()
        .map(|one| Message::decode(one.message).expect("a message"))
        .collect()
}

/// Flips a bit in the checksum of the first block.
fn corrupt_checksum(bytes: &[u8]) -> Bytes {
    let at = bytes
        .windows(3)
        .position(|window| window == b"\0QZ")
        .expect("it has a block");
    let mut bytes = bytes.to_vec();
    bytes[at + 16] ^= 1;
    bytes.into()
}

#[test]
fn queue_stores_batches_with_its_configured_compression_codec() {
    use Compression::{Lz4, None, Unspecified, Zstd};
    let saved = [None, Unspecified, Lz4, Zstd].map(|setting| {
        let mut store = store_after([create_with_codec("q", setting)]);
        let batch = order_batch("q", 0..100);
        apply_ops(&mut store, [publish(batch.clone()).into()]);
        assert_eq!(
            peek_all(&store, "q"),
            Vec::from_iter((0..100).map(order_message))
        );
        let stat = read::stat(&store, "", "q", "").expect("it exists");
        assert_eq!(stat.bytes, batch.messages.len() as u64);
        assert_eq!(
            stat.bytes - stat.saved_bytes,
            body_rows(&store)[0].1.len() as u64
        );
        stat.saved_bytes
    });
    assert!(
        saved[0] == 0 && saved[1] > 80_000 && saved[1] == saved[2] && saved[2] < saved[3],
        "{saved:?}"
    );
}

#[test]
fn applying_keyed_filtered_and_routed_batches_does_not_decompress_them() {
    let filter = Some(Filter {
        subject: "orders.*".into(),
        ..Filter::default()
    });
    let filtered = CreateSub {
        queue: "q".into(),
        name: "some".into(),
        filter,
        ..CreateSub::default()
    };
    let queues = [
        create("q", Order::Key),
        filtered.into(),
        bind("amq.topic", "q", "orders.#"),
        attach("q", 1, 9),
    ];
    for op in [
        publish(order_batch("q", 0..9)).into(),
        transact(order_batch(EXCHANGES, 0..9)),
    ] {
        let mut store = store_after(queues.clone());
        // Corrupt the compressed block, so that applying the entry fails if it decompresses
        // anything.
        let entry = corrupt_checksum(&proposed_entry(&store, [op]));
        let applied = apply(&mut store, &entry).expect("nothing is decompressed");
        assert!(
            applied
                .effects
                .iter()
                .any(|effect| matches!(effect, Effect::Assigned { .. }))
        );
        assert_eq!(
            read::stat(&store, "", "q", "some")
                .expect("it exists")
                .ready,
            9
        );
        let (_, body) = &body_rows(&store)[0];
        assert!(
            is_compressed(body) && entry.as_ptr_range().contains(&body.as_ptr()),
            "it stays in the log"
        );
    }
}

#[test]
fn damaged_compressed_batch_is_reported_instead_of_delivered() {
    let mut store = store_after([create_with_codec("q", Compression::Zstd)]);
    apply_ops(&mut store, [publish(order_batch("q", 0..9)).into()]);
    let leased = apply_ops(&mut store, [attach("q", 1, 9)])
        .effects
        .into_iter()
        .find_map(|effect| match effect {
            Effect::Assigned { lease, .. } => Some(lease),
            _ => None,
        });
    let lease = leased.expect("the messages are leased");
    assert_eq!(
        read::lease_messages(&store, &lease)
            .expect("it is intact")
            .len(),
        9
    );
    let (key, body) = body_rows(&store).remove(0);
    let without_magic = Bytes::from([&[10], &body[1..]].concat());
    for body in [
        corrupt_checksum(&body),
        without_magic,
        body.slice(..body.len() - 1),
    ] {
        store.put(&key, body).expect("memory works");
        let error = read::lease_messages(&store, &lease).expect_err("it is damaged");
        assert!(error.0.contains("damaged"), "{error}");
        assert!(
            read::peek(&store, "", "q", "", 0, 0, None).is_err() && check::check(&store).is_err()
        );
    }
}

#[test]
fn saved_bytes_leave_out_retained_batches_that_are_finished() {
    let retain = Retain {
        until_done: true,
        for_ms: 60_000,
        ..Retain::default()
    };
    let queue = QueueSettings {
        retain,
        ..QueueSettings::default()
    };
    let mut store = store_after([CreateQueue {
        name: "q".into(),
        queue,
        ..CreateQueue::default()
    }
    .into()]);
    apply_ops(&mut store, [publish(order_batch("q", 0..90)).into()]);
    apply_ops(
        &mut store,
        [Purge {
            name: "q".into(),
            ..Purge::default()
        }
        .into()],
    );
    // The second batch is too small to be compressed.
    for (numbers, unfinished) in [(90..91, 1), (91..99, 2)] {
        apply_ops(&mut store, [publish(order_batch("q", numbers)).into()]);
        let stat = read::stat(&store, "", "q", "").expect("it exists");
        let stored: Vec<usize> = body_rows(&store)[1..]
            .iter()
            .map(|(_, body)| body.len())
            .collect();
        assert_eq!(stored.len(), unfinished);
        assert_eq!(
            stat.bytes - stat.saved_bytes,
            stored.iter().sum::<usize>() as u64
        );
    }
}

#[test]
fn byte_limits_and_quotas_count_the_uncompressed_size() {
    let size = order_batch("q", 0..9).messages.len() as u64;
    for (max_bytes, bytes, fits) in [
        (size, size, true),
        (size - 1, 0, false),
        (0, size - 1, false),
    ] {
        let queue = QueueSettings {
            max_bytes,
            ..QueueSettings::default()
        };
        let quotas = Some(Quotas {
            bytes,
            ..Quotas::default()
        });
        let mut store = store_after([
            CreateQueue {
                name: "q".into(),
                queue,
                ..CreateQueue::default()
            }
            .into(),
            PutNamespace {
                name: "default".into(),
                revision: 1,
                quotas,
            }
            .into(),
        ]);
        let reply = apply_ops(&mut store, [publish(order_batch("q", 0..9)).into()])
            .replies
            .remove(0);
        assert_eq!(reply.is_ok(), fits, "{reply:?}");
    }
}

#[test]
fn routed_batch_is_compressed_only_if_all_target_queues_use_the_same_codec() {
    let mut store = store_after([
        create_with_codec("a", Compression::Lz4),
        bind("amq.topic", "a", "#"),
    ]);
    apply_ops(&mut store, [transact(order_batch(EXCHANGES, 0..9))]);
    apply_ops(
        &mut store,
        [
            create_with_codec("b", Compression::None),
            bind("amq.topic", "b", "#"),
        ],
    );
    apply_ops(&mut store, [transact(order_batch(EXCHANGES, 9..18))]);
    assert_eq!(
        Vec::from_iter(
            body_rows(&store)
                .iter()
                .map(|(_, body)| is_compressed(body))
        ),
        [true, false, false]
    );
    assert_eq!(
        peek_all(&store, "a"),
        Vec::from_iter((0..18).map(order_message))
    );
}

#[test]
fn requests_that_omit_the_compression_setting_keep_the_queues_existing_codec() {
    let mut store = store_after([create_with_codec("q", Compression::Zstd)]);
    let update = UpdateQueue {
        name: "q".into(),
        ..UpdateQueue::default()
    };
    let replies = apply_ops(
        &mut store,
        [
            create_with_codec("q", Compression::Unspecified),
            update.into(),
            create_with_codec("q", Compression::Lz4),
        ],
    )
    .replies;
    assert_matches!(
        replies[..],
        [Ok(_), Ok(_), Err(Refusal::QueueExists(_))],
        "{replies:?}"
    );
    assert_eq!(
        read::queue(&store, "", "q")
            .expect("it exists")
            .queue
            .compression(),
        Compression::Zstd
    );
}

#[test]
fn format_version_5_entries_reject_compression() {
    let mut store = store_after([create_with_codec("q", Compression::Lz4)]);
    let entry = proposed_entry(
        &store,
        [
            publish(order_batch("q", 0..9)).into(),
            create_with_codec("other", Compression::None),
        ],
    );
    let replies = apply(&mut store, &[&[8, 5], &entry[2..]].concat().into())
        .expect("memory works")
        .replies;
    assert!(replies.iter().all(|reply| matches!(
        reply,
        Err(Refusal::Invalid {
            field: "version",
            ..
        })
    )));
}

/// Only decodes the golden file. The encoded bytes are not compared, because a newer compressor may
/// produce different ones.
#[test]
fn golden_compressed_entry_still_yields_its_messages() {
    let mut store = store_after([
        create_with_codec("lz4", Compression::Lz4),
        create_with_codec("zstd", Compression::Zstd),
    ]);
    let written = proposed_entry(
        &store,
        ["lz4", "zstd"].map(|queue| publish(order_batch(queue, 0..5)).into()),
    );
    let stored = unhex(golden("v6.compressed", &(hex(&written) + "\n")).trim());
    apply(&mut store, &stored).expect("memory works");
    for queue in ["lz4", "zstd"] {
        assert_eq!(
            peek_all(&store, queue),
            Vec::from_iter((0..5).map(order_message))
        );
    }
    let chunks = store.rows().filter(|(key, _)| key[0] == Table::Chunk as u8);
    let rows: String = chunks
        .map(|(key, value)| format!("{} {}\n", hex(key), hex(value)))
        .collect();
    assert_eq!(golden("v6.compressed.rows", &rows), rows);
}

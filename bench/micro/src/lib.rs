//! Builds log entries for the benchmarks, batched as a busy leader would batch them.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::MemoryStore;
use quorate_machine::command::{
    Attach, Batch, CreateQueue, Op, OpenProducer, Order, Outcome, Publish, Settings, Settle,
    SettleRange,
};
use quorate_machine::message::Message;
use quorate_machine::store::Store;

/// The number of messages in one publish.
pub const MESSAGES: u32 = 256;
/// The consumer that [`setup`] attaches.
pub const CONSUMER: u64 = 1;
/// The number of producers that [`setup`] opens.
pub const PRODUCERS: u64 = 16;

/// Encodes the commands as one entry.
pub fn entry(time_ms: u64, verbs: Vec<Op>) -> Bytes {
    Batch::new(time_ms, verbs.into_iter().map(Into::into).collect()).encode()
}

/// Applies an entry that must succeed; for stores that cannot fail.
pub fn apply(store: &mut impl Store, entry: &Bytes) {
    let applied = quorate_machine::apply(store, entry).expect("the store works");
    assert!(
        applied.replies.iter().all(Result::is_ok),
        "{:?}",
        applied.replies
    );
}

/// Builds an entry that creates queue `q` and the producer sessions. If `consumes` is set, the
/// entry also attaches a consumer.
pub fn setup(consumes: bool) -> Bytes {
    let namespace = "default".to_owned();
    let settings = Settings {
        order: Order::None.into(),
        ..Settings::default()
    };
    let queue = CreateQueue {
        namespace: namespace.clone(),
        name: "q".into(),
        settings,
        ..CreateQueue::default()
    };
    let mut verbs = vec![Op::CreateQueue(queue)];
    verbs.extend((1..=PRODUCERS).map(|producer| {
        Op::OpenProducer(OpenProducer {
            namespace: namespace.clone(),
            session: format!("p{producer}"),
            ttl_ms: 0,
            holder: Bytes::from_static(&[1; 16]),
            resume: 0,
        })
    }));
    if consumes {
        verbs.push(Op::Attach(Attach {
            namespace,
            queue: "q".into(),
            subscription: String::new(),
            session: Bytes::from_static(&[2; 16]),
            credit: 2 * MESSAGES,
            session_timeout_ms: 10_000,
            ..Attach::default()
        }));
    }
    entry(1, verbs)
}

/// The first producer's `n`th publish, of [`MESSAGES`] messages.
pub fn publish(n: u64, body_bytes: usize) -> Op {
    publish_by(1, n, MESSAGES, body_bytes)
}

/// Every producer's `n`th publish, as a busy leader packs them into one entry.
pub fn publish_all(n: u64, messages: u32, body_bytes: usize) -> Vec<Op> {
    (1..=PRODUCERS)
        .map(|producer| publish_by(producer, n, messages, body_bytes))
        .collect()
}

fn publish_by(producer: u64, n: u64, messages: u32, body_bytes: usize) -> Op {
    let first_seq = n * u64::from(messages) + 1;
    let body = Bytes::from(vec![n as u8; body_bytes]);
    let message = Message {
        body,
        ..Message::default()
    }
    .encode_to_vec();
    let (lengths, messages) = Publish::pack(&vec![message; messages as usize]);
    Op::Publish(Publish {
        namespace: "default".into(),
        queue: "q".into(),
        producer,
        epoch: 1,
        first_seq,
        acked_seq: first_seq - 1,
        lengths,
        messages,
        ..Publish::default()
    })
}

/// A command that acknowledges the messages of the `n`th publish.
pub fn ack(n: u64) -> Op {
    let first = n * u64::from(MESSAGES) + 1;
    let outcome = Outcome::Ack.into();
    let range = SettleRange {
        first_position: first,
        count: MESSAGES,
        first_token: first,
        outcome,
        ..SettleRange::default()
    };
    Op::Settle(Settle {
        consumer: CONSUMER,
        ranges: vec![range],
        ..Settle::default()
    })
}

/// An in-memory store with [`setup`] applied.
pub fn memory(consumes: bool) -> MemoryStore {
    let mut store = MemoryStore::new();
    apply(&mut store, &setup(consumes));
    store
}

//! Tests that commands batched in one Raft entry share storage rows and return the same results as
//! unbatched ones.

use bytes::Bytes;
use proptest::prelude::*;
use prost::Message as _;
use quorate_machine::command::{
    Batch, Condition, CreateQueue, Credit, Measured, Op, OpenProducer, Order, Outcome, Publish,
    PublishTo, Put, PutNamespace, Quotas, Require, RequireTail, RequireVersion, Settings, Settle,
    SettleLease, Transact,
};
use quorate_machine::message::{Message, attributes};
use quorate_machine::reply::{self, Reply};
use quorate_machine::tables::Table;
use quorate_machine::{
    Applied, FORMAT_VERSION, MemoryStore, Versions, apply, check, read, versions,
};
use quorate_model::naive::Naive;
use quorate_model::{compare, view};

use crate::common::{Delivery, attach, holder, range};

pub fn pack_entry(version: u32, ops: &[Op]) -> Bytes {
    let commands = ops
        .iter()
        .cloned()
        .map(|op| Measured::of(op).expect("it is short"));
    Batch::pack(version, 1_000, commands.collect())
}

/// A batch with one message for each key. An empty string means no key.
pub fn publish_to(queue: &str, keys: impl IntoIterator<Item = String>) -> PublishTo {
    let message = |key: String| Message {
        body: format!("of {key:300}").into(),
        key: key.into(),
        ..Message::default()
    };
    let all: Vec<Message> = keys.into_iter().map(message).collect();
    let (lengths, messages) =
        Publish::pack(&all.iter().map(Message::encode_to_vec).collect::<Vec<_>>());
    let attributes = all
        .iter()
        .fold(0, |found, message| found | attributes(message));
    PublishTo {
        queue: queue.into(),
        lengths,
        messages,
        attributes,
    }
}

pub fn publish(to: PublishTo) -> Publish {
    let PublishTo {
        queue,
        lengths,
        messages,
        attributes,
    } = to;
    Publish {
        queue,
        lengths,
        messages,
        attributes,
        ..Publish::default()
    }
}

pub fn create(name: &str, order: Order) -> Op {
    let settings = Settings {
        order: order.into(),
        ..Settings::default()
    };
    CreateQueue {
        name: name.into(),
        settings,
        ..CreateQueue::default()
    }
    .into()
}

pub fn open_producer(session: &str) -> Op {
    OpenProducer {
        session: session.into(),
        ttl_ms: 60_000,
        holder: holder(0),
        ..OpenProducer::default()
    }
    .into()
}

pub fn require(key: &str, version: u64) -> Require {
    Require {
        condition: Some(Condition::Version(RequireVersion {
            key: key.into(),
            version,
        })),
    }
}

/// Acknowledges a message of `jobs`, and publishes one to `next`.
pub fn ack_and_publish(seq: u64, got: Delivery) -> Transact {
    let lease = SettleLease {
        queue: "jobs".into(),
        range: range(got, 1, Outcome::Ack),
        ..SettleLease::default()
    };
    let settle = vec![lease];
    let publish = vec![publish_to("next", [String::new()])];
    Transact {
        producer: 1,
        epoch: 1,
        seq,
        settle,
        publish,
        ..Transact::default()
    }
}

/// A sample Raft entry for the golden files. Its publishes are grouped and share one stored chunk.
pub fn sample_ops(version: u32) -> Bytes {
    let part = |key: &str| publish_to("joined", [key.to_owned()]);
    let transact = Transact {
        publish: vec![part("b")],
        ..Transact::default()
    };
    pack_entry(
        version,
        &[
            create("joined", Order::Key),
            publish(part("a")).into(),
            transact.into(),
            attach("joined", 9, 1),
        ],
    )
}

fn leased_at(position: u64) -> Delivery {
    Delivery {
        consumer: 1,
        position,
        token: position,
        attempt: 1,
    }
}

/// The state machine and the reference model, which are compared after each Raft entry.
struct Both {
    store: MemoryStore,
    naive: Naive,
}

impl Both {
    /// Creates a state in which positions 1 to 12 of `jobs` are leased with tokens 1 to 12, 8 more
    /// messages wait, and no consumer has credit left.
    fn new(order: Order) -> Self {
        let mut both = Self {
            store: MemoryStore::new(),
            naive: Naive::default(),
        };
        let jobs = publish(publish_to(
            "jobs",
            (0..20).map(|at| format!("k{}", at % 12)),
        ));
        both.apply_ops(&[
            create("jobs", order),
            create("next", order),
            open_producer("s"),
            jobs.into(),
            attach("jobs", 1, 12),
        ]);
        both.apply_ops(&[Credit {
            consumer: 1,
            generation: 1,
            credit: 0,
            away: 0,
        }
        .into()]);
        both
    }

    fn apply_ops(&mut self, ops: &[Op]) -> Applied {
        self.apply(&pack_entry(FORMAT_VERSION, ops))
    }

    fn apply(&mut self, entry: &Bytes) -> Applied {
        let applied = apply(&mut self.store, entry).expect("memory works");
        let expected = self.naive.follow(
            &versions::read(Versions::OWN, entry).expect("an entry"),
            &applied.steps,
        );
        compare::answers(&applied, &expected, &self.naive).expect("the model agrees");
        compare::reads(&self.store, &self.naive).expect("the model agrees");
        check::check(&self.store).expect("the state is sound");
        applied
    }

    fn rows(&self, table: Table) -> Vec<&Bytes> {
        self.store
            .rows()
            .filter(|(key, _)| key[0] == table as u8)
            .map(|(_, value)| value)
            .collect()
    }
}

/// Generates mostly simple commands that conflict over leases, sequence numbers and KV keys.
fn command() -> impl Strategy<Value = Op> {
    let outcome = prop_oneof![12 => Just(Outcome::Ack), 1 => Just(Outcome::Release), 1 => Just(Outcome::Extend)];
    let lease = (1u64..14, 1u32..3, prop::bool::weighted(0.05), outcome).prop_map(
        |(at, count, is_stale, outcome)| {
            range(
                Delivery {
                    token: at + u64::from(is_stale),
                    ..leased_at(at)
                },
                count,
                outcome,
            )
        },
    );
    let keys = prop::collection::vec(prop::sample::select(&["", "k1", "k2"][..]), 1..3);
    let part = (
        prop::sample::select(&["next", "next", "next", "next", "jobs", "gone"][..]),
        keys,
    )
        .prop_map(|(queue, keys)| publish_to(queue, keys.into_iter().map(String::from)));
    let tail = |position| Require {
        condition: Some(Condition::Tail(RequireTail {
            queue: "next".into(),
            position,
        })),
    };
    let required = prop_oneof![4 => (0u64..2).prop_map(|version| require("a", version)), 1 => (0u64..4).prop_map(tail)];
    let put = prop::sample::select(&["a", "b"][..]).prop_map(|key| Put {
        key: key.into(),
        ..Put::default()
    });
    let parts = (
        prop::option::weighted(0.3, required),
        prop::collection::vec(lease.clone(), 0..3),
        prop::collection::vec(part.clone(), 0..3),
        prop::option::of(put),
    );
    let transact = (20u64..70, parts).prop_map(|(seq, (required, leases, publish, put))| {
        let lease = |range| SettleLease {
            queue: "jobs".into(),
            range,
            ..SettleLease::default()
        };
        let require = required.into_iter().collect();
        let settle = leases.into_iter().map(lease).collect();
        Transact {
            require,
            settle,
            publish,
            put: put.into_iter().collect(),
            ..ack_and_publish(seq, leased_at(1))
        }
        .into()
    });
    let settle = lease.prop_map(|range| {
        Settle {
            consumer: 1,
            ranges: vec![range],
            reasons: Vec::new(),
        }
        .into()
    });
    prop_oneof![6 => transact, 1 => settle, 1 => part.prop_map(|part| publish(part).into())]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn commands_return_the_same_results_whether_batched_or_applied_one_by_one(
        order in prop::sample::select(&[Order::None, Order::Key, Order::Total][..]),
        entries in prop::collection::vec(prop::collection::vec(command(), 1..16), 1..4),
    ) {
        let mut batched = Both::new(order);
        // Apply the same commands one by one in version 2, which never batches them, and compare.
        let mut singly = batched.store.clone();
        for ops in entries {
            for (op, reply) in ops.iter().zip(batched.apply_ops(&ops).replies) {
                let alone = apply(&mut singly, &pack_entry(2, std::slice::from_ref(op))).expect("memory works");
                prop_assert_eq!(view::reply(&reply), view::reply(&alone.replies[0]));
            }
            for queue in ["jobs", "next"] {
                let peek = |store| read::peek(store, "", queue, "", 0, 1000, None).expect("the queue exists");
                prop_assert_eq!(peek(&batched.store), peek(&singly));
            }
        }
    }
}

fn is_duplicate(outcome: &reply::Outcome) -> bool {
    matches!(outcome, Ok(Reply::Transacted(done)) if done.duplicate)
}

#[test]
fn bodies_of_batched_transactions_are_stored_without_copying_the_log_entry() {
    let mut both = Both::new(Order::None);
    let steps: Vec<Op> = (1..=12)
        .map(|at| ack_and_publish(at, leased_at(at)).into())
        .collect();
    let entry = pack_entry(FORMAT_VERSION, &steps);
    assert!(both.apply(&entry).replies.iter().all(Result::is_ok));
    let [_jobs, next] = both.rows(Table::Body)[..] else {
        panic!("one chunk per queue")
    };
    assert!(
        entry.as_ptr_range().contains(&next.as_ptr()),
        "the body was copied"
    );
    assert_eq!(both.rows(Table::Receipt).len(), 1);
}

#[test]
fn rejected_transaction_publishes_nothing_and_does_not_affect_the_rest_of_the_batch() {
    let mut both = Both::new(Order::None);
    let replies = both
        .apply_ops(&[
            ack_and_publish(1, leased_at(1)).into(),
            ack_and_publish(2, leased_at(1)).into(),
            ack_and_publish(3, leased_at(2)).into(),
        ])
        .replies;
    assert_eq!(
        replies.iter().map(Result::is_ok).collect::<Vec<_>>(),
        [true, false, true]
    );
    assert_eq!(
        read::stat(&both.store, "", "next", "")
            .expect("the queue exists")
            .length,
        2
    );
}

#[test]
fn retried_transactions_are_deduplicated_across_log_format_versions() {
    let large = |seq| {
        let put = (0..200)
            .map(|at| Put {
                key: format!("k{at}"),
                ..Put::default()
            })
            .collect();
        Op::from(Transact {
            put,
            publish: vec![publish_to("next", [String::new()]); 16],
            ..ack_and_publish(seq, leased_at(3))
        })
    };
    for (first, retry) in [(2, 3), (3, 2), (3, 3)] {
        let mut both = Both::new(Order::None);
        let [a, b, c] = [
            ack_and_publish(40, leased_at(1)).into(),
            ack_and_publish(7, leased_at(2)).into(),
            large(8),
        ];
        both.apply(&pack_entry(first, &[a.clone(), b.clone(), c.clone()]));
        let replies = both
            .apply(&pack_entry(
                retry,
                &[b, ack_and_publish(9, leased_at(4)).into(), c, a],
            ))
            .replies;
        assert_eq!(
            replies.iter().map(is_duplicate).collect::<Vec<_>>(),
            [true, false, true, true]
        );
        assert!(
            [7, 8, 9, 40]
                .iter()
                .all(|seq| matches!(read::receipt(&both.store, 1, *seq), Ok(Some(_))))
        );

        both.apply_ops(&[Transact {
            acked_seq: 99,
            ..ack_and_publish(100, leased_at(5))
        }
        .into()]);
        assert_eq!(
            both.rows(Table::Receipt).len(),
            1,
            "acknowledged receipts are deleted"
        );
    }
}

#[test]
fn byte_quota_counts_earlier_publishes_in_the_same_log_entry() {
    let one = || Op::from(publish(publish_to("next", [String::new()])));
    let mut both = Both::new(Order::None);
    let used = read::namespace(&both.store, "").expect("it exists");
    let quotas = Some(Quotas {
        bytes: used.bytes + 700,
        ..Quotas::default()
    });
    both.apply_ops(&[PutNamespace {
        name: "default".into(),
        revision: used.revision,
        quotas,
    }
    .into()]);
    // Apply the entry to the machine alone, because the model has no byte quota.
    let applied = apply(
        &mut both.store,
        &pack_entry(FORMAT_VERSION, &[one(), one(), one()]),
    )
    .expect("memory works");
    assert_eq!(
        applied
            .replies
            .iter()
            .map(Result::is_ok)
            .collect::<Vec<_>>(),
        [true, true, false]
    );
}

#[test]
fn log_entry_whose_payloads_do_not_match_its_commands_fails_to_decode() {
    let entry = pack_entry(
        FORMAT_VERSION,
        &[
            ack_and_publish(1, leased_at(1)).into(),
            ack_and_publish(2, leased_at(2)).into(),
        ],
    );
    let command = Batch::new(0, vec![Op::from(ack_and_publish(3, leased_at(3))).into()]);
    let more = Batch {
        format_version: 0,
        ..command
    }
    .encode();
    assert!(versions::read(Versions::OWN, &entry).is_ok());
    assert!(versions::read(Versions::OWN, &[&entry[..], &more].concat().into()).is_err());
    assert!(
        versions::read(Versions::OWN, &[&[8, 2], &entry[2..]].concat().into()).is_err(),
        "as version 2"
    );
}

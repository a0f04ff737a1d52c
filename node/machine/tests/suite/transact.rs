//! Tests that valid transactions apply once, and that invalid or corrupt ones fail without effect.

use crate::common::{Delivery, World, publish, range};
use bytes::Bytes;
use proptest::prelude::*;
use prost::Message as _;
use quorate_machine::check;
use quorate_machine::command::{
    Batch, Command, Condition, CreateQueue, LeaseRange, Op, Order, Outcome as To, Publish,
    PublishTo, Put, QueueSettings, Require, RequireLengthBelow, RequireTail, RequireVersion,
    SettleLease, Transact,
};
use quorate_machine::limits::{
    KV_KEY_BYTES_MAX, KV_VALUE_BYTES_MAX, PUBLISH_MESSAGES_MAX, TRANSACTION_PARTS_MAX,
};
use quorate_machine::read;
use quorate_machine::reply::{Found, Outcome, Part, Refusal, Reply, Transacted};
use quorate_machine::store::{Read, Store, StoreError};
use quorate_machine::tables::Table;

/// A message body so large that storage would keep it only in the Raft log, instead of copying it
/// into the state.
const BIG: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef\
    0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef\
    0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// A queue with three leased messages, a full queue, and a producer session.
fn world() -> (World, Vec<Delivery>) {
    let mut world = World::with_queue(Order::None);
    let queue = QueueSettings {
        max_length: 1,
        ..QueueSettings::default()
    };
    let full = CreateQueue {
        name: "full".into(),
        queue,
        ..CreateQueue::default()
    };
    world.run(Op::CreateQueue(full)).expect("the name is free");
    world
        .run(Op::Publish(publish("full", (0, 0), 0, &["x"])))
        .expect("there is room for one");
    world.open("steps");
    world.publish(&["a", BIG, "c"]);
    world.attach(1, 3);
    let got = world.deliveries();
    (world, got)
}

fn ack(got: Delivery) -> SettleLease {
    SettleLease {
        queue: "jobs".into(),
        subscription: String::new(),
        range: range(got, 1, To::Ack),
    }
}

fn publish_to(queue: &str, bodies: &[&str]) -> PublishTo {
    let Publish {
        lengths,
        messages,
        attributes,
        ..
    } = publish(queue, (0, 0), 0, bodies);
    PublishTo {
        queue: queue.into(),
        lengths,
        messages,
        attributes,
    }
}

fn put(key: &str, value: &'static str) -> Put {
    Put {
        key: key.into(),
        value: value.into(),
        ..Put::default()
    }
}

fn require(condition: Condition) -> Vec<Require> {
    vec![Require {
        condition: Some(condition),
    }]
}

/// A typical handler's transaction: it acknowledges two messages, publishes one and writes a key.
fn handler_transaction(got: &[Delivery]) -> Transact {
    Transact {
        producer: 1,
        epoch: 1,
        seq: 1,
        settle: vec![ack(got[0]), ack(got[1])],
        publish: vec![publish_to("jobs", &[BIG])],
        put: vec![put("order/1", "reserved")],
        ..Transact::default()
    }
}

fn expect_transacted(outcome: Outcome) -> Transacted {
    match outcome {
        Ok(Reply::Transacted(done)) => done,
        other => panic!("{other:?}"),
    }
}

#[test]
fn resent_transaction_is_applied_once() {
    let (mut world, got) = world();
    let first = expect_transacted(world.run(Op::Transact(handler_transaction(&got))));
    assert_eq!(
        (
            first.published[0].positions[0].first_position,
            &first.versions[..]
        ),
        (4, &[1][..])
    );
    for _ in 0..2 {
        let again = expect_transacted(world.run(Op::Transact(handler_transaction(&got))));
        assert_eq!(
            again,
            Transacted {
                duplicate: true,
                ..first.clone()
            }
        );
    }
    assert_eq!(world.stat().length, 2);
    // With a new sequence number, this counts as a new transaction. It fails because its leases are
    // already settled.
    let stale = world.run(Op::Transact(Transact {
        seq: 2,
        ..handler_transaction(&got)
    }));
    let found = Found::NotHeld(1);
    assert_eq!(
        stale,
        Err(Refusal::PreconditionFailed {
            part: Part::Settle,
            nth: 0,
            found
        })
    );
    // Receipts that the producer has acknowledged are deleted.
    let put = vec![put("order/1", "charged")];
    let later = Transact {
        producer: 1,
        epoch: 1,
        seq: 3,
        acked_seq: 2,
        put,
        ..Transact::default()
    };
    assert_eq!(
        expect_transacted(world.run(Op::Transact(later))).versions,
        [2]
    );
    let forgotten = Err(Refusal::ReceiptForgotten { given: 1, acked: 2 });
    assert_eq!(
        world.run(Op::Transact(handler_transaction(&got))),
        forgotten
    );
}

/// Invalid variants of [`handler_transaction`], each with a label for its defect.
#[allow(clippy::too_many_lines)] // a table of cases
fn invalid_transactions(got: &[Delivery]) -> Vec<(&'static str, Transact)> {
    let good = || handler_transaction(got);
    let with = |condition| Transact {
        require: require(condition),
        ..good()
    };
    let queue = "jobs".to_owned();
    let subscription = String::new();
    let stale = LeaseRange {
        queue: queue.clone(),
        subscription: subscription.clone(),
        first_position: 1,
        count: 1,
        first_token: 99,
    };
    let below = RequireLengthBelow {
        queue: queue.clone(),
        subscription,
        length: 3,
    };
    let many = vec![put("k", ""); TRANSACTION_PARTS_MAX + 1];
    let bodies = vec!["m"; PUBLISH_MESSAGES_MAX];
    let long = Put {
        value: Bytes::from(vec![0; KV_VALUE_BYTES_MAX + 1]),
        ..put("k", "")
    };
    vec![
        (
            "version",
            with(Condition::Version(RequireVersion {
                key: "k".into(),
                version: 7,
            })),
        ),
        (
            "tail",
            with(Condition::Tail(RequireTail { queue, position: 2 })),
        ),
        ("length", with(Condition::LengthBelow(below))),
        ("lease", with(Condition::Held(stale))),
        (
            "no condition",
            Transact {
                require: vec![Require::default()],
                ..good()
            },
        ),
        (
            "stale",
            Transact {
                settle: vec![
                    ack(got[0]),
                    ack(Delivery {
                        token: 99,
                        ..got[1]
                    }),
                ],
                ..good()
            },
        ),
        (
            "twice",
            Transact {
                settle: vec![ack(got[0]), ack(got[0])],
                ..good()
            },
        ),
        (
            "full queue",
            Transact {
                publish: vec![publish_to("jobs", &["b"]), publish_to("full", &["b"])],
                ..good()
            },
        ),
        (
            "unknown queue",
            Transact {
                publish: vec![publish_to("jobs", &["b"]), publish_to("nowhere", &["b"])],
                ..good()
            },
        ),
        (
            "no route",
            Transact {
                publish: vec![publish_to("jobs", &["b"]), publish_to("", &["b"])],
                ..good()
            },
        ),
        (
            "too many messages",
            Transact {
                publish: vec![publish_to("jobs", &bodies), publish_to("jobs", &["b"])],
                ..good()
            },
        ),
        (
            "too many keys",
            Transact {
                put: many,
                ..good()
            },
        ),
        (
            "long value",
            Transact {
                put: vec![put("a", "b"), long],
                ..good()
            },
        ),
        (
            "long key",
            Transact {
                put: vec![put(&"k".repeat(KV_KEY_BYTES_MAX + 1), "")],
                ..good()
            },
        ),
        (
            "no key",
            Transact {
                put: vec![put("", "")],
                ..good()
            },
        ),
        (
            "deleted with a value",
            Transact {
                put: vec![Put {
                    delete: true,
                    ..put("k", "v")
                }],
                ..good()
            },
        ),
        ("unknown epoch", Transact { epoch: 2, ..good() }),
        (
            "unknown session",
            Transact {
                producer: 9,
                ..good()
            },
        ),
        ("no number", Transact { seq: 0, ..good() }),
        (
            "far ahead",
            Transact {
                seq: 5000,
                ..good()
            },
        ),
        (
            "another namespace",
            Transact {
                namespace: "elsewhere".into(),
                ..good()
            },
        ),
        ("nothing in it", Transact::default()),
    ]
}

#[test]
fn a_refused_transaction_changes_no_row() {
    let (mut world, got) = world();
    world
        .run(Op::Tick(quorate_machine::command::Tick {}))
        .expect("time passes");
    let before = world.store.clone();
    for (what, transact) in invalid_transactions(&got) {
        let outcome = world.run(Op::Transact(transact));
        assert!(outcome.is_err(), "{what}: {outcome:?}");
        let effects = &world.last.as_ref().expect("an entry was applied").effects;
        assert!(effects.is_empty(), "{what}: {effects:?}");
        assert_eq!(world.store, before, "{what}");
        check::check(&world.store).expect(what);
    }
    // The valid transaction still succeeds.
    expect_transacted(world.run(Op::Transact(handler_transaction(&got))));
}

#[test]
fn message_reaches_every_queue_with_a_matching_route() {
    let (mut world, _) = world();
    for (name, route) in [("eu", "orders.eu.*"), ("new", "orders.*.new"), ("all", ">")] {
        let routes = vec![route.to_owned()];
        let queue = CreateQueue {
            name: name.into(),
            routes,
            ..CreateQueue::default()
        };
        world.run(Op::CreateQueue(queue)).expect("the name is free");
    }
    let message = |subject: &str| {
        let subject = subject.to_owned();
        quorate_machine::message::Message {
            subject,
            body: BIG.into(),
            ..Default::default()
        }
        .encode_to_vec()
    };
    let (lengths, messages) = Publish::pack(&[message("orders.eu.new"), message("bills.eu")]);
    let publish = vec![PublishTo {
        queue: String::new(),
        lengths,
        messages,
        attributes: 0,
    }];
    let placed = expect_transacted(world.run(Op::Transact(Transact {
        publish,
        ..Transact::default()
    })))
    .published;
    let counts: Vec<(&str, u32)> = placed
        .iter()
        .map(|one| {
            (
                one.queue.as_str(),
                one.positions.iter().map(|run| run.count).sum(),
            )
        })
        .collect();
    assert_eq!(counts, [("all", 2), ("eu", 1), ("new", 1)]);
}

#[test]
fn kv_key_expires_after_its_ttl() {
    let (mut world, _) = world();
    let put = vec![Put {
        ttl_ms: 50,
        ..put("lock", "mine")
    }];
    expect_transacted(world.run(Op::Transact(Transact {
        put,
        ..Transact::default()
    })));
    let keys = ["lock".to_owned()];
    let there = |world: &World| read::kv(&world.store, "", &keys).expect("a good key").len();
    assert_eq!(there(&world), 1);
    world.clock_ms += 49;
    world
        .run(Op::Tick(quorate_machine::command::Tick {}))
        .expect("time passes");
    assert_eq!(there(&world), 1);
    world.clock_ms += 1;
    world
        .run(Op::Tick(quorate_machine::command::Tick {}))
        .expect("time passes");
    assert_eq!(there(&world), 0);
    check::check(&world.store).expect("sound");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn corrupt_transactions_do_not_panic(at in any::<prop::sample::Index>(), with in any::<u8>(), cut in any::<prop::sample::Index>()) {
        let (mut world, got) = world();
        let mut all: Vec<Command> = invalid_transactions(&got).into_iter().filter(|(what, _)| !what.starts_with("too many"))
            .map(|(_, transact)| Op::Transact(transact).into()).collect();
        all.push(Op::Transact(handler_transaction(&got)).into());
        let mut bytes = Batch::new(world.clock_ms, all).encode().to_vec();
        let at = at.index(bytes.len());
        bytes[at] ^= with;
        bytes.truncate(cut.index(bytes.len() * 3).max(1));
        let applied = quorate_machine::apply(&mut world.store, &Bytes::from(bytes));
        prop_assert!(!matches!(applied, Err(quorate_machine::ApplyError::Store(_))), "memory works");
        check::check(&world.store).map_err(TestCaseError::fail)?;
    }
}

/// A store that fails the test if a message body is read.
struct ColdBodies<'a, S>(&'a mut S);

impl<S: Read> Read for ColdBodies<'_, S> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let found = self.0.get(key)?;
        assert!(
            found.is_none() || key[0] != Table::Body as u8,
            "a body was read"
        );
        Ok(found)
    }

    fn first(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        self.0.first(from, to)
    }

    fn last(&self, from: &[u8], to: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        self.0.last(from, to)
    }
}

impl<S: Store> Store for ColdBodies<'_, S> {
    fn put(&mut self, key: &[u8], value: Bytes) -> Result<(), StoreError> {
        self.0.put(key, value)
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.0.delete(key)
    }
}

/// A transaction must not read message bodies. Otherwise, a follower would have to fetch a
/// backlog's bodies from its disk.
#[test]
fn acking_in_a_transaction_does_not_read_message_bodies() {
    let (mut world, got) = world();
    let settle: Vec<SettleLease> = got.iter().copied().map(ack).collect();
    for (queue, is_kept) in [("full", false), ("jobs", true)] {
        let all = Transact {
            settle: settle.clone(),
            publish: vec![publish_to(queue, &["x"])],
            ..Transact::default()
        };
        let entry = Batch::new(world.clock_ms, vec![Op::Transact(all).into()]).encode();
        let applied = quorate_machine::apply(&mut ColdBodies(&mut world.store), &entry)
            .expect("memory works");
        assert_eq!(applied.replies[0].is_ok(), is_kept);
        check::check(&world.store).expect("each chunk has its body, and no other body is left");
    }
}

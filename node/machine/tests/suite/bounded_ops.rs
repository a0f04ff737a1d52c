//! Tests that each operation touches a bounded number of rows in its worst case (guarantee P12).
//!
//! `--nocapture` prints the row counts. For timings, run
//! `cargo test --release -p quorate-machine --test machine bounded_ops -- --ignored --nocapture`.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::common::{Clock, World, attach, single_lease_ranges, untimed};
use bytes::Bytes;
use quorate_machine::command::{
    Action, CreateQueue, CreateSub, Credit, DeleteSub, Detach, Op, Order, Outcome, Pause, Publish,
    PublishTo, Purge, Put, QueueSettings, Reschedule, Retain, Seek, Selector, Settings, Settle,
    SettleLease, SettleRange, Start, StartKind, Tick, Transact, Unpark, UpdateQueue,
};
use quorate_machine::limits::{
    CREDIT_MAX, ENTRY_ROWS, PUBLISH_MESSAGES_MAX, TRANSACTION_MESSAGES_MAX, TRANSACTION_PARTS_MAX,
};
use quorate_machine::message::{Message, attributes};

/// The most storage rows that a Raft entry may touch: its work budget plus the rows of the longest
/// batch. An entry that has begun to delete a batch finishes doing so, even beyond its budget.
pub const ROWS_MAX: u64 = 30_000;
/// The most rows that a command other than a tick may touch.
const COMMAND_ROWS: u64 = 17_000;
const SUBS: usize = 8;
const BATCHES: u64 = 2;
const SINGLES: u64 = 1500;

fn settings() -> Settings {
    let order = Order::Key.into();
    Settings {
        order,
        lease_ms: 60_000,
        per_key_inflight: 4,
        jitter_percent: Some(0),
        ..Settings::default()
    }
}

/// A message with an id, a key, a subject and a TTL.
fn message(number: u64) -> Message {
    Message {
        id: format!("id {number}"),
        key: Bytes::from(format!("customer {}", number / 3)),
        subject: "orders.created".into(),
        body: Bytes::from_static(b"x"),
        ttl_ms: 1_000_000 + number % 2,
        ..Message::default()
    }
}

fn pack_messages(messages: impl Iterator<Item = Message>) -> (Vec<u32>, Bytes, u32) {
    let messages: Vec<Message> = messages.collect();
    let attributes = messages
        .iter()
        .fold(0, |all, message| all | attributes(message));
    let encoded: Vec<Vec<u8>> = messages.iter().map(prost::Message::encode_to_vec).collect();
    let (lengths, messages) = Publish::pack(&encoded);
    (lengths, messages, attributes)
}

fn publish(numbers: std::ops::Range<u64>) -> Op {
    let (lengths, messages, attributes) = pack_messages(numbers.map(message));
    Op::Publish(Publish {
        queue: "jobs".into(),
        lengths,
        messages,
        attributes,
        ..Publish::default()
    })
}

fn tick_until_idle(world: &mut World) {
    loop {
        world.run(Op::Tick(Tick {})).expect("a tick is carried out");
        if !world.is_due() {
            return;
        }
    }
}

/// A queue with long and short batches and key-ordered subscriptions. One consumer has a credit of
/// `leased`.
fn world(leased: u32, trace_bytes: u64) -> World {
    let mut world = World {
        unchecked: true,
        ..World::new()
    };
    let routes = vec!["orders.>".into()];
    let queue = QueueSettings {
        trace_bytes,
        ..QueueSettings::default()
    };
    let create = CreateQueue {
        name: "jobs".into(),
        settings: settings(),
        queue,
        routes,
        ..CreateQueue::default()
    };
    world
        .run(Op::CreateQueue(create))
        .expect("the name is free");
    for number in 1..SUBS {
        let start = Start {
            kind: StartKind::Earliest.into(),
            at: 0,
        };
        let queue = "jobs".into();
        let name = format!("sub-{number}");
        let command = CreateSub {
            queue,
            name,
            settings: settings(),
            start,
            ..CreateSub::default()
        };
        world.run(Op::CreateSub(command)).expect("the name is free");
    }
    if leased > 0 {
        world.run(attach("jobs", 1, leased)).expect("there is room");
    }
    let batch = PUBLISH_MESSAGES_MAX as u64;
    for number in 0..BATCHES {
        world
            .run(publish(number * batch..(number + 1) * batch))
            .expect("there is room");
        tick_until_idle(&mut world);
    }
    for number in 0..SINGLES {
        world
            .run(publish(
                BATCHES * batch + number..BATCHES * batch + number + 1,
            ))
            .expect("there is room");
    }
    tick_until_idle(&mut world);
    world
}

/// Ranges that settle the consumer's leases, one for each message.
fn ranges(world: &World, outcome: Outcome) -> Vec<SettleRange> {
    single_lease_ranges(
        &world.store,
        1,
        outcome,
        u32::from(outcome == Outcome::Retry),
    )
}

fn largest_transaction(world: &World) -> Op {
    let settle = ranges(world, Outcome::Ack)
        .into_iter()
        .map(|range| SettleLease {
            queue: "jobs".into(),
            subscription: String::new(),
            range,
        });
    let (lengths, messages, attributes) =
        pack_messages((100_000..100_000 + TRANSACTION_MESSAGES_MAX as u64).map(message));
    let put = |number: usize| Put {
        key: format!("key {number}"),
        value: Bytes::from(vec![1; 1024]),
        delete: false,
        ttl_ms: 1_000_000,
    };
    Op::Transact(Transact {
        settle: settle.collect(),
        publish: vec![PublishTo {
            queue: String::new(),
            lengths,
            messages,
            attributes,
        }],
        put: (0..TRANSACTION_PARTS_MAX).map(put).collect(),
        ..Transact::default()
    })
}

/// The worst case of each operation, with its name.
#[allow(clippy::too_many_lines)] // a table of cases
fn worst_cases(world: &World) -> Vec<(&'static str, Op)> {
    let name = || "jobs".to_owned();
    let queue = || "jobs".to_owned();
    let earliest = || Start {
        kind: StartKind::Earliest.into(),
        at: 0,
    };
    let settle = |outcome| {
        let ranges = ranges(world, outcome);
        let reasons = vec!["no luck".into()];
        Op::Settle(Settle {
            consumer: 1,
            ranges,
            reasons,
        })
    };
    let unpark = |action: Action| {
        let selector = Selector::default();
        Op::Unpark(Unpark {
            queue: "jobs".into(),
            action: action.into(),
            selector,
            ..Unpark::default()
        })
    };
    let retain = Retain {
        count: 1,
        ..Retain::default()
    };
    let bounds = QueueSettings {
        retain,
        trace_bytes: 1,
        ..QueueSettings::default()
    };
    vec![
        (
            "publish",
            publish(200_000..200_000 + PUBLISH_MESSAGES_MAX as u64),
        ),
        (
            "publish what is there",
            publish(0..PUBLISH_MESSAGES_MAX as u64),
        ),
        ("acknowledge", settle(Outcome::Ack)),
        ("retry", settle(Outcome::Retry)),
        ("release", settle(Outcome::Release)),
        ("park", settle(Outcome::Park)),
        ("extend", settle(Outcome::Extend)),
        ("transact", largest_transaction(world)),
        ("attach", attach("jobs", 2, CREDIT_MAX)),
        (
            "credit",
            Op::Credit(Credit {
                consumer: 1,
                generation: 1,
                credit: CREDIT_MAX,
                away: 0,
            }),
        ),
        (
            "detach",
            Op::Detach(Detach {
                consumer: 1,
                generation: 1,
                died: false,
            }),
        ),
        ("redrive", unpark(Action::Redrive)),
        ("discard", unpark(Action::Discard)),
        (
            "reschedule",
            Op::Reschedule(Reschedule {
                queue: queue(),
                position: 1,
                ..Reschedule::default()
            }),
        ),
        (
            "retain",
            Op::UpdateQueue(UpdateQueue {
                name: name(),
                queue: bounds,
                ..UpdateQueue::default()
            }),
        ),
        (
            "create a subscription",
            Op::CreateSub(CreateSub {
                queue: queue(),
                name: "new".into(),
                settings: settings(),
                start: earliest(),
                ..CreateSub::default()
            }),
        ),
        (
            "seek",
            Op::Seek(Seek {
                queue: queue(),
                name: "sub-1".into(),
                to: earliest(),
                ..Seek::default()
            }),
        ),
        (
            "pause",
            Op::Pause(Pause {
                queue: queue(),
                paused: true,
                ..Pause::default()
            }),
        ),
        (
            "purge",
            Op::Purge(Purge {
                name: name(),
                ..Purge::default()
            }),
        ),
        (
            "delete a subscription",
            Op::DeleteSub(DeleteSub {
                queue: queue(),
                name: "sub-1".into(),
                ..DeleteSub::default()
            }),
        ),
        (
            "delete",
            Op::DeleteQueue(quorate_machine::command::DeleteQueue {
                name: name(),
                ..Default::default()
            }),
        ),
    ]
}

/// Applies each case to a copy of the state, followed by the ticks that it causes. Calls `each`
/// with the name, row count and duration of every entry.
fn apply_all(trace_bytes: u64, clock: Clock, mut each: impl FnMut(&str, u64, Option<Duration>)) {
    let held = world(4096, trace_bytes);
    let mut parked = world(4096, trace_bytes);
    for _ in 0..2 {
        let consumer = 1;
        let ranges = ranges(&parked, Outcome::Park);
        let _ = parked.run(Op::Settle(Settle {
            consumer,
            ranges,
            ..Settle::default()
        }));
    }
    for (name, op) in worst_cases(&held) {
        let mut world = if matches!(op, Op::Unpark(_)) {
            &parked
        } else {
            &held
        }
        .fork();
        let (_, time) = world.run_timed(op, clock, 0);
        each(name, world.rows(), time);
        if name == "retry" || name == "release" {
            world.advance(2_000_000); // everything is due: backoffs, leases and expiries
        }
        for tick in 0.. {
            if !world.is_due() {
                break;
            }
            // Most ticks are alike, so time only every eighth, and any that touches unusually many
            // rows.
            let rows_min = if tick % 8 == 0 { 0 } else { 10_500 };
            let (_, time) = world.run_timed(Op::Tick(Tick {}), clock, rows_min);
            each("a tick after it", world.rows(), time);
        }
    }
}

/// The size limits to test for the message trace. 0 disables tracing. The other limit is so small
/// that there are always events to evict.
const TRACES: [u64; 2] = [0, 64 * 1024];

#[test]
#[ignore = "full tier: slow; `bounded` and `bounded_wide` guard P12 in CI"]
fn every_operation_stays_within_the_row_access_limit_per_log_entry() {
    let mut most = 0;
    let mut op = String::new();
    apply_all(TRACES[1], untimed, |name, rows, _| {
        if name != "a tick after it" {
            op = name.into();
            println!("{name}: {rows} rows");
            assert!((1..=COMMAND_ROWS).contains(&rows), "{name}: {rows} rows");
        }
        most = most.max(rows);
        assert!(rows <= ROWS_MAX, "{op}, {name}: {rows} rows");
    });
    assert!(most > ENTRY_ROWS, "it was not much: {most}");
}

const ON_PARTITIONS: [&str; 3] = ["PartitionQueue", "Relay", "TrimRelayed"];

#[test]
fn partition_operations_stay_within_the_row_access_limit_per_log_entry() {
    let mut met = BTreeSet::new();
    crate::partitions::largest::apply_all(|name, op, rows| {
        println!("{name}: {rows} rows");
        assert!(rows <= ROWS_MAX, "{name}: {rows} rows");
        met.insert(op);
    });
    assert!(ON_PARTITIONS.iter().all(|op| met.contains(op)));
}

const ON_LOGS: [&str; 5] = ["CreateLog", "UpdateLog", "Append", "Mark", "TrimLog"];

#[test]
fn kafka_style_log_operations_stay_within_the_row_access_limit_per_raft_entry() {
    let mut met = BTreeSet::new();
    crate::logs::apply_largest(|op, rows| {
        assert!(rows <= ROWS_MAX, "{op}: {rows} rows");
        met.insert(op);
    });
    assert!(ON_LOGS.iter().all(|op| met.contains(op)));
}

/// The operations that touch only a few rows, whatever the queues hold. Any follow-up work is left
/// to ticks.
const FEW_ROWS: [&str; 19] = [
    "AvoidPartitions",
    "PutLayout",
    "PlaceNamespace",
    "ClosePlacement",
    "SyncCatalogue",
    "SetSubOptions",
    "DeclareExchange",
    "DeclareQueue",
    "RenewQueue",
    "BeginEpoch",
    "CloseProducer",
    "CreateQueue",
    "GiveNodeIds",
    "RecordAudit",
    "OpenProducer",
    "PutNamespace",
    "PutUser",
    "RaiseVersion",
    "UpdateSub",
];

#[test]
fn every_operation_has_a_worst_case_test_or_touches_few_rows() {
    let cases = worst_cases(&world(4096, 0))
        .into_iter()
        .map(|(_, op)| op)
        .chain([Op::Tick(Tick {})]);
    // `exchanges.rs` tests the row limits of these operations.
    let with_bindings = ["Bind", "RemoveExchange", "RemoveQueue"];
    let elsewhere = with_bindings
        .into_iter()
        .chain(ON_PARTITIONS)
        .chain(ON_LOGS)
        // `splits.rs` tests the row limits of these operations.
        .chain(["Import", "EndSplit"]);
    let known: BTreeSet<&str> = cases
        .map(|op| op.name())
        .chain(FEW_ROWS)
        .chain(elsewhere)
        .collect();
    let missing: Vec<_> = Op::ALL
        .iter()
        .filter(|(_, name)| !known.contains(name))
        .collect();
    assert!(
        missing.is_empty(),
        "add one at its largest to `worst_cases` here, or name it in `FEW_ROWS`: {missing:?}"
    );
}

/// Prints timings for the docs. The asserted time limit holds only for a release build.
#[test]
#[ignore = "a measurement, of a release build"]
fn how_long_a_row_access_takes() {
    for trace_bytes in TRACES {
        let mut rows_all = 0;
        let mut time_all = Duration::ZERO;
        let mut longest = Duration::ZERO;
        apply_all(
            trace_bytes,
            crate::common::on_disk::time,
            |name, rows, time| {
                let Some(time) = time else { return };
                if name != "a tick after it" || time.as_millis() >= 12 {
                    println!("{name}: {rows} rows in {time:?}");
                }
                rows_all += rows;
                time_all += time;
                longest = longest.max(time);
            },
        );
        let each = time_all.as_nanos() / u128::from(rows_all.max(1));
        println!(
            "with {trace_bytes} bytes of trace: {each} ns a row, the longest entry {longest:?}"
        );
        assert!(longest.as_millis() < 20, "{longest:?}");
    }
}

//! Tests the recording of each message's lifecycle, and the size limit on those traces.

use crate::common::{LEASE_MS, World, attach, publish};
use quorate_machine::command::{
    Attach, Batch, Caller, Command, CreateQueue, DeleteQueue, Grant, OnExhausted, Op, Outcome,
    Permission, PutUser, QueueSettings, Settings, UpdateQueue, User,
};
use quorate_machine::limits::TRACE_BYTES_MIN;
use quorate_machine::read::{self, Trace};
use quorate_machine::reply::Refusal;
use quorate_machine::tables::EventKind::{self, *};
use quorate_machine::{apply, check};

fn create_traced_queue(trace_bytes: u64) -> Op {
    Op::CreateQueue(CreateQueue {
        name: "jobs".into(),
        queue: QueueSettings {
            trace_bytes,
            ..QueueSettings::default()
        },
        settings: Settings {
            lease_ms: LEASE_MS,
            max_attempts: 2,
            on_exhausted: OnExhausted::Park.into(),
            ..Settings::default()
        },
        ..CreateQueue::default()
    })
}

/// Reads all pages of a message's trace.
fn trace(world: &World, position: u64) -> Trace {
    let mut all = Trace::default();
    loop {
        let page = read::trace(&world.store, "", "jobs", position, all.next).expect("it keeps one");
        all.events.extend(page.events);
        all.next = page.next;
        if all.next == 0 {
            return all;
        }
    }
}

fn kinds(trace: &Trace) -> Vec<EventKind> {
    trace.events.iter().map(|event| event.kind).collect()
}

/// Attaches a consumer with a display name.
fn attach_named(name: &str) -> Op {
    let Op::Attach(attach) = attach("jobs", 1, 1000) else {
        panic!("it attaches")
    };
    Op::Attach(Attach {
        name: name.into(),
        ..attach
    })
}

#[test]
fn trace_records_publisher_consumers_and_outcome() {
    let mut world = World::new();
    let permissions = vec![Permission::Admin.into()];
    let grants = vec![Grant {
        namespace: "*".into(),
        pattern: "*".into(),
        permissions,
        ..Grant::default()
    }];
    let ada = User {
        password: "$argon2id$secret".into(),
        grants,
        ..User::default()
    };
    world
        .run(Op::PutUser(PutUser {
            name: "ada".into(),
            revision: 0,
            user: Some(ada),
        }))
        .expect("lawful");
    world
        .run(create_traced_queue(TRACE_BYTES_MIN))
        .expect("lawful");
    let by_ada = |op: Op| Command {
        caller: Some(Caller {
            user: 1,
            revision: 1,
        }),
        ..Command::from(op)
    };
    let publish = by_ada(Op::Publish(publish("jobs", (0, 0), 0, &["a", "b", "c"])));
    let batch = Batch::new(
        world.clock_ms,
        vec![publish, by_ada(attach_named("worker-7"))],
    );
    world.last = Some(apply(&mut world.store, &batch.encode()).expect("memory works"));
    let got = world.deliveries();
    assert_eq!(got.len(), 3);
    world.settle_one(got[1], Outcome::Retry);
    world.advance(2 * LEASE_MS).tick();
    let second = trace(&world, 2);
    assert_eq!(kinds(&second), [Published, Leased, Failed, Leased]);
    let [published, leased, failed, again] = &second.events[..] else {
        panic!("{second:?}")
    };
    assert_eq!(
        (published.user.as_str(), published.subscription.as_str()),
        ("ada", "")
    );
    assert_eq!(
        (leased.name.as_str(), leased.subscription.as_str()),
        ("worker-7", "default")
    );
    assert_eq!(
        (leased.consumer, leased.token, leased.attempt),
        (got[1].consumer, got[1].token, 1)
    );
    assert_eq!((failed.token, again.attempt), (got[1].token, 2));
    assert!(again.token > leased.token && again.time_ms > leased.time_ms);
    // The other messages were never settled, so their leases expired twice.
    world.advance(2 * LEASE_MS).tick();
    let first = kinds(&trace(&world, 1));
    assert_eq!(
        first,
        [
            Published,
            Leased,
            LeaseExpired,
            Leased,
            LeaseExpired,
            Parked
        ]
    );
}

#[test]
fn trace_evicts_oldest_events_at_its_byte_limit() {
    let mut world = World::new();
    world
        .run(create_traced_queue(TRACE_BYTES_MIN))
        .expect("lawful");
    let name = "a name for people that is as long as it may be, so that there is more to write of each of them";
    world.run(attach_named(name)).expect("lawful");
    for _ in 0..600 {
        world
            .run(Op::Publish(publish("jobs", (0, 0), 0, &["a"])))
            .expect("lawful");
    }
    check::check(&world.store).expect("sound");
    assert_eq!(kinds(&trace(&world, 1)), [], "the oldest went");
    assert_eq!(kinds(&trace(&world, 600)), [Published, Leased]);
    let kept = (1..=600)
        .filter(|position| !trace(&world, *position).events.is_empty())
        .count();
    assert!((200..590).contains(&kept), "{kept} are known");
}

#[test]
fn message_traces_are_removed_after_disabling_tracing_or_deleting_the_queue() {
    for deleted in [false, true] {
        let mut world = World::new();
        world
            .run(create_traced_queue(TRACE_BYTES_MIN))
            .expect("lawful");
        for _ in 0..300 {
            world
                .run(Op::Publish(publish("jobs", (0, 0), 0, &["a"])))
                .expect("lawful");
        }
        let refused =
            |world: &World| read::trace(&world.store, "", "jobs", 1, 0).expect_err("refused");
        world
            .run(match deleted {
                true => Op::DeleteQueue(DeleteQueue {
                    name: "jobs".into(),
                    ..DeleteQueue::default()
                }),
                false => Op::UpdateQueue(UpdateQueue {
                    name: "jobs".into(),
                    ..UpdateQueue::default()
                }),
            })
            .expect("lawful");
        let refusal = refused(&world).to_string();
        assert!(
            refusal.contains(if deleted {
                "does not exist"
            } else {
                "tracing is not enabled"
            }),
            "{refusal}"
        );
        let table = [quorate_machine::tables::Table::Trace as u8];
        let rows = |world: &World| {
            world
                .store
                .rows()
                .filter(|(key, _)| key[..1] == table)
                .count()
        };
        assert!(rows(&world) > 0, "an entry does not go through all of it");
        while world.is_due() {
            world.tick();
        }
        assert_eq!(rows(&world), 0);
        check::check(&world.store).expect("sound");
    }
}

/// If a Raft entry with a small work budget overfills the trace, it evicts only some of the excess
/// events.
#[test]
fn evicting_many_trace_events_is_spread_over_several_log_entries() {
    let mut world = World {
        unchecked: true,
        rows_max: Some(1),
        ..World::new()
    };
    world
        .run(create_traced_queue(TRACE_BYTES_MIN))
        .expect("lawful");
    for _ in 0..4000 {
        world
            .run(Op::Publish(publish("jobs", (0, 0), 0, &["a"])))
            .expect("lawful");
    }
    assert!(!world.is_due(), "one goes for each that comes");
    let sessions = ["x", "y"].map(|name| world.open(&name.repeat(100)));
    let singles = (1..=100).flat_map(|seq| {
        sessions
            .iter()
            .map(move |one| ((one.producer, one.epoch), seq))
    });
    world.entry(
        singles
            .map(|(session, seq)| Op::Publish(publish("jobs", session, seq, &["b"])))
            .collect(),
    );
    assert!(world.is_due(), "more has to go than an entry removes");
    while world.is_due() {
        world.tick();
    }
    check::check(&world.store).expect("sound");
    let table = [quorate_machine::tables::Table::Trace as u8];
    let rows = world.store.rows().filter(|(key, _)| key[..1] == table);
    let bytes: u64 = rows.map(|(_, value)| value.len() as u64).sum();
    assert!(
        (TRACE_BYTES_MIN / 2..=TRACE_BYTES_MIN).contains(&bytes),
        "{bytes}"
    );
}

#[test]
fn nonexistent_message_has_no_trace() {
    let mut world = World::new();
    world
        .run(create_traced_queue(TRACE_BYTES_MIN))
        .expect("lawful");
    for position in [0, 1, u64::MAX] {
        match read::trace(&world.store, "", "jobs", position, 0) {
            Err(read::ReadError::Refused(Refusal::UnknownMessage(at))) => assert_eq!(at, position),
            other => panic!("{other:?}"),
        }
    }
}

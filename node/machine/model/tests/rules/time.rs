//! Tests message TTLs, delays and lease expiry.

use quorate_machine::command::{PutNamespace, Quotas, Reschedule};
use quorate_machine::reply::Refusal;
use quorate_machine::work::{Kind, Step};

use super::*;

fn message_with_ttl(ttl_ms: u64) -> Message {
    Message {
        ttl_ms,
        ..Message::default()
    }
}

fn reschedule(world: &mut World, position: u64, deliver_at_ms: u64) -> Outcome {
    let namespace = String::new();
    world.apply_op(Op::Reschedule(Reschedule {
        namespace,
        queue: "q".into(),
        position,
        deliver_at_ms,
        id: String::new(),
    }))
}

#[test]
fn message_past_its_ttl_is_not_removed_until_its_lease_ends() {
    let mut world = World::with(
        settings(Order::None),
        QueueSettings {
            ttl_ms: 150,
            ..QueueSettings::default()
        },
    );
    let late = Message {
        delay_ms: 120,
        ..Message::default()
    };
    world.publish(&[
        message_with_ttl(0),
        message_with_ttl(50),
        late,
        message_with_ttl(9000),
    ]);
    let one = world.attach("", 1, 2);
    assert_eq!(world.states("default"), "11dr");
    world.settle_one(one, To::Retry, 1);
    world.settle_one(one, To::Release, 4);
    assert_eq!(world.states("default"), "t1d1");
    assert_eq!(view::next_deadline(&world.naive), Some(10_050));
    world.tick_after(50);
    // A leased message stays although its TTL has run out. The next deadline is the retry.
    assert_eq!(
        (world.states("default"), view::next_deadline(&world.naive)),
        ("t1d1".into(), Some(10_100))
    );
    world.settle_one(one, To::Release, 2);
    assert_eq!(
        (
            world.states("default"),
            world.stat("default").counts.expired
        ),
        ("t.d1".into(), 1)
    );
}

#[test]
fn retrying_a_message_past_its_ttl_does_not_revoke_the_leases_of_later_messages() {
    let mut world = World::new(settings(Order::Total));
    world.publish(&[
        message_with_ttl(50),
        message_with_ttl(50),
        message_with_ttl(0),
    ]);
    let one = world.attach("", 1, 9);
    world.tick_after(60);
    world.settle_one(one, To::Retry, 1);
    assert_eq!(
        (world.states("default"), world.revoked()),
        (".11".into(), vec![])
    );
    // The remaining leases expire. The second message is past its TTL, and the third counts a
    // failed attempt.
    world.tick_after(1000);
    assert_eq!(
        (world.states("default"), world.revoked()),
        ("..1".into(), vec![2, 3])
    );
    assert_eq!(
        (
            world.sub("default").row(3).attempt,
            world.stat("default").counts.expired
        ),
        (2, 2)
    );
}

#[test]
fn redriven_dead_letter_is_no_longer_subject_to_its_ttl() {
    let mut world = World::new(settings_with_max_attempts(
        Order::None,
        1,
        OnExhausted::Park,
    ));
    world.publish(&[message_with_ttl(50)]);
    let one = world.attach("", 1, 9);
    world.settle_one(one, To::Park, 1);
    world.unpark(Action::Redrive, Selector::default());
    world.tick_after(60);
    world.settle_one(one, To::Release, 1);
    world.tick_after(1);
    assert_eq!(
        (
            world.states("default"),
            world.stat("default").counts.expired
        ),
        ("1".into(), 0)
    );
}

#[test]
fn message_dead_lettered_only_because_of_its_key_does_not_expire() {
    for (wait_ms, states) in [(60, "1r"), (40, "1.")] {
        let mut world = World::new(settings_with_max_attempts(
            Order::Key,
            1,
            OnExhausted::ParkKey,
        ));
        let message = Message {
            key: "a".into(),
            ..message_with_ttl(50)
        };
        world.publish(&[message.clone(), message]);
        let one = world.attach("", 1, 9);
        world.settle_one(one, To::Park, 1);
        world.tick_after(wait_ms);
        assert_eq!(world.states("default"), "pp");
        world.unpark(Action::Redrive, Selector::default());
        world.tick_after(20);
        assert_eq!(world.states("default"), states);
    }
}

#[test]
fn failed_message_past_its_ttl_expires_instead_of_blocking_the_queue() {
    let mut world = World::new(settings_with_max_attempts(
        Order::Total,
        1,
        OnExhausted::Block,
    ));
    world.publish(&[message_with_ttl(50), message_with_ttl(0)]);
    let one = world.attach("", 1, 9);
    world.now_ms += 50;
    world.settle_one(one, To::Retry, 1);
    assert_eq!(
        (world.states("default"), world.revoked()),
        (".1".into(), vec![])
    );
}

#[test]
fn queue_ttl_starts_when_a_message_becomes_due() {
    let mut world = World::with(
        settings(Order::None),
        QueueSettings {
            ttl_ms: 100,
            ..QueueSettings::default()
        },
    );
    let late = Message {
        deliver_at_ms: 10_500,
        ..Message::default()
    };
    let past = Message {
        deliver_at_ms: 3,
        ..Message::default()
    };
    world.publish(&[late, past]);
    assert_eq!(world.states("default"), "dr");
    let expiries: Vec<_> = world
        .queue()
        .messages
        .iter()
        .map(|message| message.expires_ms())
        .collect();
    assert_eq!(expiries, [Some(10_600), Some(10_100)]);
}

#[test]
fn delayed_message_can_be_rescheduled_or_cancelled() {
    let mut world = World::new(settings(Order::None));
    let late = Message {
        delay_ms: 500,
        ..message_with_ttl(100)
    };
    world.publish(&[late.clone(), late, Message::default()]);
    world
        .add_sub("b", settings(Order::None), StartKind::Position, 2)
        .expect("it is fine");
    assert_eq!(reschedule(&mut world, 1, 10_200), Ok(Reply::Done));
    assert_eq!(view::next_deadline(&world.naive), Some(10_200));
    assert_eq!(reschedule(&mut world, 2, 0), Ok(Reply::Done));
    assert_eq!(
        (world.states("default"), world.states("b")),
        ("d.r".into(), "..r".into())
    );
    assert_eq!(
        reschedule(&mut world, 2, 10_900),
        Err(Refusal::UnknownMessage(2))
    );
    assert_eq!(
        reschedule(&mut world, 9, 10_900),
        Err(Refusal::UnknownMessage(9))
    );
    assert_eq!(
        reschedule(&mut world, 3, 10_900),
        Err(Refusal::NotDelayed(3))
    );
    // Rescheduling to the past makes the message due at once, with its full TTL.
    assert_eq!(reschedule(&mut world, 1, 1), Ok(Reply::Done));
    assert_eq!(world.states("default"), "r.r");
    world.tick_after(99);
    assert_eq!(world.states("default"), "r.r");
    world.tick_after(1);
    assert_eq!(world.states("default"), "..r");
}

#[test]
fn lease_expiry_revokes_the_leases_of_later_messages_with_the_same_key() {
    let settings = Settings {
        per_key_inflight: 9,
        ..settings(Order::Key)
    };
    let mut world = World::new(settings);
    let one = world.attach("", 1, 9);
    world.publish(&keyed_messages("aaab"));
    world.now_ms += 500;
    world.settle_one(one, To::Extend, 1);
    world.settle_one(one, To::Extend, 3);
    world.now_ms += 500;
    world.apply_ok(Op::Tick(Tick {}));
    assert_eq!(world.revoked(), [2, 3, 4]);
    let attempts: Vec<u32> = world
        .sub("default")
        .rows
        .iter()
        .map(|row| row.attempt)
        .collect();
    // A consumer that holds a key's message gets that key's next message before the next
    // round-robin pass.
    assert_eq!(
        (attempts, world.assigned()),
        (vec![1, 2, 1, 2], vec![2, 3, 4])
    );
}

#[test]
fn lease_expiry_on_the_last_attempt_blocks_later_messages() {
    let mut world = World::new(settings_with_max_attempts(
        Order::Total,
        1,
        OnExhausted::Block,
    ));
    world.attach("", 1, 2);
    world.publish(&keyed_messages("---"));
    world.tick_after(1000);
    assert_eq!(
        (world.states("default"), world.revoked()),
        ("ppr".into(), vec![1, 2])
    );
}

/// Simultaneous timers fire in namespace order, whichever queue is older.
#[test]
fn timers_due_at_the_same_time_fire_in_namespace_then_queue_order() {
    let mut world = World {
        naive: Naive::default(),
        now_ms: 10_000,
    };
    world.apply_ok(Op::PutNamespace(PutNamespace {
        name: "shop".into(),
        revision: 0,
        quotas: Some(Quotas::default()),
    }));
    let delayed = [Message {
        delay_ms: 50,
        ..Message::default()
    }];
    for namespace in ["shop", ""].map(String::from) {
        let name = "q".to_owned();
        let settings = settings(Order::Total);
        let created = CreateQueue {
            namespace: namespace.clone(),
            name: name.clone(),
            settings,
            ..CreateQueue::default()
        };
        world.apply_ok(Op::CreateQueue(created));
        let (lengths, messages) = Publish::pack(&delayed.each_ref().map(|one| one.encode_to_vec()));
        let attributes = attributes(&delayed[0]);
        let publish = Publish {
            namespace,
            queue: name,
            lengths,
            messages,
            attributes,
            ..Publish::default()
        };
        world.apply_ok(Op::Publish(publish));
    }
    let due = |queue| Step {
        time_ms: 10_050,
        kind: Kind::Delay,
        queue,
        sub: 1,
        first: 1,
        end: 2,
    };
    let tick = Step {
        time_ms: 10_050,
        kind: Kind::Tick,
        queue: 0,
        sub: 0,
        first: 0,
        end: 0,
    };
    for (second, first) in [(1, 2), (2, 1)] {
        let mut world = World {
            naive: world.naive.clone(),
            ..world
        };
        world.naive.told = Some(vec![tick, due(first), due(second)]);
        world.tick_after(50);
        assert_eq!(
            world.naive.wrong.is_some(),
            first == 1,
            "{:?}",
            world.naive.wrong
        );
    }
}

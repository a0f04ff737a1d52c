//! Tests message ordering and the assignment of messages to consumers.

use super::*;

fn key_order_settings(per_key_inflight: u32) -> Settings {
    Settings {
        per_key_inflight,
        ..settings(Order::Key)
    }
}

#[test]
fn only_one_message_per_key_is_leased_at_a_time() {
    let mut world = World::new(key_order_settings(1));
    world.publish(&keyed_messages("aabb-a"));
    let one = world.attach("", 1, 9);
    let two = world.attach("", 2, 9);
    // Consumer 1 attached first, so it got the first message of every key. Each key's second
    // message waits until the first is settled.
    assert_eq!(world.states("default"), "1r1r1r");
    world.settle_one(one, To::Ack, 1);
    // Key `a` has no lease any more, so the round-robin gives its next message to the next
    // consumer.
    assert_eq!(world.states("default"), ".21r1r");
    world.settle_one(two, To::Release, 2);
    assert_eq!(world.states("default"), ".11r1r");
}

#[test]
fn consumer_receives_messages_with_the_same_key_up_to_the_per_key_in_flight_limit() {
    let mut world = World::new(key_order_settings(3));
    world.publish(&keyed_messages("aaaab"));
    let one = world.attach("", 1, 9);
    // The round-robin assigns positions 1 and 5 first. Then the consumer gets more messages of the
    // key that it holds.
    assert_eq!(
        (world.states("default"), world.assigned()),
        ("111r1".into(), vec![1, 5, 2, 3])
    );
    world.attach("", 2, 9);
    world.publish(&keyed_messages("ba"));
    // Position 6 has the same key as 5, which the first consumer holds.
    assert_eq!(world.states("default"), "111r11r");
    world.settle_one(one, To::Ack, 2);
    assert_eq!(world.states("default"), "1.1111r");
}

#[test]
fn messages_for_keys_a_consumer_already_holds_are_delivered_before_other_keys() {
    let mut world = World::new(key_order_settings(3));
    let pause = |paused| {
        let namespace = String::new();
        let queue = "q".into();
        let name = String::new();
        Op::Pause(quorate_machine::command::Pause {
            namespace,
            queue,
            name,
            paused,
        })
    };
    let holders = [world.attach("", 1, 1), world.attach("", 2, 1)];
    world.publish(&keyed_messages("ab"));
    world.publish(&keyed_messages("cba"));
    assert_eq!(world.states("default"), "12rrr");
    world.apply_ok(pause(true));
    for consumer in holders {
        let credit = quorate_machine::command::Credit {
            consumer,
            generation: 1,
            credit: 5,
            away: 0,
        };
        world.apply_ok(Op::Credit(credit));
    }
    world.apply_ok(pause(false));
    assert_eq!(
        (world.states("default"), world.assigned()),
        ("12121".into(), vec![5, 4, 3])
    );
}

#[test]
fn retry_revokes_the_leases_of_later_messages_only_if_they_have_the_same_key() {
    let mut world = World::new(key_order_settings(3));
    world.publish(&keyed_messages("abaab-"));
    let one = world.attach("", 1, 9);
    assert_eq!(world.states("default"), "111111");
    world.settle_one(one, To::Retry, 3);
    assert_eq!(
        (world.states("default"), world.revoked()),
        ("11tr11".into(), vec![4])
    );
    // The key's earlier message stays leased, and the later one waits for the retry.
    world.settle_one(one, To::Ack, 1);
    assert_eq!(world.states("default"), ".1tr11");
    world.tick_after(100);
    assert_eq!(
        (world.states("default"), world.assigned()),
        (".11111".into(), vec![3, 4])
    );
}

#[test]
fn dead_lettering_or_discarding_a_message_does_not_revoke_leases_of_later_messages() {
    let mut world = World::new(settings_with_max_attempts(Order::Key, 1, OnExhausted::Park));
    world.publish(&keyed_messages("--"));
    let one = world.attach("", 1, 9);
    world.settle_one(one, To::Retry, 1);
    assert_eq!(
        (world.states("default"), world.revoked()),
        ("p1".into(), vec![])
    );
    let mut world = World::new(settings_with_max_attempts(
        Order::Total,
        1,
        OnExhausted::Discard,
    ));
    world.publish(&keyed_messages("---"));
    let one = world.attach("", 1, 9);
    world.settle_one(one, To::Retry, 2);
    assert_eq!(
        (
            world.states("default"),
            world.stat("default").counts.discarded
        ),
        ("1.1".into(), 1)
    );
}

#[test]
fn delayed_message_becoming_due_does_not_revoke_leases_of_later_messages() {
    let mut world = World::new(settings(Order::Total));
    let late = Message {
        delay_ms: 50,
        ..Message::default()
    };
    world.publish(&[late, Message::default(), Message::default()]);
    let one = world.attach("", 1, 1);
    assert_eq!(world.states("default"), "d1r");
    world.tick_after(50);
    assert_eq!(
        (world.states("default"), world.revoked()),
        ("r1r".into(), vec![])
    );
    world.settle_one(one, To::Ack, 2);
    assert_eq!(world.states("default"), "1.r");
    world.settle_one(one, To::Release, 1);
    assert_eq!(
        (world.states("default"), world.sub("default").last_token),
        ("1.r".into(), 3)
    );
}

#[test]
fn key_leased_to_a_consumer_without_credit_is_not_delivered_to_other_consumers() {
    let mut world = World::new(key_order_settings(3));
    let one = world.attach("", 1, 1);
    world.attach("", 2, 5);
    world.publish(&keyed_messages("aa"));
    assert_eq!(world.states("default"), "1r");
    world.settle_one(one, To::Ack, 1);
    assert_eq!(world.states("default"), ".2");
}

#[test]
fn delivery_is_ordered_by_priority_then_position() {
    let queue = QueueSettings {
        priorities: true,
        ..QueueSettings::default()
    };
    let mut world = World::with(settings(Order::None), queue);
    let messages = [0, 3, 9, 3].map(|priority| Message {
        priority,
        ..Message::default()
    });
    world.publish(&messages);
    world.attach("", 1, 3);
    assert_eq!(
        (world.states("default"), world.assigned()),
        ("r111".into(), vec![3, 2, 4])
    );
}

#[test]
fn a_paused_subscription_leases_nothing_until_it_is_resumed() {
    let mut world = World::new(settings(Order::None));
    let pause = |paused| {
        Op::Pause(quorate_machine::command::Pause {
            namespace: String::new(),
            queue: "q".into(),
            name: String::new(),
            paused,
        })
    };
    world.apply_ok(pause(true));
    let one = world.attach("", 1, 9);
    world.publish(&keyed_messages("--"));
    assert_eq!(world.states("default"), "rr");
    world.apply_ok(pause(false));
    assert_eq!(world.states("default"), "11");
    world.apply_ok(pause(true));
    world.settle_one(one, To::Release, 1);
    assert_eq!(world.states("default"), "r1");
}

//! Tests parking (dead-lettering) of messages that run out of attempts.

use super::*;

fn park_key_settings(max_attempts: u32) -> Settings {
    Settings {
        per_key_inflight: 3,
        ..settings_with_max_attempts(Order::Key, max_attempts, OnExhausted::ParkKey)
    }
}

#[test]
fn message_that_fails_its_last_attempt_is_dead_lettered_with_its_failure_reasons() {
    let mut world = World::new(settings_with_max_attempts(
        Order::None,
        2,
        OnExhausted::Park,
    ));
    world.publish(&keyed_messages("-"));
    let one = world.attach("", 1, 9);
    world.settle(one, &[(To::Retry, 1, 1)], "no luck");
    world.tick_after(100);
    world.tick_after(1000);
    assert_eq!(world.states("default"), "p");
    let row = world.sub("default").row(1);
    let said: Vec<_> = row
        .failures
        .iter()
        .map(|one| (one.time_ms, one.attempt, one.reason.as_str()))
        .collect();
    assert_eq!(
        (row.attempt, said),
        (
            2,
            vec![(10_000, 1, "no luck"), (11_100, 2, "lease expired")]
        )
    );
    assert_eq!(world.unpark(Action::Redrive, Selector::default()), 1);
    let row = world.sub("default").row(1);
    assert_eq!(
        (world.states("default"), row.attempt, row.failures.len()),
        ("1".into(), 1, 2)
    );
}

#[test]
fn only_the_last_eight_failure_reasons_are_kept() {
    let mut world = World::new(settings(Order::None));
    world.publish(&keyed_messages("-"));
    let one = world.attach("", 1, 9);
    for at in 0..10 {
        world.settle(one, &[(To::Retry, 1, 1)], if at == 5 { "" } else { "so" });
        world.tick_after(350);
    }
    let attempts: Vec<u32> = world
        .sub("default")
        .row(1)
        .failures
        .iter()
        .map(|one| one.attempt)
        .collect();
    assert_eq!(attempts, [2, 3, 4, 5, 7, 8, 9, 10]);
}

#[test]
fn dead_lettering_a_key_includes_its_later_messages_but_not_earlier_leased_messages() {
    let mut world = World::new(park_key_settings(1));
    world.publish(&keyed_messages("aaab"));
    let one = world.attach("", 1, 9);
    assert_eq!(world.states("default"), "1111");
    world.settle_one(one, To::Retry, 2);
    assert_eq!(
        (world.states("default"), world.revoked()),
        ("1pp1".into(), vec![3])
    );
    world.publish(&keyed_messages("a"));
    assert_eq!(world.states("default"), "1pp1p");
    let stat = world.stat("default");
    assert_eq!((stat.parked, stat.ready, stat.length), (3, 0, 5));
    // The earlier message stays leased, and is parked with its key once it is released.
    world.settle_one(one, To::Release, 1);
    assert_eq!(
        (world.states("default"), world.sub("default").row(1).attempt),
        ("ppp1p".into(), 1)
    );
    assert_eq!(world.unpark(Action::Redrive, select_key("a")), 4);
    assert_eq!(world.states("default"), "1111r");
}

#[test]
fn redriving_one_message_of_a_dead_lettered_key_resumes_delivery_for_the_key() {
    let mut world = World::new(park_key_settings(1));
    world.publish(&keyed_messages("aaa"));
    let one = world.attach("", 1, 9);
    world.settle(one, &[(To::Retry, 1, 2)], "");
    assert_eq!(world.states("default"), "ppp");
    // Only the first two messages were parked individually, rather than with their key.
    assert_eq!(world.unpark(Action::Redrive, select_position(2)), 2);
    assert_eq!(
        (world.states("default"), world.assigned()),
        ("p11".into(), vec![2, 3])
    );
    assert_eq!(world.unpark(Action::Redrive, select_position(3)), 0);
}

#[test]
fn key_stays_dead_lettered_when_its_failed_message_is_discarded_by_position() {
    let mut world = World::new(park_key_settings(1));
    world.publish(&keyed_messages("aab"));
    let one = world.attach("", 1, 9);
    world.settle_one(one, To::Park, 1);
    assert_eq!(world.states("default"), "pp1");
    assert_eq!(world.unpark(Action::Discard, select_position(1)), 1);
    assert_eq!(world.states("default"), ".p1");
    assert_eq!(world.unpark(Action::Discard, select_position(2)), 0);
    assert_eq!(world.unpark(Action::Discard, select_key("a")), 1);
    assert_eq!(
        (
            world.states("default"),
            world.stat("default").counts.discarded
        ),
        ("..1".into(), 2)
    );
    world.publish(&keyed_messages("a"));
    assert_eq!(world.states("default"), "..11");
}

#[test]
fn key_with_no_remaining_dead_letters_still_dead_letters_new_messages() {
    let mut world = World::new(park_key_settings(1));
    world.publish(&keyed_messages("a"));
    let one = world.attach("", 1, 9);
    world.settle_one(one, To::Park, 1);
    assert_eq!(world.unpark(Action::Discard, select_position(1)), 1);
    world.publish(&keyed_messages("a"));
    assert_eq!(world.states("default"), ".p");
    assert_eq!(world.unpark(Action::Discard, Selector::default()), 1);
    world.publish(&keyed_messages("a"));
    assert_eq!(world.states("default"), "..1");
}

#[test]
fn removing_a_dead_letter_unblocks_later_messages() {
    for (order, on_exhausted, before, after) in [
        (Order::Key, OnExhausted::ParkKey, "ppp1", ".111"),
        (Order::Total, OnExhausted::Block, "prrr", ".111"),
        (Order::None, OnExhausted::Park, "p111", ".111"),
    ] {
        let mut world = World::new(settings_with_max_attempts(order, 1, on_exhausted));
        world.publish(&keyed_messages("aaab"));
        let one = world.attach("", 1, 9);
        world.settle_one(one, To::Retry, 1);
        assert_eq!(world.states("default"), before, "{order:?}");
        // A transaction cannot take a message that is parked only because of its key.
        let found = Found::NotParked(2);
        let refused = Refusal::PreconditionFailed {
            part: Part::TakeParked,
            nth: 0,
            found,
        };
        assert_eq!(world.apply_op(take_parked_op(2)), Err(refused));
        world.apply_ok(take_parked_op(1));
        assert_eq!(
            world.states("default").replace('r', "1"),
            after,
            "{order:?}"
        );
        assert!(world.apply_op(take_parked_op(1)).is_err());
    }
}

fn take_parked_op(position: u64) -> Op {
    let take_parked = vec![TakeParked {
        queue: "q".into(),
        subscription: String::new(),
        position,
    }];
    Op::Transact(Transact {
        take_parked,
        ..Transact::default()
    })
}

#[test]
fn message_dead_lettered_only_because_of_its_key_keeps_its_attempt_count() {
    let mut world = World::new(park_key_settings(3));
    world.publish(&keyed_messages("aa"));
    let one = world.attach("", 1, 9);
    world.tick_after(1000);
    world.settle_one(one, To::Park, 1);
    assert_eq!(world.unpark(Action::Redrive, select_key("a")), 2);
    let attempts: Vec<u32> = world
        .sub("default")
        .rows
        .iter()
        .map(|row| row.attempt)
        .collect();
    assert_eq!(
        (world.states("default"), attempts),
        ("11".into(), vec![1, 2])
    );
}

#[test]
fn dead_lettering_a_message_without_a_key_affects_no_other_message() {
    let mut world = World::new(park_key_settings(1));
    world.publish(&keyed_messages("--"));
    let one = world.attach("", 1, 9);
    world.settle_one(one, To::Retry, 1);
    world.publish(&keyed_messages("-"));
    assert_eq!(world.states("default"), "p11");
}

#[test]
fn delayed_messages_and_retries_of_a_dead_lettered_key_are_dead_lettered_when_due() {
    let mut world = World::new(park_key_settings(2));
    let late = Message {
        key: "a".into(),
        delay_ms: 500,
        ..Message::default()
    };
    world.publish(&keyed_messages("aa"));
    world.publish(&[late]);
    let one = world.attach("", 1, 9);
    world.settle_one(one, To::Park, 2);
    world.settle_one(one, To::Retry, 1);
    assert_eq!(world.states("default"), "tpd");
    world.tick_after(100);
    assert_eq!(world.states("default"), "ppd");
    world.tick_after(400);
    assert_eq!(
        (world.states("default"), world.sub("default").row(1).attempt),
        ("ppp".into(), 2)
    );
}

#[test]
fn blocking_dead_letter_holds_back_later_messages_until_it_is_redriven_or_discarded() {
    for (action, states) in [(Action::Redrive, "1111"), (Action::Discard, "1.11")] {
        let mut world = World::new(settings_with_max_attempts(
            Order::Total,
            1,
            OnExhausted::Block,
        ));
        world.publish(&keyed_messages("---"));
        let one = world.attach("", 1, 9);
        world.settle_one(one, To::Retry, 2);
        assert_eq!(
            (world.states("default"), world.revoked()),
            ("1pr".into(), vec![3])
        );
        world.publish(&keyed_messages("-"));
        assert_eq!(world.states("default"), "1prr");
        assert_eq!(world.unpark(action, Selector::default()), 1);
        assert_eq!(world.states("default"), states);
    }
}

#[test]
fn message_explicitly_dead_lettered_by_a_consumer_does_not_block_later_messages() {
    let mut world = World::new(settings_with_max_attempts(
        Order::Total,
        1,
        OnExhausted::Block,
    ));
    world.publish(&keyed_messages("---"));
    let one = world.attach("", 1, 9);
    world.settle_one(one, To::Park, 2);
    world.publish(&keyed_messages("-"));
    assert_eq!(
        (world.states("default"), world.revoked()),
        ("1p11".into(), vec![])
    );
    // The redriven message returns to its place and is delivered at once, without revoking other
    // leases.
    world.unpark(Action::Redrive, Selector::default());
    assert_eq!(
        (world.states("default"), world.assigned()),
        ("1111".into(), vec![2])
    );
}

#[test]
fn discard_by_filter_skips_messages_dead_lettered_only_because_of_their_key() {
    let mut world = World::new(park_key_settings(1));
    let message = |key: &'static str, subject: &str| Message {
        key: key.into(),
        subject: subject.into(),
        ..Message::default()
    };
    world.publish(&[
        message("a", "x"),
        message("a", "x"),
        message("b", "y"),
        message("", "x"),
    ]);
    let one = world.attach("", 1, 9);
    for position in [1, 3, 4] {
        world.settle_one(one, To::Park, position);
    }
    assert_eq!(world.states("default"), "pppp");
    let filter = quorate_machine::command::Filter {
        subject: "x".into(),
        headers: Vec::new(),
    };
    let of_subject = Selector {
        filter: Some(filter),
        ..Selector::default()
    };
    assert_eq!(world.unpark(Action::Discard, of_subject), 2);
    assert_eq!(world.states("default"), ".pp.");
    assert_eq!(world.unpark(Action::Redrive, Selector::default()), 2);
    assert_eq!(world.states("default"), ".11.");
}

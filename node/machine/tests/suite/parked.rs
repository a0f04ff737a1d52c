//! Tests the background jobs that redrive or discard parked (dead-lettered) messages.

use crate::common::{World, positions};
use quorate_machine::command::{Action, Op, Order, Outcome, Selector, Unpark};
use quorate_machine::reply::Reply;

fn unpark(world: &mut World, action: Action, per_second: u32) -> (u64, u64) {
    let command = Unpark {
        queue: "jobs".into(),
        action: action.into(),
        selector: Selector::default(),
        per_second,
        ..Unpark::default()
    };
    match world.run(Op::Unpark(command)) {
        Ok(Reply::Unparked { messages, job }) => (messages, job),
        other => panic!("{other:?}"),
    }
}

/// A queue whose messages are all parked, and a consumer with enough credit to lease them all.
fn world_with_parked(bodies: &[&str]) -> World {
    world_with_parked_in_order(Order::None, bodies)
}

fn world_with_parked_in_order(order: Order, bodies: &[&str]) -> World {
    let mut world = World::with_queue(order);
    world.unchecked = true;
    for some in bodies.chunks(256) {
        world.publish(some);
    }
    world.attach(1, 10_000);
    let mut got = world.deliveries();
    while let Some(one) = got.pop() {
        world.settle_one(one, Outcome::Park);
        got.extend(world.deliveries());
    }
    world.unchecked = false;
    assert_eq!(world.stat().parked, bodies.len() as u64);
    world
}

#[test]
fn redrive_never_exceeds_its_rate() {
    let mut world = world_with_parked(&["a", "b", "c", "d", "e"]);
    assert_eq!(
        unpark(&mut world, Action::Redrive, 4),
        (1, 1),
        "one at once, the others as a job"
    );
    assert_eq!(positions(&world.deliveries()), [1]);
    for (ms, redriven) in [
        (249, &[][..]),
        (1, &[2]),
        (249, &[]),
        (251, &[3, 4]),
        (249, &[]),
    ] {
        world.advance(ms).tick();
        assert_eq!(
            positions(&world.deliveries()),
            redriven,
            "what a late tick owes is made up for"
        );
    }
    world.advance(1).tick();
    assert_eq!(
        positions(&world.deliveries()),
        [1, 5],
        "the last one, and the first one's lease is over"
    );
    assert_eq!(world.stat().parked, 0);
}

#[test]
fn job_discarding_parked_messages_skips_those_published_after_it_started() {
    let mut world = world_with_parked(&["a", "b"]);
    assert_eq!(unpark(&mut world, Action::Discard, 1), (1, 1));
    world.publish(&["later"]);
    let later = world.deliveries();
    assert_eq!(positions(&later), [3]);
    world.settle_one(later[0], Outcome::Park);
    world.advance(60_000).tick();
    let stat = world.stat();
    assert_eq!((stat.parked, stat.counts.discarded, stat.length), (1, 2, 1));
    world.advance(60_000).tick();
    assert_eq!(world.stat().parked, 1, "the job is over");
}

/// A redriven message is parked again while the job runs. It then shares a stored range with parked
/// messages that lie beyond the job's end position. The job must still finish.
#[test]
fn redrive_job_ends_even_if_messages_are_parked_again() {
    let mut world = world_with_parked(&["a", "b"]);
    let command = Unpark {
        queue: "jobs".into(),
        action: Action::Redrive.into(),
        selector: Selector {
            to_position: 1,
            ..Selector::default()
        },
        per_second: 1,
        ..Unpark::default()
    };
    let redriven = world.run(Op::Unpark(command));
    assert_eq!(
        redriven,
        Ok(Reply::Unparked {
            messages: 1,
            job: 1
        })
    );
    let again = world.deliveries();
    assert_eq!(positions(&again), [1]);
    world.settle_one(again[0], Outcome::Park);
    world.advance(1000).tick();
    assert_eq!(world.stat().parked, 2);
    assert!(!world.is_due(), "the job is over");
}

#[test]
fn large_redrive_runs_in_bounded_steps() {
    for (order, action) in [
        (Order::None, Action::Redrive),
        (Order::Key, Action::Redrive),
        (Order::Key, Action::Discard),
        (Order::Total, Action::Discard),
    ] {
        let mut world = world_with_parked_in_order(order, &["m"; 3000]);
        world.unchecked = true;
        world.rows_max = Some(1000);
        let (at_once, job) = unpark(&mut world, action, 0);
        assert!((1..3000).contains(&at_once), "{at_once}");
        assert_eq!(job, 1);
        let mut ticks = 0;
        while world.is_due() {
            world.tick();
            assert!(world.rows() < 1300, "{} rows", world.rows());
            ticks += 1;
        }
        assert!(ticks > 0, "{ticks}");
        world.unchecked = false;
        world.tick();
        let stat = world.stat();
        assert_eq!(stat.parked, 0, "{order:?} {action:?}");
        let discarded = if action == Action::Discard { 3000 } else { 0 };
        assert_eq!(
            (stat.counts.discarded, stat.length),
            (discarded, 3000 - discarded)
        );
    }
}

//! Tests that positions, tokens and versions are never reused after data loss (guarantees P2 and
//! P4).

use crate::common::{World, positions};
use quorate_machine::command::{
    BeginEpoch, Op, Order, Outcome as To, Put, QueueSettings, Retain, Start, StartKind, Transact,
    UpdateQueue,
};
use quorate_machine::read;
use quorate_machine::reply::Reply;

const FROM: u64 = 1_000;

fn simulate_data_loss(world: &mut World) {
    world
        .run(Op::BeginEpoch(BeginEpoch { numbers_from: FROM }))
        .expect("it is always possible");
}

/// Writes a key. Returns its version.
fn put_key(world: &mut World) -> u64 {
    let put = vec![Put {
        key: "k".into(),
        value: "v".into(),
        ..Put::default()
    }];
    match world.run(Op::Transact(Transact {
        put,
        ..Transact::default()
    })) {
        Ok(Reply::Transacted(done)) => done.versions[0],
        other => panic!("it is carried out, not {other:?}"),
    }
}

#[test]
fn positions_tokens_and_versions_are_not_reused_after_data_loss() {
    for order in [Order::None, Order::Key, Order::Total] {
        let mut world = World::with_queue(order);
        world.publish(&["a", "b", "c"]);
        let before = world.attach(1, 1);
        let held = world.deliveries()[0];
        assert_eq!(put_key(&mut world), 1);
        simulate_data_loss(&mut world);
        assert_eq!(world.publish(&["d"])[0].first_position, FROM);
        let stat = world.stat();
        assert_eq!(
            (stat.length, stat.ready, stat.unseen, stat.published),
            (4, 3, 0, 4)
        );
        assert_eq!(put_key(&mut world), FROM);
        // The existing lease stays valid, and the other messages are delivered in order.
        world.settle_one(held, To::Ack);
        world.detach(&before).expect("it is attached");
        assert!(world.attach(2, 9).consumer >= FROM);
        let got = world.deliveries();
        assert_eq!(positions(&got), [2, 3, FROM], "{order:?}");
        assert!(got.iter().all(|got| got.token >= FROM), "{got:?}");
    }
}

/// After a data loss, a reader may be positioned beyond the surviving messages. It waits there, and
/// is later told which range of positions is missing.
#[test]
fn reader_positioned_in_lost_data_resumes_at_the_next_message() {
    let mut world = World::with_queue(Order::None);
    world.publish(&["a"]);
    let start = Start {
        kind: StartKind::Position.into(),
        at: 5,
    };
    let read = |world: &World| read::messages(&world.store, "default", "jobs", &start, 9);
    assert!(read(&world).is_err(), "there never was such a position");
    simulate_data_loss(&mut world);
    let page = read(&world).expect("it may have been one of those that are lost");
    assert_eq!((page.messages.len(), page.from, page.next), (0, 5, 5));
    world.publish(&["b"]);
    let page = read(&world).expect("there is more now");
    assert_eq!((page.missing, page.next), (vec![(5, FROM)], FROM + 1));
    assert_eq!(page.messages[0].position, FROM);
}

/// Queue limits count messages, not positions. Positions skipped after a data loss hold no
/// messages.
#[test]
fn skipped_positions_do_not_count_towards_queue_limits() {
    let mut world = World::with_queue(Order::None);
    let retain = Retain {
        count: 3,
        until_done: true,
        ..Retain::default()
    };
    let queue = QueueSettings {
        retain,
        max_length: 5,
        ..QueueSettings::default()
    };
    world
        .run(Op::UpdateQueue(UpdateQueue {
            name: "jobs".into(),
            queue,
            ..UpdateQueue::default()
        }))
        .expect("it is there");
    world.publish(&["a"]);
    simulate_data_loss(&mut world);
    world.publish(&["b"]);
    world.attach(1, 9);
    let start = Start {
        kind: StartKind::Earliest.into(),
        at: 0,
    };
    let page = read::messages(&world.store, "default", "jobs", &start, 9).expect("there is one");
    assert_eq!(page.messages.len(), 2);
}

#[test]
fn id_counters_never_decrease_after_data_loss_even_if_the_clock_is_behind() {
    let mut world = World::with_queue(Order::None);
    let next = |world: &World, wall_ms| {
        read::numbers_after_loss(&world.store, wall_ms).expect("it can be read")
    };
    let wall_ms = 2_000_000_000_000;
    let numbers_from = next(&world, wall_ms);
    assert_eq!(numbers_from, wall_ms * 1000);
    world
        .run(Op::BeginEpoch(BeginEpoch { numbers_from }))
        .expect("it is possible");
    world.publish(&["a"]);
    assert_eq!(
        next(&world, wall_ms + 5),
        numbers_from + 5000,
        "as from any other state at that time"
    );
    assert!(next(&world, wall_ms - 5) > numbers_from + 100_000_000_000);
    assert_eq!(
        read::data_loss_epoch(&world.store).expect("it can be read"),
        1
    );
}

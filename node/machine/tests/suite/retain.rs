//! Tests that retention evicts in bounded steps, leaks no rows and always keeps the newest batch.

use std::assert_matches;

use crate::common::{World, positions};
use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{
    CreateQueue, CreateSub, Op, Publish, Purge, QueueSettings, Retain, Settings, Start, StartKind,
    UpdateQueue,
};
use quorate_machine::limits::PUBLISH_MESSAGES_MAX;
use quorate_machine::message::{Message, attributes};
use quorate_machine::read;
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_machine::tables::Table;

const NONE: Retain = Retain {
    until_done: false,
    for_ms: 0,
    bytes: 0,
    count: 0,
    latest_per_key: false,
};
/// How many storage rows one Raft entry may touch in these tests.
const ROWS: u64 = 4000;
const MANY: u64 = 1500;

fn world_with_retention(retain: Retain) -> World {
    let mut world = World::new();
    let queue = QueueSettings {
        retain,
        ..QueueSettings::default()
    };
    let settings = Settings {
        lease_ms: 60_000,
        ..Settings::default()
    };
    let create = CreateQueue {
        name: "jobs".into(),
        queue,
        settings,
        ..CreateQueue::default()
    };
    world
        .run(Op::CreateQueue(create))
        .expect("the name is free");
    world
}

fn update_retention(world: &mut World, retain: Retain) {
    let queue = QueueSettings {
        retain,
        ..QueueSettings::default()
    };
    let command = UpdateQueue {
        name: "jobs".into(),
        queue,
        ..UpdateQueue::default()
    };
    world.run(Op::UpdateQueue(command)).expect("it is allowed");
}

/// Publishes `count` batches of one message each.
fn publish_singly(world: &mut World, count: u64) {
    world.unchecked = true;
    for _ in 0..count {
        world.publish(&["m"]);
    }
    world.unchecked = false;
}

fn publish_keys(world: &mut World, keys: &[String]) -> Outcome {
    let message = |key: &String| Message {
        key: Bytes::from(key.clone()),
        ..Message::default()
    };
    let messages: Vec<Message> = keys.iter().map(message).collect();
    let encoded: Vec<Vec<u8>> = messages.iter().map(Message::encode_to_vec).collect();
    let (lengths, packed) = Publish::pack(&encoded);
    let attributes = messages.iter().fold(0, |all, one| all | attributes(one));
    let queue = "jobs".into();
    world.run(Op::Publish(Publish {
        queue,
        lengths,
        messages: packed,
        attributes,
        ..Publish::default()
    }))
}

fn read_page(world: &World, from: u64) -> read::Page {
    let start = Start {
        kind: StartKind::Position.into(),
        at: from,
    };
    read::messages(&world.store, "default", "jobs", &start, 5).expect("it is there")
}

/// The first position that is stored.
fn first_stored(world: &World) -> u64 {
    read_page(world, 1)
        .messages
        .first()
        .map_or(0, |stored| stored.position)
}

fn is_due(world: &World) -> bool {
    let next = world
        .last
        .as_ref()
        .and_then(|applied| applied.next_deadline_ms);
    next.is_some_and(|due_ms| due_ms <= world.clock_ms)
}

fn rows_of(world: &World, table: Table) -> usize {
    world
        .store
        .rows()
        .filter(|(key, _)| key[0] == table as u8)
        .count()
}

/// Ticks until nothing is due, and checks that each tick evicts something within its budget.
/// Returns the number of ticks.
fn evict_until_idle(world: &mut World) -> u64 {
    let mut ticks = 0;
    let mut last = first_stored(world);
    while is_due(world) {
        world.tick();
        assert!(world.rows() < ROWS + ROWS / 2, "{} rows", world.rows());
        let now = first_stored(world);
        assert!(
            now == 0 || now > last || !is_due(world),
            "a tick gets on from {last}"
        );
        last = now;
        ticks += 1;
    }
    ticks
}

#[test]
fn new_retention_limit_evicts_in_bounded_steps() {
    for until_done in [false, true] {
        let mut world = world_with_retention(Retain {
            for_ms: 1_000_000,
            ..NONE
        });
        publish_singly(&mut world, MANY);
        if until_done {
            world.attach(1, 10_000);
            let all: Vec<_> = world.deliveries();
            for got in all {
                world.unchecked = true;
                world.settle_one(got, quorate_machine::command::Outcome::Ack);
            }
            world.unchecked = false;
        }
        world.rows_max = Some(ROWS);
        update_retention(
            &mut world,
            Retain {
                until_done,
                count: 10,
                ..NONE
            },
        );
        assert!(world.rows() < ROWS + ROWS / 2, "{} rows", world.rows());
        assert!(
            (2..MANY - 9).contains(&first_stored(&world)),
            "as many as an entry may let go"
        );
        assert!(is_due(&world), "ticks carry on");
        evict_until_idle(&mut world);
        assert_eq!(first_stored(&world), MANY - 9);
        assert_eq!(read_page(&world, 3).missing, [(3, MANY - 9)]);
    }
}

#[test]
fn publish_evicts_many_batches_in_bounded_steps() {
    let mut world = world_with_retention(Retain {
        count: MANY,
        ..NONE
    });
    publish_singly(&mut world, MANY);
    assert_eq!(first_stored(&world), 1);
    world.rows_max = Some(ROWS);
    world.publish(&vec!["m"; MANY as usize - 100]);
    assert!((2..MANY - 99).contains(&first_stored(&world)));
    assert!(evict_until_idle(&mut world) >= 1);
    assert_eq!(first_stored(&world), MANY - 99);
    assert_eq!(world.stat().counts.dropped, MANY - 100);
}

#[test]
fn age_limit_evicts_in_bounded_steps() {
    let mut world = world_with_retention(Retain {
        for_ms: 1_000,
        ..NONE
    });
    publish_singly(&mut world, MANY);
    world.rows_max = Some(ROWS);
    world.advance(999).tick();
    assert_eq!(first_stored(&world), 1, "not a moment too early");
    world.advance(1);
    assert!(evict_until_idle(&mut world) > 2);
    assert_eq!((first_stored(&world), is_due(&world)), (0, false));
    assert_eq!(
        read_page(&world, 1).missing,
        [(1, MANY + 1)],
        "what is missing to the end is said as well"
    );
}

#[test]
fn large_keyed_batch_ages_out_in_bounded_steps() {
    let mut world = World::new();
    let retain = Retain {
        for_ms: 1_000,
        ..NONE
    };
    let queue = QueueSettings {
        retain,
        ..QueueSettings::default()
    };
    let order = quorate_machine::command::Order::Key.into();
    let settings = Settings {
        lease_ms: 60_000,
        order,
        ..Settings::default()
    };
    let create = CreateQueue {
        name: "jobs".into(),
        queue,
        settings,
        ..CreateQueue::default()
    };
    world
        .run(Op::CreateQueue(create))
        .expect("the name is free");
    let keys: Vec<String> = (0..1000).map(|key| key.to_string()).collect();
    publish_keys(&mut world, &keys).expect("there is room");
    world.attach(1, 100);
    world.rows_max = Some(ROWS);
    world.advance(1_000);
    let mut ticks = 0;
    while is_due(&world) {
        world.tick();
        assert!(world.rows() < ROWS + ROWS / 2, "{} rows", world.rows());
        ticks += 1;
    }
    assert!(ticks > 1, "{ticks}");
    let stat = world.stat();
    assert_eq!(
        (stat.length, stat.counts.dropped, first_stored(&world)),
        (0, 1000, 0)
    );
}

#[test]
fn newest_batch_is_kept_despite_size_and_count_limits() {
    let mut world = world_with_retention(Retain {
        bytes: 1,
        count: 1,
        ..NONE
    });
    world.publish(&["a", "b", "c"]);
    assert_eq!(first_stored(&world), 1);
    world.publish(&["d", "e"]);
    assert_eq!(first_stored(&world), 4);
    assert_eq!(world.stat().length, 2);
    update_retention(
        &mut world,
        Retain {
            bytes: 1,
            until_done: true,
            ..NONE
        },
    );
    world.publish(&["f"]);
    assert_eq!(
        (first_stored(&world), world.stat().length),
        (4, 3),
        "nothing leaves now that is not done"
    );
}

#[test]
fn evicting_a_message_revokes_its_lease() {
    let mut world = world_with_retention(Retain { count: 2, ..NONE });
    let session = world.attach(1, 2);
    world.publish(&["a", "b", "c"]);
    assert_eq!(positions(&world.deliveries()), [1, 2]);
    world.publish(&["d", "e"]);
    assert_eq!(positions(&world.revoked()), [1, 2]);
    assert_eq!(
        positions(&world.deliveries()),
        [4, 5],
        "what is left goes to whom that made free"
    );
    assert_eq!(world.stat().counts.dropped, 3);
    assert_eq!(world.detach(&session), Ok(Reply::Done));
}

#[test]
fn key_compaction_index_has_one_row_per_stored_key() {
    let mut world = world_with_retention(Retain {
        latest_per_key: true,
        count: 50,
        ..NONE
    });
    for round in 0..300u32 {
        let keys: Vec<String> = (0..4)
            .map(|at| format!("k{}", (round * 3 + at) % 40))
            .collect();
        publish_keys(&mut world, &keys).expect("all have keys");
    }
    let many = rows_of(&world, Table::Latest);
    assert!((30..=40).contains(&many), "{many} rows for 40 keys");
    let refused = publish_keys(&mut world, &["a".into(), String::new()]);
    assert_matches!(refused, Err(Refusal::Invalid { field: "key", .. }));
    world.delete("jobs").expect("it is there");
    while is_due(&world) {
        world.tick();
    }
    for table in [
        Table::Latest,
        Table::LatestIn,
        Table::Chunk,
        Table::Body,
        Table::Deadline,
        Table::Garbage,
    ] {
        assert_eq!(rows_of(&world, table), 0, "{table:?}");
    }
}

#[test]
fn paged_read_makes_progress_through_messages_superseded_by_key_compaction() {
    let mut world = world_with_retention(Retain {
        latest_per_key: true,
        until_done: true,
        ..NONE
    });
    world.unchecked = true;
    for _ in 0..4 {
        publish_keys(&mut world, &vec!["k".to_owned(); PUBLISH_MESSAGES_MAX])
            .expect("all have keys");
    }
    let mut at = 1;
    let mut pages = 0;
    let mut found = Vec::new();
    while at <= 4 * PUBLISH_MESSAGES_MAX as u64 {
        let page = read_page(&world, at);
        assert!(page.next > at && page.missing.is_empty());
        at = page.next;
        pages += 1;
        found.extend(page.messages.into_iter().map(|stored| stored.position));
    }
    assert_eq!(
        (pages, found),
        (2, vec![4 * PUBLISH_MESSAGES_MAX as u64]),
        "no page looks at everything"
    );
}

#[test]
fn deleting_a_queue_cancels_its_retention_timer() {
    let mut world = world_with_retention(Retain {
        for_ms: 5_000,
        until_done: true,
        ..NONE
    });
    world.publish(&["a"]);
    assert_eq!(
        world.last.as_ref().and_then(|last| last.next_deadline_ms),
        Some(world.clock_ms + 5_000)
    );
    world.delete("jobs").expect("it is there");
    world.tick();
    assert_eq!(
        world.last.as_ref().and_then(|last| last.next_deadline_ms),
        None
    );
}

/// Creates the subscription `late`, with too small a budget for it to finish scanning the backlog.
fn add_scanning_sub(world: &mut World, rows_max: u64) {
    world.rows_max = Some(rows_max);
    let queue = "jobs".into();
    let name = "late".into();
    let start = Start {
        kind: StartKind::Earliest.into(),
        at: 0,
    };
    world
        .run(Op::CreateSub(CreateSub {
            queue,
            name,
            start,
            ..CreateSub::default()
        }))
        .expect("the name is free");
    assert!(
        late_subscription_stat(world).unseen > 0,
        "it has not seen everything yet"
    );
    world.rows_max = None;
}

fn late_subscription_stat(world: &World) -> read::Stat {
    read::stat(&world.store, "default", "jobs", "late").expect("it is there")
}

#[test]
fn retention_evicts_messages_that_a_new_subscription_has_not_scanned_yet() {
    let mut world = world_with_retention(Retain {
        for_ms: 1_000_000,
        ..NONE
    });
    for _ in 0..3 {
        world.publish(&vec!["m"; 3_000]);
    }
    add_scanning_sub(&mut world, 1);
    update_retention(
        &mut world,
        Retain {
            count: 4_000,
            ..NONE
        },
    );
    assert_eq!(first_stored(&world), 3_001);
    world.publish(&["new"]);
    while is_due(&world) {
        world.tick();
    }
    let stat = late_subscription_stat(&world);
    assert_eq!(
        (stat.length, stat.unseen, stat.first_position),
        (6_001, 0, 3_001)
    );
    update_retention(&mut world, Retain { count: 1, ..NONE });
    let stat = late_subscription_stat(&world);
    assert_eq!((stat.length, stat.first_position), (1, 9_001));
    assert_eq!(world.stat().counts.dropped, 9_000);
}

#[test]
fn age_limit_can_evict_all_messages_while_a_new_subscription_is_catching_up() {
    let mut world = world_with_retention(Retain {
        for_ms: 1_000,
        ..NONE
    });
    for _ in 0..3 {
        world.publish(&vec!["m"; 500]);
    }
    add_scanning_sub(&mut world, 1);
    // The retention deadline fires before the subscription resumes its scan, and one tick evicts
    // everything.
    world.advance(1_000).tick();
    let stat = late_subscription_stat(&world);
    assert_eq!((stat.length, stat.unseen, first_stored(&world)), (0, 0, 0));
    assert_eq!(
        stat.counts.dropped, 500,
        "the others were in none of its figures"
    );
}

#[test]
fn new_subscription_skips_messages_compacted_away_while_it_is_catching_up() {
    for until_done in [false, true] {
        let mut world = world_with_retention(Retain {
            latest_per_key: true,
            until_done,
            ..NONE
        });
        let keys = |from: u64, to: u64| (from..to).map(|key| key.to_string()).collect::<Vec<_>>();
        for from in (0..9_000).step_by(3_000) {
            publish_keys(&mut world, &keys(from, from + 3_000)).expect("all have keys");
        }
        add_scanning_sub(&mut world, 7_000);
        let seen = 9_000 - late_subscription_stat(&world).unseen;
        publish_keys(&mut world, &keys(seen - 10, seen + 10)).expect("all have keys");
        while is_due(&world) {
            world.tick();
        }
        let stat = late_subscription_stat(&world);
        // Twenty messages were superseded. The subscription had already scanned ten of them, and
        // with `until_done` it still delivers those ten.
        let superseded = if until_done { 10 } else { 20 };
        assert_eq!(
            (stat.length, stat.counts.dropped),
            (9_020 - superseded, if until_done { 0 } else { 10 })
        );
    }
}

#[test]
fn retention_change_does_not_restore_purged_messages() {
    let mut world = world_with_retention(NONE);
    world.publish(&["a", "b"]);
    world
        .run(Op::Purge(Purge {
            name: "jobs".into(),
            ..Purge::default()
        }))
        .expect("it is there");
    update_retention(
        &mut world,
        Retain {
            until_done: true,
            for_ms: 60_000,
            ..NONE
        },
    );
    while is_due(&world) {
        world.tick();
    }
    assert_eq!(read_page(&world, 1).missing, [(1, 3)]);
}

/// A client may cache the latest value of each key. If the queue is deleted and recreated, the
/// client must learn that its cache is obsolete.
#[test]
fn recreated_compacted_queue_reports_the_old_queues_positions_as_missing() {
    let retain = Retain {
        latest_per_key: true,
        ..NONE
    };
    let mut world = world_with_retention(retain);
    publish_keys(&mut world, &["a".into(), "b".into()]).expect("they have keys");
    world.delete("jobs").expect("it is there");
    let queue = QueueSettings {
        retain,
        ..QueueSettings::default()
    };
    let again = CreateQueue {
        name: "jobs".into(),
        queue,
        ..CreateQueue::default()
    };
    world.run(Op::CreateQueue(again)).expect("the name is free");
    assert_eq!(read_page(&world, 1).missing, [(1, 3)]);
    for _ in 0..2 {
        publish_keys(&mut world, &["a".into()]).expect("it has a key");
    }
    let read = read_page(&world, 2);
    assert_eq!(
        (read.missing, read.messages[0].position),
        (vec![(2, 3)], 4),
        "3 is superseded"
    );
}

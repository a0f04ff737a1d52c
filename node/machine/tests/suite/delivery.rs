//! Tests the reads behind a consumer's stream: its current leases, and their messages in bounded
//! parts.

use crate::common::World;
use quorate_machine::command::{Order, Outcome};
use quorate_machine::effect::Lease;
use quorate_machine::read::{held, lease_messages, lease_part};

/// A consumer's stream first registers for new leases, then reads its existing leases from the
/// state. It must see each lease exactly once: either in that read, or in a later Raft entry's
/// effects.
#[test]
fn lease_tokens_distinguish_a_consumers_existing_leases_from_those_granted_later() {
    let mut world = World::with_queue(Order::None);
    world.publish(&["a", "b", "c"]);
    let session = world.attach(1, 3);
    let first = world.deliveries();
    world.settle_one(first[1], Outcome::Ack);

    let look = held(&world.store, session.consumer).expect("the store works");
    let at: Vec<(u64, u32)> = look
        .leases
        .iter()
        .map(|lease| (lease.first_position, lease.count))
        .collect();
    assert_eq!(at, [(1, 1), (3, 1)], "what is settled is no longer held");
    assert!(
        first.iter().all(|got| got.token < look.next_token),
        "the news of these is old"
    );
    let may_hold: Vec<bool> = first.iter().map(|got| look.may_hold(got.token)).collect();
    assert_eq!(
        may_hold,
        [true, false, true],
        "so is the news of what became of the second"
    );

    world.publish(&["d"]);
    let later = world.deliveries();
    assert_eq!(later.len(), 1);
    assert!(
        later[0].token >= look.next_token && look.may_hold(later[0].token),
        "the news of this one is not"
    );
    assert!(look.is_session);
    let nobody = held(&world.store, 77).expect("the store works");
    assert!(
        !nobody.is_session && nobody.leases.is_empty(),
        "no such session holds nothing"
    );
}

#[test]
fn reading_leased_messages_in_byte_limited_pages_returns_every_message() {
    let mut world = World::with_queue(Order::None);
    world.publish(&["aaaaaaaaaa", "b", "c"]);
    world.publish(&["dddd", "e"]);
    let session = world.attach(1, 10);
    let leases = held(&world.store, session.consumer)
        .expect("the store works")
        .leases;
    let whole: Vec<_> = leases
        .iter()
        .flat_map(|l| lease_messages(&world.store, l).expect("it works"))
        .collect();
    assert_eq!(whole.len(), 5);

    for bytes_max in [0, 1, 4, 20, 1000] {
        let mut parts = Vec::new();
        for lease in &leases {
            let mut rest = *lease;
            while rest.count > 0 {
                let (part, looked_at) =
                    lease_part(&world.store, &rest, bytes_max).expect("it works");
                let bytes: usize = part.iter().map(|message| message.message.len()).sum();
                let last = part.last().map_or(0, |message| message.message.len());
                assert!(
                    part.len() == 1 || bytes - last < bytes_max,
                    "{bytes} bytes where {bytes_max} are asked for"
                );
                assert!(looked_at > 0, "it gets on");
                parts.extend(part);
                rest = Lease {
                    first_position: rest.first_position + u64::from(looked_at),
                    first_token: rest.first_token + u64::from(looked_at),
                    count: rest.count - looked_at,
                    ..rest
                };
            }
        }
        assert_eq!(parts, whole, "{bytes_max}");
    }
}

#[test]
fn reading_leased_messages_skips_deleted_ones() {
    let mut world = World::with_queue(Order::None);
    world.publish(&["a"]);
    world.publish(&["b"]);
    let session = world.attach(1, 2);
    let leases = held(&world.store, session.consumer)
        .expect("the store works")
        .leases;
    let got = world.deliveries();
    world.settle_one(got[0], Outcome::Ack);
    let left: Vec<u64> = leases
        .iter()
        .flat_map(|lease| lease_messages(&world.store, lease).expect("it works"))
        .map(|message| message.position)
        .collect();
    assert_eq!(left, [2]);
}

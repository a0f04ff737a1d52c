//! Tests of the rate and concurrency limits of a subscription.

use std::assert_matches;

use prost::Message as _;
use quorate_machine::command::{Op, Order, Outcome, Publish, SetSubOptions, SubOptions};
use quorate_machine::message::{Header, Message, attributes};
use quorate_machine::read::{self, Obstacle};
use quorate_machine::reply::Refusal;
use quorate_machine::store::Read as _;
use quorate_machine::tables::Table;

use crate::common::{World, positions};

pub fn set_options(queue: &str, options: SubOptions) -> Op {
    Op::SetSubOptions(SetSubOptions {
        queue: queue.into(),
        options,
        ..SetSubOptions::default()
    })
}

pub fn publish(queue: &str, messages: impl IntoIterator<Item = Message>) -> Op {
    let all = Vec::from_iter(messages);
    let attributes = all.iter().map(attributes).fold(0, |all, one| all | one);
    let (lengths, messages) =
        Publish::pack(&Vec::from_iter(all.iter().map(|one| one.encode_to_vec())));
    Op::Publish(Publish {
        queue: queue.into(),
        lengths,
        messages,
        attributes,
        ..Publish::default()
    })
}

pub fn of_tenant(tenant: char) -> Message {
    let headers = vec![Header {
        name: "tenant".into(),
        value: tenant.to_string().into(),
    }];
    Message {
        headers,
        ..Message::default()
    }
}

/// Creates a queue with these limits, and publishes one message per letter of `tenants`. The letter
/// is the message's tenant.
fn world_with_limits(options: SubOptions, tenants: &str) -> World {
    let mut world = World::with_queue(Order::None);
    world
        .run(set_options("jobs", options))
        .expect("they are valid");
    world
        .run(publish("jobs", tenants.chars().map(of_tenant)))
        .expect("it has room");
    world
}

fn per_tenant(options: SubOptions) -> SubOptions {
    SubOptions {
        limit_per: "tenant".into(),
        ..options
    }
}

fn obstacles(world: &World) -> Vec<Obstacle> {
    read::explain(&world.store, "default", "jobs", "")
        .expect("it exists")
        .0
}

#[test]
fn rate_limit_allows_its_burst_and_then_one_delivery_per_interval() {
    let mut world = world_with_limits(
        SubOptions {
            rate: 10,
            burst: 3,
            ..SubOptions::default()
        },
        "aaaaaa",
    );
    world.attach(1, 9);
    assert_eq!(positions(&world.deliveries()), [1, 2, 3]);
    world.attach(2, 9);
    assert_eq!(world.deliveries(), [], "the limit covers all consumers");
    let until_ms = world.clock_ms + 100;
    let limit = Obstacle::RateLimit {
        header: String::new(),
        tenant: "".into(),
        until_ms,
        messages: 3,
    };
    assert!(
        obstacles(&world).contains(&limit),
        "{:?}",
        obstacles(&world)
    );
    for (wait_ms, expected) in [(99, &[][..]), (1, &[4]), (50, &[]), (50, &[5])] {
        world.advance(wait_ms).tick();
        assert_eq!(positions(&world.deliveries()), expected);
    }
}

#[test]
fn tenant_at_its_concurrency_limit_keeps_its_order_and_does_not_delay_others() {
    let mut world = world_with_limits(
        per_tenant(SubOptions {
            max_concurrency: 1,
            ..SubOptions::default()
        }),
        "aaabac",
    );
    world.attach(1, 9);
    let mut held = world.deliveries();
    assert_eq!(positions(&held), [1, 4, 6]);
    let limit = Obstacle::ConcurrencyLimit {
        header: "tenant".into(),
        tenant: "a".into(),
        limit: 1,
        messages: 3,
    };
    assert!(
        obstacles(&world).contains(&limit),
        "{:?}",
        obstacles(&world)
    );
    for next in [2, 3, 5] {
        world.settle_one(held[0], Outcome::Ack);
        held = world.deliveries();
        assert_eq!(positions(&held), [next]);
    }
}

#[test]
fn delivery_cost_does_not_grow_with_the_backlog_of_another_throttled_tenant() {
    let rows_of_next = |backlog: usize| {
        let options = per_tenant(SubOptions {
            max_concurrency: 1,
            ..SubOptions::default()
        });
        let mut world = world_with_limits(options, &"a".repeat(backlog));
        world.attach(1, 9);
        while world.is_due() {
            world.tick();
        }
        world
            .run(publish("jobs", [of_tenant('b')]))
            .expect("it has room");
        assert_eq!(positions(&world.deliveries()), [backlog as u64 + 1]);
        world.rows()
    };
    assert_eq!(rows_of_next(10), rows_of_next(1000));
}

#[test]
fn removing_a_rate_limit_delivers_throttled_messages_in_order_and_deletes_its_state() {
    let mut world = world_with_limits(
        per_tenant(SubOptions {
            rate: 1,
            ..SubOptions::default()
        }),
        "abab",
    );
    world.attach(1, 9);
    let mut held = world.deliveries();
    world
        .run(set_options("jobs", SubOptions::default()))
        .expect("they are valid");
    assert_eq!(positions(&world.deliveries()), [3, 4]);
    held.extend(world.deliveries());
    held.into_iter()
        .for_each(|one| world.settle_one(one, Outcome::Ack));
    world.advance(1000).tick();
    for table in [
        Table::SubOptions,
        Table::Bucket,
        Table::Tenant,
        Table::Throttled,
        Table::Unthrottled,
    ] {
        assert_eq!(
            world
                .store
                .first(&[table as u8], &[table as u8 + 1])
                .expect("memory works"),
            None,
            "{table:?}"
        );
    }
}

#[test]
fn per_tenant_limit_is_rejected_on_a_totally_ordered_queue() {
    let options = per_tenant(SubOptions {
        rate: 1,
        ..SubOptions::default()
    });
    let refused = World::with_queue(Order::Total).run(set_options("jobs", options));
    assert_matches!(
        refused,
        Err(Refusal::Invalid {
            field: "limit_per",
            ..
        })
    );
}

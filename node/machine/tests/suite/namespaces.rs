//! Tests namespace isolation, quotas, deletion and recreation.

use crate::common::{World, attach, publish};
use quorate_machine::command::{
    CreateQueue, CreateSub, DeleteQueue, Op, OpenProducer, Order, Publish, Put, PutNamespace,
    Quotas, Transact,
};
use quorate_machine::limits::NAMESPACES_MAX;
use quorate_machine::read;
use quorate_machine::reply::{Refusal, Reply};

fn put_namespace(name: &str, revision: u64, quotas: Option<Quotas>) -> Op {
    Op::PutNamespace(PutNamespace {
        name: name.into(),
        revision,
        quotas,
    })
}

fn create_queue(namespace: &str, name: &str) -> Op {
    let namespace = namespace.into();
    let name = name.into();
    Op::CreateQueue(CreateQueue {
        namespace,
        name,
        ..CreateQueue::default()
    })
}

fn delete_queue(namespace: &str, name: &str) -> Op {
    Op::DeleteQueue(DeleteQueue {
        namespace: namespace.into(),
        name: name.into(),
    })
}

fn publish_in(namespace: &str, bodies: &[&str]) -> Op {
    Op::Publish(Publish {
        namespace: namespace.into(),
        ..publish("jobs", (0, 0), 0, bodies)
    })
}

fn write_kv(namespace: &str, value: usize) -> Op {
    let put = vec![Put {
        key: "k".into(),
        value: vec![7; value].into(),
        ..Put::default()
    }];
    Op::Transact(Transact {
        namespace: namespace.into(),
        put,
        ..Transact::default()
    })
}

fn first_position(outcome: &Result<Reply, Refusal>) -> u64 {
    match outcome {
        Ok(Reply::Published { positions }) => positions[0].first_position,
        other => panic!("{other:?}"),
    }
}

#[test]
fn namespaces_isolate_names_and_sessions() {
    let mut world = World::with_queue(Order::None);
    world
        .run(put_namespace("shop", 0, Some(Quotas::default())))
        .expect("created");
    world
        .run(create_queue("shop", "jobs"))
        .expect("the name is free there");
    world.publish(&["a", "b"]);
    assert_eq!(first_position(&world.run(publish_in("shop", &["c"]))), 1);
    world.run(attach("jobs", 1, 9)).expect("attached");
    assert_eq!(
        world.deliveries().len(),
        2,
        "what is published there is nobody's here"
    );
    let session = world.open("p");
    let there = Publish {
        namespace: "shop".into(),
        ..publish("jobs", (session.producer, session.epoch), 1, &["d"])
    };
    assert_eq!(world.run(Op::Publish(there)), Err(Refusal::UnknownProducer));
    assert_eq!(
        world.run(create_queue("bank", "jobs")),
        Err(Refusal::UnknownNamespace("bank".into()))
    );
}

#[test]
fn quota_is_enforced_exactly() {
    let mut world = World::new();
    let quotas = Quotas {
        queues: 2,
        subscriptions: 3,
        consumers: 1,
        bytes: 100,
        ..Quotas::default()
    };
    world
        .run(put_namespace("shop", 0, Some(quotas)))
        .expect("created");
    let reached = |what, limit| Err(Refusal::QuotaReached { what, limit });
    world.run(create_queue("shop", "jobs")).expect("one");
    world.run(create_queue("shop", "more")).expect("two");
    assert_eq!(
        world.run(create_queue("shop", "third")),
        reached("queues", 2)
    );
    let subscribe = |name: &str| {
        let namespace = "shop".into();
        let queue = "jobs".into();
        let name = name.into();
        Op::CreateSub(CreateSub {
            namespace,
            queue,
            name,
            ..CreateSub::default()
        })
    };
    world.run(subscribe("a")).expect("three");
    assert_eq!(world.run(subscribe("b")), reached("subscriptions", 3));
    let attach_in = |name| {
        let Op::Attach(attach) = attach("jobs", name, 0) else {
            panic!("it attaches")
        };
        Op::Attach(quorate_machine::command::Attach {
            namespace: "shop".into(),
            ..attach
        })
    };
    world.run(attach_in(1)).expect("one");
    world.run(attach_in(1)).expect("the same again");
    assert_eq!(world.run(attach_in(2)), reached("consumers", 1));
    // The byte quota covers messages and the KV together.
    let long = "x".repeat(58);
    world
        .run(publish_in("shop", &[&long]))
        .expect("60 bytes with tag and length");
    world.run(write_kv("shop", 39)).expect("40 with the key");
    assert_eq!(world.run(write_kv("shop", 40)), reached("bytes", 100));
    assert_eq!(world.run(publish_in("shop", &["x"])), reached("bytes", 100));
    world.run(write_kv("shop", 36)).expect("less than before");
    world.run(publish_in("shop", &["x"])).expect("3 bytes");
    let info = read::namespace(&world.store, "shop").expect("it is there");
    assert_eq!(
        (info.queues, info.subscriptions, info.consumers, info.bytes),
        (2, 3, 1, 100)
    );
    // Other namespaces are unaffected, and raising the quota lifts the limit.
    world.run(create_queue("", "third")).expect("in default");
    world
        .run(put_namespace(
            "shop",
            1,
            Some(Quotas {
                queues: 3,
                ..Quotas::default()
            }),
        ))
        .expect("changed");
    world.run(create_queue("shop", "third")).expect("three");
}

#[test]
fn deleted_namespace_leaves_only_a_tombstone() {
    let mut world = World::new();
    world
        .run(put_namespace("shop", 0, Some(Quotas::default())))
        .expect("created");
    world.run(create_queue("shop", "jobs")).expect("created");
    assert_eq!(
        first_position(&world.run(publish_in("shop", &["a", "b", "c"]))),
        1
    );
    world.run(write_kv("shop", 1)).expect("written");
    let in_use = Err(Refusal::NamespaceInUse { queues: 1, keys: 1 });
    assert_eq!(world.run(put_namespace("shop", 1, None)), in_use);
    let namespace = "shop".to_owned();
    let session = "p".to_owned();
    let holder = crate::common::holder(1);
    world
        .run(Op::OpenProducer(OpenProducer {
            namespace,
            session,
            holder,
            ttl_ms: 2000,
            resume: 0,
        }))
        .expect("open");
    world.run(delete_queue("shop", "jobs")).expect("deleted");
    let gone = Put {
        key: "k".into(),
        delete: true,
        ..Put::default()
    };
    world
        .run(Op::Transact(Transact {
            namespace: "shop".into(),
            put: vec![gone],
            ..Transact::default()
        }))
        .expect("deleted");
    world
        .run(put_namespace("shop", 1, None))
        .expect("it is empty");
    while world.is_due() {
        world.tick();
    }
    world.advance(9000).tick();
    while world.is_due() {
        world.tick();
    }
    let left: Vec<u8> = world
        .store
        .rows()
        .map(|(key, _)| key[0])
        .filter(|table| *table != 1)
        .collect();
    assert_eq!(left, [41], "what remembers the name");
    world
        .run(put_namespace("shop", 0, Some(Quotas::default())))
        .expect("another");
    world.run(create_queue("shop", "jobs")).expect("created");
    assert_eq!(first_position(&world.run(publish_in("shop", &["d"]))), 4);
    let Ok(Reply::Transacted(done)) = world.run(write_kv("shop", 1)) else {
        panic!("it is written")
    };
    assert_eq!(done.versions, [3]);
}

#[test]
fn positions_are_not_reused_after_a_namespace_tombstone_is_evicted() {
    let mut world = World {
        unchecked: true,
        ..World::new()
    };
    for at in 0..=NAMESPACES_MAX {
        let name = format!("n{at:05}");
        let entry = vec![
            put_namespace(&name, 0, Some(Quotas::default())),
            create_queue(&name, "jobs"),
            publish_in(&name, &["a", "b"]),
            delete_queue(&name, "jobs"),
            put_namespace(&name, 1, None),
            Op::Tick(quorate_machine::command::Tick {}),
        ];
        world
            .entry(entry)
            .into_iter()
            .for_each(|outcome| drop(outcome.expect("carried out")));
    }
    world.unchecked = false;
    // There were too many tombstones, so the one for `n00000` was evicted. Every namespace without
    // a tombstone now starts above the positions that `n00000` used.
    for (name, first) in [("n00000", 3), ("new", 3), ("n00007", 3)] {
        let outcomes = world.entry(vec![
            put_namespace(name, 0, Some(Quotas::default())),
            create_queue(name, "jobs"),
            publish_in(name, &["c"]),
        ]);
        assert_eq!(first_position(&outcomes[2]), first, "{name}");
    }
}

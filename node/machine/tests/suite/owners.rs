//! Tests the changes in format version 2 against the reference model. For example, version 2 checks
//! the permissions of the user who set a forward rule or route. Entries of version 1 must keep
//! their old behaviour.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::MemoryStore;
use quorate_machine::command::{
    Act, Actor, Address, AddressKind, Batch, Caller, Command, Condition, CreateQueue, DeclareQueue,
    Forward, Grant, OnFull, Op, Permission, Publish, PublishTo, Put, PutUser, QueueOptions,
    QueueSettings, Require, RequireVersion, Resource, Tick, Tolerance, Transact, UpdateSub, User,
};
use quorate_machine::message::{Header, Message};
use quorate_machine::read::{self, Warning};
use quorate_machine::reply::{Outcome, Refusal};
use quorate_model::naive::Naive;

use crate::lockstep::lockstep;

/// The name of the second test user. The first is the administrator.
const BEN: &str = "system:serviceaccount:shop:ben";

struct Both {
    store: MemoryStore,
    naive: Naive,
    version: u32,
    time_ms: u64,
}

impl Both {
    fn new(version: u32) -> Self {
        let mut both = Self {
            store: MemoryStore::new(),
            naive: Naive::default(),
            version,
            time_ms: 1_000,
        };
        let grants = vec![Grant {
            namespace: "*".into(),
            ..grant(Permission::Admin, "*")
        }];
        let user = Some(User {
            password: "$".into(),
            grants,
            ..User::default()
        });
        both.run(Op::PutUser(PutUser {
            name: "ada".into(),
            revision: 0,
            user,
        }))
        .expect("the first user");
        both
    }

    fn run(&mut self, command: impl Into<Command>) -> Outcome {
        let batch = Batch {
            format_version: self.version,
            time_ms: self.time_ms,
            commands: vec![command.into()],
        };
        lockstep(&mut self.store, &mut self.naive, &batch)
    }

    fn revision(&self) -> u64 {
        self.naive.users.get(BEN).map_or(0, |known| known.revision)
    }

    /// Replaces the grants of the second user, or deletes it.
    fn set_grants(&mut self, grants: Option<Vec<Grant>>) {
        let user = grants.map(|grants| User {
            grants,
            ..User::default()
        });
        self.run(Op::PutUser(PutUser {
            name: BEN.into(),
            revision: self.revision(),
            user,
        }))
        .expect("a user");
    }

    fn as_ben(&mut self, op: Op) {
        let caller = Some(Caller {
            user: self.naive.users[BEN].id,
            revision: self.revision(),
        });
        self.run(Command {
            caller,
            ..op.into()
        })
        .expect("it is valid");
    }

    fn peek_all(&self, queue: &str) -> Vec<Message> {
        let (found, _) =
            read::peek(&self.store, "default", queue, "", 0, 0, None).expect("it is there");
        found
            .into_iter()
            .map(|one| Message::decode(one.message).expect("a message"))
            .collect()
    }

    fn warnings(&self, queue: &str) -> Vec<Warning> {
        read::warnings(&self.store, "default", queue).expect("it is there")
    }
}

fn grant(permission: Permission, pattern: &str) -> Grant {
    Grant {
        namespace: "default".into(),
        resource: 0,
        pattern: pattern.into(),
        permissions: vec![permission.into()],
    }
}

fn plain_queue(name: &str) -> CreateQueue {
    CreateQueue {
        name: name.into(),
        ..CreateQueue::default()
    }
}

fn forward_dropped_to(queue: &str) -> Forward {
    Forward {
        dropped: queue.into(),
        ..Forward::default()
    }
}

/// A queue that holds one message, and forwards the one that a new message displaces.
fn single_message_queue(name: &str, to: &str) -> CreateQueue {
    let queue = QueueSettings {
        max_length: 1,
        on_full: OnFull::DropOldest.into(),
        ..QueueSettings::default()
    };
    CreateQueue {
        queue,
        forward: forward_dropped_to(to),
        ..plain_queue(name)
    }
}

fn publish(queue: &str, headers: &[(&str, &'static str)]) -> Op {
    let headers = headers.iter().map(|(name, value)| Header {
        name: (*name).into(),
        value: (*value).into(),
    });
    let message = Message {
        subject: "pay.eu".into(),
        headers: headers.collect(),
        ..Message::default()
    };
    let (lengths, messages) = Publish::pack(&[message.encode_to_vec()]);
    let publish = vec![PublishTo {
        queue: queue.into(),
        lengths,
        messages,
        attributes: 0,
    }];
    Op::Transact(Transact {
        publish,
        ..Transact::default()
    })
}

fn write_schedule(version: u64, delete: bool) -> Command {
    let key = "$schedule/nightly".to_owned();
    let require = vec![Require {
        condition: Some(Condition::Version(RequireVersion {
            key: key.clone(),
            version,
        })),
    }];
    let put = vec![Put {
        key,
        delete,
        value: Bytes::new(),
        ttl_ms: 0,
    }];
    let by = Some(Actor {
        user: "ada".into(),
        token: String::new(),
    });
    Command {
        by,
        ..Op::Transact(Transact {
            require,
            put,
            ..Transact::default()
        })
        .into()
    }
}

/// Sample commands with owners, for the golden files. They assume that the first user is an
/// administrator.
pub fn sample_ops() -> Vec<Command> {
    let tap = Op::CreateQueue(CreateQueue {
        routes: vec!["pay.*".into()],
        ..single_message_queue("tap", "copies")
    });
    let owned = Command {
        caller: Some(Caller {
            user: 1,
            revision: 1,
        }),
        ..tap.into()
    };
    let message = || {
        publish(
            "",
            &[("forwarded-for", "shop"), ("forwarded-through", "copies")],
        )
        .into()
    };
    let user = Op::PutUser(PutUser {
        name: BEN.into(),
        revision: 0,
        user: Some(User::default()),
    });
    vec![
        Op::CreateQueue(plain_queue("copies")).into(),
        owned,
        message(),
        message(),
        user.into(),
        write_schedule(0, false),
    ]
}

#[test]
fn a_forward_rule_works_only_while_its_owner_may_read_and_publish() {
    for (version, expected) in [(1, [1, 2, 3, 4, 5, 6]), (2, [1, 1, 1, 2, 2, 2])] {
        let mut both = Both::new(version);
        let [peek, consume] = [Permission::Peek, Permission::Consume].map(|one| grant(one, "sec*"));
        let write = grant(Permission::Publish, "mine");
        both.set_grants(Some(Vec::new()));
        both.run(Op::CreateQueue(plain_queue("mine")))
            .expect("a queue");
        both.as_ben(Op::CreateQueue(single_message_queue("secret", "mine")));
        both.run(publish("secret", &[])).expect("the first");
        let all = Some(vec![peek.clone(), write.clone()]);
        // The last two steps delete the user, and create another one with the same name.
        let steps = [
            all.clone(),
            Some(vec![write.clone()]),
            Some(vec![peek]),
            Some(vec![consume, write]),
            None,
            all,
        ];
        let copies = steps.map(|grants| {
            both.set_grants(grants);
            both.run(publish("secret", &[]))
                .expect("it drops the one before");
            both.peek_all("mine").len()
        });
        assert_eq!(copies, expected, "version {version}");
        let stopped = (version == 2).then(|| Warning::RuleStopped("default".into(), "mine".into()));
        assert_eq!(both.warnings("secret"), Vec::from_iter(stopped));
    }
}

#[test]
fn subject_route_works_only_while_its_owner_may_consume_the_subject() {
    for version in [1, 2] {
        let mut both = Both::new(version);
        both.set_grants(Some(vec![Grant {
            resource: Resource::Subject.into(),
            ..grant(Permission::Consume, "pay.>")
        }]));
        both.as_ben(Op::CreateQueue(CreateQueue {
            routes: vec!["pay.*".into()],
            ..plain_queue("mine")
        }));
        both.run(publish("", &[])).expect("it is routed");
        both.set_grants(Some(Vec::new()));
        let refusal = (version == 2).then(|| Refusal::Unroutable("pay.eu".into()));
        assert_eq!(both.run(publish("", &[])).err(), refusal);
        assert_eq!(both.warnings("mine").len(), usize::from(version == 2));
    }
}

#[test]
fn client_supplied_forwarding_headers_do_not_trigger_loop_detection_since_format_2() {
    for version in [1, 2] {
        let mut both = Both::new(version);
        both.run(Op::CreateQueue(plain_queue("dead")))
            .expect("a queue");
        both.run(Op::CreateQueue(single_message_queue("work", "dead")))
            .expect("a queue");
        for headers in [
            &[("forwarded-for", "shop")][..],
            &[("forwarded-through", "dead")],
            &[],
        ] {
            both.run(publish("work", headers)).expect("it is stored");
        }
        let copies = both.peek_all("dead");
        let is_kept = copies[0]
            .headers
            .iter()
            .any(|header| header.name == "forwarded-for");
        assert_eq!(
            (copies.len(), is_kept),
            if version == 1 { (1, false) } else { (2, true) }
        );
    }
}

#[test]
fn cycle_of_forwarding_rules_raises_a_warning_and_does_not_loop() {
    let mut both = Both::new(2);
    both.run(Op::CreateQueue(single_message_queue("a", "")))
        .expect("a queue");
    both.run(Op::CreateQueue(single_message_queue("b", "a")))
        .expect("a queue");
    assert_eq!(both.warnings("b"), []);
    both.run(Op::UpdateSub(UpdateSub {
        queue: "a".into(),
        forward: forward_dropped_to("b"),
        ..UpdateSub::default()
    }))
    .expect("a rule");
    assert_eq!(
        both.warnings("b"),
        [Warning::Cycle("default".into(), "a".into())]
    );
    assert_eq!(
        read::forwarded_from(&both.store, "default", "a").expect("it is there"),
        ["b"]
    );
    (0..3).for_each(|_| drop(both.run(publish("a", &[]))));
    assert_eq!(
        read::stat(&both.store, "default", "b", "")
            .expect("it is there")
            .counts
            .not_forwarded,
        1
    );
}

#[test]
fn changes_of_a_schedule_are_audited() {
    let mut both = Both::new(2);
    for (version, delete) in [(0, false), (1, false), (2, true)] {
        both.run(write_schedule(version, delete))
            .expect("it has that version");
    }
    let acts: Vec<_> = both
        .naive
        .acts
        .iter()
        .map(|one| (one.act(), one.subject.as_str()))
        .collect();
    assert_eq!(
        acts,
        [
            Act::CreateSchedule,
            Act::UpdateSchedule,
            Act::DeleteSchedule
        ]
        .map(|act| (act, "nightly"))
    );
}

#[test]
fn a_binding_works_only_while_its_owner_may_consume_from_the_exchange() {
    let mut both = Both::new(5);
    let allowed = vec![grant(Permission::Consume, "amq.*")];
    both.set_grants(Some(allowed.clone()));
    both.run(Op::CreateQueue(plain_queue("mine")))
        .expect("a queue");
    both.as_ben(crate::exchanges::bind("amq.topic", "mine", "#"));
    for (grants, stored) in [
        (Some(allowed.clone()), 1),
        (Some(Vec::new()), 1),
        (Some(allowed), 2),
        (None, 2),
    ] {
        both.set_grants(grants);
        both.run(crate::exchanges::publish_via("amq.topic", ["key"]))
            .expect("it is valid");
        assert_eq!(both.peek_all("mine").len(), stored);
    }
}

#[test]
fn grant_for_topics_keeps_only_the_bindings_within_it_working() {
    let topics = Grant {
        resource: Resource::Subject.into(),
        ..grant(Permission::Consume, "amq.topic.devices.a.>")
    };
    for (version, key, stored) in [
        (7, "devices.a.#", 1),
        (7, "devices.#", 0),
        (6, "devices.a.#", 0),
    ] {
        let mut both = Both::new(version);
        both.set_grants(Some(vec![
            topics.clone(),
            grant(Permission::Manage, "mine"),
        ]));
        both.run(Op::CreateQueue(plain_queue("mine")))
            .expect("a queue");
        both.as_ben(crate::exchanges::bind("amq.topic", "mine", key));
        both.run(crate::exchanges::publish_via("amq.topic", ["devices.a.up"]))
            .expect("it is valid");
        assert_eq!(both.peek_all("mine").len(), stored, "{version} {key}");
    }
}

#[test]
fn only_a_subscriber_loses_its_grant_without_refusing_publishers() {
    for (queue, is_refused) in [("mqtt.share.g.a", false), ("mine", true)] {
        let mut both = Both::new(7);
        let permission = if is_refused {
            Permission::Publish
        } else {
            Permission::Consume
        };
        let grants = vec![
            grant(Permission::Consume, "amq.topic"),
            grant(permission, queue),
        ];
        both.set_grants(Some(grants));
        both.run(Op::CreateQueue(plain_queue(queue)))
            .expect("a queue");
        both.as_ben(crate::exchanges::bind("amq.topic", queue, "#"));
        let Op::Transact(mut publish) = crate::exchanges::publish_via("amq.topic", ["a"]) else {
            panic!("it is a transaction");
        };
        publish.set_tolerance(Tolerance::Unroutable);
        both.run(Op::Transact(publish.clone()))
            .expect("the binding works");
        both.set_grants(Some(Vec::new()));
        assert_eq!(both.run(Op::Transact(publish)).is_err(), is_refused);
        assert_eq!(both.peek_all(queue).len(), 1);
    }
}

#[test]
fn topic_level_becomes_the_key_from_version_7() {
    for (version, key) in [(7, "10.0.0.1"), (6, "")] {
        let mut both = Both::new(version);
        let options = QueueOptions {
            key_header: Some("quorate-topic-level:2".into()),
            ..QueueOptions::default()
        };
        let declare = DeclareQueue {
            create: plain_queue("mine"),
            options,
            ..DeclareQueue::default()
        };
        for op in [
            Op::DeclareQueue(declare),
            crate::exchanges::bind("amq.topic", "mine", "#"),
            crate::exchanges::publish_via("amq.topic", ["hosts.10/0/0/1.load"]),
        ] {
            both.run(op).expect("it is valid");
        }
        assert_eq!(both.peek_all("mine")[0].key, key);
    }
}

#[test]
fn a_finished_run_is_kept_until_its_unread_signals_can_be_forwarded() {
    let mut both = Both::new(7);
    both.set_grants(Some(Vec::new()));
    both.run(Op::CreateQueue(plain_queue("unread")))
        .expect("a queue");
    both.as_ben(Op::CreateQueue(CreateQueue {
        queue: QueueSettings {
            workflow: Some(true),
            keep_runs_ms: Some(1000),
            ..QueueSettings::default()
        },
        forward: Forward {
            dropped: "unread".into(),
            ..Forward::default()
        },
        ..plain_queue("flow")
    }));
    both.run(publish("flow", &[])).expect("a run");
    for kind in [AddressKind::Signal, AddressKind::ForceCancel] {
        let (lengths, messages) = Publish::pack(&[Message::default().encode_to_vec()]);
        let address = Address {
            kind: kind.into(),
            run: "@0.1".into(),
            name: "paid".into(),
            ..Address::default()
        };
        both.run(Op::Transact(Transact {
            publish: vec![PublishTo {
                queue: "flow".into(),
                lengths,
                messages,
                attributes: 0,
            }],
            addresses: vec![address],
            ..Transact::default()
        }))
        .expect("the run is open");
    }
    let allowed = vec![
        grant(Permission::Peek, "flow"),
        grant(Permission::Publish, "unread"),
    ];
    for (grants, is_kept) in [(Vec::new(), true), (allowed, false)] {
        both.set_grants(Some(grants));
        both.time_ms += 1000;
        both.run(Op::Tick(Tick {})).expect("a tick");
        assert_eq!(
            read::run(&both.store, "", "flow", "@0.1", 0, 0).is_ok(),
            is_kept
        );
        assert_eq!(both.naive.transit.parcels.is_empty(), is_kept);
    }
}

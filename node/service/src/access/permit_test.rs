use std::sync::Arc;

use prost::Message as _;
use quorate_machine::command::{
    Caller, Cancel, CreateQueue, Forward, Grant, Publish, PublishTo, Put, PutUser, Resource, Tick,
    Transact, Unpark, UpdateSub,
};

use super::*;
use crate::access::Proof;

fn grant(namespace: &str, resource: Resource, pattern: &str, permissions: &[Permission]) -> Grant {
    let permissions = permissions.iter().map(|one| (*one).into()).collect();
    Grant {
        namespace: namespace.into(),
        resource: resource.into(),
        pattern: pattern.into(),
        permissions,
    }
}

fn user(by: Proof, grants: Vec<Grant>) -> Principal {
    let caller = Caller {
        user: 1,
        revision: 1,
    };
    Principal::User(Arc::new(Identified {
        caller,
        name: "ada".into(),
        by,
        until_ms: 0,
        grants,
    }))
}

#[test]
fn access_requires_a_matching_grant() {
    use Permission::{Admin, Consume, Manage, Peek, Publish};
    let ada = user(
        Proof::Token("ci".into()),
        vec![
            grant("shop", Resource::Queue, "orders*", &[Publish, Peek]),
            grant("shop", Resource::Queue, "bills", &[Consume]),
            grant("shop", Resource::Subject, "eu.>", &[Publish]),
            grant("shop", Resource::Key, "order/*", &[Peek]),
            grant("test", Resource::Queue, "*", &[Admin]),
        ],
    );
    let cases = [
        ("shop", Need::To(Publish, Subject::Queue("orders")), true),
        ("shop", Need::To(Publish, Subject::Queue("orders-eu")), true),
        ("shop", Need::To(Publish, Subject::Queue("order")), false),
        ("shop", Need::To(Consume, Subject::Queue("orders")), false),
        ("shop", Need::To(Publish, Subject::Queue("bills")), false),
        ("shop", Need::To(Consume, Subject::Queue("bills")), true),
        ("shop", Need::To(Consume, Subject::Queue("bills2")), false),
        (
            "shop",
            Need::To(Publish, Subject::Subject("eu.orders")),
            true,
        ),
        (
            "shop",
            Need::To(Publish, Subject::Subject("us.orders")),
            false,
        ),
        (
            "shop",
            Need::To(Publish, Subject::Queue("eu.orders")),
            false,
        ),
        ("shop", Need::To(Peek, Subject::Key("order/7")), true),
        ("shop", Need::To(Peek, Subject::Keys("order/7")), true),
        ("shop", Need::To(Peek, Subject::Keys("order")), false),
        ("shop", Need::To(Peek, Subject::Key("stock")), false),
        ("shop", Need::To(Manage, Subject::Some), false),
        ("shop", Need::To(Publish, Subject::Some), true),
        ("shop", Need::Any("bills"), true),
        ("shop", Need::Any("others"), false),
        ("shop", Need::Admin, false),
        ("shop", Need::Nothing, true),
        ("test", Need::To(Manage, Subject::Queue("any")), true),
        ("test", Need::To(Publish, Subject::Key("any")), true),
        ("test", Need::Admin, false),
        (
            "default",
            Need::To(Publish, Subject::Queue("orders")),
            false,
        ),
    ];
    for (namespace, need, expected) in cases {
        assert_eq!(
            ada.permit(namespace, need).is_ok(),
            expected,
            "{namespace} {need:?}"
        );
    }
    let denied = ada
        .permit("shop", Need::To(Consume, Subject::Queue("orders")))
        .expect_err("not granted");
    assert_eq!(
        (denied.permission, denied.resource, denied.name.as_str()),
        ("consume", "queue", "orders")
    );
}

#[test]
fn non_admin_needs_a_password_instead_of_a_token_to_modify_their_account() {
    let token = Proof::Token("ci".into());
    let password = Proof::Password;
    assert!(
        user(password.clone(), Vec::new())
            .permit("", Need::Self_("ada"))
            .is_ok()
    );
    assert!(
        user(password, Vec::new())
            .permit("", Need::Self_("ben"))
            .is_err()
    );
    assert!(
        user(token.clone(), Vec::new())
            .permit("", Need::Self_("ada"))
            .is_err()
    );
    let admin = user(
        token,
        vec![grant("*", Resource::Queue, "*", &[Permission::Admin])],
    );
    assert!(admin.permit("", Need::Self_("ben")).is_ok() && admin.permit("", Need::Admin).is_ok());
}

#[test]
#[allow(clippy::too_many_lines)] // a table of cases
fn commands_require_permission_on_every_resource_they_touch() {
    let encoded = |subject: &str| {
        Message {
            subject: subject.into(),
            ..Message::default()
        }
        .encode_to_vec()
    };
    let (lengths, messages) = Publish::pack(&[encoded("eu.a"), encoded("eu.b")]);
    let (other_lengths, others) = Publish::pack(&[encoded("eu.a"), encoded("us.b")]);
    let routed = |lengths: &[u32], messages: &Bytes| {
        let publish = PublishTo {
            lengths: lengths.to_vec(),
            messages: messages.clone(),
            ..PublishTo::default()
        };
        Op::Transact(Transact {
            publish: vec![publish],
            ..Transact::default()
        })
    };
    let create = |routes: &[&str]| {
        let routes = routes.iter().map(|route| (*route).to_owned()).collect();
        Op::CreateQueue(CreateQueue {
            name: "mine".into(),
            routes,
            ..CreateQueue::default()
        })
    };
    let forward = |from: &str, to: &str| {
        let forward = Forward {
            expired: to.into(),
            ..Forward::default()
        };
        Op::UpdateSub(UpdateSub {
            queue: from.into(),
            forward,
            ..UpdateSub::default()
        })
    };
    let put = |key: &str| {
        Op::Transact(Transact {
            put: vec![Put {
                key: key.into(),
                ..Put::default()
            }],
            ..Transact::default()
        })
    };
    let cancel = |queue: &str| {
        let cancel = vec![Cancel {
            queue: queue.into(),
            position: 1,
            ..Cancel::default()
        }];
        Op::Transact(Transact {
            cancel,
            ..Transact::default()
        })
    };
    let ada = user(
        Proof::Password,
        vec![
            grant(
                "shop",
                Resource::Queue,
                "mine",
                &[Permission::Manage, Permission::Peek],
            ),
            grant("shop", Resource::Queue, "secret", &[Permission::Manage]),
            grant(
                "shop",
                Resource::Subject,
                "eu.*",
                &[Permission::Publish, Permission::Consume],
            ),
            grant("shop", Resource::Key, "k", &[Permission::Publish]),
            grant("shop", Resource::Queue, "dead", &[Permission::Publish]),
        ],
    );
    let cases = [
        (create(&[]), true),
        (create(&["eu.*"]), true),
        (create(&["eu.>"]), false),
        (create(&["us.a"]), false),
        (routed(&lengths, &messages), true),
        (routed(&other_lengths, &others), false),
        (forward("mine", "dead"), true),
        (forward("secret", "dead"), false),
        (forward("mine", "other"), false),
        (cancel("mine"), true),
        (cancel("dead"), false),
        (put("k"), true),
        (put("l"), false),
        (
            Op::Unpark(Unpark {
                queue: "mine".into(),
                ..Unpark::default()
            }),
            false,
        ),
        (
            Op::PutUser(PutUser {
                name: "ada".into(),
                ..PutUser::default()
            }),
            true,
        ),
        (
            Op::PutUser(PutUser {
                name: "ben".into(),
                ..PutUser::default()
            }),
            false,
        ),
        (Op::Tick(Tick {}), false),
    ];
    for (op, expected) in cases {
        assert_eq!(ada.permit_command("shop", &op).is_ok(), expected, "{op:?}");
        assert!(Principal::Anyone.permit_command("shop", &op).is_ok());
    }
}

#[test]
fn transaction_in_a_producer_session_requires_a_publish_grant() {
    let cancel = vec![Cancel {
        queue: "q".into(),
        position: 1,
        ..Cancel::default()
    }];
    let cancel = |producer| {
        Op::Transact(Transact {
            producer,
            cancel: cancel.clone(),
            ..Transact::default()
        })
    };
    let with = |permissions| {
        user(
            Proof::Password,
            vec![grant("shop", Resource::Queue, "q", permissions)],
        )
    };
    assert!(
        with(&[Permission::Manage])
            .permit_command("shop", &cancel(0))
            .is_ok()
    );
    assert!(
        with(&[Permission::Manage])
            .permit_command("shop", &cancel(7))
            .is_err()
    );
    assert!(
        with(&[Permission::Manage, Permission::Publish])
            .permit_command("shop", &cancel(7))
            .is_ok()
    );
}

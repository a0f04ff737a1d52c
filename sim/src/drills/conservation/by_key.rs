//! Tests that dead letters are not lost when they are routed by key and cannot be delivered yet.
//!
//! Odd-numbered messages match no binding until the end of the drill. Even-numbered messages match
//! two bindings. One of those bindings stops routing while its creator's permission is revoked. All
//! messages must arrive eventually.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use quorate_client::{
    Binding, DeadLetter, Grant, Message, NewQueue, NewUser, OnFull, Permission, QueueOptions,
};

use super::{check, length_limited_settings};
use crate::drills::harness::{OPERATOR, Outcome, Stage, ms};
use crate::world::{Seeded, token_of};

const SOURCE: &str = "by-key";
/// `EVEN` and `ODD` each name a routing key and the queue that receives messages with that key.
const EVEN: &str = "even";
const ODD: &str = "odd";
/// The name of a user, and of the queue that this user binds.
const WATCHER: &str = "watcher";

fn watcher_grant() -> Grant {
    Grant::queue("*", [Permission::Manage, Permission::Consume])
}

pub(super) fn message(number: u64) -> Message<Bytes> {
    Message::new(Bytes::copy_from_slice(&number.to_be_bytes()))
        .subject([EVEN, ODD][number as usize % 2])
}

pub(super) fn declare(stage: &mut Stage) -> Outcome {
    stage.operator_call("create the watcher", async |root| {
        let token = Some(("known".into(), token_of(WATCHER)));
        root.users()
            .create(
                WATCHER,
                NewUser {
                    password: None,
                    token,
                    grants: vec![watcher_grant()],
                },
            )
            .await
    })?;
    let host = Rc::clone(&stage.world.clients[OPERATOR]);
    stage.operator_call("declare the routes by key", move |root| {
        let watcher = host
            .connect_with(ms(5000), Seeded::new(host.rng()), WATCHER)
            .expect("valid settings");
        async move {
            let topology = root.topology();
            let mut options = QueueOptions::default();
            options.dead_letter = Some(DeadLetter {
                exchange: "amq.topic".into(),
                routing_key: None,
            });
            topology
                .declare_queue(
                    SOURCE,
                    length_limited_settings(1, OnFull::DropOldest),
                    options,
                )
                .await?;
            for queue in [EVEN, ODD, WATCHER] {
                topology
                    .declare_queue(queue, NewQueue::default(), QueueOptions::default())
                    .await?;
            }
            for key in [EVEN, ODD] {
                topology
                    .bind(Binding::new("amq.direct", SOURCE, key))
                    .await?;
            }
            topology.bind(Binding::new("amq.topic", EVEN, EVEN)).await?;
            watcher
                .topology()
                .bind(Binding::new("amq.topic", WATCHER, EVEN))
                .await
        }
    })
}

pub(super) fn set_watcher_granted(stage: &mut Stage, is_granted: bool) -> Outcome {
    stage.operator_call("change the watcher's grant", move |root| async move {
        let users = root.users();
        users.grant(WATCHER, watcher_grant()).await?;
        if is_granted {
            Ok(())
        } else {
            users.revoke(WATCHER, watcher_grant()).await
        }
    })
}

/// Checks that the binding that always worked has already delivered its dead letters. Then repairs
/// the other bindings, and checks that their queues catch up.
pub(super) fn repair_bindings_and_check(stage: &mut Stage, confirmed: &BTreeSet<u64>) -> Outcome {
    let (even, odd) = confirmed
        .iter()
        .partition(|number| number.is_multiple_of(2));
    check(stage, EVEN, &even)?;
    set_watcher_granted(stage, true)?;
    stage.operator_call("bind the odd key", async |root| {
        root.topology()
            .bind(Binding::new("amq.topic", ODD, ODD))
            .await
    })?;
    stage.wait(ms(6000))?;
    check(stage, WATCHER, &even)?;
    check(stage, ODD, &odd)
}

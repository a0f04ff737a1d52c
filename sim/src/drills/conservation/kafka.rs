//! Tests that records from an idempotent Kafka producer reach the dead-letter queue when they
//! overflow a full queue.

use quorate_client::{Forward, NewQueue, OnFull, SubscriptionSettings};

use super::length_limited_settings;
use crate::drills::harness::{Outcome, Stage};
use crate::drills::kafka::peer::{Peer, Producer};
use crate::drills::kafka::{describe_error, operator_call};
use crate::drills::orders::read_bodies;
use crate::world::{ROOT, token_of};

const SOURCE: &str = "by-kafka";
pub(super) const TARGET: &str = "from-kafka";

fn as_root(mut peer: Peer) -> Peer {
    peer.token = Some(token_of(ROOT).as_str().into());
    peer
}

pub(super) fn declare(stage: &mut Stage) -> Outcome<Producer> {
    stage.operator_call("create the queues for Kafka", async |root| {
        root.queues()
            .create(TARGET, length_limited_settings(2, OnFull::Reject))
            .await?;
        let forward = Forward {
            dropped: Some(TARGET.into()),
            ..Forward::default()
        };
        let default_subscription = SubscriptionSettings {
            forward,
            ..SubscriptionSettings::default()
        };
        let settings = length_limited_settings(1, OnFull::DropOldest);
        root.queues()
            .create(
                SOURCE,
                NewQueue {
                    settings,
                    default_subscription,
                },
            )
            .await
            .map(drop)
    })?;
    operator_call(stage, "get a producer id", async |peer| {
        as_root(peer).init(None).await.map_err(describe_error)
    })
}

/// Produces the message `number`, and retries until it is confirmed.
pub(super) fn produce(stage: &mut Stage, by: Producer, number: u64) -> Outcome {
    operator_call(stage, "produce", move |peer| async move {
        as_root(peer)
            .produce((SOURCE, 0), by, number as i32, number)
            .await
            .map_err(describe_error)
    })
}

/// Checks that each number below `end` reached the dead-letter queue once, in order.
pub(super) fn check(stage: &mut Stage, end: u64) -> Outcome {
    let stored = stage.operator_call("read a queue", async |client| {
        read_bodies(&client, TARGET).await
    })?;
    if stored
        .iter()
        .cloned()
        .eq((0..end).map(|number| number.to_string()))
    {
        return Ok(());
    }
    Err(format!(
        "{TARGET} has {stored:?}, but the numbers below {end} were confirmed"
    ))
}

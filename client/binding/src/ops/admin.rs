//! Sets up and inspects queues and subscriptions.

use std::sync::Arc;

use bytes::Bytes;
use quorate_client::{NewQueue, QueueStat, Selector};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, State};
use crate::settings::{Queue, Start, Subscription};
use crate::wire::{Big, Reply};

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Action {
    ListQueues,
    CreateQueue { settings: Queue, subscription: Subscription },
    DeleteQueue,
    Purge,
    ListSubscriptions,
    CreateSubscription { settings: Subscription, start: Start },
    DeleteSubscription,
    Pause,
    Resume,
    Seek(Start),
    Redrive,
    Stats,
}

/// The arguments are a queue, a subscription and the action. Names that it does not need are empty.
pub(super) async fn run(
    state: Arc<State>,
    (queue, sub, action): (String, String, Action),
    data: Bytes,
) -> Answer {
    let (queues, subs) = (state.client.queues(), state.client.subscriptions(&queue));
    let value: Value = match action {
        Action::ListQueues => queues.list().await?.into_iter().map(|queue| queue.name).collect(),
        Action::CreateQueue { settings, subscription } => {
            let new =
                NewQueue { settings: settings.into(), default_subscription: subscription.settings(&data)? };
            queues.create(&queue, new).await?.created.into()
        }
        Action::DeleteQueue => queues.delete(&queue).await?.into(),
        Action::Purge => queues.purge(&queue).await?.into(),
        Action::ListSubscriptions => subs.list().await?.into_iter().map(|sub| sub.name).collect(),
        Action::CreateSubscription { settings, start } => {
            subs.create(&sub, &settings.settings(&data)?, start.into()).await?.created.into()
        }
        Action::DeleteSubscription => subs.delete(&sub).await?.into(),
        Action::Pause => subs.pause(&sub).await?.into(),
        Action::Resume => subs.resume(&sub).await?.into(),
        Action::Seek(to) => json!(Big(subs.seek(&sub, to.into()).await?)),
        Action::Redrive => {
            let done = subs.redrive(&sub, &Selector::default(), 0).await?;
            json!({ "messages": done.messages, "continues": done.job.is_some() })
        }
        Action::Stats => stats(&queues.stat(&queue, &sub).await?),
    };
    Ok(Reply::of(&value))
}

fn stats(stat: &QueueStat) -> Value {
    json!({
        "length": stat.length,
        "ready": stat.ready,
        "leased": stat.leased,
        "delayed": stat.delayed,
        "retrying": stat.retrying,
        "parked": stat.parked,
        "bytes": stat.bytes,
        "consumers": stat.consumers,
        "acknowledged": stat.acknowledged,
        "failed": stat.failed,
        "expired": stat.expired,
        "first_position": Big(stat.first_position),
        "last_position": Big(stat.last_position),
        "oldest_age_ms": stat.oldest_age.as_secs_f64() * 1000.0,
    })
}

//! Sets up and inspects queues and subscriptions.

use std::sync::Arc;

use bytes::Bytes;
use quorate_client::{
    Compression, Error, QueueSpec, Queues, Reason, Schema, SchemaFormat, Selector, StatDetails,
    Unparked,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Answer, State};
use crate::settings::{self, Queue, Start, Subscription};
use crate::update::{self, Changes};
use crate::wire::{Big, Reply};

#[derive(Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Action {
    ListQueues,
    CreateQueue {
        settings: Box<Queue>,
        subscription: Subscription,
        partitions: Option<u32>,
        shards: Option<u32>,
    },
    /// Gives the queue a JSON Schema. Replies with the schema's id.
    EnforceSchema {
        text: String,
        /// Whether the schema was generated from a type.
        is_derived: bool,
    },
    Partitions,
    Repartition {
        partitions: u32,
        shards: Option<u32>,
        remap_keys: bool,
    },
    DeleteQueue,
    Purge,
    ListSubscriptions,
    CreateSubscription {
        settings: Subscription,
        start: Start,
    },
    DeleteSubscription,
    Pause,
    Resume,
    Seek(Start),
    /// Changes the given fields of the queue's settings (`Queue`).
    UpdateQueue(Changes),
    /// Changes the given fields of the subscription's settings (`Subscription`).
    UpdateSubscription(Changes),
    Redrive,
    /// Redrives or discards some parked messages, at most `per_second` of them per second unless
    /// that is 0.
    Unpark {
        which: settings::Selector,
        discard: bool,
        per_second: u32,
    },
    /// Cancels the unfinished message with this id. Replies whether there was one.
    Cancel(String),
    Stats,
}

/// The arguments are a queue, a subscription and the action. Names that the action does not need
/// are empty.
pub(super) async fn run(
    state: Arc<State>,
    (queue, sub, action): (String, String, Action),
    data: Bytes,
) -> Answer {
    let queues = state.client.queues();
    let subs = state.client.subscriptions(&queue);
    let value: Value = match action {
        Action::ListQueues => queues
            .list_details()
            .await?
            .into_iter()
            .map(|it| it.queue.name)
            .collect(),
        Action::CreateQueue {
            settings,
            subscription,
            partitions,
            shards,
        } => {
            let options = subscription.options();
            let default = subscription.settings(&data)?;
            let partitions = partitions.unwrap_or(0);
            let shards = shards.unwrap_or(0);
            options.validate(default.order)?;
            // Reject these limits now. The server would reject them only after creating the queue.
            if partitions > 1 && (options.rate > 0 || options.max_concurrency > 0) {
                return Err(Error::Config(
                    "a partitioned queue cannot have rate or concurrency limits".into(),
                ));
            }
            let spec = QueueSpec::new().default_subscription(default);
            let mut spec = settings.apply_to(spec.partitions(partitions).shards(shards));
            let later = defer_compression(&queues, &queue, &mut spec).await;
            let created = queues.create_from(&queue, &spec).await?.created;
            update::apply_options_on_create(&subs, "default", &options, Reason::QueueExists)
                .await?;
            if let Some(compression) = later {
                update::apply_compression_on_create(&state.client, &queue, compression).await?;
            }
            created.into()
        }
        Action::EnforceSchema { text, is_derived } => {
            enforce_schema(&state, &queue, text, is_derived)
                .await?
                .into()
        }
        Action::Partitions => queues.partitions(&queue).await?.into(),
        Action::Repartition {
            partitions,
            shards,
            remap_keys,
        } => queues
            .repartition(&queue, partitions, shards.unwrap_or(0), remap_keys)
            .await?
            .into(),
        Action::DeleteQueue => queues.delete(&queue).await?.into(),
        Action::Purge => queues.purge(&queue).await?.into(),
        Action::ListSubscriptions => subs.list().await?.into_iter().map(|sub| sub.name).collect(),
        Action::CreateSubscription { settings, start } => {
            let options = settings.options();
            let settings = settings.settings(&data)?;
            options.validate(settings.order)?;
            let created = subs.create(&sub, &settings, start.into()).await?.created;
            update::apply_options_on_create(&subs, &sub, &options, Reason::SubscriptionExists)
                .await?;
            created.into()
        }
        Action::DeleteSubscription => subs.delete(&sub).await?.into(),
        Action::Pause => subs.pause(&sub).await?.into(),
        Action::Resume => subs.resume(&sub).await?.into(),
        Action::Seek(to) => json!(Big(subs.seek(&sub, to.into()).await?)),
        Action::UpdateQueue(changes) => update::update_queue(&state.client, &queue, &changes)
            .await?
            .into(),
        Action::UpdateSubscription(changes) => {
            update::update_subscription(&state.client, &queue, &sub, &changes, &data)
                .await?
                .into()
        }
        Action::Redrive => unparked_json(subs.redrive(&sub, &Selector::default(), 0).await?),
        Action::Unpark {
            which,
            discard: false,
            per_second,
        } => unparked_json(
            subs.redrive(&sub, &which.selector(&data)?, per_second)
                .await?,
        ),
        Action::Unpark {
            which, per_second, ..
        } => unparked_json(
            subs.discard(&sub, &which.selector(&data)?, per_second)
                .await?,
        ),
        Action::Cancel(id) => state.client.raw_queue(&queue).cancel(&id).await?.into(),
        Action::Stats => stats_json(queues.stat_details(&queue, &sub).await?),
    };
    Ok(Reply::of(&value))
}

fn unparked_json(done: Unparked) -> Value {
    json!({ "messages": done.messages, "continues": done.job.is_some() })
}

fn stats_json(
    StatDetails {
        stat,
        in_transit,
        stored_bytes,
        ..
    }: StatDetails,
) -> Value {
    json!({
        "length": stat.length,
        "ready": stat.ready,
        "leased": stat.leased,
        "delayed": stat.delayed,
        "retrying": stat.retrying,
        "parked": stat.parked,
        "bytes": stat.bytes,
        "stored_bytes": stored_bytes,
        "consumers": stat.consumers,
        "acknowledged": stat.acknowledged,
        "failed": stat.failed,
        "expired": stat.expired,
        "in_transit": in_transit,
        "first_position": Big(stat.first_position),
        "last_position": Big(stat.last_position),
        "oldest_age_ms": stat.oldest_age.as_secs_f64() * 1000.0,
    })
}

/// Takes the compression setting out of `spec`, so that the caller can apply it after all other
/// checks have passed. It stays in `spec` only if the queue is new and the setting is not the
/// default.
async fn defer_compression(
    queues: &Queues,
    name: &str,
    spec: &mut QueueSpec,
) -> Option<Compression> {
    let is_deferred =
        spec.compression? == Compression::default() || queues.partitions(name).await.is_ok();
    spec.compression.take_if(|_| is_deferred)
}

async fn enforce_schema(
    state: &State,
    queue: &str,
    text: String,
    is_derived: bool,
) -> Result<u64, Error> {
    if is_derived && let Ok(schema) = serde_json::from_str::<Value>(&text) {
        let queue = state.client.queue::<Value>(queue);
        return queue.enforce_schema(&schema).await;
    }
    let schema = Schema::new(SchemaFormat::Json, text);
    state.client.queues().enforce_schema(queue, &schema).await
}

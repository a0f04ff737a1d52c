//! Explains why a subscription is not delivering messages.

use axum::response::Response;
use futures::StreamExt as _;
use quorate_machine::read::Obstacle as Found;
use serde::{Deserialize, Serialize};

use super::subscriptions::Source;
use crate::extract::{Caller, Path};
use crate::json::values::{Time, encode_key, unless_default};
use crate::partitions::{Outcome, Partial};
use crate::problem::Result;
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![explain];

/// The limit for all partitions together.
const OBSTACLES_MAX: usize = 1000;

/// - `paused`: the subscription is paused.
/// - `no_consumer`: no consumer is attached.
/// - `away`: `consumer` is disconnected and holds `count` messages.
/// - `active`: in order `total`, `consumer` holds `count` messages and gets no more until it
///   settles some.
/// - `no_credit`: all `count` consumers hold as many messages as they asked for.
/// - `empty`: every message is done.
/// - `looking`: `count` positions are not scanned yet, because the subscription is new or was
///   moved.
/// - `delayed`: `count` messages are not due yet.
/// - `alone`: consumers died with the message at `position`, so it waits for an idle consumer.
/// - `retrying`: the message at `position` is retried at `until`, and `count` wait behind it.
/// - `blocked`: the message at `position` is parked, and `count` wait behind it.
/// - `key_parked`: `key` is parked, with `count` messages.
/// - `held`: `consumer` holds the message at `position`, and `count` of its key wait behind it.
/// - `failed`: `count` messages wait for a retry.
/// - `parked`: `count` messages are parked, and nothing waits for them.
/// - `leased`: consumers hold `count` messages, among them the one at `position`.
/// - `rate_limit`: `count` messages wait until `until`. With a limit per `header`, `key` is the
///   tenant.
/// - `concurrency_limit`: `limit` messages are leased, and `count` wait. The tenant is given
///   likewise.
/// - `fan_in`: the fan-in `name` has `count` `of` its children, and lacks `missing`. It times out
///   at `until`.
/// - `step_rejected`: `count` relayed steps did not fit their records; the last at `name`, for
///   `reason`.
/// - `unavailable`: `partition` did not answer.
/// - `in_transit`: `count` messages wait in `partition` to be relayed to their own.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
enum ObstacleKind {
    Paused,
    NoConsumer,
    Away,
    Active,
    NoCredit,
    #[default]
    Empty,
    Looking,
    Delayed,
    Alone,
    Retrying,
    Blocked,
    KeyParked,
    Held,
    Failed,
    Parked,
    Leased,
    RateLimit,
    ConcurrencyLimit,
    Unavailable,
    InTransit,
    FanIn,
    StepRejected,
}

#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Obstacle {
    kind: ObstacleKind,
    count: u64,
    /// Set if it concerns only one partition of the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    consumer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    header: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    of: Option<u32>,
    /// At most the first ten.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing: Option<Vec<u32>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Explanation {
    /// The most serious first. None: messages are being delivered.
    obstacles: Vec<Obstacle>,
}

impl Obstacle {
    fn new(kind: ObstacleKind, count: u64) -> Self {
        Self {
            kind,
            count,
            ..Self::default()
        }
    }

    fn since(self, since_ms: u64) -> Self {
        Self {
            since: Time::unless_zero(since_ms),
            ..self
        }
    }

    fn per_header(self, header: String) -> Self {
        Self {
            header: unless_default(header),
            ..self
        }
    }

    fn at(self, position: u64, key: &[u8], until_ms: u64) -> Self {
        let (key, key_base64) = encode_key(key);
        Self {
            position: unless_default(position),
            key,
            key_base64,
            until: Time::unless_zero(until_ms),
            ..self
        }
    }

    fn by(self, consumer: String) -> Self {
        Self {
            consumer: unless_default(consumer),
            ..self
        }
    }
}

fn obstacle(found: Found) -> Obstacle {
    use ObstacleKind as Kind;
    let of = Obstacle::new;
    match found {
        Found::Paused { since_ms } => of(Kind::Paused, 0).since(since_ms),
        Found::NoConsumer { since_ms } => of(Kind::NoConsumer, 0).since(since_ms),
        Found::Away { consumer, messages } => of(Kind::Away, messages).by(consumer),
        Found::Active { consumer, messages } => of(Kind::Active, messages).by(consumer),
        Found::NoCredit { consumers } => of(Kind::NoCredit, consumers.into()),
        Found::RateLimit {
            header,
            tenant,
            until_ms,
            messages,
        } => of(Kind::RateLimit, messages)
            .at(0, &tenant, until_ms)
            .per_header(header),
        Found::ConcurrencyLimit {
            header,
            tenant,
            limit,
            messages,
        } => Obstacle {
            limit: Some(limit),
            ..of(Kind::ConcurrencyLimit, messages)
                .at(0, &tenant, 0)
                .per_header(header)
        },
        Found::FanIn {
            name,
            done,
            of: children,
            missing,
            until_ms,
        } => Obstacle {
            name: Some(name),
            of: Some(children),
            missing: Some(missing),
            ..of(Kind::FanIn, done.into()).at(0, &[], until_ms)
        },
        Found::StepRejected {
            name,
            reason,
            steps,
        } => Obstacle {
            name: Some(name),
            reason: Some(reason),
            ..of(Kind::StepRejected, steps)
        },
        Found::Empty => of(Kind::Empty, 0),
        Found::Looking { positions } => of(Kind::Looking, positions),
        Found::Delayed { messages } => of(Kind::Delayed, messages),
        Found::Alone { position, messages } => of(Kind::Alone, messages).at(position, &[], 0),
        Found::Retrying {
            position,
            key,
            until_ms,
            behind,
        } => of(Kind::Retrying, behind).at(position, &key, until_ms),
        Found::Blocked {
            position,
            key,
            behind,
        } => of(Kind::Blocked, behind).at(position, &key, 0),
        Found::KeyParked { key, messages } => of(Kind::KeyParked, messages).at(0, &key, 0),
        Found::Held {
            key,
            position,
            consumer,
            until_ms,
            behind,
        } => of(Kind::Held, behind)
            .at(position, &key, until_ms)
            .by(consumer),
        Found::Failed { messages } => of(Kind::Failed, messages),
        Found::Parked { messages } => of(Kind::Parked, messages),
        Found::Leased {
            messages,
            consumer,
            position,
            until_ms,
        } => of(Kind::Leased, messages)
            .at(position, &[], until_ms)
            .by(consumer),
    }
}

/// Explain why a subscription is not delivering
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/subscriptions/{subscription}/explain", tag = "subscriptions",
    responses((status = OK, description = "Up to 100 keys and consumers are examined.", body = Explanation))))]
async fn explain(caller: Caller, Path((queue, subscription)): Source) -> Result<Response> {
    let service = caller.service();
    let context = &caller.context;
    let mut obstacles = match Outcome::of(service.explain(context, &queue, &subscription).await)? {
        Outcome::Done((found, _)) => found.into_iter().map(obstacle).collect(),
        Outcome::Partitioned(partitions) => Box::pin(merge_partitions(&caller, partitions)).await?,
    };
    if let Some(partition) = caller.partition() {
        let count = service.in_transit(context, &queue).await?;
        obstacles.extend((count > 0).then(|| Obstacle {
            kind: ObstacleKind::InTransit,
            count,
            ..Obstacle::default()
        }));
        obstacles
            .iter_mut()
            .for_each(|one| one.partition = Some(partition));
    }
    caller.json_response(&Explanation { obstacles })
}

async fn merge_partitions(caller: &Caller, partitions: u32) -> Result<Vec<Obstacle>> {
    use ObstacleKind as Kind;
    // Each obstacle with its rank in its partition, the most serious first.
    let mut ranked = Vec::new();
    // Obstacles that may apply to the whole queue, and how many partitions report each.
    let mut common = [(Kind::Paused, 0), (Kind::NoConsumer, 0), (Kind::Empty, 0)];
    let mut answers = caller.same_request().each::<Explanation>(0..partitions);
    let mut answered = 0;
    while let Some((partition, answer)) = answers.next().await {
        let Some(Explanation { obstacles }) = Partial::YES.accept(answer)? else {
            ranked.push((
                0,
                Obstacle {
                    kind: Kind::Unavailable,
                    partition: Some(partition),
                    ..Obstacle::default()
                },
            ));
            continue;
        };
        answered += 1;
        for (kind, count) in &mut common {
            *count += u32::from(obstacles.iter().any(|one| one.kind == *kind));
        }
        ranked.extend(
            (1..)
                .zip(obstacles)
                .take(OBSTACLES_MAX.div_ceil(partitions as usize).max(4)),
        );
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    let mut all: Vec<_> = ranked.into_iter().map(|(_, one)| one).collect();
    let is_empty = answered == partitions && all.iter().all(|one| one.kind != Kind::InTransit);
    for (kind, count) in common {
        // An idle partition is no obstacle while others have messages.
        // A consumer may be attached to only the partition that did not answer.
        let is_known = kind == Kind::Paused || answered == partitions;
        let is_common = is_known && count == answered && (kind != Kind::Empty || is_empty);
        if let Some(first) = all
            .iter_mut()
            .find(|one| one.kind == kind)
            .filter(|_| is_common)
        {
            first.partition = None;
        }
        if is_common || kind == Kind::Empty {
            all.retain(|one| one.kind != kind || one.partition.is_none());
        }
    }
    all.truncate(OBSTACLES_MAX);
    Ok(all)
}

//! Explains why a subscription is not delivering messages.

use axum::response::Response;
use bytes::Bytes;
use quorate_machine::read::Obstacle as Found;
use quorate_service::fanout::explain::{Finding, Kind as MergeKind};
use serde::{Deserialize, Serialize};

use super::subscriptions::Source;
use crate::extract::{Caller, Path};
use crate::json::values::{Time, encode_key, unless_default};
use crate::partitions::Outcome;
use crate::problem::Result;
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![explain];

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
/// - `step_rejected`: `count` relayed changes conflicted with their fan-in or event; the last at
///   `name`, for `reason`.
/// - `partitioning`: new partitions wait for the older messages, first for the one at `position`.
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
    Partitioning,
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
    /// The fan-in's missing children, at most ten.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing: Option<Vec<u32>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Explanation {
    /// The most serious first. Empty if messages are being delivered.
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

    fn with_since(self, since_ms: u64) -> Self {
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

    fn with_position(self, position: u64, key: &[u8], until_ms: u64) -> Self {
        let (key, key_base64) = encode_key(key);
        Self {
            position: unless_default(position),
            key,
            key_base64,
            until: Time::unless_zero(until_ms),
            ..self
        }
    }

    fn with_consumer(self, consumer: String) -> Self {
        Self {
            consumer: unless_default(consumer),
            ..self
        }
    }
}

fn to_obstacle(found: Found) -> Obstacle {
    use ObstacleKind as Kind;
    let of = Obstacle::new;
    match found {
        Found::Paused { since_ms } => of(Kind::Paused, 0).with_since(since_ms),
        Found::Partitioning { position } => Obstacle {
            position: unless_default(position),
            ..of(Kind::Partitioning, 0)
        },
        Found::NoConsumer { since_ms } => of(Kind::NoConsumer, 0).with_since(since_ms),
        Found::Away { consumer, messages } => of(Kind::Away, messages).with_consumer(consumer),
        Found::Active { consumer, messages } => of(Kind::Active, messages).with_consumer(consumer),
        Found::NoCredit { consumers } => of(Kind::NoCredit, consumers.into()),
        Found::RateLimit {
            header,
            tenant,
            until_ms,
            messages,
        } => of(Kind::RateLimit, messages)
            .with_position(0, &tenant, until_ms)
            .per_header(header),
        Found::ConcurrencyLimit {
            header,
            tenant,
            limit,
            messages,
        } => Obstacle {
            limit: Some(limit),
            ..of(Kind::ConcurrencyLimit, messages)
                .with_position(0, &tenant, 0)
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
            ..of(Kind::FanIn, done.into()).with_position(0, &[], until_ms)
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
        Found::Alone { position, messages } => {
            of(Kind::Alone, messages).with_position(position, &[], 0)
        }
        Found::Retrying {
            position,
            key,
            until_ms,
            behind,
        } => of(Kind::Retrying, behind).with_position(position, &key, until_ms),
        Found::Blocked {
            position,
            key,
            behind,
        } => of(Kind::Blocked, behind).with_position(position, &key, 0),
        Found::KeyParked { key, messages } => {
            of(Kind::KeyParked, messages).with_position(0, &key, 0)
        }
        Found::Held {
            key,
            position,
            consumer,
            until_ms,
            behind,
        } => of(Kind::Held, behind)
            .with_position(position, &key, until_ms)
            .with_consumer(consumer),
        Found::Failed { messages } => of(Kind::Failed, messages),
        Found::Parked { messages } => of(Kind::Parked, messages),
        Found::Leased {
            messages,
            consumer,
            position,
            until_ms,
        } => of(Kind::Leased, messages)
            .with_position(position, &[], until_ms)
            .with_consumer(consumer),
    }
}

/// Explain why a subscription is not delivering
#[cfg_attr(test, utoipa::path(get, path = "/v1/queues/{queue}/subscriptions/{subscription}/explain", tag = "subscriptions",
    responses((status = OK, description = "Up to 100 keys and consumers are examined.", body = Explanation))))]
async fn explain(caller: Caller, Path(source): Source) -> Result<Response> {
    let answer = move |caller| explain_locally(caller, source.clone());
    let partitions = match Outcome::of(answer(caller.clone()).await)? {
        Outcome::Done(explanation) => return caller.json_response(&explanation),
        Outcome::Partitioned(partitions) => partitions,
    };
    let question = caller.forwarding_question(Bytes::new(), answer);
    let question = question.map(|explanation| explanation.obstacles);
    let findings = question.explain_all(partitions, merge_kind).await?;
    let to_json = |finding: Finding<Obstacle>| Obstacle {
        partition: finding.partition,
        ..finding
            .obstacle
            .unwrap_or_else(|| Obstacle::new(ObstacleKind::Unavailable, 0))
    };
    let obstacles = findings.into_iter().map(to_json).collect();
    caller.json_response(&Explanation { obstacles })
}

async fn explain_locally(caller: Caller, source: (String, String)) -> Result<Explanation> {
    let (queue, subscription) = source;
    let service = caller.service();
    let context = &caller.context;
    let (found, _) = service.explain(context, &queue, &subscription).await?;
    let mut obstacles = Vec::from_iter(found.into_iter().map(to_obstacle));
    if let Some(partition) = caller.partition() {
        let count = service.in_transit(context, &queue).await?;
        obstacles.extend((count > 0).then(|| Obstacle::new(ObstacleKind::InTransit, count)));
        for one in &mut obstacles {
            one.partition = Some(partition);
        }
    }
    Ok(Explanation { obstacles })
}

fn merge_kind(obstacle: &Obstacle) -> MergeKind {
    match obstacle.kind {
        ObstacleKind::Paused => MergeKind::Paused,
        ObstacleKind::NoConsumer => MergeKind::NoConsumer,
        ObstacleKind::Empty => MergeKind::Empty,
        ObstacleKind::InTransit => MergeKind::InTransit,
        ObstacleKind::Partitioning => MergeKind::Partitioning,
        _ => MergeKind::Other,
    }
}

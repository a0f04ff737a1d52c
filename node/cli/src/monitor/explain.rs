//! `quorate explain`: reports why a subscription delivers no messages, or what limits its
//! deliveries.

use quorate_client::{Client, Obstacle};
use serde_json::{Map, Value, json};

use super::watch::Watched;
use crate::Failure;
use crate::output::Format;
use crate::output::frame::Frame;
use crate::output::json::{printable, put_bytes};
use crate::partition::{Part, call_each, list_text, with_partition};
use crate::units::{pluralize, rfc3339};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Find out why consumers receive nothing:
    quorate explain orders
  Watch another subscription:
    quorate explain orders --sub billing --watch
")]
pub(crate) struct Args {
    #[command(flatten)]
    of: Watched,
}

pub(crate) async fn run(Args { of }: Args) -> Result<(), Failure> {
    let client = of.connect().await?;
    let render = async |frame: &mut Frame| {
        let parts = of.partitions_to_query(&client).await?;
        let ask = async |client: &Client| {
            let obstacles = client.subscriptions(&of.queue).explain(&of.sub).await?;
            let in_transit = match client.bound_partition() {
                Some(_) => {
                    client
                        .queues()
                        .stat_with_transit(&of.queue, &of.sub)
                        .await?
                        .1
                }
                None => 0,
            };
            Ok((obstacles, in_transit))
        };
        // Each distinct line, with the partitions that it applies to.
        let mut lines: Vec<(String, Vec<u32>)> = Vec::new();
        for (part, answer) in parts.iter().zip(call_each(&parts, ask).await) {
            for (line, object) in explain_partition(answer, part, &of, parts.len() > 1)? {
                match (
                    frame.format,
                    object,
                    lines.iter_mut().find(|(known, _)| *known == line),
                ) {
                    (Format::Json, Some(object), _) => {
                        frame.json(&with_partition(part.number, object))?
                    }
                    (Format::Json, None, _) => {}
                    (_, _, Some((_, partitions))) if partitions.last() != part.number.as_ref() => {
                        partitions.extend(part.number);
                    }
                    _ => lines.push((line, part.number.into_iter().collect())),
                }
            }
        }
        lines
            .iter()
            .try_for_each(|(line, partitions)| match partitions[..] {
                [] => frame.line(line),
                _ => frame.line(&format!("{}: {line}", list_text(partitions))),
            })
    };
    of.show(render).await?;
    crate::queue::check::print_warnings(&client, &of.queue).await;
    Ok(())
}

/// Explains why one partition is not delivering, as lines of text. A line that describes an
/// obstacle is paired with that obstacle's JSON.
fn explain_partition(
    answer: Result<(Vec<Obstacle>, u64), Failure>,
    part: &Part,
    of: &Watched,
    has_others: bool,
) -> Result<Vec<(String, Option<Value>)>, Failure> {
    let (obstacles, in_transit) = match answer {
        Err(failure) if has_others && failure.is_transient() => {
            let line = "unavailable; `quorate shard list` shows the state of the shards";
            return Ok(vec![(line.into(), Some(json!({ "kind": "unavailable" })))]);
        }
        answer => answer?,
    };
    let mut found: Vec<_> = obstacles
        .iter()
        .map(|one| (obstacle_text(one, part, of), Some(to_json(one))))
        .collect();
    if found.is_empty() {
        found.push(("messages are being delivered".into(), None));
    }
    if in_transit > 0 {
        let line = format!(
            "in transit to other partitions: {}",
            pluralize(in_transit, "message")
        );
        found.push((
            line,
            Some(json!({ "kind": "in_transit", "count": in_transit })),
        ));
    }
    Ok(found)
}

/// Describes an obstacle and, where there is one, its remedy.
fn obstacle_text(obstacle: &Obstacle, part: &Part, Watched { queue, sub, .. }: &Watched) -> String {
    let queue = crate::output::terminal::quoted(queue);
    let of_sub = if sub == "default" {
        String::new()
    } else {
        format!(" --sub {sub}")
    };
    match obstacle {
        Obstacle::Partitioning { position: 0 } => {
            "waiting for the older messages in partition 0".into()
        }
        Obstacle::Partitioning { position } => {
            format!(
                "the other partitions wait for the older messages, first for the one at {position}"
            )
        }
        Obstacle::Paused { since_ms } => {
            format!(
                "the subscription is paused{}: `quorate sub resume {queue} {sub}`",
                since_text(*since_ms)
            )
        }
        Obstacle::NoConsumer { since_ms } => {
            format!("no consumer is attached{}", since_text(*since_ms))
        }
        Obstacle::Away { consumer, messages } => format!(
            "{} is disconnected; it holds {}, to be redelivered when its session expires",
            consumer_text(consumer),
            pluralize(*messages, "message")
        ),
        Obstacle::Active { consumer, messages } => format!(
            "{} is the single active consumer; it holds {} and receives no more until it settles some",
            consumer_text(consumer),
            pluralize(*messages, "message")
        ),
        Obstacle::NoCredit { consumers } => {
            format!(
                "all connected consumers are at their credit (prefetch) limit: {consumers} in total"
            )
        }
        Obstacle::Empty if part.number.is_some() => "no unacknowledged messages".into(),
        Obstacle::Empty => {
            "the queue is empty: this subscription has no unacknowledged messages".into()
        }
        Obstacle::Looking { positions } => {
            let positions = pluralize(*positions, "position");
            let why = "the subscription is new or was moved, or a Kafka transaction is open";
            format!("not scanned yet: {positions}, because {why}")
        }
        Obstacle::Delayed { messages } => {
            format!("not due yet: {}", pluralize(*messages, "message"))
        }
        Obstacle::Alone { position, .. } => {
            format!(
                "consumers died while holding message {position}, so it waits for an idle consumer"
            )
        }
        Obstacle::Failed { messages } => {
            format!("waiting for a retry: {}", pluralize(*messages, "message"))
        }
        Obstacle::Parked { messages } => {
            format!(
                "parked: {}; `quorate parked list {queue}{of_sub}` shows why",
                pluralize(*messages, "message")
            )
        }
        Obstacle::Leased {
            messages,
            consumer,
            position,
            until_ms,
        } => format!(
            "in flight: {}; {} holds message {position} until {}",
            pluralize(*messages, "message"),
            consumer_text(consumer),
            rfc3339(*until_ms)
        ),
        other => ordering_text(other, &queue, &of_sub),
    }
}

/// Describes an obstacle in which a message or key blocks later messages. Other obstacles go to
/// `limit_or_fan_in_text`.
fn ordering_text(obstacle: &Obstacle, queue: &str, of_sub: &str) -> String {
    let of_key = |key: &[u8]| match key {
        [] => String::new(),
        key => format!(" of key {}", printable(key, 64)),
    };
    match obstacle {
        Obstacle::Retrying {
            position,
            key,
            until_ms,
            behind,
        } => {
            let key = of_key(key);
            let until = rfc3339(*until_ms);
            format!(
                "message {position}{key} will be retried at {until}; waiting behind it: {behind}"
            )
        }
        Obstacle::Blocked {
            position,
            key,
            behind,
        } => format!(
            "message {position}{} is parked; waiting behind it: {behind}; \
             run `quorate parked redrive {queue}{of_sub}` or `discard`",
            of_key(key)
        ),
        Obstacle::KeyParked { key, messages } => {
            let key = if key.is_empty() {
                "a key".to_owned()
            } else {
                format!("key {}", printable(key, 64))
            };
            format!(
                "{key} is parked; blocked messages: {messages}; `quorate parked redrive {queue}{of_sub}`"
            )
        }
        Obstacle::Held {
            position,
            key,
            consumer,
            until_ms,
            behind,
        } => {
            let key = of_key(key);
            let until = rfc3339(*until_ms);
            let consumer = consumer_text(consumer);
            format!(
                "{consumer} holds message {position}{key} until {until}; waiting behind it: {behind}"
            )
        }
        other => limit_or_fan_in_text(other),
    }
}

fn consumer_text(name: &str) -> String {
    if name.is_empty() {
        "a consumer".into()
    } else {
        printable(name.as_bytes(), 128)
    }
}

fn fan_in_text(name: &str, done: u32, of: u32, missing: &[u32], until_ms: u64) -> String {
    let listed: Vec<String> = missing.iter().map(u32::to_string).collect();
    let more = if listed.len() < of.saturating_sub(done) as usize {
        ", ..."
    } else {
        ""
    };
    let end = match until_ms {
        0 => "it has no timeout".into(),
        _ => format!("it times out at {}", rfc3339(until_ms)),
    };
    let name = printable(
        if name.is_empty() {
            "(name hidden)"
        } else {
            name
        }
        .as_bytes(),
        200,
    );
    format!(
        "fan-in {name}: {done} of {of} done; missing: {}{more}; {end}",
        listed.join(", ")
    )
}

fn limit_or_fan_in_text(obstacle: &Obstacle) -> String {
    match obstacle {
        Obstacle::FanIn {
            name,
            done,
            of,
            missing,
            until_ms,
        } => fan_in_text(name, *done, *of, missing, *until_ms),
        Obstacle::StepRejected { reason, steps, .. } => format!(
            "{} of fan-ins or events from other partitions had no effect; the last: {}",
            pluralize(*steps, "step"),
            printable(reason.as_bytes(), 512)
        ),
        Obstacle::RateLimit {
            header,
            tenant,
            until_ms,
            messages,
        } => format!(
            "the rate limit{} is reached until {}; waiting: {messages}",
            tenant_text(header, tenant),
            rfc3339(*until_ms)
        ),
        Obstacle::ConcurrencyLimit {
            header,
            tenant,
            limit,
            messages,
        } => {
            format!(
                "the concurrency limit of {limit}{} is reached; waiting: {messages}",
                tenant_text(header, tenant)
            )
        }
        _ => "blocked for a reason that this version of quorate does not recognize".into(),
    }
}

fn tenant_text(header: &str, tenant: &[u8]) -> String {
    match (printable(header.as_bytes(), 128), tenant) {
        (header, _) if header.is_empty() => header,
        (header, []) => format!(" for messages without the header {header}"),
        (header, tenant) => format!(" for {header}={}", printable(tenant, 64)),
    }
}

fn since_text(ms: u64) -> String {
    if ms == 0 {
        String::new()
    } else {
        format!(" since {}", rfc3339(ms))
    }
}

fn kind_and_count(obstacle: &Obstacle) -> (&'static str, u64) {
    match obstacle {
        Obstacle::Paused { .. } => ("paused", 0),
        Obstacle::Partitioning { .. } => ("partitioning", 0),
        Obstacle::NoConsumer { .. } => ("no_consumer", 0),
        Obstacle::Away { messages, .. } => ("away", *messages),
        Obstacle::Active { messages, .. } => ("active", *messages),
        Obstacle::NoCredit { consumers } => ("no_credit", *consumers),
        Obstacle::Empty => ("empty", 0),
        Obstacle::Looking { positions } => ("looking", *positions),
        Obstacle::Delayed { messages } => ("delayed", *messages),
        Obstacle::Alone { messages, .. } => ("alone", *messages),
        Obstacle::Retrying { behind, .. } => ("retrying", *behind),
        Obstacle::Blocked { behind, .. } => ("blocked", *behind),
        Obstacle::KeyParked { messages, .. } => ("key_parked", *messages),
        Obstacle::Held { behind, .. } => ("held", *behind),
        Obstacle::Failed { messages } => ("failed", *messages),
        Obstacle::Parked { messages } => ("parked", *messages),
        Obstacle::Leased { messages, .. } => ("leased", *messages),
        Obstacle::RateLimit { messages, .. } => ("rate_limit", *messages),
        Obstacle::ConcurrencyLimit { messages, .. } => ("concurrency_limit", *messages),
        Obstacle::FanIn { done, .. } => ("fan_in", (*done).into()),
        Obstacle::StepRejected { steps, .. } => ("step_rejected", *steps),
        _ => ("unspecified", 0),
    }
}

/// The obstacle's kind, plus its position, key, consumer, times and count where it has them.
fn to_json(obstacle: &Obstacle) -> Value {
    let mut object = Map::new();
    let (kind, count) = kind_and_count(obstacle);
    let mut put = |name: &str, value: Value| object.insert(name.into(), value);
    put("kind", kind.into());
    if count > 0 {
        put("count", count.into());
    }
    if let Obstacle::Paused { since_ms } | Obstacle::NoConsumer { since_ms } = obstacle {
        put("since", rfc3339(*since_ms).into());
    }
    if let Obstacle::Alone { position, .. }
    | Obstacle::Partitioning {
        position: position @ 1..,
    }
    | Obstacle::Retrying { position, .. }
    | Obstacle::Blocked { position, .. }
    | Obstacle::Held { position, .. }
    | Obstacle::Leased { position, .. } = obstacle
    {
        put("position", (*position).into());
    }
    if let Obstacle::Away { consumer, .. }
    | Obstacle::Active { consumer, .. }
    | Obstacle::Held { consumer, .. }
    | Obstacle::Leased { consumer, .. } = obstacle
        && !consumer.is_empty()
    {
        put("consumer", consumer.as_str().into());
    }
    if let Obstacle::Retrying { until_ms, .. }
    | Obstacle::Held { until_ms, .. }
    | Obstacle::RateLimit { until_ms, .. }
    | Obstacle::Leased { until_ms, .. } = obstacle
    {
        put("until", rfc3339(*until_ms).into());
    }
    if let Obstacle::FanIn {
        name,
        of,
        missing,
        until_ms,
        ..
    } = obstacle
    {
        put("name", name.as_str().into());
        put("of", (*of).into());
        put("missing", missing.as_slice().into());
        if *until_ms != 0 {
            put("until", rfc3339(*until_ms).into());
        }
    }
    if let Obstacle::StepRejected { name, reason, .. } = obstacle {
        put("name", name.as_str().into());
        put("reason", reason.as_str().into());
    }
    if let Obstacle::ConcurrencyLimit { limit, .. } = obstacle {
        put("limit", (*limit).into());
    }
    if let Obstacle::RateLimit { header, .. } | Obstacle::ConcurrencyLimit { header, .. } = obstacle
        && !header.is_empty()
    {
        put("header", header.as_str().into());
    }
    if let Obstacle::Retrying { key, .. }
    | Obstacle::RateLimit { tenant: key, .. }
    | Obstacle::ConcurrencyLimit { tenant: key, .. }
    | Obstacle::Blocked { key, .. }
    | Obstacle::KeyParked { key, .. }
    | Obstacle::Held { key, .. } = obstacle
        && !key.is_empty()
    {
        put_bytes(&mut object, "key", key);
    }
    Value::Object(object)
}

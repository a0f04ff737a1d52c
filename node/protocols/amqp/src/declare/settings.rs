//! Maps a queue's arguments to its settings and options.

use quorate_client::{
    DeadLetter, DeliveryOrder, NewQueue, OnExhausted, OnFull, QueueOptions, ReadyLimit, Retain,
};
use quorate_terms::limits::DEATHS_MAX;

use super::arguments::{Argument, Arguments};
use super::consuming::Consuming;
use super::consuming::NO_BACKOFF;
use crate::exception::{PRECONDITION_FAILED, Result};

/// RabbitMQ 4's defaults for quorum queues: 20 redeliveries, and priorities above 4 count as high.
const QUORUM_ATTEMPTS: u32 = 21;
const QUORUM_NORMAL_PRIORITY: u8 = 4;

/// Maps AMQP's 256 priorities to 128 levels. Above 64, three priorities share a level.
pub(crate) fn priority_level(level: u8) -> u8 {
    level.min(64) + level.saturating_sub(64) / 3
}

/// Converts a queue's arguments to its settings and options. `has_current_format` means that the
/// cluster has format version 6.
pub(super) fn settings(
    arguments: &Arguments,
    has_current_format: bool,
) -> Result<(NewQueue, QueueOptions)> {
    let mut new = NewQueue::default();
    let mut options = QueueOptions::default();
    let mut overflow = OnFull::DropOldest;
    let mut exchange = None;
    let mut key = None;
    let has_defaults = has_current_format && arguments.get("x-queue-type") == Some("quorum");
    // AMQP requeues without backoff. Also allow the most consumer deaths before a message counts as
    // poison. A gateway loses a consumer session only when a node dies, which the message has not
    // caused.
    new.default_subscription.backoff = Some((NO_BACKOFF, NO_BACKOFF));
    new.default_subscription.max_deaths = Some(DEATHS_MAX);
    new.default_subscription.max_attempts = has_defaults.then_some(QUORUM_ATTEMPTS);
    let least = u64::from(!has_current_format);
    for one in arguments.iter() {
        let NewQueue {
            settings,
            default_subscription: sub,
        } = &mut new;
        match one.name {
            "x-message-ttl" => settings.ttl = Some(one.millis(0)?),
            "x-expires" => options.expires = Some(one.millis(1)?),
            "x-max-length" => settings.max_length = Some(one.number(least, u64::MAX)?),
            "x-max-length-bytes" => settings.max_bytes = Some(one.number(least, u64::MAX)?),
            "x-overflow" => {
                overflow = one.one_of(&[
                    ("drop-head", OnFull::DropOldest),
                    ("reject-publish", OnFull::Reject),
                ])?
            }
            "x-max-priority" => options.max_priority = priority_level(one.number(0, u8::MAX)?),
            "x-dead-letter-exchange" => exchange = Some(one.value.to_owned()),
            "x-dead-letter-routing-key" => key = Some(one),
            "x-delivery-limit" => {
                sub.max_attempts = u32::try_from(one.number(-1, i32::MAX)?)
                    .ok()
                    .map(|limit| limit + 1)
            }
            "x-single-active-consumer" if has_current_format => {
                options.single_active = one.boolean()?
            }
            "x-single-active-consumer" if one.boolean()? => sub.order = DeliveryOrder::Total,
            "x-queue-type" => one.one_of(&[("classic", ()), ("quorum", ())])?,
            _ => apply_extension(one, &mut new, &mut options)?,
        }
    }
    if let (None, Some(key)) = (&exchange, key) {
        return Err(key.invalid("x-dead-letter-exchange with it"));
    }
    options.dead_letter = exchange.map(|exchange| DeadLetter {
        exchange,
        routing_key: key.map(|key| key.value.into()),
    });
    let NewQueue {
        settings,
        default_subscription: sub,
    } = &mut new;
    if has_defaults && options.max_priority == 0 && sub.order == DeliveryOrder::None {
        options.normal_priority = QUORUM_NORMAL_PRIORITY;
        options.max_priority = QUORUM_NORMAL_PRIORITY + 1;
    }
    settings.priorities = options.max_priority > 0;
    settings.on_full = settings.max_length.or(settings.max_bytes).map(|_| overflow);
    if has_current_format && settings.on_full.is_some() {
        let limit = options.ready_limit.insert(ReadyLimit::default());
        limit.zero_length = settings.max_length == Some(0);
        limit.zero_bytes = settings.max_bytes == Some(0);
        [&mut settings.max_length, &mut settings.max_bytes]
            .into_iter()
            .flatten()
            .for_each(|n| *n = 1.max(*n));
    }
    if sub.max_attempts.is_some() && options.dead_letter.is_some() {
        sub.on_exhausted.get_or_insert(OnExhausted::Discard);
    }
    if sub.order == DeliveryOrder::Key {
        options.key_header.get_or_insert_default();
    }
    Ok((new, options))
}

/// Rejects arguments that are valid individually but not together.
pub(super) fn check_combination(
    NewQueue {
        settings,
        default_subscription: sub,
    }: &NewQueue,
) -> Result {
    let problem = if settings.priorities && sub.order != DeliveryOrder::None {
        "x-max-priority cannot be combined with x-quorate-order"
    } else if sub.on_exhausted.is_some() && sub.max_attempts.is_none() {
        "x-quorate-on-exhausted requires x-delivery-limit"
    } else {
        return Ok(());
    };
    Err(PRECONDITION_FAILED.with(problem))
}

fn apply_extension(one: Argument<'_>, new: &mut NewQueue, options: &mut QueueOptions) -> Result {
    use {DeliveryOrder as Order, OnExhausted as On};
    let sub = &mut new.default_subscription;
    let duration = |text| humantime::parse_duration(text).ok();
    match one.name {
        "x-quorate-order" => {
            sub.order = one.one_of(&[
                ("none", Order::None),
                ("key", Order::Key),
                ("total", Order::Total),
            ])?
        }
        "x-quorate-key" if one.value == "routing-key" => options.key_header = Some(String::new()),
        "x-quorate-key" => options.key_header = Some(mirrored_header(one)?),
        "x-quorate-id" => options.id_header = Some(mirrored_header(one)?),
        "x-quorate-backoff" => {
            let range = one
                .value
                .split_once("..")
                .and_then(|(first, last)| duration(first).zip(duration(last)));
            sub.backoff = Some(range.ok_or_else(|| one.invalid("a range such as 1s..60s"))?);
        }
        "x-quorate-on-exhausted" => {
            sub.on_exhausted = Some(one.one_of(&[
                ("park", On::Park),
                ("park-key", On::ParkKey),
                ("block", On::Block),
                ("discard", On::Discard),
            ])?);
        }
        "x-quorate-retain" => {
            let age = one
                .value
                .strip_prefix("for:")
                .and_then(duration)
                .ok_or_else(|| one.invalid("a rule such as for:7d"))?;
            new.settings.retain = Retain {
                age: Some(age),
                ..Retain::until_done()
            };
        }
        _ if Consuming::default().apply(one)? => {}
        _ => one.reject_unknown_extension()?,
    }
    Ok(())
}

/// Resolves `header:NAME` or `property:NAME` to the Quorate header that holds a copy of that AMQP
/// header or property.
fn mirrored_header(one: Argument<'_>) -> Result<String> {
    match one.value.split_once(':').unwrap_or(("property", one.value)) {
        ("header", name) if !name.is_empty() => Ok(name.into()),
        ("property", name @ ("correlation-id" | "message-id" | "type")) => {
            Ok(format!("amqp-{name}"))
        }
        _ => Err(one
            .invalid("header:NAME, property:correlation-id, property:message-id or property:type")),
    }
}

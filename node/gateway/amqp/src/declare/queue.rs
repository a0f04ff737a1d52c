//! Declares queues: maps their arguments to settings and options.

use std::time::Duration;

use quorate_client::{
    DeadLetter, DeclaredQueue, DeliveryOrder, NewQueue, OnExhausted, OnFull, QueueOptions, Retain,
};
use quorate_terms::limits::{DEATHS_MAX, QUEUE_NAME_BYTES_MAX, TTL_MS_MAX};
use quorate_terms::names::is_queue_name;
use quorate_terms::routing::{STRATEGY_LABEL, is_at_most_once};

use super::arguments::{Argument, Arguments};
use super::policy::Target;
use super::vhost::{DURABLE_LABEL, POLICY_PREFIX, Vhost, equivalent};
use crate::exception::{PRECONDITION_FAILED, RESOURCE_LOCKED, Result};
use crate::limits::{CONSUMER_TIMEOUT, EXCLUSIVE_EXPIRY};

/// Names the connection that has an exclusive queue.
pub(crate) const OWNER_LABEL: &str = "amqp.exclusive";
/// These choose among RabbitMQ's ways to store and replicate. Every queue is on the disks of all nodes.
const STORAGE_HINTS: [&str; 11] = [
    "x-queue-type",
    "x-queue-mode",
    "x-queue-version",
    "x-queue-leader-locator",
    "x-queue-master-locator",
    "x-quorum-initial-group-size",
    "x-quorum-target-group-size",
    "x-target-group-size",
    "x-max-in-memory-length",
    "x-max-in-memory-bytes",
    "x-ha-",
];

fn is_storage_hint(name: &str) -> bool {
    STORAGE_HINTS.iter().any(|hint| name == *hint || hint.ends_with('-') && name.starts_with(hint))
}

/// Fits AMQP's 256 priorities into 128 levels. Above 64, three share one.
pub(crate) fn priority(level: u8) -> u8 {
    level.min(64) + level.saturating_sub(64) / 3
}

#[derive(serde::Deserialize)]
pub(crate) struct QueueSpec {
    pub(crate) name: String,
    pub(crate) durable: bool,
    #[serde(default)]
    pub(crate) auto_delete: bool,
    #[serde(default)]
    pub(crate) arguments: Arguments,
    /// Definitions may have the queue's type outside its arguments.
    #[serde(rename = "type")]
    pub(crate) kind: Option<String>,
    /// The connection, if the queue is exclusive.
    #[serde(skip)]
    pub(crate) owner: Option<String>,
}

/// The arguments that the gateway applies itself, to each consumer.
#[derive(Clone, Copy)]
pub(crate) struct Consuming {
    pub(crate) timeout: Duration,
    pub(crate) with_lease: bool,
    /// A rejected message is dropped instead of parked.
    pub(crate) discards: bool,
    /// A requeue is a failed attempt.
    pub(crate) counts_requeues: bool,
}

impl Consuming {
    const DEFAULT: Self =
        Self { timeout: CONSUMER_TIMEOUT, with_lease: false, discards: false, counts_requeues: false };

    /// From the queue's labels, and the consumer's own arguments.
    pub(crate) fn of(queue: &DeclaredQueue, own: &Arguments) -> Result<Self> {
        let has_limit =
            queue.info.default_subscription.as_ref().is_some_and(|sub| sub.max_attempts.is_some());
        let mut all = Self { counts_requeues: has_limit, ..Self::DEFAULT };
        // A policy's labels sort first.
        for (name, value) in &queue.options.labels {
            let name = name.strip_prefix(POLICY_PREFIX).unwrap_or(name);
            all.counts_requeues |= name == "x-quorate-backoff";
            all.apply(Argument { name, value })?;
        }
        for one in own.iter() {
            let is_default =
                matches!((one.name, one.value), ("x-priority", "0") | ("x-cancel-on-ha-failover", _));
            if !is_default && !all.apply(one)? {
                one.unknown()?;
            }
        }
        all.discards &= queue.options.dead_letter.is_none();
        Ok(all)
    }

    /// Whether it is one of these arguments.
    fn apply(&mut self, one: Argument<'_>) -> Result<bool> {
        match one.name {
            "x-consumer-timeout" => self.timeout = millis(one, 1)?,
            "x-quorate-lease-headers" => self.with_lease = one.boolean()?,
            "x-quorate-on-reject" => self.discards = one.one_of(&[("park", false), ("discard", true)])?,
            _ => return Ok(false),
        }
        Ok(true)
    }
}

fn millis(one: Argument<'_>, least: u64) -> Result<Duration> {
    Ok(Duration::from_millis(one.number(least, TTL_MS_MAX)?.max(1)))
}

/// Later arguments override earlier ones.
pub(super) fn settings<'a>(
    arguments: impl Iterator<Item = Argument<'a>>,
) -> Result<(NewQueue, QueueOptions)> {
    let (mut new, mut options) = (NewQueue::default(), QueueOptions::default());
    let (mut overflow, mut exchange, mut key) = (OnFull::DropOldest, None, None);
    // AMQP requeues at once. A consumer's death is a node's here, and no fault of the message.
    new.default_subscription.backoff = Some((Duration::from_millis(1), Duration::from_millis(1)));
    new.default_subscription.max_deaths = Some(DEATHS_MAX);
    for one in arguments {
        let NewQueue { settings, default_subscription: sub } = &mut new;
        match one.name {
            "x-message-ttl" => settings.ttl = Some(millis(one, 0)?),
            "x-expires" => options.expires = Some(millis(one, 1)?),
            "x-max-length" => settings.max_length = Some(one.number(1, u64::MAX)?),
            "x-max-length-bytes" => settings.max_bytes = Some(one.number(1, u64::MAX)?),
            "x-overflow" => {
                overflow =
                    one.one_of(&[("drop-head", OnFull::DropOldest), ("reject-publish", OnFull::Reject)])?
            }
            "x-max-priority" => options.max_priority = priority(one.number(0, u8::MAX)?),
            "x-dead-letter-exchange" => exchange = Some(one.value.to_owned()),
            "x-dead-letter-routing-key" => key = Some(one),
            // The state machine reads it from the queue's labels.
            STRATEGY_LABEL => {}
            "x-delivery-limit" => {
                sub.max_attempts = u32::try_from(one.number(-1, i32::MAX)?).ok().map(|limit| limit + 1)
            }
            "x-single-active-consumer" if one.boolean()? => sub.order = DeliveryOrder::Total,
            "x-single-active-consumer" => {}
            "x-queue-type" => one.one_of(&[("classic", ()), ("quorum", ())])?,
            name if is_storage_hint(name) => {}
            _ => extension(one, &mut new, &mut options)?,
        }
    }
    if let (None, Some(key)) = (&exchange, key) {
        return Err(key.invalid("x-dead-letter-exchange with it"));
    }
    options.dead_letter =
        exchange.map(|exchange| DeadLetter { exchange, routing_key: key.map(|key| key.value.into()) });
    let NewQueue { settings, default_subscription: sub } = &mut new;
    settings.priorities = options.max_priority > 0;
    settings.on_full = settings.max_length.or(settings.max_bytes).map(|_| overflow);
    if sub.max_attempts.is_some() && options.dead_letter.is_some() {
        sub.on_exhausted.get_or_insert(OnExhausted::Discard);
    }
    if sub.order == DeliveryOrder::Key {
        options.key_header.get_or_insert_default();
    }
    Ok((new, options))
}

fn extension(one: Argument<'_>, new: &mut NewQueue, options: &mut QueueOptions) -> Result {
    use {DeliveryOrder as Order, OnExhausted as On};
    let (sub, duration) = (&mut new.default_subscription, |text| humantime::parse_duration(text).ok());
    match one.name {
        "x-quorate-order" => {
            sub.order = one.one_of(&[("none", Order::None), ("key", Order::Key), ("total", Order::Total)])?
        }
        "x-quorate-key" if one.value == "routing-key" => options.key_header = Some(String::new()),
        "x-quorate-key" => options.key_header = Some(header(one)?),
        "x-quorate-id" => options.id_header = Some(header(one)?),
        "x-quorate-backoff" => {
            let range =
                one.value.split_once("..").and_then(|(first, last)| duration(first).zip(duration(last)));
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
            new.settings.retain = Retain { age: Some(age), ..Retain::until_done() };
        }
        _ if { Consuming::DEFAULT }.apply(one)? => {}
        _ => one.unknown()?,
    }
    Ok(())
}

/// The mirrored header that holds a header or a property.
fn header(one: Argument<'_>) -> Result<String> {
    match one.value.split_once(':').unwrap_or(("property", one.value)) {
        ("header", name) if !name.is_empty() => Ok(name.into()),
        ("property", name @ ("correlation-id" | "message-id" | "type")) => Ok(format!("amqp-{name}")),
        _ => Err(one.invalid("header:NAME, property:correlation-id, property:message-id or property:type")),
    }
}

impl QueueSpec {
    pub(super) fn resolve(&self, vhost: &Vhost) -> Result<(NewQueue, QueueOptions)> {
        if !is_queue_name(&self.name) || self.name.len() > QUEUE_NAME_BYTES_MAX {
            return Err(PRECONDITION_FAILED.with(format!("a queue name has 1 to {QUEUE_NAME_BYTES_MAX} bytes, without control characters or outer spaces")));
        }
        let value = self.arguments.get("x-queue-type").or(self.kind.as_deref()).unwrap_or("classic");
        let is_quorum =
            Argument { name: "x-queue-type", value }.one_of(&[("classic", false), ("quorum", true)])?;
        let policy =
            vhost.policy(if is_quorum { Target::QuorumQueues } else { Target::ClassicQueues }, &self.name);
        let (new, mut options) = settings(policy.iter().chain(self.arguments.iter()))?;
        let sub = &new.default_subscription;
        if new.settings.priorities && sub.order != DeliveryOrder::None {
            return Err(PRECONDITION_FAILED
                .with("x-max-priority cannot be combined with x-single-active-consumer or x-quorate-order"));
        }
        if sub.on_exhausted.is_some() && sub.max_attempts.is_none() {
            return Err(PRECONDITION_FAILED.with("x-quorate-on-exhausted requires x-delivery-limit"));
        }
        let own = self.arguments.labels("").filter(|(name, _)| !name.starts_with("amqp."));
        options.labels = own.chain(policy.labels(POLICY_PREFIX)).collect();
        options.labels.insert(DURABLE_LABEL.into(), self.durable.to_string());
        options.auto_delete = self.auto_delete;
        if let Some(owner) = &self.owner {
            options.labels.insert(OWNER_LABEL.into(), owner.clone());
            options.expires =
                Some(options.expires.map_or(EXCLUSIVE_EXPIRY, |given| given.min(EXCLUSIVE_EXPIRY)));
        }
        Ok((new, options))
    }

    /// Creates the queue, or checks that the existing one is equivalent. `None` if it has expired already.
    pub(crate) async fn declare(&self, vhost: &Vhost) -> Result<Option<DeclaredQueue>> {
        let ((new, options), topology) = (self.resolve(vhost)?, vhost.client.topology());
        let mut current = vhost.found(topology.queue(&self.name).await)?;
        if current.as_ref().is_none_or(|queue| queue.options.expires.is_some()) {
            current.iter().try_for_each(|queue| self.compare(vhost, &queue.options))?;
            vhost.check(topology.declare_queue(&self.name, new, options).await)?;
            current = vhost.found(topology.queue(&self.name).await)?;
        } else if let Some(queue) = current.as_ref().filter(|queue| queue.options.dead_letter.is_some()) {
            self.compare(vhost, &queue.options)?;
            // This makes the user an owner of the dead-letter exchange. A consumer that lacks the grants for
            // that, or meets a full disk, may still start, unless it asks for a stronger guarantee.
            let drops = |of: &QueueOptions| {
                is_at_most_once(of.labels.iter().map(|(name, value)| (&**name, &**value)))
            };
            let must_succeed = drops(&queue.options) && !drops(&options);
            let declared = topology.declare_queue(&self.name, new, options).await;
            if must_succeed {
                vhost.check(declared)?;
            }
        }
        current.iter().try_for_each(|queue| self.compare(vhost, &queue.options))?;
        Ok(current)
    }

    fn compare(&self, vhost: &Vhost, current: &QueueOptions) -> Result {
        let (of, labels) = (&vhost.describe("queue", &self.name), &current.labels);
        if labels.get(OWNER_LABEL) != self.owner.as_ref() {
            return Err(RESOURCE_LOCKED.with(format!("cannot obtain exclusive access to locked {of}")));
        }
        let durable = labels.get(DURABLE_LABEL).map(|label| label == "true");
        equivalent(of, "durable", durable.and(Some(self.durable)), durable)?;
        equivalent(of, "auto_delete", Some(self.auto_delete), Some(current.auto_delete))?;
        let mut names = labels
            .keys()
            .chain(self.arguments.0.keys())
            .filter(|name| name.starts_with("x-") && !is_storage_hint(name) && *name != STRATEGY_LABEL);
        names.try_for_each(|name| {
            equivalent(of, name, self.arguments.get(name), labels.get(name).map(String::as_str))
        })
    }
}

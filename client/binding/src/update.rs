//! Changes some settings of a queue or subscription, and keeps the others.
//!
//! The current settings are serialized to the JSON form of the `settings` module, and the keys that
//! the host sends overwrite them. A `null` restores the default.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::{
    Client, Compression, Error, QueueSpec, Reason, Refusal, SubscriptionOptions,
    SubscriptionSettings, Subscriptions,
};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::settings::{Queue, Subscription, ms};
use crate::wire::{Blob, parse, snake_case};

pub(crate) type Changes = Map<String, Value>;

/// Pairs of a setting and a dependent setting; removing the first also removes the second. Changing
/// the rate also resets the burst.
const DEPENDENT: [(&str, &str); 4] = [
    ("max_attempts", "on_exhausted"),
    ("max_lag", "on_lag"),
    ("rate", "rate_period_ms"),
    ("rate", "burst"),
];

pub(crate) async fn update_queue(
    client: &Client,
    name: &str,
    changes: &Changes,
) -> Result<(), Error> {
    // Accept `partitions` among the changes, so that settings can be read, edited and written back.
    let changes = &mut changes.clone();
    let wanted = changes
        .remove("partitions")
        .map(|count| count.as_u64().unwrap_or(0));
    let change = |current: QueueSpec| {
        let mut new = merge_changes::<Queue>(Queue::json(&current), changes)?.apply_to(current);
        if let Some(wanted) = wanted {
            new.partitions = wanted.try_into().unwrap_or(u32::MAX);
        }
        if new.max_length.or(new.max_bytes).is_none() && !changes.contains_key("on_full") {
            new.on_full = None;
        }
        Ok(new)
    };
    client.queues().modify(name, change).await.map(drop)
}

pub(crate) async fn update_subscription(
    client: &Client,
    queue: &str,
    name: &str,
    changes: &Changes,
    data: &[u8],
) -> Result<(), Error> {
    let subs = client.subscriptions(queue);
    loop {
        // If the subscription does not exist, the update below reports that.
        let current = subs
            .list()
            .await?
            .into_iter()
            .find(|sub| sub.name == name)
            .unwrap_or_default();
        let old = subs.options().await?.remove(name).unwrap_or_default();
        let mut data = data.to_vec();
        let new: Subscription = merge_changes(
            subscription_json(&current.settings, &old, &mut data),
            changes,
        )?;
        let mut options = new.options();
        let settings = new.settings(&Bytes::from(data))?;
        if options.rate == 0 && options.max_concurrency == 0 && !changes.contains_key("limit_per") {
            options.limit_per.clear();
        }
        if settings != current.settings || current.revision == 0 {
            match subs.update(name, &settings, current.revision).await {
                Err(error) if error.reason() == Some(&Reason::RevisionChanged) => continue,
                done => done?,
            };
        }
        return if options == old {
            Ok(())
        } else {
            subs.set_options(name, &options).await
        };
    }
}

/// Applies the options given when creating a subscription. Fails if the subscription already has
/// different ones.
pub(crate) async fn apply_options_on_create(
    subs: &Subscriptions,
    name: &str,
    wanted: &SubscriptionOptions,
    reason: Reason,
) -> Result<(), Error> {
    if *wanted == SubscriptionOptions::default() {
        return Ok(());
    }
    let current = subs.options().await?.remove(name).unwrap_or_default();
    if current == SubscriptionOptions::default() {
        return subs.set_options(name, wanted).await;
    }
    let period = if wanted.rate_period.is_zero() && wanted.rate > 0 {
        Duration::from_secs(1)
    } else {
        wanted.rate_period
    };
    let differs = [
        (
            "keep_status",
            ms(wanted.keep_status) != ms(current.keep_status),
        ),
        ("rate", wanted.rate != current.rate),
        (
            "rate_period",
            current.rate > 0 && ms(period) != ms(current.rate_period),
        ),
        ("burst", wanted.burst != 0 && wanted.burst != current.burst),
        (
            "max_concurrency",
            wanted.max_concurrency != current.max_concurrency,
        ),
        ("limit_per", wanted.limit_per != current.limit_per),
    ];
    let names = Vec::from_iter(
        differs
            .into_iter()
            .filter_map(|(name, differs)| differs.then_some(name)),
    );
    if names.is_empty() {
        return Ok(());
    }
    Err(Error::Refused(Refusal {
        reason,
        message: format!(
            "subscription {name:?} already exists with different settings ({})",
            names.join(", ")
        ),
        action: "update it instead".into(),
        retry: false,
        details: [("subscription", name)].into_iter().collect(),
        unmet: None,
    }))
}

/// Applies the compression given when creating a queue. Fails if the queue already has a different,
/// non-default one.
pub(crate) async fn apply_compression_on_create(
    client: &Client,
    name: &str,
    wanted: Compression,
) -> Result<(), Error> {
    if [Compression::default(), wanted].contains(&client.queues().details(name).await?.compression)
    {
        return client
            .queues()
            .set_compression(name, wanted)
            .await
            .map(drop);
    }
    Err(Error::Refused(Refusal {
        reason: Reason::QueueExists,
        message: format!("queue {name:?} already exists with different settings (compression)"),
        action: "update it instead".into(),
        retry: false,
        details: [("queue", name)].into_iter().collect(),
        unmet: None,
    }))
}

/// The settings of a queue, and of one of its subscriptions if that exists.
pub(crate) async fn current_settings(
    client: &Client,
    queue: &str,
    name: &str,
    data: &mut Vec<u8>,
) -> Result<Value, Error> {
    let subs = client.subscriptions(queue);
    let details = client.queues().details(queue).await?;
    let mut own = Queue::json(&details.spec);
    if details.partitions > 0 {
        own["partitions"] = details.partitions.into();
    }
    let sub = subs.list().await?.into_iter().find(|sub| sub.name == name);
    let options = subs.options().await?.remove(name).unwrap_or_default();
    Ok(
        json!({ "queue": own, "subscription": sub.map(|sub| subscription_json(&sub.settings, &options, data)) }),
    )
}

fn merge_changes<T: DeserializeOwned>(current: Value, changes: &Changes) -> Result<T, Error> {
    let mut all = current.as_object().cloned().unwrap_or_default();
    for (main, dependent) in DEPENDENT {
        if changes
            .get(main)
            .is_some_and(|value| value.is_null() || dependent == "burst")
        {
            all.remove(dependent);
        }
    }
    all.extend(changes.clone());
    all.retain(|_, value| !value.is_null());
    parse(&Value::Object(all).to_string())
}

fn subscription_json(
    settings: &SubscriptionSettings,
    options: &SubscriptionOptions,
    data: &mut Vec<u8>,
) -> Value {
    let filter = settings.filter.as_ref().map(|filter| {
        let headers = filter
            .headers
            .iter()
            .map(|(name, value)| (name, Blob::text_or_span(value, data)));
        json!({ "subject": filter.subject, "headers": Vec::from_iter(headers) })
    });
    let quorate_client::Forward {
        exhausted,
        parked,
        expired,
        dropped,
    } = &settings.forward;
    json!({
        "order": snake_case(settings.order),
        "lease_ms": settings.lease.map(ms),
        "backoff_ms": settings.backoff.map(|(first, longest)| [ms(first), ms(longest)]),
        "jitter_percent": settings.jitter_percent,
        "max_attempts": settings.max_attempts,
        "on_exhausted": settings.on_exhausted.map(snake_case),
        "max_deaths": settings.max_deaths,
        "per_key_inflight": settings.per_key_inflight,
        "auto_ack": settings.auto_ack,
        "max_lag": settings.max_lag,
        "on_lag": settings.on_lag.map(snake_case),
        "filter": filter,
        "forward": { "exhausted": exhausted, "parked": parked, "expired": expired, "dropped": dropped },
        "keep_status_ms": ms(options.keep_status),
        "rate": options.rate,
        "rate_period_ms": ms(options.rate_period),
        "burst": options.burst,
        "max_concurrency": options.max_concurrency,
        "limit_per": options.limit_per,
    })
}

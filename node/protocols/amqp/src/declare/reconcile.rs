//! Applies a changed policy to existing queues and exchanges.
//!
//! The labels of a queue or exchange record its own arguments and those of the policy last applied
//! to it. Only the differences between that policy and the new one are applied, so other settings
//! from `quorate queue update` are kept.

use std::collections::BTreeMap;

use quorate_client::{DeclaredQueue, Exchange, NewQueue, QueueInfo};
use quorate_terms::routing::STRATEGY_LABEL;

use super::arguments::Arguments;
use super::exchange::ALTERNATE;
use super::policy::{Applied, Policies, Target};
use super::queue::{OWNER_LABEL, expiry};
use super::settings::settings;
use super::vhost::{DURABLE_LABEL, POLICY_PREFIX, STORED_POLICY_LABEL, Vhost};
use crate::exception::{PRECONDITION_FAILED, Result};

type Labels = BTreeMap<String, String>;

/// Arguments that cannot change after a queue is created.
const FIXED: [&str; 5] = [
    "x-max-priority",
    "x-queue-type",
    "x-quorate-key",
    "x-quorate-order",
    "x-single-active-consumer",
];

/// The labels of a queue or exchange, with the arguments of `policy` replacing those of the
/// previous policy.
fn relabelled(labels: &Labels, policy: Option<Applied>) -> Labels {
    // If no policy matches on this node, keep the labels unless they came from a replicated policy.
    // They may come from a policy file that only another node has.
    if policy.is_none() && !labels.contains_key(STORED_POLICY_LABEL) {
        return labels.clone();
    }
    let changes = |name: &str| match name.strip_prefix(POLICY_PREFIX) {
        Some(argument) => !FIXED.contains(&argument),
        None => name == STORED_POLICY_LABEL,
    };
    let kept = labels
        .clone()
        .into_iter()
        .filter(|(name, _)| !changes(name));
    kept.chain(
        policy
            .iter()
            .flat_map(Applied::labels)
            .filter(|(name, _)| changes(name)),
    )
    .collect()
}

/// Merges the arguments recorded in `labels`: those of the declaration and those of its policy.
fn effective_arguments(labels: &Labels) -> Arguments {
    let named = |(name, value): (&String, &String)| {
        (
            name.strip_prefix(POLICY_PREFIX).unwrap_or(name).to_owned(),
            Some(value.clone()),
        )
    };
    let (policy, own): (Vec<_>, Vec<_>) = labels
        .iter()
        .partition(|(name, _)| name.starts_with(POLICY_PREFIX));
    let [policy, own] =
        [policy, own].map(|labels| Arguments(labels.into_iter().map(named).collect()));
    own.overlay_on(policy)
}

fn set_if_changed<T: PartialEq>(current: &mut T, old: T, new: T) {
    if old != new {
        *current = new;
    }
}

/// Applies the matching policy to a queue, and returns whether the queue changed. `added` holds
/// arguments to add to the queue's own.
pub(super) async fn reconcile_queue(
    vhost: &Vhost,
    stored: &Policies,
    queue: &DeclaredQueue,
    added: Labels,
) -> Result<bool> {
    let DeclaredQueue {
        info,
        options: current,
        ..
    } = queue;
    let topology = vhost.client.topology();
    if !vhost.has_current_format() || !current.labels.contains_key(DURABLE_LABEL) {
        return Ok(false);
    }
    let target = Target::of_queue(current.labels.get("x-queue-type").map(String::as_str));
    let mut labels = relabelled(&current.labels, vhost.policy(stored, target, &info.name));
    labels.extend(added);
    let (old, old_options) = settings(&effective_arguments(&current.labels), true)?;
    let (new, new_options) = settings(&effective_arguments(&labels), true)?;
    let mut options = current.clone();
    let is_exclusive = labels.contains_key(OWNER_LABEL);
    set_if_changed(
        &mut options.expires,
        expiry(&old_options, is_exclusive),
        expiry(&new_options, is_exclusive),
    );
    set_if_changed(
        &mut options.dead_letter,
        old_options.dead_letter,
        new_options.dead_letter,
    );
    set_if_changed(
        &mut options.id_header,
        old_options.id_header,
        new_options.id_header,
    );
    // Always set `ready_limit`, so that queues created before format version 6 get the option too.
    options.ready_limit = new_options.ready_limit;
    if labels == current.labels && options == *current {
        return Ok(false);
    }
    // Update in three steps. First, write options that enable dead-lettering if the old or the new
    // policy does, with the stronger strategy, so that it applies while the limits change. Second,
    // update the settings. Write the new labels last, so that the next attempt repairs a partial
    // update.
    let mut both = options.clone();
    both.dead_letter = both.dead_letter.or_else(|| current.dead_letter.clone());
    let keeps = |(name, value): &(String, String)| {
        name.ends_with(STRATEGY_LABEL) && value != "at-most-once"
    };
    both.labels.extend(labels.clone().into_iter().filter(keeps));
    if both != *current {
        vhost.check(topology.replace_options(&info.name, both.clone()).await)?;
    }
    update_settings(vhost, info, old, new).await?;
    options.labels = labels;
    if options != both {
        vhost.check(topology.replace_options(&info.name, options).await)?;
    }
    Ok(true)
}

async fn update_settings(vhost: &Vhost, info: &QueueInfo, old: NewQueue, new: NewQueue) -> Result {
    let mut own = info.settings.clone();
    set_if_changed(&mut own.ttl, old.settings.ttl, new.settings.ttl);
    set_if_changed(
        &mut own.max_length,
        old.settings.max_length,
        new.settings.max_length,
    );
    set_if_changed(
        &mut own.max_bytes,
        old.settings.max_bytes,
        new.settings.max_bytes,
    );
    set_if_changed(&mut own.on_full, old.settings.on_full, new.settings.on_full);
    set_if_changed(&mut own.retain, old.settings.retain, new.settings.retain);
    let old = old.default_subscription;
    let new = new.default_subscription;
    if let Some(mut sub) = info.default_subscription.clone().filter(|_| old != new) {
        set_if_changed(&mut sub.backoff, old.backoff, new.backoff);
        set_if_changed(&mut sub.max_attempts, old.max_attempts, new.max_attempts);
        set_if_changed(&mut sub.on_exhausted, old.on_exhausted, new.on_exhausted);
        sub.on_exhausted = sub.max_attempts.and(sub.on_exhausted);
        vhost.check(
            vhost
                .client
                .subscriptions(&info.name)
                .update("default", &sub, 0)
                .await,
        )?;
    }
    if own != info.settings {
        vhost.check(
            vhost
                .client
                .queues()
                .update(&info.name, &own, info.revision)
                .await,
        )?;
    }
    Ok(())
}

/// Applies the matching policy to an exchange, and returns whether the exchange changed.
pub(super) async fn reconcile_exchange(
    vhost: &Vhost,
    stored: &Policies,
    current: &Exchange,
) -> Result<bool> {
    let mut new = current.clone();
    new.labels = relabelled(
        &current.labels,
        vhost.policy(stored, Target::Exchanges, &current.name),
    );
    if !vhost.has_current_format() || !current.labels.contains_key(DURABLE_LABEL) || new == *current
    {
        return Ok(false);
    }
    new.alternate = effective_arguments(&new.labels)
        .get(ALTERNATE)
        .map(str::to_owned);
    vhost
        .check(vhost.client.topology().replace_exchange(new).await)
        .map(|()| true)
}

/// Applies the policies to all queues and exchanges of a virtual host. Returns how many changed,
/// and a warning for each partitioned queue that rejected its policy.
pub(super) async fn reconcile_vhost(
    vhost: &Vhost,
) -> std::result::Result<(u64, Vec<String>), Vec<String>> {
    let client = vhost.first_partition();
    let topology = client.topology();
    let listed = async {
        let lists = (
            vhost.check(topology.exchanges().await)?,
            vhost.check(client.queues().list().await)?,
        );
        Result::Ok((vhost.stored_policies().await?, lists))
    };
    let (stored, (exchanges, queues)) = listed.await.map_err(|why| vec![why.to_string()])?;
    let mut changed = 0;
    let mut problems = Vec::new();
    let mut refusals = Vec::new();
    let mut note = |kind, name: &str, result: Result<bool>| match result {
        Ok(has_changed) => changed += u64::from(has_changed),
        Err(why) => problems.push(format!("{}: {why}", vhost.describe(kind, name))),
    };
    for one in &exchanges {
        note(
            "exchange",
            &one.name,
            reconcile_exchange(vhost, &stored, one).await,
        );
    }
    for QueueInfo { name, .. } in &queues {
        let result = async {
            let Some(found) = vhost.if_exists(topology.queue(name).await)? else {
                return Ok(false);
            };
            reconcile_queue(vhost, &stored, &found, Labels::new()).await
        };
        let is_partitioned = async || {
            client
                .queues()
                .partitions(name)
                .await
                .is_ok_and(|count| count > 0)
        };
        match result.await {
            Err(why) if why.code == PRECONDITION_FAILED && is_partitioned().await => {
                refusals.push(format!(
                    "{} keeps its settings: {why}",
                    vhost.describe("queue", name)
                ));
            }
            result => note("queue", name, result),
        }
    }
    if problems.is_empty() {
        Ok((changed, refusals))
    } else {
        Err([problems, refusals].concat())
    }
}

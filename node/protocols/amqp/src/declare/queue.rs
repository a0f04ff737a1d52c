//! Declares queues.

use std::time::Duration;

use quorate_client::{Client, DeclaredQueue, NewQueue, QueueOptions};
use quorate_terms::limits::QUEUE_NAME_BYTES_MAX;
use quorate_terms::names::is_queue_name;
use quorate_terms::routing::{AMQP_EXCLUSIVE_LABEL, STRATEGY_LABEL};

use super::arguments::Arguments;
use super::policy::{Applied, Policies, Target};
use super::reconcile;
use super::settings::{check_combination, settings};
use super::vhost::{DURABLE_LABEL, POLICY_PREFIX, STORED_POLICY_LABEL, Vhost, check_equivalent};
use crate::exception::{PRECONDITION_FAILED, RESOURCE_LOCKED, Result};
use crate::limits::EXCLUSIVE_EXPIRY;

/// The label that identifies an exclusive queue's connection.
pub(crate) const OWNER_LABEL: &str = AMQP_EXCLUSIVE_LABEL;
/// A redeclaration must repeat the queue's values for these arguments, and for the `x-quorate-`
/// extensions.
const COMPARED: [&str; 10] = [
    "x-dead-letter-exchange",
    "x-dead-letter-routing-key",
    "x-delivery-limit",
    "x-expires",
    "x-max-length",
    "x-max-length-bytes",
    "x-max-priority",
    "x-message-ttl",
    "x-overflow",
    "x-single-active-consumer",
];

#[derive(serde::Deserialize)]
pub(crate) struct QueueSpec {
    pub(crate) name: String,
    pub(crate) durable: bool,
    #[serde(default)]
    pub(crate) auto_delete: bool,
    #[serde(default)]
    pub(crate) arguments: Arguments,
    /// The queue type, which a definitions file may give outside the arguments.
    #[serde(rename = "type")]
    pub(crate) kind: Option<String>,
    /// The owning connection, if the queue is exclusive.
    #[serde(skip)]
    pub(crate) owner: Option<String>,
}

/// How long the queue may go unused before it is deleted. An exclusive queue always has an expiry,
/// so that it is deleted even if the node that serves its connection dies.
pub(super) fn expiry(options: &QueueOptions, is_exclusive: bool) -> Option<Duration> {
    options
        .expires
        .into_iter()
        .chain(is_exclusive.then_some(EXCLUSIVE_EXPIRY))
        .min()
}

/// A suffix for error messages that lists the arguments set by a policy. Such an argument may have
/// caused the error, although the client did not send it.
fn policy_note(options: &QueueOptions) -> String {
    let names: Vec<_> = options
        .labels
        .keys()
        .filter_map(|name| name.strip_prefix(POLICY_PREFIX))
        .collect();
    match options.labels.get(STORED_POLICY_LABEL) {
        _ if names.is_empty() => String::new(),
        Some(policy) => format!("; policy '{policy}' sets {}", names.join(", ")),
        None => format!("; a policy sets {}", names.join(", ")),
    }
}

impl QueueSpec {
    /// Converts the declaration to Quorate's queue settings and options, with the matching policy
    /// applied.
    pub(super) fn resolve(
        &self,
        vhost: &Vhost,
        stored: &Policies,
    ) -> Result<(NewQueue, QueueOptions)> {
        if !is_queue_name(&self.name) || self.name.len() > QUEUE_NAME_BYTES_MAX {
            return Err(PRECONDITION_FAILED.with(format!("a queue name has 1 to {QUEUE_NAME_BYTES_MAX} bytes, without control characters or outer spaces")));
        }
        let mut own = self.arguments.clone();
        own.0
            .retain(|name, value| value.is_some() && !name.starts_with("amqp."));
        if let Some(kind) = self.kind.clone().filter(|kind| kind != "classic") {
            own.0.entry("x-queue-type".into()).or_insert(Some(kind));
        }
        let policy = vhost.policy(
            stored,
            Target::of_queue(own.get("x-queue-type")),
            &self.name,
        );
        let all = own.clone().overlay_on(
            policy
                .as_ref()
                .map(|policy| policy.arguments.clone())
                .unwrap_or_default(),
        );
        let (mut new, mut options) = settings(&all, vhost.has_current_format())?;
        // A policy's `on-exhausted` rule applies only to queues that have a delivery limit.
        if own.get("x-quorate-on-exhausted").is_none()
            && new.default_subscription.max_attempts.is_none()
        {
            new.default_subscription.on_exhausted = None;
        }
        options.labels = own
            .labels("")
            .chain(policy.iter().flat_map(Applied::labels))
            .collect();
        check_combination(&new).map_err(|why| why.with_note(&policy_note(&options)))?;
        options
            .labels
            .insert(DURABLE_LABEL.into(), self.durable.to_string());
        options
            .labels
            .extend(self.owner.clone().map(|owner| (OWNER_LABEL.into(), owner)));
        options.expires = expiry(&options, self.owner.is_some());
        options.auto_delete = self.auto_delete;
        Ok((new, options))
    }

    /// Creates the queue, or checks that the existing one is equivalent. Returns `None` if the
    /// queue has already expired again.
    pub(crate) async fn declare(&self, vhost: &Vhost) -> Result<Option<DeclaredQueue>> {
        self.declare_via(vhost, &vhost.client).await
    }

    /// Like [`Self::declare`], but the queue's counts cover only the partitions of `reader`.
    pub(crate) async fn declare_via(
        &self,
        vhost: &Vhost,
        reader: &Client,
    ) -> Result<Option<DeclaredQueue>> {
        let topology = vhost.client.topology();
        let find = async || vhost.if_exists(reader.topology().queue(&self.name).await);
        vhost.refresh_format().await?;
        let (current, stored) = futures::try_join!(find(), vhost.stored_policies())?;
        let (new, options) = self.resolve(vhost, &stored)?;
        let Some(queue) = current else {
            let note = policy_note(&options);
            vhost
                .check(topology.declare_queue(&self.name, new, options).await)
                .map_err(|why| why.with_note(&note))?;
            // Another client may have declared it first.
            return find()
                .await?
                .map(|queue| {
                    self.check_redeclaration(vhost, &queue.options)
                        .map(|()| queue)
                })
                .transpose();
        };
        self.check_redeclaration(vhost, &queue.options)?;
        // Redeclare the queue. That renews its expiry, and adds this user to the users whose
        // permissions allow its dead-lettering. If the queue has no expiry, ignore errors, so that
        // a consumer can start despite missing grants or a full disk.
        if queue.options.expires.is_some() {
            vhost.check(topology.declare_queue(&self.name, new, options).await)?;
        } else if queue.options.dead_letter.is_some() {
            drop(topology.declare_queue(&self.name, new, options).await);
        }
        // Tolerate a failure to apply a new policy, unless the client asks for a stronger
        // dead-letter strategy than the queue has.
        let stronger = self.arguments.labels("").filter(|(name, value)| {
            name == STRATEGY_LABEL
                && value != "at-most-once"
                && queue.options.labels.get(name) != Some(value)
        });
        let stronger: std::collections::BTreeMap<_, _> = stronger.collect();
        let must_succeed = !stronger.is_empty();
        let has_changed = match reconcile::reconcile_queue(vhost, &stored, &queue, stronger).await {
            Err(_) if !must_succeed => false,
            reconciled => reconciled?,
        };
        if !has_changed && queue.options.expires.is_none() {
            return Ok(Some(queue));
        }
        find()
            .await?
            .map(|queue| {
                self.check_redeclaration(vhost, &queue.options)
                    .map(|()| queue)
            })
            .transpose()
    }

    fn check_redeclaration(&self, vhost: &Vhost, current: &QueueOptions) -> Result {
        let of = &vhost.describe("queue", &self.name);
        let labels = &current.labels;
        if labels.get(OWNER_LABEL) != self.owner.as_ref() {
            return Err(
                RESOURCE_LOCKED.with(format!("cannot obtain exclusive access to locked {of}"))
            );
        }
        let durable = labels.get(DURABLE_LABEL).map(|label| label == "true");
        check_equivalent(of, "durable", durable.and(Some(self.durable)), durable)?;
        check_equivalent(
            of,
            "auto_delete",
            Some(self.auto_delete),
            Some(current.auto_delete),
        )?;
        let mut names = labels
            .keys()
            .chain(self.arguments.0.keys())
            .filter(|name| COMPARED.contains(&name.as_str()) || name.starts_with("x-quorate-"));
        names.try_for_each(|name| {
            check_equivalent(
                of,
                name,
                self.arguments.get(name),
                labels.get(name).map(String::as_str),
            )
        })
    }
}

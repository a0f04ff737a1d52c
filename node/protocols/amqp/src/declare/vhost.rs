//! A virtual host, which is a namespace.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_client::{Client, Error, Reason};
pub(crate) use quorate_terms::names::namespace_of_vhost as namespace_of;
use quorate_terms::routing::{AMQP_DURABLE_LABEL, AMQP_POLICY_PREFIX};

use super::policy::{Applied, Policies, Target};
use crate::exception::{Exception, PRECONDITION_FAILED, Result};

/// The label that records AMQP's `durable` flag. The flag has no effect, since everything is
/// durable. Queues and exchanges created through Quorate's own API lack this label.
pub(super) const DURABLE_LABEL: &str = AMQP_DURABLE_LABEL;
/// The prefix of labels that record a policy's arguments.
pub(super) const POLICY_PREFIX: &str = AMQP_POLICY_PREFIX;
/// The label that names the replicated policy in effect.
pub(super) const STORED_POLICY_LABEL: &str = "amqp.policy";
/// The first data format version that supports RabbitMQ features such as its length limits and
/// single active consumers.
const CURRENT_FORMAT: u32 = 6;

pub(crate) struct Vhost {
    pub(crate) name: String,
    pub(crate) client: Client,
    /// The policies from this node's policy file, as opposed to the replicated ones.
    policies: Arc<Policies>,
    has_current_format: AtomicBool,
}

impl Vhost {
    pub(crate) fn new(name: String, client: &Client, policies: Arc<Policies>) -> Self {
        Self {
            client: client.in_namespace(namespace_of(&name)),
            name,
            policies,
            has_current_format: false.into(),
        }
    }

    /// The vhost for the client's own namespace.
    pub(super) fn of(client: &Client) -> Self {
        Self::new(client.namespace(), client, Arc::default())
    }

    /// Whether the cluster had [`CURRENT_FORMAT`] at the last [`Self::refresh_format`].
    pub(crate) fn has_current_format(&self) -> bool {
        self.has_current_format.load(Ordering::Relaxed)
    }

    pub(crate) async fn refresh_format(&self) -> Result {
        if !self.has_current_format()
            && self.check(self.client.cluster().version().await)?.active >= CURRENT_FORMAT
        {
            self.assume_current_format();
        }
        Ok(())
    }

    pub(super) fn assume_current_format(&self) {
        self.has_current_format.store(true, Ordering::Relaxed);
    }

    /// A client for reading queue and exchange definitions when message counts are not needed. It
    /// asks only partition 0, which has all definitions, so the other partitions may be down.
    pub(crate) fn first_partition(&self) -> Client {
        if self.has_current_format() {
            self.client.partition(0)
        } else {
            self.client.clone()
        }
    }

    /// A client limited to `partition`, or a client for all partitions if that is `None`.
    pub(crate) fn client_of(&self, partition: Option<u32>) -> Client {
        partition.map_or_else(
            || self.client.clone(),
            |partition| self.client.partition(partition),
        )
    }

    /// Converts the error in a cluster result to an AMQP exception.
    pub(crate) fn check<T>(&self, result: std::result::Result<T, Error>) -> Result<T> {
        result.map_err(|error| Exception::of(&error, &self.name))
    }

    /// Converts a cluster result like `check`, but returns `None` if the queue or exchange does not
    /// exist.
    pub(crate) fn if_exists<T>(&self, result: std::result::Result<T, Error>) -> Result<Option<T>> {
        match result {
            Err(error)
                if matches!(
                    error.reason(),
                    Some(Reason::UnknownQueue | Reason::UnknownExchange)
                ) =>
            {
                Ok(None)
            }
            other => self.check(other).map(Some),
        }
    }

    /// Finds the policy that applies to a queue or exchange. At equal priority, a replicated policy
    /// from `stored` wins over one from the node's policy file.
    pub(super) fn policy(&self, stored: &Policies, target: Target, name: &str) -> Option<Applied> {
        let is_here = |vhost: &str| namespace_of(vhost) == namespace_of(&self.name);
        let found = [(&*self.policies, false), (stored, true)]
            .into_iter()
            .filter_map(|(all, is_stored)| Some((all.find(is_here, target, name)?, is_stored)));
        let (policy, is_stored) =
            found.max_by_key(|(policy, is_stored)| (policy.priority(), *is_stored))?;
        let arguments = policy.arguments(target == Target::Exchanges);
        Some(Applied {
            arguments,
            stored: is_stored.then(|| policy.name.clone()),
        })
    }

    /// Describes a queue or an exchange the way RabbitMQ does in errors.
    pub(crate) fn describe(&self, kind: &str, name: &str) -> String {
        format!("{kind} '{name}' in vhost '{}'", self.name)
    }
}

/// Checks that one argument of a redeclaration matches the current value.
pub(super) fn check_equivalent<T: ToString>(
    of: &str,
    name: &str,
    received: Option<T>,
    current: Option<T>,
) -> Result {
    let [received, current] = [received, current]
        .map(|value| value.map_or_else(|| "none".into(), |it| format!("'{}'", it.to_string())));
    match received == current {
        true => Ok(()),
        false => Err(PRECONDITION_FAILED.with(format!(
            "inequivalent arg '{name}' for {of}: received {received} but current is {current}"
        ))),
    }
}

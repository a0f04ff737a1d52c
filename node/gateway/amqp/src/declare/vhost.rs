//! A virtual host, which is a namespace.

use std::sync::Arc;

use quorate_client::{Client, Error, Reason};
use quorate_terms::routing::{AMQP_DURABLE_LABEL, AMQP_POLICY_PREFIX};

use super::arguments::Arguments;
use super::policy::{Policies, Target};
use crate::exception::{Exception, PRECONDITION_FAILED, Result};

/// Records `durable`, which changes nothing else: everything is durable. Natively created objects lack it.
pub(super) const DURABLE_LABEL: &str = AMQP_DURABLE_LABEL;
/// Precedes the names of arguments that came from a policy.
pub(super) const POLICY_PREFIX: &str = AMQP_POLICY_PREFIX;

pub(crate) struct Vhost {
    pub(crate) name: String,
    pub(crate) client: Client,
    pub(crate) policies: Arc<Policies>,
}

pub(crate) fn namespace_of(vhost: &str) -> &str {
    Some(vhost.strip_prefix('/').unwrap_or(vhost)).filter(|name| !name.is_empty()).unwrap_or("default")
}

impl Vhost {
    pub(crate) fn check<T>(&self, result: std::result::Result<T, Error>) -> Result<T> {
        result.map_err(|error| Exception::of(&error, &self.name))
    }

    /// `None` if the queue or exchange does not exist.
    pub(crate) fn found<T>(&self, result: std::result::Result<T, Error>) -> Result<Option<T>> {
        match result {
            Err(error) if matches!(error.reason(), Some(Reason::UnknownQueue | Reason::UnknownExchange)) => {
                Ok(None)
            }
            other => self.check(other).map(Some),
        }
    }

    pub(super) fn policy(&self, target: Target, name: &str) -> Arguments {
        self.policies.find(|vhost| namespace_of(vhost) == namespace_of(&self.name), target, name)
    }

    /// As RabbitMQ names a queue or an exchange in errors.
    pub(crate) fn describe(&self, kind: &str, name: &str) -> String {
        format!("{kind} '{name}' in vhost '{}'", self.name)
    }
}

/// Compares one argument of a repeated declaration.
pub(super) fn equivalent<T: ToString>(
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

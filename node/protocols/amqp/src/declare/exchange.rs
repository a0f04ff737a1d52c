//! Declares exchanges and bindings.

use quorate_client::{Binding, Exchange};

use super::arguments::{Argument, Arguments};
use super::policy::{Applied, Policies, Target};
use super::reconcile;
use super::vhost::{DURABLE_LABEL, Vhost, check_equivalent};
use crate::exception::{ACCESS_REFUSED, PRECONDITION_FAILED, Result};
use crate::limits::MIRRORED_BYTES_MAX;

pub(super) const ALTERNATE: &str = "alternate-exchange";
/// The exchange type of RabbitMQ's delayed message plugin. The argument `x-delayed-type` says how
/// such an exchange routes.
const DELAYED: &str = "x-delayed-message";

#[derive(serde::Deserialize)]
pub(crate) struct ExchangeSpec {
    pub(crate) name: String,
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) durable: bool,
    #[serde(default)]
    pub(crate) auto_delete: bool,
    #[serde(default)]
    pub(crate) internal: bool,
    #[serde(default)]
    pub(crate) arguments: Arguments,
}

impl ExchangeSpec {
    /// Converts the declaration to a Quorate exchange, with the matching policy applied.
    pub(super) fn resolve(&self, vhost: &Vhost, stored: &Policies) -> Result<Exchange> {
        let delays = self.kind == DELAYED;
        let kind = if delays {
            self.arguments.get("x-delayed-type")
        } else {
            Some(&*self.kind)
        };
        let kind = kind.ok_or_else(|| {
            PRECONDITION_FAILED.with(format!("{DELAYED} requires x-delayed-type"))
        })?;
        let kind = kind
            .parse()
            .map_err(|why: String| PRECONDITION_FAILED.with(why))?;
        self.arguments
            .iter()
            .try_for_each(Argument::reject_unknown_extension)?;
        let policy = vhost.policy(stored, Target::Exchanges, &self.name);
        let mut exchange = Exchange::new(&self.name, kind);
        exchange.auto_delete = self.auto_delete;
        exchange.internal = self.internal;
        exchange.delays = delays;
        exchange.alternate = self
            .arguments
            .get(ALTERNATE)
            .or_else(|| policy.as_ref()?.arguments.get(ALTERNATE))
            .map(str::to_owned);
        let own = self
            .arguments
            .labels("")
            .filter(|(name, _)| !name.starts_with("amqp."));
        exchange.labels = own.chain(policy.iter().flat_map(Applied::labels)).collect();
        exchange
            .labels
            .insert(DURABLE_LABEL.into(), self.durable.to_string());
        Ok(exchange)
    }

    /// Creates the exchange, or checks that the existing one is equivalent.
    pub(crate) async fn declare(&self, vhost: &Vhost) -> Result {
        let topology = vhost.client.topology();
        vhost.refresh_format().await?;
        let (current, stored) =
            futures::join!(topology.exchange(&self.name), vhost.stored_policies());
        let current = vhost.if_exists(current)?;
        let stored = stored?;
        let wanted = self.resolve(vhost, &stored)?;
        let kind = wanted.kind;
        let is_new = current.is_none();
        let current = match current {
            Some(current) => current,
            None if self.name.starts_with("amq.") => {
                return Err(ACCESS_REFUSED.with(format!(
                    "exchange name '{}' contains reserved prefix 'amq.*'",
                    self.name
                )));
            }
            None => {
                vhost.check(topology.declare_exchange(wanted).await)?;
                // Another client may have declared it first.
                let Some(current) = vhost.if_exists(topology.exchange(&self.name).await)? else {
                    return Ok(());
                };
                current
            }
        };
        let of = &vhost.describe("exchange", &self.name);
        let durable = current
            .labels
            .get(DURABLE_LABEL)
            .map(|label| label == "true");
        check_equivalent(
            of,
            "type",
            Some(self.kind.as_str()),
            Some(if current.delays {
                DELAYED
            } else {
                current.kind.as_str()
            }),
        )?;
        check_equivalent(
            of,
            "x-delayed-type",
            Some(kind.as_str()),
            Some(current.kind.as_str()),
        )?;
        check_equivalent(of, "durable", durable.and(Some(self.durable)), durable)?;
        check_equivalent(
            of,
            "auto_delete",
            Some(self.auto_delete),
            Some(current.auto_delete),
        )?;
        check_equivalent(of, "internal", Some(self.internal), Some(current.internal))?;
        let received = self.arguments.get(ALTERNATE);
        let alternate = if received.is_some() {
            current.alternate.as_ref()
        } else {
            current.labels.get(ALTERNATE)
        };
        check_equivalent(of, ALTERNATE, received, alternate.map(String::as_str))?;
        // Apply any new policy. Also redeclare the exchange, which adds this user to its owners:
        // the users whose permissions allow routing to the alternate exchange. Ignore errors,
        // because a user who may not change this exchange may still use it.
        let has_changed = reconcile::reconcile_exchange(vhost, &stored, &current)
            .await
            .unwrap_or(false);
        if vhost.has_current_format() && !is_new && !has_changed && current.alternate.is_some() {
            drop(topology.declare_exchange(current).await);
        }
        Ok(())
    }
}

pub(crate) fn binding(
    vhost: &Vhost,
    source: &str,
    target: &str,
    to_exchange: bool,
    key: &str,
    arguments: &Arguments,
) -> Result<Binding> {
    if source.is_empty() || target.is_empty() {
        return Err(ACCESS_REFUSED.with("operation not permitted on the default exchange"));
    }
    let mode = Argument {
        name: "x-match",
        value: arguments.get("x-match").unwrap_or("all"),
    };
    let (match_any, with_x) = mode.one_of(&[
        ("all", (false, false)),
        ("any", (true, false)),
        ("all-with-x", (false, true)),
        ("any-with-x", (true, true)),
    ])?;
    let mut binding = Binding::new(source, target, key);
    binding.to_exchange = to_exchange;
    binding.match_any = match_any;
    binding.headers = arguments.0.clone();
    binding
        .headers
        .retain(|name, _| name != "x-match" && (with_x || !name.starts_with("x-")));
    if vhost.has_current_format() {
        // Every argument is part of a binding's identity, even one that does not affect matching.
        binding.labels = arguments
            .labels("")
            .filter(|(name, _)| !binding.headers.contains_key(name))
            .collect();
        binding
            .labels
            .retain(|name, value| name != "x-match" || value != "any");
    }
    match arguments
        .iter()
        .find(|one| one.value.len() > MIRRORED_BYTES_MAX)
    {
        Some(long) => Err(long.invalid(&format!("at most {MIRRORED_BYTES_MAX} bytes"))),
        None => Ok(binding),
    }
}

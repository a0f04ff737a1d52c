//! Declares exchanges and bindings.

use quorate_client::{Binding, Exchange};

use super::arguments::{Argument, Arguments};
use super::policy::Target;
use super::vhost::{DURABLE_LABEL, POLICY_PREFIX, Vhost, equivalent};
use crate::exception::{ACCESS_REFUSED, PRECONDITION_FAILED, Result};
use crate::limits::MIRRORED_BYTES_MAX;

const ALTERNATE: &str = "alternate-exchange";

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
    pub(super) fn resolve(&self, vhost: &Vhost) -> Result<Exchange> {
        let kind = self.kind.parse().map_err(|why: String| PRECONDITION_FAILED.with(why))?;
        self.arguments.iter().try_for_each(Argument::unknown)?;
        let (policy, mut exchange) =
            (vhost.policy(Target::Exchanges, &self.name), Exchange::new(&self.name, kind));
        (exchange.auto_delete, exchange.internal) = (self.auto_delete, self.internal);
        exchange.alternate =
            self.arguments.get(ALTERNATE).or_else(|| policy.get(ALTERNATE)).map(str::to_owned);
        exchange.labels = self.arguments.labels("").chain(policy.labels(POLICY_PREFIX)).collect();
        exchange.labels.insert(DURABLE_LABEL.into(), self.durable.to_string());
        Ok(exchange)
    }

    /// Creates the exchange, or checks that the existing one is equivalent.
    pub(crate) async fn declare(&self, vhost: &Vhost) -> Result {
        let (wanted, topology) = (self.resolve(vhost)?, vhost.client.topology());
        let current = match vhost.found(topology.exchange(&self.name).await)? {
            Some(current) => current,
            None if self.name.starts_with("amq.") => {
                return Err(ACCESS_REFUSED
                    .with(format!("exchange name '{}' contains reserved prefix 'amq.*'", self.name)));
            }
            None => {
                vhost.check(topology.declare_exchange(wanted).await)?;
                // Another client may have been first.
                let Some(current) = vhost.found(topology.exchange(&self.name).await)? else { return Ok(()) };
                current
            }
        };
        let of = &vhost.describe("exchange", &self.name);
        let durable = current.labels.get(DURABLE_LABEL).map(|label| label == "true");
        equivalent(of, "type", Some(self.kind.as_str()), Some(current.kind.as_str()))?;
        equivalent(of, "durable", durable.and(Some(self.durable)), durable)?;
        equivalent(of, "auto_delete", Some(self.auto_delete), Some(current.auto_delete))?;
        equivalent(of, "internal", Some(self.internal), Some(current.internal))?;
        let received = self.arguments.get(ALTERNATE);
        let alternate =
            if received.is_some() { current.alternate.as_ref() } else { current.labels.get(ALTERNATE) };
        equivalent(of, ALTERNATE, received, alternate.map(String::as_str))
    }
}

pub(crate) fn binding(
    source: &str,
    (target, to_exchange): (&str, bool),
    key: &str,
    arguments: &Arguments,
) -> Result<Binding> {
    if source.is_empty() || target.is_empty() {
        return Err(ACCESS_REFUSED.with("operation not permitted on the default exchange"));
    }
    let mode = Argument { name: "x-match", value: arguments.get("x-match").unwrap_or("all") };
    let (match_any, with_x) = mode.one_of(&[
        ("all", (false, false)),
        ("any", (true, false)),
        ("all-with-x", (false, true)),
        ("any-with-x", (true, true)),
    ])?;
    let mut binding = Binding::new(source, target, key);
    (binding.to_exchange, binding.match_any, binding.headers) = (to_exchange, match_any, arguments.0.clone());
    binding.headers.retain(|name, _| name != "x-match" && (with_x || !name.starts_with("x-")));
    match arguments.iter().find(|one| one.value.len() > MIRRORED_BYTES_MAX) {
        Some(long) => Err(long.invalid(&format!("at most {MIRRORED_BYTES_MAX} bytes"))),
        None => Ok(binding),
    }
}

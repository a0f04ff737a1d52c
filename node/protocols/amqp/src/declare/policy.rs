//! Policies in RabbitMQ's format. A policy gives default arguments to the queues and exchanges
//! whose names match its pattern.

use regex_lite::Regex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::arguments::Arguments;
use super::settings::settings;
use super::vhost::{POLICY_PREFIX, STORED_POLICY_LABEL};

/// The RabbitMQ policy keys that Quorate supports for queues.
const KEYS: &str = "consumer-timeout dead-letter-exchange dead-letter-routing-key dead-letter-strategy \
                    delivery-limit expires max-length max-length-bytes max-priority message-ttl overflow \
                    queue-type single-active-consumer";

/// Policies, the highest priority first.
#[derive(Debug, Default)]
pub struct Policies(Vec<(Pattern, Policy)>);

/// A regular expression. `regex_lite` has no look-arounds, so the common negative lookahead
/// `^(?!…)` is emulated with a second expression, `except`.
#[derive(Debug)]
struct Pattern {
    except: Option<Regex>,
    rest: Regex,
}

impl Pattern {
    fn new(text: &str) -> Result<Self, regex_lite::Error> {
        let inner = text.strip_prefix("^(?!").unwrap_or_default();
        let split = inner.match_indices(')').find_map(|(end, _)| {
            Some((
                Regex::new(&format!("^({})", &inner[..end])).ok()?,
                &inner[end + 1..],
            ))
        });
        Ok(match split.filter(|(_, rest)| !rest.contains('|')) {
            Some((except, rest)) => Self {
                except: Some(except),
                rest: Regex::new(&format!("^{rest}"))?,
            },
            None => Self {
                except: None,
                rest: Regex::new(text)?,
            },
        })
    }

    fn is_match(&self, name: &str) -> bool {
        self.rest.is_match(name)
            && !self
                .except
                .as_ref()
                .is_some_and(|except| except.is_match(name))
    }
}

/// A policy in the format of RabbitMQ's definitions.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Policy {
    /// The name, which is unique in its namespace.
    #[serde(default)]
    pub name: String,
    /// If absent, the policy applies to all vhosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) vhost: Option<String>,
    pattern: String,
    #[serde(default, rename = "apply-to")]
    apply_to: Target,
    #[serde(default)]
    priority: i64,
    definition: Value,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Target {
    #[default]
    All,
    Exchanges,
    Queues,
    ClassicQueues,
    QuorumQueues,
    Streams,
}

/// The policy that applies to a queue or an exchange.
pub(super) struct Applied {
    pub(super) arguments: Arguments,
    /// The policy's name if it is replicated, or `None` if it comes from a node's file.
    pub(super) stored: Option<String>,
}

impl Target {
    pub(super) fn of_queue(kind: Option<&str>) -> Self {
        if kind == Some("quorum") {
            Self::QuorumQueues
        } else {
            Self::ClassicQueues
        }
    }
}

impl Applied {
    pub(super) fn labels(&self) -> impl Iterator<Item = (String, String)> {
        self.arguments.labels(POLICY_PREFIX).chain(
            self.stored
                .clone()
                .map(|it| (STORED_POLICY_LABEL.into(), it)),
        )
    }
}

impl Policy {
    /// The definition, with its keys converted to argument names.
    pub(super) fn arguments(&self, of_exchange: bool) -> Arguments {
        let all = Arguments::try_from(self.definition.clone()).unwrap_or_default();
        let own = all
            .0
            .into_iter()
            .filter(|(name, _)| (name == "alternate-exchange") == of_exchange);
        let named = |name: String| {
            if of_exchange || name.starts_with("x-") {
                name
            } else {
                format!("x-{name}")
            }
        };
        Arguments(own.map(|(name, value)| (named(name), value)).collect())
    }

    pub(super) fn priority(&self) -> i64 {
        self.priority
    }

    /// The policy's keys that have no effect in Quorate, such as misspelt keys and federation
    /// settings.
    pub(super) fn unsupported_keys(&self) -> Vec<String> {
        let keys = self
            .arguments(false)
            .0
            .into_keys()
            .map(|name| name["x-".len()..].to_owned());
        keys.filter(|key| {
            !key.starts_with("quorate-") && !KEYS.split(' ').any(|known| known == key)
        })
        .collect()
    }

    /// Converts the policy to its stored form. A policy without a name is named after its pattern.
    pub fn for_storage(&self) -> Self {
        let name = if self.name.is_empty() {
            &self.pattern
        } else {
            &self.name
        };
        Self {
            name: name.clone(),
            vhost: None,
            ..self.clone()
        }
    }
}

impl Policies {
    pub(super) fn new(mut all: Vec<Policy>) -> Result<Self, String> {
        all.sort_by_key(|policy| std::cmp::Reverse(policy.priority));
        let compile = |policy: Policy| match Pattern::new(&policy.pattern) {
            Ok(pattern) => Ok((pattern, policy)),
            Err(why) => Err(format!(
                "policy {:?}: invalid pattern {:?}: {why}",
                policy.name, policy.pattern
            )),
        };
        all.into_iter()
            .map(compile)
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Validates the policies, and orders them by priority.
    ///
    /// # Errors
    /// The first policy that cannot be applied, and why.
    pub fn checked(all: &[Policy]) -> Result<Self, String> {
        for policy in all {
            let invalid = |why: &dyn std::fmt::Display| format!("policy {:?}: {why}", policy.name);
            Arguments::try_from(policy.definition.clone()).map_err(|why| invalid(&why))?;
            let mut arguments = policy.arguments(false);
            // Validate without the dead-letter routing key. That key requires a dead-letter
            // exchange, and the exchange may come from the queue's own arguments.
            arguments.0.remove("x-dead-letter-routing-key");
            settings(&arguments, true).map_err(|why| invalid(&why))?;
        }
        Self::new(all.to_vec())
    }

    /// Returns the matching policy with the highest priority.
    pub(super) fn find(
        &self,
        is_here: impl Fn(&str) -> bool,
        target: Target,
        name: &str,
    ) -> Option<&Policy> {
        let class = if target == Target::Exchanges {
            target
        } else {
            Target::Queues
        };
        let found = self.0.iter().find(|(pattern, policy)| {
            [Target::All, class, target].contains(&policy.apply_to)
                && policy.vhost.as_deref().is_none_or(&is_here)
                && pattern.is_match(name)
        });
        found.map(|(_, policy)| policy)
    }
}

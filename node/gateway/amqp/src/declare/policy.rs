//! Policies in RabbitMQ's format: default arguments for new queues and exchanges, by name.

use regex_lite::Regex;
use serde::Deserialize;

use super::arguments::Arguments;

/// Policies, the highest priority first.
#[derive(Debug, Default)]
pub struct Policies(Vec<(Pattern, Policy)>);

/// A regular expression. Of look-arounds it has only the common `^(?!…)`, which the library lacks.
#[derive(Debug)]
struct Pattern {
    except: Option<Regex>,
    rest: Regex,
}

impl Pattern {
    fn new(text: &str) -> Result<Self, regex_lite::Error> {
        let inner = text.strip_prefix("^(?!").unwrap_or_default();
        let split = inner.match_indices(')').find_map(|(end, _)| {
            Some((Regex::new(&format!("^({})", &inner[..end])).ok()?, &inner[end + 1..]))
        });
        Ok(match split.filter(|(_, rest)| !rest.contains('|')) {
            Some((except, rest)) => Self { except: Some(except), rest: Regex::new(&format!("^{rest}"))? },
            None => Self { except: None, rest: Regex::new(text)? },
        })
    }

    fn is_match(&self, name: &str) -> bool {
        self.rest.is_match(name) && !self.except.as_ref().is_some_and(|except| except.is_match(name))
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Policy {
    #[serde(default)]
    pub(super) name: String,
    /// Absent: all.
    vhost: Option<String>,
    pattern: String,
    #[serde(default, rename = "apply-to")]
    apply_to: Target,
    #[serde(default)]
    priority: i64,
    definition: Arguments,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq)]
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

impl Policy {
    /// The definition under the names that arguments have.
    pub(super) fn arguments(&self, of_exchange: bool) -> Arguments {
        let own = self.definition.0.iter().filter(|(name, _)| (*name == "alternate-exchange") == of_exchange);
        let named = |name: &String| {
            if of_exchange || name.starts_with("x-") { name.clone() } else { format!("x-{name}") }
        };
        Arguments(own.map(|(name, value)| (named(name), value.clone())).collect())
    }
}

impl Policies {
    pub(super) fn new(mut all: Vec<Policy>) -> Result<Self, String> {
        all.sort_by_key(|policy| std::cmp::Reverse(policy.priority));
        let compile = |policy: Policy| match Pattern::new(&policy.pattern) {
            Ok(pattern) => Ok((pattern, policy)),
            Err(why) => Err(format!("policy {:?}: invalid pattern {:?}: {why}", policy.name, policy.pattern)),
        };
        all.into_iter().map(compile).collect::<Result<_, _>>().map(Self)
    }

    /// The arguments of the one policy that applies.
    pub(super) fn find(&self, is_here: impl Fn(&str) -> bool, target: Target, name: &str) -> Arguments {
        let class = if target == Target::Exchanges { target } else { Target::Queues };
        let found = self.0.iter().find(|(pattern, policy)| {
            [Target::All, class, target].contains(&policy.apply_to)
                && policy.vhost.as_deref().is_none_or(&is_here)
                && pattern.is_match(name)
        });
        found.map(|(_, policy)| policy.arguments(target == Target::Exchanges)).unwrap_or_default()
    }
}

//! The arguments of a declaration, as text.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use amq_protocol::types::{AMQPValue, FieldTable};
use quorate_terms::limits::TTL_MS_MAX;
use serde_json::{Map, Value};

use crate::exception::{Exception, PRECONDITION_FAILED, Result};
use crate::wire::table;

/// Arguments by name. An AMQP void value is stored as `None`.
#[derive(Clone, Debug, Default, PartialEq, serde::Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct Arguments(pub(super) BTreeMap<String, Option<String>>);

impl From<&FieldTable> for Arguments {
    fn from(given: &FieldTable) -> Self {
        let text = |value: &AMQPValue| match table::scalar(value) {
            Some(scalar) => Some(String::from_utf8_lossy(&scalar).into()),
            None => (*value != AMQPValue::Void).then(|| format!("{value:?}")),
        };
        Self(
            given
                .into_iter()
                .map(|(name, value)| (name.to_string(), text(value)))
                .collect(),
        )
    }
}

impl TryFrom<Value> for Arguments {
    type Error = &'static str;

    fn try_from(given: Value) -> std::result::Result<Self, Self::Error> {
        let given = match given {
            Value::Object(given) => given,
            // Older RabbitMQ versions write empty arguments as an empty array.
            Value::Array(none) if none.is_empty() => Map::new(),
            _ => return Err("arguments must be an object"),
        };
        let text = |value| match value {
            Value::Null => None,
            Value::String(text) => Some(text),
            Value::Number(number) if number.is_f64() => {
                number.as_f64().map(|number| number.to_string())
            }
            other => Some(other.to_string()),
        };
        Ok(Self(
            given
                .into_iter()
                .map(|(name, value)| (name, text(value)))
                .collect(),
        ))
    }
}

impl Arguments {
    /// Overlays these arguments on a policy's. For limits, the lower value wins, as in RabbitMQ.
    pub(super) fn overlay_on(self, mut policy: Self) -> Self {
        let limits = [
            "x-delivery-limit",
            "x-expires",
            "x-max-length",
            "x-max-length-bytes",
            "x-message-ttl",
        ];
        for (name, value) in self.0 {
            let number = |text: Option<&str>| text?.parse::<u64>().ok();
            let both = number(policy.get(&name)).zip(number(value.as_deref()));
            if !limits.contains(&name.as_str()) || both.is_none_or(|(theirs, own)| own < theirs) {
                policy.0.insert(name, value);
            }
        }
        policy
    }

    /// Iterates over the arguments that have a value.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Argument<'_>> {
        self.0.iter().filter_map(|(name, value)| {
            Some(Argument {
                name,
                value: value.as_deref()?,
            })
        })
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_deref()
    }

    pub(super) fn labels(&self, prefix: &str) -> impl Iterator<Item = (String, String)> {
        self.iter()
            .map(move |one| (format!("{prefix}{}", one.name), one.value.into()))
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Argument<'a> {
    pub(crate) name: &'a str,
    pub(crate) value: &'a str,
}

impl Argument<'_> {
    pub(crate) fn invalid(self, expected: &str) -> Exception {
        PRECONDITION_FAILED.with(format!(
            "invalid arg '{}': expected {expected}, got '{}'",
            self.name, self.value
        ))
    }

    /// Rejects an unrecognized argument if its name starts with `x-quorate-`. As in RabbitMQ, other
    /// unknown names are allowed, since applications may add their own.
    pub(crate) fn reject_unknown_extension(self) -> Result {
        match self.name.starts_with("x-quorate-") {
            true => Err(PRECONDITION_FAILED.with(format!("unsupported arg '{}'", self.name))),
            false => Ok(()),
        }
    }

    pub(crate) fn number<T: FromStr + PartialOrd + std::fmt::Display>(
        self,
        least: T,
        most: T,
    ) -> Result<T> {
        let number = self
            .value
            .parse()
            .ok()
            .filter(|number| (&least..=&most).contains(&number));
        number.ok_or_else(|| self.invalid(&format!("an integer from {least} to {most}")))
    }

    pub(crate) fn millis(self, least: u64) -> Result<Duration> {
        Ok(Duration::from_millis(
            self.number(least, TTL_MS_MAX)?.max(1),
        ))
    }

    pub(crate) fn one_of<T: Copy>(self, choices: &[(&str, T)]) -> Result<T> {
        let found = choices
            .iter()
            .find(|(name, _)| *name == self.value)
            .map(|(_, choice)| *choice);
        found.ok_or_else(|| {
            self.invalid(
                &choices
                    .iter()
                    .map(|(name, _)| *name)
                    .collect::<Vec<_>>()
                    .join(" or "),
            )
        })
    }

    pub(crate) fn boolean(self) -> Result<bool> {
        self.one_of(&[("true", true), ("false", false)])
    }
}

//! Lease handles and settlements in JSON.

use std::fmt;

use quorate_machine::command;
use quorate_service::messages::settle::Range;
use quorate_terms::{failure, partitions};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
#[cfg(test)]
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};
#[cfg(test)]
use utoipa::{PartialSchema, ToSchema};

use super::message::json_body;
use crate::partitions::cross_partition_error;
use crate::problem::{Problem, Result};

/// Identifies a lease: `QUEUE/SUBSCRIPTION[@PARTITION]:POSITION:TOKEN`.
#[derive(Clone)]
pub struct Lease {
    pub queue: String,
    pub subscription: String,
    pub partition: Option<u32>,
    pub position: u64,
    pub token: u64,
}

impl Lease {
    /// Rejects a lease from another partition. Positions and tokens are unique only within a
    /// partition.
    pub fn check_partition(&self, partition: u32) -> Result<()> {
        if self.partition.unwrap_or(0) == partition {
            return Ok(());
        }
        let problem =
            cross_partition_error(format!("the lease {self} is not of partition {partition}"));
        Err(problem.action("send a request for each partition"))
    }

    fn parse(text: &str) -> Option<Self> {
        let (rest, token) = text.rsplit_once(':')?;
        let (source, position) = rest.rsplit_once(':')?;
        let (queue, subscription) = source.rsplit_once('/').unwrap_or((source, "default"));
        let (subscription, partition) = partitions::split(subscription);
        let position = position.parse().ok()?;
        let token = token.parse().ok()?;
        Some(Self {
            queue: queue.into(),
            subscription: subscription.into(),
            partition,
            position,
            token,
        })
    }
}

#[cfg(test)]
impl ToSchema for Lease {}

#[cfg(test)]
impl PartialSchema for Lease {
    fn schema() -> RefOr<Schema> {
        let text = ObjectBuilder::new()
            .schema_type(Type::String)
            .pattern(Some("^.+:[0-9]+:[0-9]+$"));
        let description = "Names a lease, as `QUEUE/SUBSCRIPTION:POSITION:TOKEN`. In a partition, the \
                           subscription is followed by `@PARTITION`.";
        text.description(Some(description))
            .examples(["orders/default:1:1"])
            .into()
    }
}

impl fmt::Display for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.queue, self.subscription)?;
        self.partition
            .map_or(Ok(()), |partition| write!(f, "@{partition}"))?;
        write!(f, ":{}:{}", self.position, self.token)
    }
}

impl Serialize for Lease {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        output.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Lease {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let expected = "expected the `lease` of a received message, such as orders/default:7:12";
        Self::parse(&String::deserialize(input)?).ok_or_else(|| serde::de::Error::custom(expected))
    }
}

/// `ack`: done. `retry`: failed, and counts an attempt. `release`: given back without counting one.
/// `extend`: still being processed. `park`: set aside for an operator.
#[derive(Clone, Copy, Default, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    #[default]
    Ack,
    Retry,
    Release,
    Extend,
    Park,
}

/// The outcome to apply to one lease.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Settlement {
    pub lease: Lease,
    #[serde(default)]
    outcome: Outcome,
    /// With `retry` and `release`: when the message is ready again. With `extend`: the new length
    /// of the lease.
    delay_ms: Option<u64>,
    /// With `retry` and `park`: why. It is cut to 256 bytes.
    reason: Option<String>,
    /// A stack trace that goes with the reason. It is cut to 4096 bytes.
    stack: Option<String>,
    /// With `ack`: any JSON value of up to 64 KiB, which the message's status shows.
    #[cfg_attr(test, schema(value_type = Value, required = false))]
    result: Option<Box<RawValue>>,
    /// With `ack`, for the message of a workflow's step: fails the step with this error, without a
    /// retry. It is cut to 256 bytes.
    error: Option<String>,
    /// With `extend`: any JSON value of up to 1 KiB, which the message's status shows.
    #[cfg_attr(test, schema(value_type = Value, required = false))]
    progress: Option<Box<RawValue>>,
}

impl Settlement {
    pub fn range(&self) -> Result<Range> {
        let report = match (self.outcome, &self.result, &self.progress) {
            (Outcome::Ack, None, None) => self.error.as_deref().map(|error| {
                let stack = self.stack.as_deref().unwrap_or_default();
                failure::join(failure::cut_reason(error), stack).into()
            }),
            _ if self.error.is_some() => {
                return Err(Problem::field(
                    "error",
                    "needs the outcome ack, and no result",
                ));
            }
            (_, None, None) => None,
            (Outcome::Ack, Some(result), None) => Some(json_body("result", result)?),
            (Outcome::Extend, None, Some(progress)) => Some(json_body("progress", progress)?),
            _ => {
                return Err(Problem::field(
                    "outcome",
                    "must be ack with a result, and extend with progress",
                ));
            }
        };
        let [reason, stack] =
            [&self.reason, &self.stack].map(|text| text.as_deref().unwrap_or_default());
        let outcome = match self.outcome {
            Outcome::Ack => command::Outcome::Ack,
            Outcome::Retry => command::Outcome::Retry,
            Outcome::Release => command::Outcome::Release,
            Outcome::Extend => command::Outcome::Extend,
            Outcome::Park => command::Outcome::Park,
        };
        Ok(Range {
            first_position: self.lease.position,
            count: 1,
            first_token: self.lease.token,
            outcome,
            delay_ms: self.delay_ms.unwrap_or(0),
            reason: failure::join(failure::cut_reason(reason), stack),
            report,
            is_failure: self.error.is_some(),
        })
    }
}

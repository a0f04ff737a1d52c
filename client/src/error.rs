//! Client errors.

use std::fmt;
use std::time::Duration;

use quorate_terms::partitions::PARTITIONS_MAX;
use quorate_terms::workflows::RunState;

pub use crate::reason::Reason;

/// A client error. [`Error::retryable`] says whether to retry, and [`Error::action`] suggests a
/// fix.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Reason};
/// # async fn example(client: Client) -> Result<(), Error> {
/// match client.queues().delete("orders").await {
///     Err(error) if error.reason() == Some(&Reason::UnknownQueue) => println!("it is gone already"),
///     Err(error) if error.retryable() => println!("later: {error}"),
///     Err(error) => eprintln!("{error}; what to do: {}", error.action()),
///     Ok(()) => println!("it is gone"),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A configuration value is invalid.
    #[error("{0}")]
    Config(String),
    /// No leader with a quorum was found. The request was not applied.
    #[error(
        "no leader found within {}: {}",
        format_duration(waited),
        format_answers(answers)
    )]
    NoLeader {
        /// Time spent searching for a leader.
        waited: Duration,
        /// The last response from each endpoint.
        answers: Vec<EndpointAnswer>,
    },
    /// The request timed out although a leader was available. It may or may not have been applied.
    #[error("timed out after {}: {last}", format_duration(waited))]
    OutOfTime {
        /// Time spent on the request.
        waited: Duration,
        /// The last error before the timeout.
        last: String,
    },
    /// The server rejected the request; nothing was applied.
    #[error("{0}")]
    Refused(Refusal),
    /// The lease expired, was revoked or was already settled. The message may be processed again.
    #[error("stale lease for message {position}: it expired, was revoked, or was already settled")]
    StaleLease {
        /// Position of the message.
        position: u64,
    },
    /// The connection was lost after a settle was sent: either it was applied or the lease was
    /// lost.
    #[error(
        "connection lost before the response: message {position} may or may not have been settled"
    )]
    SettleUnknown {
        /// Position of the message.
        position: u64,
    },
    /// The request was sent but got no response, so it may or may not have been applied. For
    /// messages, reopen the producer session by name and check `last_seq`. If
    /// [`Error::is_committed`], the request was applied, and only its relay to another partition is
    /// unconfirmed.
    #[error("{}", describe_unknown(cause))]
    Unknown {
        /// The reason there was no response, or the error of a later attempt.
        cause: Box<Error>,
    },
    /// The message was not stored, because an earlier one was rejected and
    /// [`end_with_refusal`](crate::ProducerBuilder::end_with_refusal) is set.
    #[error("not stored because an earlier message was rejected: {cause}")]
    Behind {
        /// The error of the earlier message.
        cause: Box<Error>,
    },
    /// The cluster lost confirmed messages of this producer, and everything sent after them. A
    /// majority of the members was permanently lost, and the cluster was recovered from a member
    /// without those messages.
    #[error("the cluster lost the last {count} confirmed messages of this producer")]
    Lost {
        /// Number of confirmed messages lost.
        count: u64,
    },
    /// A value could not be encoded; nothing was sent.
    #[error("the value cannot be encoded: {0}")]
    Encode(String),
    /// A body could not be decoded. The message is redelivered when its lease expires. To settle
    /// the message instead, match on the [`crate::ReceiveError`] before converting that to an
    /// `Error`.
    #[error("the body of message {position} cannot be decoded: {problem}")]
    Decode {
        /// Position of the message.
        position: u64,
        /// Description of the decoding error.
        problem: String,
    },
    /// A stored value could not be decoded as the requested type.
    #[error("{what} cannot be decoded as the requested type: {problem}")]
    WrongType {
        /// Description of the value.
        what: String,
        /// Description of the decoding error.
        problem: String,
    },
    /// A workflow run has no result.
    #[error("{}", describe_run(id, *state, error))]
    Run {
        /// The run's id.
        id: String,
        /// Its state, such as failed or parked.
        state: RunState,
        /// Why it failed or is parked.
        error: String,
    },
    /// The producer or consumer was closed or dropped.
    #[error("the {0} is closed")]
    Closed(&'static str),
    /// A backup ended before it was complete. Contains the node's error.
    #[error("the backup was interrupted: the node {0}")]
    Interrupted(String),
    /// The server violated the protocol or sent a response unknown to this client version.
    #[error("unexpected response from the server: {0}")]
    Protocol(String),
}

impl Error {
    /// Whether retrying the same call later may succeed. False if the outcome is unknown.
    pub fn retryable(&self) -> bool {
        match self {
            Self::NoLeader { .. } | Self::Interrupted(_) => true,
            Self::Refused(refusal) => refusal.retry,
            Self::Config(_)
            | Self::OutOfTime { .. }
            | Self::StaleLease { .. }
            | Self::SettleUnknown { .. }
            | Self::Unknown { .. }
            | Self::Behind { .. }
            | Self::Lost { .. }
            | Self::Encode(_)
            | Self::Decode { .. }
            | Self::WrongType { .. }
            | Self::Run { .. }
            | Self::Closed(_)
            | Self::Protocol(_) => false,
        }
    }

    /// A human-readable suggestion for fixing the error.
    pub fn action(&self) -> String {
        match self {
            Self::Config(_) => "fix the client configuration".into(),
            Self::NoLeader { .. } => {
                "check that a majority of the nodes are running and can reach each other, then retry".into()
            }
            Self::OutOfTime { .. } => "check the outcome before retrying, or increase the timeout".into(),
            Self::Refused(refusal) => refusal.action.clone(),
            Self::StaleLease { .. } => {
                "expect a redelivery; extend the lease if processing takes longer than the lease".into()
            }
            Self::SettleUnknown { .. } => {
                "the message may be redelivered; fence side effects with its lease token".into()
            }
            Self::Unknown { .. } if self.is_committed() => {
                "do not repeat it: it is committed, and arrives when its partition is available".into()
            }
            Self::Unknown { .. } => {
                let first = match self.is_no_leader() {
                    true => "check that a majority of the nodes are running and can reach each other, then ",
                    false => "",
                };
                format!(
                    "{first}check whether it was applied before retrying; for messages, reopen the producer \
                     session by name and compare last_seq"
                )
            }
            Self::Behind { .. } => "fix the rejected message, then resend it and all later messages".into(),
            Self::Lost { .. } => "open a new producer and resend the messages missing from the queue".into(),
            Self::Interrupted(_) => "retry the backup".into(),
            Self::Encode(_) => "fix the value".into(),
            Self::Decode { .. } => {
                "fix the consumer's message type, or park such messages to stop their redelivery".into()
            }
            Self::WrongType { .. } => "request the type it was written as, or read the raw bytes".into(),
            Self::Run { state: RunState::Parked, .. } => "fix the cause, then resume or cancel the run".into(),
            Self::Run { .. } => "see its timeline with `quorate workflow show`".into(),
            Self::Closed(what) => format!("open a new {what}"),
            Self::Protocol(_) => "check that the client and server versions are compatible".into(),
        }
    }

    /// The server's reason code, if any.
    pub fn reason(&self) -> Option<&Reason> {
        match self {
            Self::Refused(refusal) => Some(&refusal.reason),
            Self::StaleLease { .. } => Some(&Reason::StaleLease),
            Self::Unknown { cause } => cause.reason(),
            _ => None,
        }
    }

    /// Machine-readable details of the server's error, if any.
    pub fn details(&self) -> Option<&Details> {
        match self {
            Self::Refused(refusal) => Some(&refusal.details),
            Self::Unknown { cause } => cause.details(),
            _ => None,
        }
    }

    /// The number of the queue's partitions, if the reason is [`Reason::PartitionRequired`].
    pub fn partitions(&self) -> Option<u32> {
        let details = self
            .details()
            .filter(|_| self.reason() == Some(&Reason::PartitionRequired))?;
        details
            .get("partitions")?
            .parse()
            .ok()
            .filter(|count| (1..=PARTITIONS_MAX).contains(count))
    }

    /// Whether the request is committed, but did not reach another partition within the timeout. Do
    /// not repeat the request: it is relayed once that partition is available.
    pub fn is_committed(&self) -> bool {
        self.reason() == Some(&Reason::InTransit)
    }

    /// Wraps this error as the cause of an unknown outcome.
    pub(crate) fn unknown(self) -> Self {
        match self {
            Self::Unknown { .. } => self,
            cause => Self::Unknown {
                cause: Box::new(cause),
            },
        }
    }

    /// Whether the error was caused by failing to reach a leader.
    pub fn is_no_leader(&self) -> bool {
        match self {
            Self::NoLeader { .. } => true,
            Self::Unknown { cause } => cause.is_no_leader(),
            _ => false,
        }
    }

    /// Whether the error was caused by a timeout while a leader was available.
    pub fn is_out_of_time(&self) -> bool {
        match self {
            Self::OutOfTime { .. } => true,
            Self::Refused(refusal) => refusal.reason == Reason::InTransit,
            Self::Unknown { cause } => cause.is_out_of_time(),
            _ => false,
        }
    }
}

/// One endpoint's response during leader discovery.
///
/// ```no_run
/// # use quorate_client::{Client, EndpointAnswer, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// if let Err(Error::NoLeader { answers, .. }) = client.queues().list().await {
///     for EndpointAnswer { endpoint, answer } in answers {
///         eprintln!("{endpoint}: {answer}");
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointAnswer {
    /// The endpoint, as `host:port`.
    pub endpoint: String,
    /// The last response or connection error.
    pub answer: String,
}

/// The server's error for a rejected request or part of a request.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// if let Err(Error::Refused(refusal)) = client.queues().delete("orders").await {
///     eprintln!("{}: {}; {}", refusal.reason, refusal.message, refusal.action);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Stable error code.
    pub reason: Reason,
    /// Human-readable description of the error.
    pub message: String,
    /// Suggested fix.
    pub action: String,
    /// Whether retrying the same request later may succeed.
    pub retry: bool,
    /// Machine-readable details, such as `field`, `queue`, `limit` and `found`. docs/protocol.md
    /// lists the keys for each reason.
    pub details: Details,
    /// With [`Reason::PreconditionFailed`], the transaction's failed precondition.
    pub unmet: Option<Unmet>,
}

/// Key-value details of a server error, sorted by key.
///
/// ```
/// # use quorate_client::Details;
/// let details: Details = [("limit", "128"), ("field", "name")].into_iter().collect();
/// assert_eq!(details.get("limit"), Some("128"));
/// assert_eq!(details.iter().next(), Some(("field", "name")));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Details(Box<[(String, String)]>);

impl Details {
    /// Returns the value for a key.
    pub fn get(&self, name: &str) -> Option<&str> {
        let at = self
            .0
            .binary_search_by(|(known, _)| known.as_str().cmp(name))
            .ok()?;
        Some(&self.0[at].1)
    }

    /// Iterates over all key-value pairs.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Removes a key and returns its value.
    pub(crate) fn take(&mut self, name: &str) -> Option<String> {
        let (taken, rest): (Vec<_>, Vec<_>) = std::mem::take(&mut self.0)
            .into_iter()
            .partition(|(known, _)| known == name);
        self.0 = rest.into();
        taken.into_iter().next().map(|(_, value)| value)
    }
}

impl<N: Into<String>, V: Into<String>> FromIterator<(N, V)> for Details {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(facts: I) -> Self {
        let mut facts: Vec<(String, String)> = facts
            .into_iter()
            .map(|(name, value)| (name.into(), value.into()))
            .collect();
        facts.sort();
        Self(facts.into())
    }
}

/// The failed precondition of a transaction.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Refusal, Unmet};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let step = client.transaction().require_version("order/7", 3).put("order/7", "charged");
/// match step.commit().await {
///     Err(Error::Refused(Refusal { unmet: Some(Unmet::Require { found, .. }), .. })) => {
///         println!("somebody was here: it has version {found} by now");
///     }
///     done => println!("versions {:?}", done?.versions),
/// }
/// # Ok(())
/// # }
/// ```
#[doc(alias = "FailedPrecondition")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Unmet {
    /// A requirement was not met.
    Require {
        /// Zero-based index of the requirement, in the order added.
        nth: usize,
        /// The actual value: the key's version, the queue's last position, the subscription's
        /// length, or the position of the message that is not leased.
        found: u64,
    },
    /// A lease to be settled is stale.
    Lease {
        /// Zero-based index of the lease, in the order added.
        nth: usize,
        /// Position of the message.
        position: u64,
    },
    /// A message passed to `take_parked` is not parked.
    Parked {
        /// Zero-based index of the `take_parked` operation, in the order added.
        nth: usize,
        /// Position of the message.
        position: u64,
    },
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.message.is_empty() {
            f.write_str(self.reason.as_str())
        } else {
            f.write_str(&self.message)
        }
    }
}

fn describe_unknown(cause: &Error) -> String {
    match cause.is_committed() {
        true => cause.to_string(),
        false => format!("outcome unknown, the request may or may not have been applied: {cause}"),
    }
}

fn describe_run(id: &str, state: RunState, error: &str) -> String {
    match state {
        RunState::Failed => format!("the run {id:?} has failed: {error}"),
        RunState::Parked => format!("the run {id:?} is parked: {error}"),
        RunState::Cancelled => format!("the run {id:?} was cancelled"),
        _ => format!("the run {id:?} is still {state}"),
    }
}

fn format_duration(duration: &Duration) -> String {
    let ms = duration.as_millis();
    // Round to tenths from one second up.
    let ms = if ms < 1000 { ms } else { (ms + 50) / 100 * 100 };
    if ms.is_multiple_of(1000) {
        format!("{} s", ms / 1000)
    } else {
        format!("{ms} ms")
    }
}

fn format_answers(answers: &[EndpointAnswer]) -> String {
    if answers.is_empty() {
        return "no endpoint responded before the timeout".into();
    }
    let all: Vec<String> = answers
        .iter()
        .map(|a| format!("{} {}", a.endpoint, a.answer))
        .collect();
    all.join("; ")
}

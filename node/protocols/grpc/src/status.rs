//! Maps service errors to gRPC status codes, with the reason code and details in `ErrorInfo`.

use std::collections::HashMap;
use std::fmt::Display;

use quorate_proto::{CLOCK_HEADER, ERROR_DOMAIN, v1};
use quorate_service::Ended;
use quorate_service::error::describe::{Describe, Description};
use quorate_service::error::reason::Reason;
use tonic::body::Body;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

/// The response to a removal that has expired. It has no reason code, because it is a normal step
/// of such a call and must not count as a refusal.
pub(super) fn expired(term: u64, now_ms: u64) -> Status {
    let mut status = Status::aborted("the request has expired, and had no effect");
    if let Ok(clock) = format!("{term}:{now_ms}").parse() {
        status.metadata_mut().insert(CLOCK_HEADER, clock);
    }
    status
}

/// A failed request: its gRPC code and error description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    code: Code,
    /// The error as reported to the client.
    pub told: Description,
}

impl<D: Describe> From<D> for Failure {
    fn from(e: D) -> Self {
        Self::new(e.describe())
    }
}

impl Failure {
    pub(super) fn new(told: Description) -> Self {
        Self {
            code: code(told.reason),
            told,
        }
    }

    /// Why a stream ended.
    pub fn ended(ended: Ended<impl Describe, Failure>) -> Self {
        match ended {
            Ended::Service(e) => e.into(),
            Ended::Requests(failure) => failure,
        }
    }

    /// The request is invalid.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(Description::new(Reason::Invalid, message))
    }

    /// A field has a value that this version does not know.
    pub fn not_known(field: &'static str, known: &str) -> Self {
        let message = format!("{field}: unsupported value (expected one of: {known})");
        Self::new(Description::new(Reason::Invalid, message).with([("field", &field)]))
    }

    /// The failure for a request that could not be read. `None` if the client has disconnected.
    pub fn unreadable(status: &Status) -> Option<Self> {
        let code = status.code();
        if status
            .get_details_error_info()
            .is_some_and(|info| info.reason == Reason::Overloaded.name())
        {
            let told = Description::new(Reason::Overloaded, status.message());
            return Some(Self {
                code,
                told: told.action("back off, then retry with smaller messages"),
            });
        }
        let message = format!("failed to decode the request: {}", status.message());
        let codes = [
            Code::OutOfRange,
            Code::InvalidArgument,
            Code::Internal,
            Code::Unimplemented,
        ];
        codes.contains(&code).then(|| Self::invalid(message))
    }

    /// An internal error, such as unreadable stored data.
    pub fn internal(what: impl Display) -> Self {
        Self::new(Description::new(Reason::Internal, what.to_string()))
    }

    /// Converts the failure for embedding in a stream's response.
    pub fn into_refusal(self) -> v1::Refusal {
        let Description {
            reason,
            message,
            action,
            details,
        } = self.told;
        v1::Refusal {
            reason: reason.name().into(),
            message,
            action: action.into(),
            retry: reason.retry(),
            details: details
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
        }
    }
}

impl From<Failure> for Status {
    fn from(Failure { code, told }: Failure) -> Self {
        let Description {
            reason,
            message,
            action,
            details,
        } = told;
        let mut metadata = HashMap::from([
            ("action".to_owned(), action.to_owned()),
            ("retry".to_owned(), reason.retry().to_string()),
        ]);
        metadata.extend(
            details
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value)),
        );
        let details = ErrorDetails::with_error_info(reason.name(), ERROR_DOMAIN, metadata);
        Status::with_error_details(code, message, details)
    }
}

/// Adds a reason code to the error for a request that was too large or could not be decoded. Such
/// errors are raised before the handler runs.
pub fn with_reason(answer: http::Response<Body>) -> http::Response<Body> {
    let refused = Status::from_header_map(answer.headers())
        .filter(|status| status.details().is_empty() && status.code() != Code::Unimplemented);
    let failure = refused.and_then(|status| {
        let failure = Failure::unreadable(&status)?;
        // gRPC reports a malformed request as an internal error, but the client is at fault.
        let code = if status.code() == Code::Internal {
            failure.code
        } else {
            status.code()
        };
        Some(Failure { code, ..failure })
    });
    failure.map_or(answer, |failure| Status::from(failure).into_http())
}

/// The reason code in a response's headers, if it is an error.
pub fn reason(answer: &http::Response<Body>) -> Option<String> {
    if answer.headers().contains_key(CLOCK_HEADER) {
        return None;
    }
    let refused =
        Status::from_header_map(answer.headers()).filter(|status| status.code() != Code::Ok)?;
    let reason = refused.get_details_error_info().map(|info| info.reason);
    Some(reason.unwrap_or_else(|| format!("{:?}", refused.code()).to_uppercase()))
}

/// The gRPC status code for a reason.
fn code(reason: Reason) -> Code {
    match reason {
        // generated: grpc-codes
        Reason::NotLeader => Code::Unavailable,
        Reason::NoQuorum => Code::Unavailable,
        Reason::Unknown => Code::Unknown,
        Reason::UnknownNamespace => Code::NotFound,
        Reason::NamespaceExists => Code::AlreadyExists,
        Reason::NamespaceInUse => Code::FailedPrecondition,
        Reason::QuotaReached => Code::ResourceExhausted,
        Reason::UnknownQueue => Code::NotFound,
        Reason::UnknownSubscription => Code::NotFound,
        Reason::QueueExists => Code::AlreadyExists,
        Reason::SubscriptionExists => Code::AlreadyExists,
        Reason::RevisionChanged => Code::Aborted,
        Reason::LastSubscription => Code::FailedPrecondition,
        Reason::OutOfRange => Code::OutOfRange,
        Reason::QueueFull => Code::ResourceExhausted,
        Reason::Unroutable => Code::FailedPrecondition,
        Reason::PreconditionFailed => Code::Aborted,
        Reason::UnknownMessage => Code::NotFound,
        Reason::NotDelayed => Code::FailedPrecondition,
        Reason::Invalid => Code::InvalidArgument,
        Reason::LimitReached => Code::ResourceExhausted,
        Reason::UnknownProducer => Code::NotFound,
        Reason::ProducerFenced => Code::Aborted,
        Reason::SequenceGap => Code::FailedPrecondition,
        Reason::ReceiptForgotten => Code::FailedPrecondition,
        Reason::UnknownConsumer => Code::NotFound,
        Reason::ConsumerFenced => Code::Aborted,
        Reason::StaleLease => Code::FailedPrecondition,
        Reason::NeverLeased => Code::FailedPrecondition,
        Reason::NoSpace => Code::ResourceExhausted,
        Reason::Unauthenticated => Code::Unauthenticated,
        Reason::PermissionDenied => Code::PermissionDenied,
        Reason::AccessChanged => Code::Unavailable,
        Reason::UnknownUser => Code::NotFound,
        Reason::UserExists => Code::AlreadyExists,
        Reason::LastAdmin => Code::FailedPrecondition,
        Reason::Overloaded => Code::ResourceExhausted,
        Reason::UnknownMember => Code::NotFound,
        Reason::QuorumAtRisk => Code::FailedPrecondition,
        Reason::VersionNotRead => Code::FailedPrecondition,
        Reason::MemberUnfit => Code::FailedPrecondition,
        Reason::WrongShard => Code::FailedPrecondition,
        Reason::ClientTooOld => Code::FailedPrecondition,
        Reason::UnknownShard => Code::NotFound,
        Reason::ShardsLagging => Code::DeadlineExceeded,
        Reason::ShuttingDown => Code::Unavailable,
        Reason::Internal => Code::Internal,
        Reason::InUse => Code::FailedPrecondition,
        Reason::UnknownExchange => Code::NotFound,
        Reason::PartitionRequired => Code::FailedPrecondition,
        Reason::CrossPartition => Code::FailedPrecondition,
        Reason::TooFewPartitions => Code::FailedPrecondition,
        Reason::InTransit => Code::Unknown,
        Reason::UnknownKey => Code::NotFound,
        Reason::UnknownRun => Code::NotFound,
        Reason::RunFinished => Code::FailedPrecondition,
        Reason::JournalFull => Code::ResourceExhausted,
        Reason::UnknownSchema => Code::NotFound,
        Reason::IncompatibleSchema => Code::FailedPrecondition,
        // end generated
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use quorate_machine::Versions;
    use quorate_machine::reply::{Found, Part, Problem, Refusal};
    use quorate_raft::{Report, Short, Shortage};
    use quorate_storage::space::{Bound, FreeSpace};

    use super::*;
    use quorate_service::access::{Denied, Unauthenticated};
    use quorate_service::cluster::{RaiseError, RemoveError};
    use quorate_service::error::{
        AdmitError, ConsumeError, LeadError, NoSpace, Overload, Unavailable, Unfit,
    };

    /// Sample refusals that cover every kind of refusal and every set of detail fields.
    #[allow(clippy::too_many_lines)] // a table of cases
    fn refusals() -> Vec<Refusal> {
        let name = || "n".to_owned();
        let invalid = |problem| Refusal::Invalid {
            field: "name",
            problem,
        };
        vec![
            invalid(Problem::Over {
                found: 2,
                limit: 1,
                unit: "bytes",
            }),
            invalid(Problem::NotWithin {
                found: 2,
                min: 0,
                max: 1,
            }),
            invalid(Problem::from("is not known")),
            Refusal::UnknownNamespace(name()),
            Refusal::NamespaceExists(name()),
            Refusal::NamespaceInUse { queues: 1, keys: 2 },
            Refusal::QuotaReached {
                what: "queues",
                limit: 3,
            },
            Refusal::UnknownQueue(name()),
            Refusal::UnknownSubscription(name()),
            Refusal::UnknownExchange(name()),
            Refusal::InUse {
                name: name(),
                what: "consumers",
            },
            Refusal::QueueExists(name()),
            Refusal::SubscriptionExists(name()),
            Refusal::RevisionChanged {
                given: 1,
                current: 2,
            },
            Refusal::LastSubscription,
            Refusal::OutOfRange {
                position: 1,
                first: 2,
                next: 3,
            },
            Refusal::UnknownMessage(1),
            Refusal::UnknownId(name()),
            Refusal::NotDelayed(1),
            Refusal::QueueFull {
                what: "bytes",
                holds: 1,
                more: 2,
                limit: 3,
            },
            Refusal::LagReached {
                subscription: name(),
                holds: 1,
                more: 2,
                limit: 3,
            },
            Refusal::CopiesPending {
                messages: 1,
                bytes: 2,
            },
            Refusal::Stopped(name()),
            Refusal::StepsHeldUp {
                name: name(),
                shard: 1,
            },
            Refusal::BehindStep,
            Refusal::AwaitsQueue(name()),
            Refusal::Unroutable(name()),
            Refusal::PreconditionFailed {
                part: Part::Require,
                nth: 1,
                found: Found::Tail(2),
            },
            Refusal::LimitReached {
                what: "queues",
                limit: 1,
            },
            Refusal::UnknownProducer,
            Refusal::ProducerFenced {
                given: 1,
                current: 2,
            },
            Refusal::ProducerTaken { epoch: 1 },
            Refusal::SequenceGap { given: 1, last: 2 },
            Refusal::ReceiptForgotten { given: 1, acked: 2 },
            Refusal::UnknownConsumer,
            Refusal::ConsumerFenced {
                given: 1,
                current: 2,
            },
            Refusal::StaleLease,
            Refusal::NeverLeased,
            Refusal::UnknownUser(name()),
            Refusal::UserExists(name()),
            Refusal::UnknownToken(name()),
            Refusal::LastAdmin,
            Refusal::PartitionRequired {
                queue: name(),
                partitions: 2,
            },
            Refusal::CrossPartition {
                queue: name(),
                partitions: 2,
                keys: 3,
            },
            Refusal::TooFewPartitions(2),
            Refusal::AccessChanged,
            Refusal::UnknownRun {
                workflow: name(),
                id: name(),
            },
            Refusal::RunFinished {
                id: name(),
                state: quorate_terms::workflows::RunState::Failed,
            },
            Refusal::JournalFull {
                id: name(),
                what: "entries",
                limit: 1,
            },
        ]
    }

    fn samples() -> Vec<Description> {
        let name = || "n1".to_owned();
        let short = Shortage {
            nodes: vec![Short {
                name: name(),
                report: Report::default(),
            }],
            voters: 3,
        };
        let room = FreeSpace {
            free_bytes: 1,
            reserve_bytes: 2,
            bound: Bound::Volume,
            waiting: false,
        };
        let denied = Denied {
            user: name(),
            permission: "peek",
            resource: "queue",
            name: name(),
        };
        let others: [&dyn Describe; 28] = [
            &AdmitError::Unauthenticated(Unauthenticated::Missing),
            &AdmitError::Unauthenticated(Unauthenticated::Wrong),
            &denied,
            &Unavailable::NotLeader {
                name: name(),
                client_addr: "h:1".into(),
            },
            &Unavailable::NoQuorum,
            &Unavailable::Forming,
            &Unavailable::Moving,
            &Unavailable::ShuttingDown,
            &Unavailable::WrongShard(1),
            &Unavailable::ClientTooOld(1),
            &Unavailable::Partitioned("orders".into()),
            &quorate_service::error::CommandError::InTransit(
                "partition 1 has not taken it yet".into(),
            ),
            &Unavailable::UnknownShard(1),
            &Unavailable::ShardDown(1),
            &Unavailable::CatalogueOutdated,
            &quorate_service::error::CatalogueError::Lagging(vec![1, 2]),
            &Overload::Watches,
            &NoSpace::Voters(short),
            &NoSpace::Leader { node: name(), room },
            &ConsumeError::Command(quorate_service::error::CommandError::Unknown),
            &ConsumeError::Superseded,
            &ConsumeError::SessionEnded,
            &RemoveError::UnknownMember(name()),
            &RemoveError::QuorumAtRisk {
                name: name(),
                rest: 2,
                answering: 1,
            },
            &RaiseError::NotRead {
                name: name(),
                id: 1,
                versions: Versions::OWN,
                to: 9,
            },
            &RaiseError::Silent {
                name: name(),
                id: 1,
                problem: String::new(),
            },
            &LeadError::Unfit(Unfit::new("n1", "is not a voter yet")),
            &quorate_service::error::QueryError::Internal(String::new()),
        ];
        let refusals = refusals();
        let refusals = refusals.iter().map(|refusal| refusal as &dyn Describe);
        let of_http = Description::new(Reason::UnknownKey, "no such key");
        others
            .into_iter()
            .chain(refusals)
            .map(Describe::describe)
            .chain([of_http])
            .chain(schema_samples())
            .collect()
    }

    fn schema_samples() -> [Description; 4] {
        use quorate_service::schemas::{Conflict, Direction, Incompatible, Level, SchemaError};
        let conflict = Conflict {
            version: 1,
            direction: Direction::Backward,
            cause: Incompatible {
                field: "/a".into(),
                problem: String::new(),
            },
        };
        let violation = Refusal::SchemaViolation {
            queue: "q".into(),
            index: Some(0),
            pointer: "/a".into(),
            problem: "".into(),
        };
        [
            SchemaError::UnknownVersion("s".into(), 1).describe(),
            SchemaError::UnknownId(1).describe(),
            SchemaError::Incompatible(Level::Full, conflict).describe(),
            violation.describe(),
        ]
    }

    /// Finds a reason's rows in the Markdown tables of `page`, and returns their cells except the
    /// first.
    fn cells_of_reason<'a>(page: &'a str, reason: &str) -> Vec<&'a str> {
        let begin = format!("| `{reason}` | ");
        let rows = page.lines().filter(|line| line.starts_with(&begin));
        rows.flat_map(|line| line.split('|').map(str::trim).skip(2))
            .collect()
    }

    #[test]
    fn protocol_docs_list_every_error_reason_with_status_and_details() {
        let page = std::fs::read_to_string(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../docs/protocol.md"
        ))
        .expect("the page");
        let mut given: BTreeMap<Reason, BTreeSet<&str>> = BTreeMap::new();
        for told in samples() {
            given
                .entry(told.reason)
                .or_default()
                .extend(told.details.iter().map(|(name, _)| *name));
        }
        let all: BTreeSet<Reason> = Reason::ALL.iter().copied().collect();
        assert_eq!(
            given.keys().copied().collect::<BTreeSet<_>>(),
            all,
            "there is a sample of each"
        );
        for (reason, details) in given {
            let row = cells_of_reason(&page, reason.name());
            let [status, named, ..] = row[..] else {
                panic!("{} is not on the page", reason.name())
            };
            let capital = |c: char| {
                if c.is_ascii_uppercase() {
                    format!("_{c}")
                } else {
                    c.to_string()
                }
            };
            let code = format!("{:?}", code(reason))
                .chars()
                .map(capital)
                .collect::<String>()
                .to_uppercase();
            assert_eq!(
                status,
                format!("`{}`", code.trim_start_matches('_')),
                "{}",
                reason.name()
            );
            let named: BTreeSet<&str> = named.split('`').skip(1).step_by(2).collect();
            assert_eq!(named, details, "the details of {}", reason.name());
        }
    }

    #[test]
    fn grpc_status_and_in_stream_error_are_equivalent() {
        for told in samples() {
            let failure = Failure::new(told.clone());
            let refusal = failure.clone().into_refusal();
            let status = Status::from(failure);
            let mut metadata = status.get_details_error_info().expect("details").metadata;
            assert_eq!(metadata.remove("action").as_deref(), Some(told.action));
            assert_eq!(
                metadata.remove("retry"),
                Some(told.reason.retry().to_string())
            );
            assert_eq!(
                (refusal.message.as_str(), &refusal.details),
                (status.message(), &metadata)
            );
            assert_eq!(refusal.reason, told.reason.name());
        }
    }
}

//! Maps the node's errors to Kafka error codes.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::protocol::StrBytes;
use quorate_service::access::Denied;
use quorate_service::error::describe::Describe;
use quorate_service::error::reason::Reason;
use quorate_service::error::{AdmitError, CommandError, QueryError, Unavailable};
use quorate_service::fanout::Late;

const MESSAGE_BYTES_MAX: usize = 512;

/// An error for a client.
#[derive(Clone, Debug, PartialEq)]
pub struct Fault {
    /// The Kafka error code.
    pub code: Code,
    /// A human-readable message, sent if the response has a field for it.
    pub message: String,
    /// The indexes of the records in the batch that caused the error. Empty if the error concerns
    /// the whole batch.
    pub records: Vec<i32>,
    /// Whether the topic is unknown because its namespace does not exist.
    pub lacks_namespace: bool,
}

impl Fault {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            records: Vec::new(),
            lacks_namespace: false,
        }
    }

    /// Whether nothing was done because this node cannot serve the request now.
    pub(crate) fn is_not_leader(&self) -> bool {
        self.code == Code::NotLeaderOrFollower
    }

    /// Whether a conditional write failed because the stored version had changed.
    pub(crate) fn is_conflict(&self) -> bool {
        self.code == Code::InvalidUpdateVersion
    }

    /// Maps the code to the one that clients expect from a group or transaction coordinator.
    pub(crate) fn for_coordinator(self) -> Self {
        let code = match self.code {
            Code::NotLeaderOrFollower => Code::NotCoordinator,
            Code::RequestTimedOut | Code::KafkaStorageError | Code::NotEnoughReplicas => {
                Code::CoordinatorNotAvailable
            }
            // This code makes clients wait for the namespace instead of exiting.
            Code::UnknownTopicOrPartition if self.lacks_namespace => Code::CoordinatorNotAvailable,
            Code::InvalidUpdateVersion => Code::CoordinatorLoadInProgress,
            other => other,
        };
        Self { code, ..self }
    }

    /// Maps the code to the one that clients expect from an administrative request.
    pub(crate) fn for_controller(self) -> Self {
        let code = match self.code {
            Code::NotLeaderOrFollower => Code::NotController,
            Code::KafkaStorageError => Code::PolicyViolation,
            Code::NotEnoughReplicas | Code::InvalidUpdateVersion => Code::RequestTimedOut,
            other => other,
        };
        Self { code, ..self }
    }

    /// Maps the code to one that clients retry. For read requests, clients retry only a few codes.
    pub(crate) fn for_read(self) -> Self {
        match self.code {
            Code::RequestTimedOut | Code::NotEnoughReplicas => Self {
                code: Code::KafkaStorageError,
                ..self
            },
            _ => self,
        }
    }

    fn from_node_error(error: &impl Describe) -> Self {
        let description = error.describe();
        let code = match description.reason {
            Reason::NotLeader
            | Reason::NoQuorum
            | Reason::ShuttingDown
            | Reason::AccessChanged
            | Reason::WrongShard
            | Reason::UnknownShard => Code::NotLeaderOrFollower,
            // Report an unknown outcome as a timeout: only then do clients retry with the same
            // sequence numbers.
            Reason::Unknown | Reason::InTransit | Reason::ShardsLagging | Reason::Internal => {
                Code::RequestTimedOut
            }
            // Clients retry both Kafka error codes below. Overload or a full queue therefore slows
            // a client down instead of failing its request.
            Reason::Overloaded | Reason::MemberUnfit => Code::NotEnoughReplicas,
            Reason::NoSpace | Reason::QueueFull | Reason::QuotaReached | Reason::LimitReached => {
                Code::KafkaStorageError
            }
            Reason::Unauthenticated | Reason::PermissionDenied => Code::TopicAuthorizationFailed,
            Reason::UnknownQueue | Reason::UnknownNamespace => Code::UnknownTopicOrPartition,
            Reason::UnknownUser => Code::ResourceNotFound,
            Reason::QueueExists => Code::TopicAlreadyExists,
            Reason::OutOfRange => Code::OffsetOutOfRange,
            Reason::TooFewPartitions => Code::InvalidPartitions,
            Reason::PreconditionFailed | Reason::RevisionChanged => Code::InvalidUpdateVersion,
            _ => Code::InvalidRequest,
        };
        // Truncate the error message. It may quote a name, and the response may repeat it for each
        // partition.
        let message =
            &description.message[..description.message.floor_char_boundary(MESSAGE_BYTES_MAX)];
        Self {
            lacks_namespace: description.reason == Reason::UnknownNamespace,
            ..Self::new(code, message)
        }
    }
}

impl From<Code> for Fault {
    fn from(code: Code) -> Self {
        Self::new(code, "")
    }
}

impl From<Denied> for Fault {
    fn from(denied: Denied) -> Self {
        QueryError::Denied(denied).into()
    }
}

macro_rules! from_node_error {
    ($($error:ty),*) => {$(
        impl From<$error> for Fault {
            fn from(error: $error) -> Self {
                Self::from_node_error(&error)
            }
        }
    )*};
}
from_node_error!(AdmitError, CommandError, Late, QueryError, Unavailable);

/// Converts a result to the error fields of a response.
pub(crate) trait ErrorFields {
    fn code(&self) -> i16;
    fn message(&self) -> Option<StrBytes>;
}

impl<T> ErrorFields for Result<T, Fault> {
    fn code(&self) -> i16 {
        self.as_ref().map_or_else(|fault| fault.code.code(), |_| 0)
    }

    fn message(&self) -> Option<StrBytes> {
        self.as_ref()
            .err()
            .filter(|fault| !fault.message.is_empty())
            .map(|fault| fault.message.clone().into())
    }
}

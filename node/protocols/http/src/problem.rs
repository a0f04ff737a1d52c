//! Errors as RFC 9457 problems, with the same reasons as gRPC.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use quorate_service::error::describe::{Describe, Description};
use quorate_service::error::reason::Reason;
use quorate_service::fanout::AskError;
use quorate_terms::merge::{Failure, PartitionError};
use serde::{Deserialize, Serialize};

pub const MEDIA_TYPE: &str = "application/problem+json";

pub type Result<T, E = Problem> = std::result::Result<T, E>;

/// A failed request.
#[derive(Debug, Clone)]
pub struct Problem {
    status: StatusCode,
    reason: Reason,
    body: Box<ProblemBody>,
}

/// An error (RFC 9457).
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(as = Problem))]
pub struct ProblemBody {
    /// `urn:quorate:reason:` followed by the reason.
    #[serde(rename = "type")]
    kind: String,
    /// The reason in words.
    title: String,
    /// The HTTP status.
    status: u16,
    /// What happened. The text may change; programs should use `reason` and `details`.
    detail: String,
    /// A stable code, such as `UNKNOWN_QUEUE`.
    reason: String,
    /// What to do about it.
    action: String,
    /// Whether the same request may succeed later.
    retry: bool,
    /// The facts of the error, such as `field` or `queue`.
    details: BTreeMap<String, String>,
}

impl<D: Describe> From<D> for Problem {
    fn from(error: D) -> Self {
        Self::of(error.describe())
    }
}

impl Problem {
    fn of(mut description: Description) -> Self {
        // Replace the default hints where they mention sessions or flags, since HTTP callers have
        // neither.
        description.action = match description.reason {
            Reason::Unauthenticated => {
                "send `Authorization: Bearer TOKEN`, or a user and password (Basic)"
            }
            Reason::Unknown => {
                "retry; on routes that accept an Idempotency-Key, it makes the request take effect only once"
            }
            Reason::NotLeader => {
                "retry: this node could not reach the leader to forward the request"
            }
            Reason::PartitionRequired => {
                "add ?partition=K, for K from 0 to one less than details.partitions"
            }
            Reason::TooFewPartitions => {
                "ask an administrator to PUT /v1/namespaces/{name}/partitions"
            }
            Reason::InTransit => {
                "do not send it again: it takes effect when the other partition is available"
            }
            _ => description.action,
        };
        let is_key = description
            .details
            .iter()
            .any(|(_, value)| value == "Idempotency-Key");
        let breaks_schema = description.details.iter().any(|(key, _)| *key == "pointer");
        let status = match description.reason {
            Reason::Invalid if is_key || breaks_schema => StatusCode::UNPROCESSABLE_ENTITY,
            reason => status(reason),
        };
        let Description {
            reason,
            message,
            action,
            details,
        } = description;
        let (first, rest) = reason.name().split_at(1);
        let body = ProblemBody {
            kind: format!("urn:quorate:reason:{}", reason.name()),
            title: format!("{first}{}", rest.to_lowercase().replace('_', " ")),
            status: status.as_u16(),
            detail: message,
            reason: reason.name().into(),
            action: action.into(),
            // An `InTransit` request is already committed. HTTP has no session to deduplicate a
            // retry, so do not advise one.
            retry: reason.retry() && reason != Reason::InTransit,
            details: details
                .into_iter()
                .map(|(name, value)| (name.to_owned(), value))
                .collect(),
        };
        Self {
            status,
            reason,
            body: Box::new(body),
        }
    }

    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self::of(Description::new(reason, message))
    }

    pub fn is(&self, reason: Reason) -> bool {
        self.reason == reason
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(Reason::Invalid, message)
    }

    pub fn internal(error: impl std::fmt::Display) -> Self {
        Self::new(Reason::Internal, error.to_string())
    }

    /// A field, parameter or header is invalid.
    pub fn field(field: &str, problem: impl std::fmt::Display) -> Self {
        Self::of(
            Description::new(Reason::Invalid, format!("{field}: {problem}"))
                .with([("field", &field)]),
        )
    }

    pub fn status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    pub fn action(mut self, action: &'static str) -> Self {
        self.body.action = action.into();
        self
    }

    pub fn reason(&self) -> Reason {
        self.reason
    }

    /// Wraps the error response of another node.
    pub fn relayed(status: StatusCode, body: ProblemBody) -> Self {
        let reason = Reason::ALL
            .iter()
            .copied()
            .find(|reason| reason.name() == body.reason);
        Self {
            status,
            reason: reason.unwrap_or(Reason::Internal),
            body: Box::new(body),
        }
    }

    /// The queue's partition count, if the request failed because it named no partition.
    pub fn partitions(&self) -> Option<u32> {
        self.body
            .details
            .get("partitions")
            .filter(|_| self.reason == Reason::PartitionRequired)?
            .parse()
            .ok()
    }

    pub fn into_body(self) -> ProblemBody {
        ProblemBody {
            status: self.status.as_u16(),
            ..*self.body
        }
    }
}

impl AskError for Problem {
    fn reason(&self) -> Reason {
        self.reason
    }

    fn is_temporary(&self) -> bool {
        self.body.retry || self.reason == Reason::WrongShard
    }

    fn in_partition(mut self, partition: u32) -> Self {
        self.body.detail = format!("partition {partition}: {}", self.body.detail);
        self.body
            .details
            .insert("partition".into(), partition.to_string());
        self
    }
}

impl PartitionError for Problem {
    fn failure(&self) -> Failure {
        match self.reason {
            Reason::UnknownQueue => Failure::NoQueue,
            Reason::UnknownMessage => Failure::NoMessage,
            Reason::NotDelayed => Failure::NotDelayed,
            Reason::Unknown => Failure::Unknown,
            _ => Failure::Other,
        }
    }

    fn after_partial_change(self, partitions: usize) -> Self {
        if partitions == 0 && self.reason == Reason::Unknown {
            return self;
        }
        let detail = format!(
            "done in only {partitions} of the partitions; {}",
            self.body.detail
        );
        let mut problem = match self.is_temporary() {
            true => Self::new(Reason::Unknown, "")
                .action("repeat the request, or send it with ?partition="),
            false => self.clone(),
        };
        problem.body.detail = detail;
        problem.body.details = self.body.details;
        problem
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = self.status;
        let reason = self.reason;
        let retry = self.body.retry;
        let mut response =
            (status, [(CONTENT_TYPE, MEDIA_TYPE)], Json(self.into_body())).into_response();
        if retry {
            response
                .headers_mut()
                .insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if reason == Reason::Unauthenticated {
            // Do not offer `Basic`, because browsers would show their own login dialog.
            response
                .headers_mut()
                .insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response.extensions_mut().insert(reason);
        response
    }
}

fn status(reason: Reason) -> StatusCode {
    match reason {
        // generated: http-statuses
        Reason::NotLeader => StatusCode::SERVICE_UNAVAILABLE,
        Reason::NoQuorum => StatusCode::SERVICE_UNAVAILABLE,
        Reason::Unknown => StatusCode::GATEWAY_TIMEOUT,
        Reason::UnknownNamespace => StatusCode::NOT_FOUND,
        Reason::NamespaceExists => StatusCode::CONFLICT,
        Reason::NamespaceInUse => StatusCode::CONFLICT,
        Reason::QuotaReached => StatusCode::CONFLICT,
        Reason::UnknownQueue => StatusCode::NOT_FOUND,
        Reason::UnknownSubscription => StatusCode::NOT_FOUND,
        Reason::QueueExists => StatusCode::CONFLICT,
        Reason::SubscriptionExists => StatusCode::CONFLICT,
        Reason::RevisionChanged => StatusCode::PRECONDITION_FAILED,
        Reason::LastSubscription => StatusCode::CONFLICT,
        Reason::OutOfRange => StatusCode::BAD_REQUEST,
        Reason::QueueFull => StatusCode::CONFLICT,
        Reason::Unroutable => StatusCode::NOT_FOUND,
        Reason::PreconditionFailed => StatusCode::PRECONDITION_FAILED,
        Reason::UnknownMessage => StatusCode::NOT_FOUND,
        Reason::NotDelayed => StatusCode::CONFLICT,
        Reason::Invalid => StatusCode::BAD_REQUEST,
        Reason::LimitReached => StatusCode::CONFLICT,
        Reason::UnknownProducer => StatusCode::NOT_FOUND,
        Reason::ProducerFenced => StatusCode::CONFLICT,
        Reason::SequenceGap => StatusCode::CONFLICT,
        Reason::ReceiptForgotten => StatusCode::CONFLICT,
        Reason::UnknownConsumer => StatusCode::NOT_FOUND,
        Reason::ConsumerFenced => StatusCode::CONFLICT,
        Reason::StaleLease => StatusCode::CONFLICT,
        Reason::NeverLeased => StatusCode::CONFLICT,
        Reason::NoSpace => StatusCode::INSUFFICIENT_STORAGE,
        Reason::Unauthenticated => StatusCode::UNAUTHORIZED,
        Reason::PermissionDenied => StatusCode::FORBIDDEN,
        Reason::AccessChanged => StatusCode::SERVICE_UNAVAILABLE,
        Reason::UnknownUser => StatusCode::NOT_FOUND,
        Reason::UserExists => StatusCode::CONFLICT,
        Reason::LastAdmin => StatusCode::CONFLICT,
        Reason::Overloaded => StatusCode::TOO_MANY_REQUESTS,
        Reason::UnknownMember => StatusCode::NOT_FOUND,
        Reason::QuorumAtRisk => StatusCode::CONFLICT,
        Reason::VersionNotRead => StatusCode::CONFLICT,
        Reason::MemberUnfit => StatusCode::CONFLICT,
        Reason::WrongShard => StatusCode::CONFLICT,
        Reason::ClientTooOld => StatusCode::CONFLICT,
        Reason::UnknownShard => StatusCode::NOT_FOUND,
        Reason::ShardsLagging => StatusCode::GATEWAY_TIMEOUT,
        Reason::ShuttingDown => StatusCode::SERVICE_UNAVAILABLE,
        Reason::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        Reason::InUse => StatusCode::CONFLICT,
        Reason::UnknownExchange => StatusCode::NOT_FOUND,
        Reason::PartitionRequired => StatusCode::BAD_REQUEST,
        Reason::CrossPartition => StatusCode::BAD_REQUEST,
        Reason::TooFewPartitions => StatusCode::CONFLICT,
        Reason::InTransit => StatusCode::ACCEPTED,
        Reason::UnknownKey => StatusCode::NOT_FOUND,
        Reason::UnknownRun => StatusCode::NOT_FOUND,
        Reason::RunFinished => StatusCode::CONFLICT,
        Reason::JournalFull => StatusCode::CONFLICT,
        Reason::UnknownSchema => StatusCode::NOT_FOUND,
        Reason::IncompatibleSchema => StatusCode::CONFLICT,
        // end generated
    }
}

//! Errors as RFC 9457 problems, with the same reasons as gRPC.

use std::collections::BTreeMap;

use axum::Json;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use quorate_node::service::describe::{Describe, Description};
use quorate_node::service::reason::Reason;
use serde::Serialize;

pub const MEDIA_TYPE: &str = "application/problem+json";

pub type Result<T, E = Problem> = std::result::Result<T, E>;

/// A failed request.
#[derive(Debug)]
pub struct Problem {
    status: StatusCode,
    description: Description,
}

/// An error (RFC 9457).
#[derive(Serialize)]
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
    reason: &'static str,
    /// What to do about it.
    action: &'static str,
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
        // The shared hints name sessions and flags that HTTP callers do not have.
        description.action = match description.reason {
            Reason::Unauthenticated => "send `Authorization: Bearer TOKEN`, or a user and password (Basic)",
            Reason::Unknown => "retry; with an Idempotency-Key the request takes effect only once",
            Reason::NotLeader => "retry: this node could not reach the leader to forward the request",
            _ => description.action,
        };
        let is_key = description.details.iter().any(|(_, value)| value == "Idempotency-Key");
        let status = match description.reason {
            Reason::Invalid if is_key => StatusCode::UNPROCESSABLE_ENTITY,
            reason => status(reason),
        };
        Self { status, description }
    }

    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self::of(Description::new(reason, message))
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(Reason::Invalid, message)
    }

    /// A field, parameter or header is invalid.
    pub fn field(field: &str, problem: impl std::fmt::Display) -> Self {
        Self::of(Description::new(Reason::Invalid, format!("{field}: {problem}")).with([("field", &field)]))
    }

    pub fn status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    pub fn action(self, action: &'static str) -> Self {
        Self { description: self.description.action(action), ..self }
    }

    pub fn reason(&self) -> Reason {
        self.description.reason
    }

    pub fn into_body(self) -> ProblemBody {
        let Description { reason, message, action, details } = self.description;
        let (first, rest) = reason.name().split_at(1);
        ProblemBody {
            kind: format!("urn:quorate:reason:{}", reason.name()),
            title: format!("{first}{}", rest.to_lowercase().replace('_', " ")),
            status: self.status.as_u16(),
            detail: message,
            reason: reason.name(),
            action,
            retry: reason.retry(),
            details: details.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let (status, reason) = (self.status, self.description.reason);
        let mut response = (status, [(CONTENT_TYPE, MEDIA_TYPE)], Json(self.into_body())).into_response();
        if reason.retry() {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if reason == Reason::Unauthenticated {
            // Not Basic, for which browsers would show a dialog of their own.
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response.extensions_mut().insert(reason);
        response
    }
}

fn status(reason: Reason) -> StatusCode {
    match reason {
        Reason::Invalid | Reason::OutOfRange => StatusCode::BAD_REQUEST,
        Reason::Unauthenticated => StatusCode::UNAUTHORIZED,
        Reason::PermissionDenied => StatusCode::FORBIDDEN,
        Reason::UnknownNamespace
        | Reason::UnknownQueue
        | Reason::UnknownSubscription
        | Reason::UnknownExchange
        | Reason::UnknownMessage
        | Reason::UnknownKey
        | Reason::UnknownProducer
        | Reason::UnknownConsumer
        | Reason::UnknownMember
        | Reason::UnknownUser
        | Reason::UnknownShard
        | Reason::Unroutable => StatusCode::NOT_FOUND,
        Reason::QueueExists
        | Reason::SubscriptionExists
        | Reason::UserExists
        | Reason::NamespaceExists
        | Reason::NamespaceInUse
        | Reason::InUse
        | Reason::LastSubscription
        | Reason::LastAdmin
        | Reason::NotDelayed
        | Reason::QueueFull
        | Reason::LimitReached
        | Reason::QuotaReached
        | Reason::ProducerFenced
        | Reason::ConsumerFenced
        | Reason::SequenceGap
        | Reason::ReceiptForgotten
        | Reason::StaleLease
        | Reason::NeverLeased
        | Reason::QuorumAtRisk
        | Reason::VersionNotRead
        | Reason::WrongShard
        | Reason::ClientTooOld
        | Reason::MemberUnfit => StatusCode::CONFLICT,
        Reason::RevisionChanged | Reason::PreconditionFailed => StatusCode::PRECONDITION_FAILED,
        Reason::Overloaded => StatusCode::TOO_MANY_REQUESTS,
        Reason::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        // Nothing happened, so any request may be sent again.
        Reason::NotLeader | Reason::NoQuorum | Reason::ShuttingDown | Reason::AccessChanged => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        Reason::Unknown | Reason::ShardsLagging => StatusCode::GATEWAY_TIMEOUT,
        Reason::NoSpace => StatusCode::INSUFFICIENT_STORAGE,
    }
}

//! Errors with Confluent's codes.

use axum::Json;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use quorate_net::http::port::SHORT_BYTES_MAX;
use quorate_service::error::describe::Describe as _;
use quorate_service::schemas::SchemaError;
use serde_json::{Value, json};

use crate::problem::{self, Problem};

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

pub(super) type Result<T> = std::result::Result<T, Error>;

pub(super) enum Error {
    /// A code, which starts with the HTTP status, and a message.
    Coded(u32, String),
    /// An error that any route can have. [`to_confluent_response`] converts it.
    General(Problem),
}

impl Error {
    pub(super) fn new(code: u32, message: impl Into<String>) -> Self {
        Self::Coded(code, message.into())
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self::General(problem)
    }
}

impl From<SchemaError> for Error {
    fn from(error: SchemaError) -> Self {
        let code = match error {
            SchemaError::UnknownSubject(_) => 40401,
            SchemaError::UnknownVersion(..) => 40402,
            SchemaError::UnknownId(_) | SchemaError::UnknownSchema(_) => 40403,
            SchemaError::SoftDeleted(_) => 40404,
            SchemaError::NotSoftDeleted(_) => 40405,
            SchemaError::Incompatible(..) => 409,
            SchemaError::Invalid(_) => 42201,
            SchemaError::NotAllowed(_) => 42205,
            SchemaError::Referenced(..) => 42206,
            SchemaError::Command(_) => return Self::General(error.into()),
        };
        Self::new(code, error.describe().message)
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        match self {
            Self::Coded(code, message) => {
                let status = if code < 1000 { code } else { code / 100 };
                let status = StatusCode::from_u16(status as u16).unwrap_or(StatusCode::BAD_REQUEST);
                let body = json!({ "error_code": code, "message": message });
                (status, Json(body)).into_response()
            }
            Self::General(problem) => problem.into_response(),
        }
    }
}

/// Gives a response Confluent's content type, and converts a problem to its error body.
pub async fn to_confluent_response(response: Response) -> Response {
    let (mut head, body) = response.into_parts();
    let media_type = HeaderValue::from_static(MEDIA_TYPE);
    let before = head.headers.insert(CONTENT_TYPE, media_type);
    if before.is_none_or(|it| it != problem::MEDIA_TYPE) {
        return Response::from_parts(head, body);
    }
    let bytes = axum::body::to_bytes(body, SHORT_BYTES_MAX).await;
    let problem: Value = serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default();
    // Avoid 404 and 409 for general errors. Clients read 404 as a missing subject, and 409 as an
    // incompatible schema.
    if [StatusCode::NOT_FOUND, StatusCode::CONFLICT].contains(&head.status) {
        head.status = StatusCode::UNPROCESSABLE_ENTITY;
    }
    let body = json!({
        "error_code": head.status.as_u16(),
        "message": problem["detail"],
        "reason": problem["reason"],
    });
    head.headers.remove(CONTENT_LENGTH);
    Response::from_parts(head, body.to_string().into())
}

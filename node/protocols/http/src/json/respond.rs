//! Large responses count against the node's send budget until the client has read them.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use quorate_net::http::port::SHORT_BYTES_MAX;
use quorate_service::budgets::send_budget::Permit;
use quorate_service::{Context, Service};
use serde::Serialize;

use crate::problem::{Problem, Result};

pub fn large_json(
    service: &Service,
    context: &Context,
    value: &impl Serialize,
) -> Result<Response> {
    large_response(service, context, "application/json", to_json(value)?)
}

pub fn to_json(value: &impl Serialize) -> Result<Bytes> {
    Ok(serde_json::to_vec(value).map_err(Problem::internal)?.into())
}

pub fn large_response(
    service: &Service,
    context: &Context,
    content_type: &'static str,
    bytes: Bytes,
) -> Result<Response> {
    let permit = reserve(service, context, bytes.len())?;
    Ok(with_permit(content_type, bytes, permit))
}

/// Reserves send budget for a response of this size. Short responses need none.
pub fn reserve(service: &Service, context: &Context, bytes: usize) -> Result<Option<Permit>> {
    let acquire = || service.send_budget().try_acquire(context.owner(), bytes);
    Ok((bytes > SHORT_BYTES_MAX).then(acquire).transpose()?)
}

/// A response buffer, with its permit from the send budget. The permit is released only when the
/// whole buffer is freed, since even one unsent chunk keeps the buffer in memory.
struct Reserved {
    bytes: Bytes,
    _permit: Option<Permit>,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Builds a response whose send budget is already reserved.
pub fn with_permit(content_type: &'static str, bytes: Bytes, permit: Option<Permit>) -> Response {
    let head = [
        (CONTENT_TYPE, content_type.to_owned()),
        (CONTENT_LENGTH, bytes.len().to_string()),
    ];
    if bytes.len() <= SHORT_BYTES_MAX {
        return (head, bytes).into_response();
    }
    // Stream the body in chunks. The server then takes each chunk only as fast as the client reads.
    let bytes = Bytes::from_owner(Reserved {
        bytes,
        _permit: permit,
    });
    let pieces = (0..bytes.len()).step_by(SHORT_BYTES_MAX).map(move |from| {
        Ok::<_, Infallible>(bytes.slice(from..bytes.len().min(from + SHORT_BYTES_MAX)))
    });
    (head, Body::from_stream(futures::stream::iter(pieces))).into_response()
}

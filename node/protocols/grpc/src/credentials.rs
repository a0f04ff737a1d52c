//! Extracts the caller's credentials from gRPC metadata or the TLS client certificate.

use http::header::AUTHORIZATION;
use quorate_net::credentials::of_call;
use quorate_net::listen::Connection;
use quorate_proto::{EXPIRES_HEADER, SHARD_HEADER, parse_clock};
use quorate_service::access::credentials::Credentials;
use quorate_service::budgets::connections::ConnectionId;
use tonic::Request;

/// The caller's credentials and the target shard, from a call's metadata.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) credentials: Credentials,
    pub(super) shard: Option<u32>,
    /// The term and time in the `quorate-expires` header. An invalid value has expired.
    pub(super) expires: Option<(u64, u64)>,
}

/// Parses a `quorate-shard` header. An invalid value maps to an id that no shard has.
pub(super) fn shard_in(header: &[u8]) -> u32 {
    str::from_utf8(header)
        .ok()
        .and_then(|id| id.trim().parse().ok())
        .unwrap_or(u32::MAX)
}

/// A call's credentials. Falls back to the connection's client certificate.
pub(super) fn credentials<T>(request: &Request<T>) -> Caller {
    let shard = request
        .metadata()
        .get(SHARD_HEADER)
        .map(|value| shard_in(value.as_encoded_bytes()));
    let header = request.metadata().get(AUTHORIZATION.as_str());
    let connection = request.extensions().get::<Connection>();
    let user = connection.and_then(|connection| connection.user.as_deref());
    let credentials = of_call(header.map(|value| value.as_encoded_bytes()), user);
    let expires = request.metadata().get(EXPIRES_HEADER);
    let expires = expires.map(|value| parse_clock(value.as_encoded_bytes()).unwrap_or_default());
    Caller {
        credentials,
        shard,
        expires,
    }
}

/// The connection that a call arrived on.
pub(super) fn connection<T>(request: &Request<T>) -> Option<ConnectionId> {
    request
        .extensions()
        .get::<Connection>()
        .map(|connection| connection.slot.id())
}

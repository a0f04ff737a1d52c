//! Extracts the caller's credentials from gRPC metadata or the TLS client certificate.

use http::header::AUTHORIZATION;
use quorate_net::credentials::read;
use quorate_net::listen::Connection;
use quorate_proto::SHARD_HEADER;
use quorate_service::access::credentials::Credentials;
use quorate_service::budgets::connections::ConnectionId;
use tonic::Request;

/// The caller's credentials and the target shard, from a call's metadata.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) credentials: Credentials,
    pub(super) shard: Option<u32>,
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
    let credentials = match request.metadata().get(AUTHORIZATION.as_str()) {
        None => {
            let connection = request.extensions().get::<Connection>();
            let user = connection.and_then(|connection| connection.user.as_deref());
            user.map_or(Credentials::None, |user| {
                Credentials::Certificate(user.to_owned())
            })
        }
        Some(value) => value
            .to_str()
            .ok()
            .and_then(read)
            .unwrap_or(Credentials::Unreadable),
    };
    Caller { credentials, shard }
}

/// The connection that a call arrived on.
pub(super) fn connection<T>(request: &Request<T>) -> Option<ConnectionId> {
    request
        .extensions()
        .get::<Connection>()
        .map(|connection| connection.slot.id())
}

//! Extracts the caller's credentials from gRPC metadata or the TLS client certificate.

use http::header::AUTHORIZATION;
use quorate_proto::SHARD_HEADER;
use tonic::Request;

use crate::edge::credentials::read;
use crate::edge::listen::Connection;
use crate::service::access::credentials::Credentials;
use crate::service::connections::ConnectionId;

/// What a call's metadata says: who calls, and which shard the call is for.
#[derive(Clone)]
pub(super) struct Who {
    pub(super) credentials: Credentials,
    pub(super) shard: Option<u32>,
}

/// The id in a `quorate-shard` header. One that is no number names no existing shard.
pub(super) fn shard_in(header: &[u8]) -> u32 {
    str::from_utf8(header)
        .ok()
        .and_then(|id| id.trim().parse().ok())
        .unwrap_or(u32::MAX)
}

/// The credentials of a call; those of its connection if it has none.
pub(super) fn credentials<T>(request: &Request<T>) -> Who {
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
    Who { credentials, shard }
}

/// Which connection a call came on.
pub(super) fn connection<T>(request: &Request<T>) -> Option<ConnectionId> {
    request
        .extensions()
        .get::<Connection>()
        .map(|connection| connection.slot.id())
}

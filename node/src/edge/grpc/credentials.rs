//! Extracts the caller's credentials from gRPC metadata or the TLS client certificate.

use http::header::AUTHORIZATION;
use tonic::Request;

use crate::edge::credentials::read;
use crate::edge::listen::Connection;
use crate::service::access::credentials::Credentials;
use crate::service::connections::ConnectionId;

/// The credentials of a call; those of its connection if it has none.
pub(super) fn credentials<T>(request: &Request<T>) -> Credentials {
    match request.metadata().get(AUTHORIZATION.as_str()) {
        None => {
            let connection = request.extensions().get::<Connection>();
            let user = connection.and_then(|connection| connection.user.as_deref());
            user.map_or(Credentials::None, |user| Credentials::Certificate(user.to_owned()))
        }
        Some(value) => value.to_str().ok().and_then(read).unwrap_or(Credentials::Unreadable),
    }
}

/// Which connection a call came on.
pub(super) fn connection<T>(request: &Request<T>) -> Option<ConnectionId> {
    request.extensions().get::<Connection>().map(|connection| connection.slot.id())
}

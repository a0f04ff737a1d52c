//! Keeps a connection counted against its quotas. Closes the connection if its user loses access,
//! or if it starves other connections of memory.

use std::time::Duration;

use quorate_client::{Error, Occupation, Reason};
use tokio::time::sleep;

use super::{GatewayState, exclusive};
use crate::declare::Vhost;
use crate::exception::{CONNECTION_FORCED, Exception, NOT_ALLOWED, RESOURCE_ERROR, Result};
use crate::shared::ConnectionState;

/// Delay before retrying a quota check, since the cluster may not yet have noticed that the
/// client's previous connection ended.
const QUOTA_RETRY: Duration = Duration::from_millis(100);
const OCCUPY_TIMEOUT: Duration = Duration::from_secs(3);
const OCCUPY_RETRY: Duration = Duration::from_secs(5);

/// How a connection appears in the list of its namespace's connections.
pub(crate) struct Listing {
    pub(crate) protocol: &'static str,
    pub(crate) name: String,
}

async fn count_connection(
    vhost: &Vhost,
    listing: &Listing,
) -> std::result::Result<Occupation, Error> {
    vhost
        .client
        .with_timeout(OCCUPY_TIMEOUT)
        .namespaces()
        .occupy_as(&vhost.client.namespace(), listing.protocol, &listing.name)
        .await
}

/// Counts a new connection against its quotas. Returns `None` if the leader is unavailable, or runs
/// a release that cannot count connections.
pub(super) async fn admit(vhost: &Vhost, listing: &Listing) -> Result<Option<Occupation>> {
    let mut occupied = count_connection(vhost, listing).await;
    if occupied
        .as_ref()
        .is_err_and(|error| error.reason() == Some(&Reason::QuotaReached))
    {
        sleep(QUOTA_RETRY).await;
        occupied = count_connection(vhost, listing).await;
    }
    match occupied {
        Err(error) if error.reason() == Some(&Reason::QuotaReached) || error.is_out_of_time() => {
            Err(NOT_ALLOWED.with(format!("access to vhost '{}' refused: {error}", vhost.name)))
        }
        other => Ok(other.ok()),
    }
}

/// Renews a connection's exclusive queues until the connection must end, and returns the reason.
/// `None` means that a channel has already ended the connection.
pub(super) async fn wait_until_ended(
    host: &GatewayState,
    shared: &ConnectionState,
    (listing, occupation): (Listing, Option<Occupation>),
) -> Option<Exception> {
    tokio::select! {
        biased;
        () = shared.closing.cancelled() => None,
        () = host.stopping.cancelled() => Some(CONNECTION_FORCED.with("the node is shutting down")),
        why = exclusive::renew(shared) => Some(why),
        why = Box::pin(wait_until_revoked(&shared.vhost, &listing, occupation)) => Some(why),
        () = shared.memory.wait_until_stalled(&shared.outbox) => {
            Some(RESOURCE_ERROR.with("the client does not read, and others wait for memory"))
        }
    }
}

/// Returns once the credentials no longer grant access. Meanwhile, registers the connection with
/// the cluster again whenever its quota slot is lost. Reaching a quota never closes an open
/// connection.
async fn wait_until_revoked(
    vhost: &Vhost,
    listing: &Listing,
    mut occupation: Option<Occupation>,
) -> Exception {
    loop {
        match occupation {
            Some(occupation) => {
                futures::future::join(occupation.lost(), sleep(QUOTA_RETRY))
                    .await
                    .1
            }
            None => sleep(OCCUPY_RETRY).await,
        }
        occupation = match count_connection(vhost, listing).await {
            Err(error)
                if matches!(
                    error.reason(),
                    Some(Reason::Unauthenticated | Reason::PermissionDenied)
                ) =>
            {
                return CONNECTION_FORCED.with(error.to_string());
            }
            other => other.ok(),
        };
    }
}

//! Keeps a connection counted against its quotas, and closes it if its user loses access or it
//! starves other connections of memory.

use std::time::Duration;

use quorate_client::{Error, Occupation, Reason};
use tokio::time::{Instant, sleep, sleep_until};

use super::{GatewayState, exclusive};
use crate::declare::Vhost;
use crate::exception::{CONNECTION_FORCED, Exception, NOT_ALLOWED, RESOURCE_ERROR, Result};
use crate::limits::{STALL_TIMEOUT, UPLOAD_TIMEOUT};
use crate::shared::ConnectionState;

/// Delay before retrying a quota check, since the cluster may not yet have noticed that the
/// client's previous connection ended.
const QUOTA_RETRY: Duration = Duration::from_millis(100);
const OCCUPY_TIMEOUT: Duration = Duration::from_secs(3);
const OCCUPY_RETRY: Duration = Duration::from_secs(5);

async fn count_connection(vhost: &Vhost) -> std::result::Result<Occupation, Error> {
    vhost
        .client
        .with_timeout(OCCUPY_TIMEOUT)
        .namespaces()
        .occupy(&vhost.client.namespace())
        .await
}

/// Counts a new connection against its quotas. `None` if the leader is unavailable or too old to do
/// that.
pub(super) async fn admit(vhost: &Vhost) -> Result<Option<Occupation>> {
    let mut occupied = count_connection(vhost).await;
    if occupied
        .as_ref()
        .is_err_and(|error| error.reason() == Some(&Reason::QuotaReached))
    {
        sleep(QUOTA_RETRY).await;
        occupied = count_connection(vhost).await;
    }
    match occupied {
        Err(error) if error.reason() == Some(&Reason::QuotaReached) || error.is_out_of_time() => {
            Err(NOT_ALLOWED.with(format!("access to vhost '{}' refused: {error}", vhost.name)))
        }
        other => Ok(other.ok()),
    }
}

/// Renews a connection's exclusive queues, and returns once the connection must end. `None` means
/// that a channel has ended it.
pub(super) async fn wait_until_ended(
    host: &GatewayState,
    shared: &ConnectionState,
    occupation: Option<Occupation>,
) -> Option<Exception> {
    tokio::select! {
        biased;
        () = shared.closing.cancelled() => None,
        () = host.stopping.cancelled() => Some(CONNECTION_FORCED.with("the node is shutting down")),
        () = exclusive::renew(shared) => None,
        why = Box::pin(wait_until_revoked(&shared.vhost, occupation)) => Some(why),
        why = wait_until_stalled(shared) => Some(why),
    }
}

/// Returns when a partly sent message is late, and other publishers wait for memory.
pub(super) async fn wait_until_overdue(shared: &ConnectionState, due: Instant) -> Exception {
    sleep_until(due).await;
    while !shared.memory.are_publishers_waiting() {
        sleep(UPLOAD_TIMEOUT).await;
    }
    RESOURCE_ERROR.with("a message is incomplete, and other publishers wait for memory")
}

/// Returns once the credentials no longer grant access. Quotas never close an open connection.
async fn wait_until_revoked(vhost: &Vhost, mut occupation: Option<Occupation>) -> Exception {
    loop {
        match occupation {
            Some(occupation) => {
                futures::future::join(occupation.lost(), sleep(QUOTA_RETRY))
                    .await
                    .1
            }
            None => sleep(OCCUPY_RETRY).await,
        }
        occupation = match count_connection(vhost).await {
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

/// Returns when the client has read nothing for a while, and other consumers wait for memory.
async fn wait_until_stalled(shared: &ConnectionState) -> Exception {
    let progress = || (shared.outbox.written_bytes(), shared.outbox.backlog() > 0);
    loop {
        let before = progress();
        sleep(STALL_TIMEOUT).await;
        if before.1 && progress() == before && shared.memory.are_consumers_waiting() {
            return RESOURCE_ERROR.with("the client does not read, and others wait for memory");
        }
    }
}

//! Notices that a connection's credentials were revoked, even while it is idle (guarantee P13).

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError as Code;
use tokio::sync::watch;

use crate::caller::Caller;
use crate::cluster;
use crate::state::GatewayState;
use crate::state::connection::Login;

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Returns when the latest login is revoked.
pub(super) async fn wait_until_revoked(
    gateway: Arc<GatewayState>,
    mut logins: watch::Receiver<Option<Arc<Login>>>,
) {
    loop {
        let login = logins.borrow_and_update().clone();
        let caller = login.map(|login| Caller::new(Arc::clone(&gateway), login, Arc::default()));
        tokio::select! {
            biased;
            changed = logins.changed() => if changed.is_err() { return },
            Some(()) = wait_until_login_invalid(caller) => return,
        }
    }
}

async fn wait_until_login_invalid(caller: Option<Caller>) -> Option<()> {
    let caller = caller?;
    loop {
        let checked = match Box::pin(caller.admit_anywhere()).await {
            Ok(context) => {
                caller.service().await_access_change(&context).await;
                continue;
            }
            // Only the leader of shard 0 can confirm that credentials are invalid, so ask it.
            Err(fault) if fault.is_not_leader() => Box::pin(cluster::check_login(&caller)).await,
            Err(fault) => Err(fault),
        };
        if checked.is_err_and(|fault| fault.code == Code::TopicAuthorizationFailed) {
            return Some(());
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

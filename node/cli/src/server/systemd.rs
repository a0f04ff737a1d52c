//! Sends readiness, watchdog and stop notifications to systemd, if `NOTIFY_SOCKET` is set.

use sd_notify::NotifyState;
use tokio_util::task::AbortOnDropHandle;

/// Tells systemd that the node is a member and is serving. Readiness needs no quorum, so that nodes
/// can be restarted one after the other.
pub(super) fn notify_ready() {
    notify(NotifyState::Ready);
}

pub(super) fn notify_stopping() {
    notify(NotifyState::Stopping);
}

/// Sends watchdog pings, if systemd expects them. Like `/livez`, they show that the runtime is
/// responsive.
pub(super) fn spawn_watchdog() -> Option<AbortOnDropHandle<()>> {
    let interval = sd_notify::watchdog_enabled()? / 3;
    Some(AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            notify(NotifyState::Watchdog);
            tokio::time::sleep(interval).await;
        }
    })))
}

fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "failed to notify systemd");
    }
}

//! Sends readiness, watchdog and stop notifications to systemd, if `NOTIFY_SOCKET` is set.

use sd_notify::NotifyState;
use tokio_util::task::AbortOnDropHandle;

/// The node is a member and serves. That needs no quorum, so nodes can be restarted one after the other.
pub(super) fn ready() {
    tell(NotifyState::Ready);
}

pub(super) fn stopping() {
    tell(NotifyState::Stopping);
}

/// Says that the runtime turns, as `/livez` does, if systemd watches for that.
pub(super) fn watchdog() -> Option<AbortOnDropHandle<()>> {
    let interval = sd_notify::watchdog_enabled()? / 3;
    Some(AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            tell(NotifyState::Watchdog);
            tokio::time::sleep(interval).await;
        }
    })))
}

fn tell(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "failed to notify systemd");
    }
}

//! Ends the sessions of a producer or consumer, without waiting for a partition that is down.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::sync::watch;

use crate::error::Error;

/// How long to wait for an idle session to end. Longer than an election takes.
const GRACE: Duration = Duration::from_secs(3);

/// A session that has been told to end.
pub(crate) struct Closing<'a> {
    pub(crate) ended: BoxFuture<'a, Result<(), Error>>,
    /// Resolves once the session has no unconfirmed or unsettled messages.
    pub(crate) idle: BoxFuture<'a, ()>,
}

/// Waits for all sessions to end. Once any session has ended, an idle session that takes too long
/// is left to expire on the server.
pub(crate) async fn close_all(sessions: Vec<Closing<'_>>) -> Result<(), Error> {
    let any_ended = &watch::Sender::new(false);
    let mut all = Vec::new();
    for Closing { ended, idle } in sessions {
        let expendable = async move {
            idle.await;
            tokio::time::sleep(GRACE).await;
            // Cannot fail: the sender outlives this future.
            let _ = any_ended.subscribe().wait_for(|ended| *ended).await;
        };
        all.push(async move {
            tokio::select! {
                biased;
                result = ended => result.inspect(|()| any_ended.send_modify(|ended| *ended = true)),
                () = expendable => Ok(()),
            }
        });
    }
    join_all(all).await.into_iter().collect()
}

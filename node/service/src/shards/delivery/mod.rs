//! Leader-side tasks that act on the effects of applied log entries.
//!
//! The state machine assigns messages to consumers. This module notifies the consumers' streams,
//! advances replicated time (`ticker`) and expires disconnected sessions (`sessions`). None of its
//! state needs to be durable: a consumer that resumes its session gets its leases back from the
//! replicated state.

mod hub;
pub mod one_shot;
mod sessions;
mod ticker;
mod watches;

use std::sync::Arc;

use quorate_raft::{Applied, Replica};
use quorate_simpoint::buggify;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::shards::intercept::Interceptor;
use crate::shards::proposal::{LeaderTime, Proposer};

pub use hub::{Hub, Notification};
pub use watches::Watch;

/// How long a simulation may delay the dispatch of effects.
const SIMULATED_DELAY: std::time::Duration = std::time::Duration::from_millis(20);

/// The dependencies of a shard's delivery tasks.
pub struct Parts {
    /// The shard's replica.
    pub replica: Replica,
    /// Proposes ticks and the ends of sessions.
    pub proposer: Proposer,
    /// The replicated time that deadlines are compared with.
    pub time: Arc<LeaderTime>,
    /// The consumer sessions and their streams.
    pub hub: Arc<Hub>,
    /// The effects of applied entries.
    pub applied: mpsc::UnboundedReceiver<Applied>,
    /// Observes the effects of applied entries. Set only in a test cluster.
    pub interceptor: Option<Arc<dyn Interceptor>>,
    /// Stops the tasks.
    pub stop: CancellationToken,
}

/// Starts the delivery tasks, which run until `stop` is cancelled.
pub fn start(parts: Parts) -> Vec<JoinHandle<()>> {
    let Parts {
        replica,
        proposer,
        time,
        hub,
        applied,
        interceptor,
        stop,
    } = parts;
    let (due, next_deadline) = watch::channel(None);
    let until_stopped = |task: futures::future::BoxFuture<'static, ()>| {
        let stop = stop.clone();
        quorate_chain::spawn(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = task => {}
            }
        })
    };
    vec![
        until_stopped(Box::pin(dispatch(
            hub.clone(),
            applied,
            replica.clone(),
            due,
            interceptor,
        ))),
        until_stopped(Box::pin(ticker::run(
            replica.clone(),
            proposer.clone(),
            time.clone(),
            next_deadline,
        ))),
        until_stopped(Box::pin(async move { time.follow().await })),
        until_stopped(Box::pin(sessions::run(replica, proposer, hub))),
    ]
}

/// Routes effects to this node's streams while it leads, and deadlines to the ticker.
async fn dispatch(
    hub: Arc<Hub>,
    mut applied: mpsc::UnboundedReceiver<Applied>,
    replica: Replica,
    due: watch::Sender<Option<u64>>,
    interceptor: Option<Arc<dyn Interceptor>>,
) {
    let stored = quorate_machine::read::next_deadline(&replica.state().read());
    due.send_replace(stored.unwrap_or_default());
    let leadership = replica.leadership();
    while let Some(entry) = applied.recv().await {
        // Wake the ticker only if the deadline has moved earlier. Nearly every settle moves it
        // later, and the ticker sees the later deadline when it wakes for the old one.
        due.send_if_modified(|due| {
            let former = std::mem::replace(due, entry.next_deadline_ms);
            due.unwrap_or(u64::MAX) < former.unwrap_or(u64::MAX)
        });
        if buggify("node/delivery/late") {
            tokio::time::sleep(SIMULATED_DELAY).await;
        }
        let leading = leadership.borrow().mine;
        if let Some(interceptor) = interceptor.as_ref().filter(|_| leading) {
            interceptor.effects(replica.state(), &entry.effects);
        }
        entry
            .queues
            .into_iter()
            .for_each(|queue| hub.queue_watches.notify(queue));
        for effect in entry.effects {
            hub.route_effect(effect, leading);
        }
    }
}

#[cfg(test)]
mod tests;

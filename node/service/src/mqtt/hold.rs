//! The stream that keeps a connection's MQTT session alive, and notifies the connection when there
//! are messages. An idle connection therefore needs no consumer.

use std::sync::Arc;
use std::time::Duration;

use quorate_machine::read::{self, ReadError};
use quorate_terms::mqtt::client_queue;
use tokio::time::sleep;

use super::ending::GRACE_MS;
use crate::budgets::connections::Share;
use crate::error::Unavailable;
use crate::gateway_connections::Listed;
use crate::served::mqtt_sessions::{Holder, SessionId};
use crate::shards::Shard;
use crate::{Context, Service};

/// How often a connection is told that its queue still has messages, and how often a queue that
/// cannot be watched is polled.
const INTERVAL: Duration = Duration::from_secs(1);

/// What a connection must know about its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoldEvent {
    /// Another connection wants the session.
    Evicted,
    /// The session's queue has messages, or was deleted.
    NeedsConsumer,
}

/// A connection's claim on its MQTT session. The connection counts as alive until this is dropped.
pub struct Hold {
    service: Service,
    context: Context,
    id: SessionId,
    holder: Arc<Holder>,
    last_event: Option<HoldEvent>,
    /// The id of the session's queue, if it was seen to exist.
    queue: Option<u64>,
    _counted: (Vec<Share>, Option<Listed>),
}

impl Hold {
    pub(super) fn new(
        service: &Service,
        context: &Context,
        id: SessionId,
        holder: Arc<Holder>,
        counted: (Vec<Share>, Option<Listed>),
    ) -> Self {
        Self {
            service: service.clone(),
            context: context.clone(),
            id,
            holder,
            last_event: None,
            queue: None,
            _counted: counted,
        }
    }

    /// Waits for the next event. No further event follows `Evicted`.
    ///
    /// # Errors
    /// The hold must be resumed, possibly on another node.
    pub async fn next(&mut self) -> Result<HoldEvent, Unavailable> {
        let shard = self.service.shard(&self.context)?;
        let is_holder = self.last_event != Some(HoldEvent::Evicted);
        let needs_consumer = async {
            if self.last_event.is_some() {
                sleep(INTERVAL).await;
            }
            await_messages(shard, &self.id, &self.holder, &mut self.queue).await;
        };
        let event = tokio::select! {
            biased;
            () = self.holder.evicted.cancelled(), if is_holder => HoldEvent::Evicted,
            why = shard.lost_namespace(self.context.namespace()) => return Err(why),
            why = self.service.access_changed(&self.context) => return Err(why),
            () = self.service.0.stopping.cancelled() => return Err(Unavailable::ShuttingDown),
            () = needs_consumer, if is_holder => HoldEvent::NeedsConsumer,
        };
        Ok(*self.last_event.insert(event))
    }
}

/// Returns when the session's queue has messages, or the queue with the id `known` was deleted.
async fn await_messages(
    shard: &Shard,
    (namespace, client_id): &SessionId,
    holder: &Holder,
    known: &mut Option<u64>,
) {
    let name = client_queue(client_id);
    loop {
        // Register before the read, so that no later change is missed.
        let watch = known.and_then(|queue| shard.hub.watch_queue(namespace, queue));
        let changed = watch.as_ref().map(|watch| watch.changed());
        let found = read::readiness(&shard.state().read(), namespace, &name, "");
        let found = found.map(|it| (it.queue, it.stat.ready + it.stat.leased));
        match (found, changed) {
            (Ok((queue, 1..)), _) => {
                *known = Some(queue);
                return;
            }
            (Ok((queue, _)), _) if *known != Some(queue) => *known = Some(queue),
            (Ok(_), Some(changed)) => changed.await,
            (Err(ReadError::Refused(_)), _) if known.take().is_some() => return,
            (Err(ReadError::Refused(_)), _) => holder.subscribed.notified().await,
            _ => sleep(INTERVAL).await,
        }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        if let Ok(served) = self.context.served()
            && served.mqtt_sessions.release(&self.id, &self.holder)
        {
            let at_ms = served.shard.time.now_ms() + GRACE_MS;
            served.mqtt_sessions.set_deadline(&self.id, Some(at_ms));
        }
    }
}

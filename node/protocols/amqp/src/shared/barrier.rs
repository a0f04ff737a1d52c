//! Makes a request wait for the publishes that its connection sent before it, on any channel.
//! Programs rely on a `basic.get` finding what they have just published.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::watch;

#[derive(Default)]
pub(crate) struct Barrier {
    /// The numbers of the tickets whose publishes are not stored yet.
    open: watch::Sender<BTreeSet<u64>>,
    current: Option<Arc<Ticket>>,
    last: u64,
}

/// A guard shared by consecutive publishes, with no other request between them. Each publish holds
/// the guard until it is stored.
pub(crate) struct Ticket(u64, watch::Sender<BTreeSet<u64>>);

impl Barrier {
    pub(crate) fn ticket(&mut self) -> Arc<Ticket> {
        Arc::clone(self.current.get_or_insert_with(|| {
            self.last += 1;
            self.open.send_modify(|open| _ = open.insert(self.last));
            Arc::new(Ticket(self.last, self.open.clone()))
        }))
    }

    /// Completes when all tickets issued so far have been dropped.
    pub(crate) fn wait(&mut self) -> BoxFuture<'static, ()> {
        self.current = None;
        let mut open = self.open.subscribe();
        let last = self.last;
        Box::pin(async move {
            drop(
                open.wait_for(|open| open.first().is_none_or(|first| *first > last))
                    .await,
            )
        })
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.1.send_modify(|open| _ = open.remove(&self.0));
    }
}

//! State shared by all handles of a client: the caller, the transaction sessions and the tracer.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_proto::v1;

use crate::calls::Caller;
use crate::error::Error;
use crate::partitioned::Counts;
use crate::session::Session;
use crate::trace::Tracer;

/// See the module. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Core {
    pub(crate) calls: Caller,
    shared: Arc<Shared>,
    pub(crate) tracer: Arc<dyn Tracer>,
}

/// What a client shares with those that are bound to its partitions.
#[derive(Default)]
struct Shared {
    /// Under which transactions are carried out once.
    unbound: Session,
    /// The same for each partition, by its address.
    bound: Mutex<BTreeMap<Arc<str>, Arc<Session>>>,
    counts: Counts,
}

impl Core {
    pub(crate) fn new(calls: Caller, tracer: Arc<dyn Tracer>) -> Self {
        Self {
            calls,
            shared: Arc::default(),
            tracer,
        }
    }

    pub(crate) fn partition(&self, partition: u32) -> Self {
        self.with(self.calls.partition(partition))
    }

    pub(crate) fn unbound(&self) -> Self {
        self.with(self.calls.unbound())
    }

    fn with(&self, calls: Caller) -> Self {
        Self {
            calls,
            shared: self.shared.clone(),
            tracer: self.tracer.clone(),
        }
    }

    pub(crate) fn counts(&self) -> &Counts {
        &self.shared.counts
    }

    /// Carries a transaction out once, in the session of this partition.
    pub(crate) async fn transact(
        &self,
        request: &v1::TransactRequest,
    ) -> Result<v1::TransactResponse, Error> {
        let namespace = &self.calls.namespace;
        // Also a partition that is out of range, which the server then reports.
        let is_bound = namespace.contains('@');
        let bound = is_bound.then(|| {
            self.shared
                .bound
                .lock()
                .entry(namespace.clone())
                .or_default()
                .clone()
        });
        bound
            .as_deref()
            .unwrap_or(&self.shared.unbound)
            .transact(&self.calls, request)
            .await
    }
}

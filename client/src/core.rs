//! State shared by all handles of a client: the caller, the transaction sessions and the tracer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_proto::v1;

use crate::calls::Caller;
use crate::error::Error;
use crate::partitioned::Counts;
use crate::session::{ArrivalCutoff, Session};
use crate::trace::Tracer;

/// The state behind every handle of a client. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Core {
    pub(crate) calls: Caller,
    shared: Arc<NamespaceState>,
    pub(crate) tracer: Arc<dyn Tracer>,
}

/// Transaction sessions and partition counts, shared between a client and its partition-bound
/// clients.
#[derive(Default)]
struct NamespaceState {
    /// The session that deduplicates the transactions of an unbound client.
    unbound: Session,
    /// The transaction session of each partition, keyed by namespace with partition suffix.
    bound: Mutex<BTreeMap<Arc<str>, Arc<Session>>>,
    counts: Counts,
    /// The queues that are known to be workflows.
    workflows: Mutex<BTreeSet<String>>,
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
        self.with_caller(self.calls.partition(partition))
    }

    pub(crate) fn unbound(&self) -> Self {
        self.with_caller(self.calls.unbound())
    }

    fn with_caller(&self, calls: Caller) -> Self {
        Self {
            calls,
            shared: self.shared.clone(),
            tracer: self.tracer.clone(),
        }
    }

    pub(crate) fn counts(&self) -> &Counts {
        &self.shared.counts
    }

    pub(crate) fn known_workflows(&self) -> &Mutex<BTreeSet<String>> {
        &self.shared.workflows
    }

    /// Commits a transaction at most once, in this partition's session.
    pub(crate) async fn transact(
        &self,
        request: &v1::TransactRequest,
        cutoff: Option<&ArrivalCutoff>,
    ) -> Result<v1::TransactResponse, Error> {
        let namespace = &self.calls.namespace;
        // An out-of-range partition also counts as bound; the server reports the error.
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
            .transact(&self.calls, request, cutoff)
            .await
    }
}

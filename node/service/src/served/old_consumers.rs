//! Tracks the consumer streams of clients that do not support partitions. If their queue were
//! partitioned, such clients could neither read the new partitions nor reconnect.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_machine::read::ReadError;
use quorate_machine::reply::Refusal;
use quorate_machine::store::Read;

use super::key_use::queue_consumers;

/// The open streams of clients without partition support, by consumer and generation.
#[derive(Clone, Default)]
pub(crate) struct OldConsumers(Arc<Mutex<BTreeSet<(u64, u64)>>>);

/// Keeps a stream in [`OldConsumers`] until it is dropped.
pub(crate) struct OldStream(OldConsumers, (u64, u64));

impl OldConsumers {
    pub(crate) fn add(&self, consumer: u64, generation: u64) -> OldStream {
        self.0.lock().insert((consumer, generation));
        OldStream(self.clone(), (consumer, generation))
    }

    /// Returns a refusal if the queue has a consumer whose client does not support partitions.
    pub(crate) fn check(
        &self,
        state: &impl Read,
        namespace: &str,
        queue: &str,
    ) -> Result<Option<Refusal>, ReadError> {
        let consumers = queue_consumers(state, namespace, queue)?;
        let streams = self.0.lock();
        let old = consumers
            .iter()
            .find(|it| streams.contains(&(it.consumer, it.generation)));
        Ok(old.map(|consumer| Refusal::Invalid {
            field: "partitions",
            problem: format!(
                "the client of the consumer {:?} cannot read partitions; upgrade or stop it",
                consumer.label
            )
            .into(),
        }))
    }
}

impl Drop for OldStream {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

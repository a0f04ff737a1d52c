//! Bounds the work and memory of one request, however many items it repeats.
//!
//! Handlers charge steps (units of work) and reserve memory before each item. Only the items beyond
//! a limit fail.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::ResponseError as Code;
use quorate_budget::Permit;
use tokio::task::coop::consume_budget;
use tokio::time::Instant;
use twox_hash::XxHash3_128;

use super::Caller;
use crate::fault::Fault;
use crate::frame::Response;
use crate::limits::{
    ITEM_BYTES, REQUEST_STEPS_MAX, REQUEST_TIME_MAX, RESPONSE_BYTES_MAX, SMALL_BYTES_MAX,
    THROTTLE_MAX,
};

/// The work units (steps) charged for changing one object, such as a topic. With the steps for
/// admission and for the duplicate check, a change costs 16 steps in total.
const CHANGE_STEPS: usize = 11;
/// A handler yields to other tasks before it starts work that costs at least this many steps.
const LONG_STEPS: usize = 64;
/// If a request and its response together exceed this size, the response is encoded on a separate
/// thread.
const LARGE_BYTES: usize = 4 << 20;

/// The resources that a request has used.
#[derive(Default)]
pub(crate) struct Usage {
    steps: usize,
    /// Hashes of the objects that the request has changed.
    changed: BTreeSet<u128>,
    /// The namespace's home shard. Set once that shard has applied all entries committed before the
    /// request arrived.
    pub(crate) current_shard: Option<u32>,
    began: Option<Instant>,
    response_bytes: usize,
    /// How much of `response_bytes` the permits in `memory` cover.
    covered_bytes: usize,
    /// Memory permits for the response, held until it is written.
    pub(crate) memory: Vec<Permit>,
    /// The memory permit for the decoded request, and the permit's size. `None` for a small
    /// request.
    pub(crate) request: Option<(Permit, usize)>,
    /// How long the connection stops reading after this request.
    pub(crate) pause: Duration,
}

impl Usage {
    fn is_large(&self) -> bool {
        self.response_bytes + self.request.as_ref().map_or(0, |(_, bytes)| *bytes) > LARGE_BYTES
    }
}

fn request_too_large() -> Fault {
    Fault::new(Code::InvalidRequest, "ask for less in one request")
}

impl Caller {
    /// Charges work to the request, and periodically yields to other tasks.
    pub(crate) async fn charge_steps(&self, steps: usize) -> Result<(), Fault> {
        if steps < LONG_STEPS {
            consume_budget().await
        } else {
            tokio::task::yield_now().await
        }
        let mut usage = self.usage.lock();
        usage.steps += steps;
        if usage.began.get_or_insert_with(Instant::now).elapsed() > REQUEST_TIME_MAX {
            return Err(Code::RequestTimedOut.into());
        }
        if usage.steps > REQUEST_STEPS_MAX {
            Err(request_too_large())
        } else {
            Ok(())
        }
    }

    /// Charges the request for changing one object. As in Kafka, a request may not change the same
    /// thing twice.
    pub(crate) async fn charge_change(&self, kind: i8, name: &str) -> Result<(), Fault> {
        self.charge_steps(1).await?;
        if !self
            .usage
            .lock()
            .changed
            .insert(XxHash3_128::oneshot_with_seed(kind as u64, name.as_bytes()))
        {
            return Err(Fault::new(
                Code::InvalidRequest,
                "the request names it twice",
            ));
        }
        self.charge_steps(CHANGE_STEPS).await
    }

    /// Reserves memory for the response. Fails instead of waiting for memory, because the request
    /// already holds other memory.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<(), Fault> {
        let mut usage = self.usage.lock();
        let total = usage.response_bytes.saturating_add(bytes);
        if total > RESPONSE_BYTES_MAX {
            return Err(request_too_large());
        }
        let missing = total
            .saturating_sub(usage.covered_bytes + SMALL_BYTES_MAX)
            .next_multiple_of(SMALL_BYTES_MAX);
        if missing > 0 {
            let permit = self
                .gateway
                .budgets()
                .responses
                .share(&*self.owner)
                .try_acquire(missing);
            usage.memory.push(permit.ok_or(Code::RequestTimedOut)?);
            usage.covered_bytes += missing;
        }
        usage.response_bytes = total;
        Ok(())
    }

    /// Runs `work`, which encodes the response. Encoding cannot yield, so a large response is
    /// encoded on a separate thread.
    pub(crate) async fn encode(
        &self,
        work: Box<dyn FnOnce() -> Option<Response> + Send>,
    ) -> Option<Response> {
        if !self.usage.lock().is_large() {
            return work();
        }
        self.move_to_waiting_budget();
        let _thread = self
            .gateway
            .budgets()
            .threads
            .share(&*self.owner)
            .acquire(1)
            .await;
        self.service().run_blocking(work).await?
    }

    /// Tops up the reservation to cover a response of this size.
    pub(crate) fn reserve_in_total(&self, bytes: usize) -> Result<(), Fault> {
        let reserved = self.usage.lock().response_bytes;
        self.reserve(bytes.saturating_sub(reserved))
    }

    /// Charges work and response memory for topics, each given with its partition count. The
    /// response may repeat a topic's name for each partition.
    pub(crate) async fn charge_partitions(&self, topics: Vec<(&str, usize)>) -> Result<(), Fault> {
        self.charge_steps(topics.iter().map(|(_, count)| count.max(&1)).sum())
            .await?;
        self.reserve(
            topics
                .iter()
                .map(|(name, count)| count * 2 * (name.len() + ITEM_BYTES))
                .sum(),
        )
    }

    /// Moves the request's memory to the budget for waiting requests, so that other requests can
    /// still be read. Returns false if the budget for waiting requests is exhausted.
    pub(crate) fn move_to_waiting_budget(&self) -> bool {
        let mut usage = self.usage.lock();
        let Some((permit, bytes)) = &mut usage.request else {
            return true;
        };
        self.gateway
            .budgets()
            .waiting
            .share(&*self.owner)
            .try_acquire(*bytes)
            .map(|parked| *permit = parked)
            .is_some()
    }

    /// Pauses the connection after this request. Returns the response's `throttle_time_ms`.
    pub(crate) fn throttle(&self, pause: Duration) -> i32 {
        let mut usage = self.usage.lock();
        usage.pause = usage.pause.max(pause).min(THROTTLE_MAX);
        usage.pause.as_millis() as i32
    }
}

/// Removes duplicate names, so that a short request cannot cause a huge response.
pub(crate) fn distinct<T: Ord + Clone>(mut names: Vec<T>) -> Vec<T> {
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names
}

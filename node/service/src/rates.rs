//! Message rates and their recent history. The leader samples the replicated counters into its
//! memory, so the history starts again when the leader changes.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_machine::read::{self, QueueSummary, ReadError};

use super::access::Need;
use super::error::QueryError;
use super::served::Served;
use super::{Context, Service};
use crate::admin::summaries::for_each_summary;
use crate::served::rate_history::{Counters, History, Name, Sample};
pub use crate::served::rate_history::{Point, Rates, Span};
use crate::shards::Shard;

const INTERVAL: Duration = Duration::from_secs(2);
/// The sampling interval grows by `INTERVAL` each time the number of subscriptions grows by this
/// much. Sampling thus uses a roughly constant share of a CPU core.
const SUBSCRIPTIONS_PER_INTERVAL: usize = 2000;
/// Subscriptions beyond this many have no rates.
const SUBSCRIPTIONS_MAX: usize = 100_000;

/// The rates of all subscriptions at one moment.
pub struct CurrentRates {
    namespace: String,
    sample: Arc<Sample>,
}

impl CurrentRates {
    /// A subscription's rates over the last few seconds.
    pub fn of(&self, queue: &str, subscription: &str) -> Rates {
        self.sample.rates((&self.namespace, queue, subscription))
    }
}

impl Service {
    /// The current rates. The caller must already be authorized for the queues that it looks up.
    pub fn current_rates(&self, context: &Context) -> CurrentRates {
        let sample = context
            .served()
            .map(|served| served.rates.lock().latest())
            .unwrap_or_default();
        CurrentRates {
            namespace: context.namespace().into(),
            sample,
        }
    }

    /// The rate history of one subscription, or the sum over all subscriptions that the caller may
    /// see, oldest point first.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn rate_history(
        &self,
        context: &Context,
        source: Option<(&str, &str)>,
        span: Span,
    ) -> Result<Vec<Point>, QueryError> {
        if let Some((queue, subscription)) = source {
            self.stat(context, queue, subscription.into()).await?;
        } else {
            self.query(context, [Need::Nothing], |_| Ok(())).await?;
        }
        let is_wanted = |name: &Name| {
            name.namespace == context.stored_namespace()
                && source.is_none_or(|source| source == (&name.queue, &name.subscription))
                && context.permit(Need::Any(&name.queue)).is_ok()
        };
        let steps = context.served()?.rates.lock().steps(span);
        Ok(steps
            .iter()
            .map(|step| step.sum_into_point(is_wanted))
            .collect())
    }
}

/// Samples message rates whenever this node leads the shard.
pub(super) async fn sample_while_leader(served: Arc<Served>) {
    let shard = &served.shard;
    let mut leadership = served.shard.leadership.clone();
    while leadership.wait_for(|now| now.mine).await.is_ok() {
        tokio::select! {
            biased;
            _ = shard.lost_leadership() => {}
            () = sample_forever(&served.rates, shard) => {}
        }
        *served.rates.lock() = History::default();
    }
}

async fn sample_forever(rates: &Mutex<History>, shard: &Shard) {
    let mut counters = Vec::new();
    let mut read_at = None;
    loop {
        let applied = shard.state().applied().last.map(|id| id.index);
        if applied != read_at {
            counters = read_counters(shard).await.unwrap_or_else(|error| {
                tracing::warn!("failed to sample message rates: {error}");
                Vec::new()
            });
            read_at = applied;
        }
        // Until the leader knows the replicated time, a sample would get a wrong timestamp.
        if let Some(now_ms) = shard.time.known_ms() {
            rates.lock().add(now_ms, &counters);
        }
        tokio::time::sleep(INTERVAL * (1 + counters.len() / SUBSCRIPTIONS_PER_INTERVAL) as u32)
            .await;
    }
}

/// Reads the counters of all subscriptions. They are sorted by name, as in the state.
async fn read_counters(shard: &Shard) -> Result<Vec<(Arc<Name>, Counters)>, ReadError> {
    let mut found = Vec::new();
    let mut after = String::new();
    loop {
        let (namespaces, more) = read::namespaces(&shard.state().read(), &after, 0)?;
        for namespace in namespaces.iter().filter(|namespace| namespace.queues > 0) {
            let add = |QueueSummary {
                           name: queue, subs, ..
                       }| {
                for sub in subs {
                    let namespace = namespace.name.clone();
                    let queue = queue.clone();
                    let name = Name {
                        namespace,
                        queue,
                        subscription: sub.name,
                    };
                    found.push((Arc::new(name), Counters::of(&sub.stat)));
                }
                found.len() < SUBSCRIPTIONS_MAX
            };
            match for_each_summary(shard, &namespace.name, "", add).await {
                // The namespace may have been deleted meanwhile.
                Err(ReadError::Refused(_)) | Ok(()) => {}
                Err(error) => return Err(error),
            }
            if found.len() >= SUBSCRIPTIONS_MAX {
                return Ok(found);
            }
        }
        match namespaces.last() {
            Some(last) if more => after.clone_from(&last.name),
            _ => return Ok(found),
        }
    }
}

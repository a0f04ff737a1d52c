//! Searches the queues of a namespace in all of their partitions.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use quorate_machine::reply::Refusal;
use quorate_terms::partitions::bind;

use super::{AskError, Question};
use crate::error::{AdmitError, QueryError};
use crate::messages::find::Matches;
use crate::{Context, Service};

/// Search results up to this total size do not count against the node's memory budget for
/// responses.
const UNCHARGED_BYTES_MAX: usize = 64 * 1024;

/// One page of search results from the request's partition, or from partition 0 if it names none.
pub struct FirstPage {
    /// The matches, sorted by queue name.
    pub found: Vec<Matches>,
    /// The last queue of the page, if there are more.
    pub next: Option<String>,
    /// The page's queues whose other partitions must be searched too, with their partition counts.
    pub partitioned: BTreeMap<String, u32>,
}

/// One subscription's matches in one partition, as the protocol encodes them.
pub struct Encoded<T> {
    /// The subscription's queue.
    pub queue: String,
    /// The size of `value`.
    pub bytes: usize,
    /// The matching messages, encoded for the client's protocol.
    pub value: T,
}

impl Service {
    /// Like [`Self::find`], but a request that names no partition searches partition 0.
    ///
    /// # Errors
    /// See [`QueryError`] and [`AdmitError`].
    pub async fn find_first_page<E: From<QueryError> + From<AdmitError>>(
        &self,
        context: &Context,
        text: &str,
        after: &str,
    ) -> Result<FirstPage, E> {
        let mut partitioned = BTreeMap::new();
        let (found, next) = match self.find(context, text, after).await {
            Err(QueryError::Refused(Refusal::PartitionRequired { .. })) => {
                let first = bind(context.namespace(), 0);
                let first = self.admit_another(context, first).await?;
                let (found, next) = self.find(&first, text, after).await?;
                partitioned = self
                    .partitioned_queues(context, after, next.as_deref())
                    .await?;
                (found, next)
            }
            page => page?,
        };
        Ok(FirstPage {
            found,
            next,
            partitioned,
        })
    }
}

impl<T: Send + 'static, E: AskError> Question<(), Vec<Encoded<T>>, E> {
    /// Adds the other partitions' matches to those of a [`FirstPage`], and sorts them by queue.
    ///
    /// # Errors
    /// A partition failed, or the send budget is exhausted.
    pub async fn add_matches(
        &self,
        context: &Context,
        mut found: Vec<Encoded<T>>,
        partitioned: &BTreeMap<String, u32>,
    ) -> Result<Vec<T>, E> {
        let budget = self.service.send_budget();
        // One page from each other partition is enough. Partition 0 has every queue and the others
        // have a subset, so their pages reach at least as far in name order.
        let partitions = partitioned.values().copied().max().unwrap_or(0);
        let mut answers = self.ask_each(1..partitions, ());
        let mut bytes = found.iter().map(|one| one.bytes).sum();
        loop {
            // Count the matches collected so far against the memory budget for responses, because
            // many requests can wait here at once.
            let acquire = || budget.try_acquire(context.owner(), bytes);
            let _earlier = (bytes > UNCHARGED_BYTES_MAX).then(acquire).transpose()?;
            let Some((_, answer)) = answers.next().await else {
                break;
            };
            for one in answer? {
                if partitioned.contains_key(&one.queue) {
                    bytes += one.bytes;
                    found.push(one);
                }
            }
        }
        found.sort_by(|one, other| one.queue.cmp(&other.queue));
        Ok(found.into_iter().map(|one| one.value).collect())
    }
}

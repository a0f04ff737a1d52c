//! Finds the messages of one order, customer or request in all queues of a namespace.

use std::collections::BTreeMap;

use prost::Message as _;
use quorate_machine::command::Permission;
use quorate_machine::message::Message;
use quorate_machine::read::{Peeked, QueueSummary, State, Status};
use quorate_machine::reply::Refusal;

use super::search::Search;
use crate::access::{Need, Subject};
use crate::budgets::send_budget::LEAST_BYTES;
use crate::error::QueryError;
use crate::{Context, Service};

/// Limits how many subscriptions one call searches. The call adds whole queues until it reaches
/// this number, so the last queue may exceed it.
const SUBSCRIPTIONS_MAX: usize = 20;
/// The maximum number of matches from one scan of a subscription.
const MATCHES_MAX: u32 = 20;
const BODY_BYTES_MAX: usize = 200;

/// The matches in one subscription.
#[derive(Debug, Clone)]
pub struct Matches {
    /// The queue.
    pub queue: String,
    /// The subscription.
    pub subscription: String,
    /// The status of the message whose id equals the search text.
    pub status: Option<Status>,
    /// The matching messages by position, with truncated bodies.
    pub messages: BTreeMap<u64, (Peeked, Message)>,
    /// False if older messages were left out.
    pub is_complete: bool,
}

impl Service {
    /// Searches for messages that have `text` as their id, key or a header value, or in their body.
    /// Starts after the queue named `after`, and skips queues that the caller may not peek at. Also
    /// returns the `after` for the next call.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn find(
        &self,
        context: &Context,
        text: &str,
        after: &str,
    ) -> Result<(Vec<Matches>, Option<String>), QueryError> {
        let mut sources = Vec::new();
        let mut next = None;
        let collect = |QueueSummary { name, subs, .. }| {
            if context
                .permit(Need::To(Permission::Peek, Subject::Queue(&name)))
                .is_ok()
            {
                sources.extend(
                    subs.into_iter()
                        .map(|sub| (name.clone(), sub.name, sub.stat.parked > 0)),
                );
            }
            next = (sources.len() >= SUBSCRIPTIONS_MAX).then_some(name);
            next.is_none()
        };
        self.summaries(context, after, collect).await?;
        let mut found: Vec<Matches> = Vec::new();
        for (queue, subscription, has_parked) in sources {
            // Charge the matches so far to the send budget: many calls can wait here at once, each
            // holding its matches in memory.
            let held = found.iter().flat_map(|one| one.messages.values());
            let bytes: usize = held.map(|(_, message)| message.encoded_len()).sum();
            let reserve = || self.send_budget().try_acquire(context.owner(), bytes);
            let _earlier = (bytes > LEAST_BYTES).then(reserve).transpose()?;
            let search = Search {
                queue,
                subscription,
                text: text.into(),
                newest_first: true,
                ..Search::default()
            };
            match self.find_in_subscription(context, search, has_parked).await {
                Ok(one) if one.is_complete && one.status.is_none() && one.messages.is_empty() => {}
                Err(e @ QueryError::Refused(Refusal::PartitionRequired { .. })) => return Err(e),
                // The queue or subscription was deleted meanwhile.
                Err(QueryError::Refused(_)) => {}
                one => found.push(one?),
            }
        }
        Ok((found, next))
    }

    async fn find_in_subscription(
        &self,
        context: &Context,
        search: Search,
        has_parked: bool,
    ) -> Result<Matches, QueryError> {
        let shorten = |message: &mut Message| {
            let text = str::from_utf8(&message.body);
            message.body.truncate(text.map_or(BODY_BYTES_MAX, |text| {
                text.floor_char_boundary(BODY_BYTES_MAX)
            }));
        };
        let source = (&*search.queue, &*search.subscription);
        let (status, _) = self
            .message_status(context, source, &search.text, 0)
            .await?;
        let mut found = self.search(context, &search, MATCHES_MAX, shorten).await?;
        if found.next != 0 && found.messages.len() >= MATCHES_MAX as usize {
            // Search for whole-word matches separately, so that newer substring matches cannot
            // crowd them out.
            let whole = Search {
                is_whole: true,
                ..search.clone()
            };
            found.messages.extend(
                self.search(context, &whole, MATCHES_MAX, shorten)
                    .await?
                    .messages,
            );
        }
        if found.next != 0 && has_parked {
            // Search parked messages separately, because they are often too old for the first scan
            // to reach.
            let parked = Search {
                states: vec![State::Parked],
                ..search.clone()
            };
            found.messages.extend(
                self.search(context, &parked, MATCHES_MAX, shorten)
                    .await?
                    .messages,
            );
        }
        let messages = found
            .messages
            .into_iter()
            .map(|one| (one.0.position, one))
            .collect();
        let Search {
            queue,
            subscription,
            ..
        } = search;
        Ok(Matches {
            queue,
            subscription,
            status,
            messages,
            is_complete: found.next == 0,
        })
    }
}

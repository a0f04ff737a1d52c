//! Searches a subscription's messages. Each call scans a bounded part and says where to continue.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{Permission, Selector};
use quorate_machine::limits::{PAGE_MAX, PEEK_BYTES_MAX};
use quorate_machine::message::Message;
use quorate_machine::read::{self, Peeked, State};
use quorate_machine::{check_filter, filter_takes};
use quorate_storage::state::StateReader;

use super::access::{Need, Subject};
use super::error::QueryError;
use super::{Context, Service, bounded};

/// Reads per call, each of at most 1000 messages and 4 MiB. Entries are applied between them.
const PAGES_MAX: usize = 20;
const COUNT_DEFAULT: u32 = 20;

/// Which messages are wanted: those that match everything that is given.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Search {
    /// The queue.
    pub queue: String,
    /// The subscription.
    pub subscription: String,
    /// Empty: any state.
    pub states: Vec<State>,
    /// Positions, key, subject and headers.
    pub selector: Selector,
    /// The last failure's reason; empty for a message without one.
    pub reason: Option<String>,
    /// Text in the body.
    pub contains: String,
    /// Where an earlier call said to continue.
    pub resume: u64,
}

/// Messages that were found.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Found {
    /// By position. Each is decoded, and its encoded form is left empty.
    pub messages: Vec<(Peeked, Message)>,
    /// The position to continue from; 0 at the end.
    pub next: u64,
}

/// The reason of a message's last failure; empty if there is none.
pub fn last_reason(peeked: &Peeked) -> &str {
    peeked.failures.last().map_or("", |failure| &failure.reason)
}

impl Search {
    fn matches(&self, peeked: &Peeked, message: &Message) -> bool {
        let Selector { key, filter, .. } = &self.selector;
        key.as_ref().is_none_or(|key| *key == message.key)
            && filter.as_ref().is_none_or(|filter| filter_takes(filter, message))
            && self.reason.as_ref().is_none_or(|reason| !peeked.with_key && reason == last_reason(peeked))
            && (self.contains.is_empty() || String::from_utf8_lossy(&message.body).contains(&self.contains))
    }
}

impl Service {
    /// Up to `count` matching messages (0 means 20). `shorten` may cut a body before it counts against the
    /// page's size.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn search(
        &self,
        context: &Context,
        search: &Search,
        count: u32,
        mut shorten: impl FnMut(&mut Message),
    ) -> Result<Found, QueryError> {
        let count = bounded("count", count, COUNT_DEFAULT, PAGE_MAX)?;
        let (mut messages, mut bytes) = (Vec::new(), 0);
        let collect = |peeked, mut message: Message| {
            shorten(&mut message);
            // A copy: a slice would keep its whole batch in memory.
            let encoded = Bytes::from(message.encode_to_vec());
            bytes += encoded.len();
            messages.push((peeked, Message::decode(encoded).unwrap_or_default()));
            messages.len() < count as usize && bytes < PEEK_BYTES_MAX
        };
        let next = self.scan(context, (search, count), collect).await?;
        Ok(Found { messages, next })
    }

    /// Passes matching messages to `each` until it returns false. Returns where to continue; 0 at the end.
    pub(super) async fn scan(
        &self,
        context: &Context,
        (search, mut page_size): (&Search, u32),
        mut each: impl FnMut(Peeked, Message) -> bool,
    ) -> Result<u64, QueryError> {
        check_filter(search.selector.filter.as_ref())?;
        let need = Need::To(Permission::Peek, Subject::Queue(&search.queue));
        let source = (&*search.queue, &*search.subscription);
        let is_wanted = |state| search.states.is_empty() || search.states.contains(&state);
        let last = if search.selector.to_position == 0 { u64::MAX } else { search.selector.to_position };
        let mut from = search.selector.from_position.max(search.resume);
        for _ in 0..PAGES_MAX {
            let look = |state: &StateReader<'_>| {
                read::peek_where(state, context.namespace(), source, (from, page_size), is_wanted)
            };
            let ((page, next), _) = self.query(context, [need], look).await?;
            let mut page = page.into_iter().take_while(|one| one.position <= last);
            let next = if next > last { 0 } else { next };
            while let Some(mut peeked) = page.next() {
                let message = Message::decode(std::mem::take(&mut peeked.message))
                    .map_err(|e| QueryError::Internal(format!("failed to decode a stored message: {e}")))?;
                if search.matches(&peeked, &message) && !each(peeked, message) {
                    return Ok(page.next().map_or(next, |following| following.position));
                }
            }
            if next == 0 {
                return Ok(0);
            }
            (from, page_size) = (next, PAGE_MAX);
        }
        Ok(from)
    }
}

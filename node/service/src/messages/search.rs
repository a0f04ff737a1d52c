//! Searches a subscription's messages. Each call scans a bounded part and says where to continue.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{Permission, Selector};
use quorate_machine::limits::{PAGE_MAX, PEEK_BYTES_MAX};
use quorate_machine::message::Message;
use quorate_machine::read::{self, Peeked, State};
use quorate_machine::{check_filter, filter_takes};
use quorate_storage::state::StateReader;
use quorate_terms::failure::kind_of;

use crate::access::{Need, Subject};
use crate::budgets::send_budget::LEAST_BYTES;
use crate::error::QueryError;
use crate::{Context, Service, checked_count};

/// The maximum number of pages that one call reads, each of at most 1000 messages and 4 MiB. Log
/// entries are applied between reads.
const PAGES_MAX: usize = 20;
const COUNT_DEFAULT: u32 = 20;

/// Search criteria. A message must match all that are set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Search {
    /// The queue.
    pub queue: String,
    /// The subscription.
    pub subscription: String,
    /// The message states to match; empty means any state.
    pub states: Vec<State>,
    /// Positions, key, subject and headers.
    pub selector: Selector,
    /// The last failure's reason; empty for a message without one.
    pub reason: Option<String>,
    /// The [kind](kind_of) of the last failure's reason.
    pub kind: Option<String>,
    /// Text in the body. JSON strings also match without their escapes.
    pub contains: String,
    /// The message's id.
    pub id: Option<String>,
    /// Text that equals the id, the key or a header's value, or occurs in the body.
    pub text: String,
    /// In the body, `text` matches only as a whole word.
    pub is_whole: bool,
    /// The positions to match; empty means any position.
    pub positions: Vec<u64>,
    /// Scans from the last position backwards.
    pub newest_first: bool,
    /// The continuation position from an earlier call.
    pub resume: u64,
}

/// Messages that were found.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Found {
    /// The matches, in scan order. Each message is decoded, and the encoded form in its `Peeked` is
    /// left empty.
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
            && filter
                .as_ref()
                .is_none_or(|filter| filter_takes(filter, message))
            && self
                .reason
                .as_ref()
                .is_none_or(|reason| !peeked.with_key && reason == last_reason(peeked))
            && self
                .kind
                .as_ref()
                .is_none_or(|kind| !peeked.with_key && *kind == kind_of(last_reason(peeked)))
            && self.id.as_ref().is_none_or(|id| *id == message.id)
            && (self.positions.is_empty() || self.positions.contains(&peeked.position))
            && contains(&message.body, &self.contains)
            && (message.id == self.text
                || message.key == self.text
                || message
                    .headers
                    .iter()
                    .any(|header| header.value == self.text)
                || if self.is_whole {
                    has_word(&message.body, &self.text)
                } else {
                    contains(&message.body, &self.text)
                })
    }

    /// Passes a message to `each` if it matches. Returns whether the scan continues.
    fn visit(
        &self,
        mut peeked: Peeked,
        each: impl FnOnce(Peeked, Message) -> bool,
    ) -> Result<bool, QueryError> {
        let message = Message::decode(std::mem::take(&mut peeked.message))
            .map_err(|e| QueryError::Internal(format!("failed to decode a stored message: {e}")))?;
        Ok(!self.matches(&peeked, &message) || each(peeked, message))
    }
}

/// Whether `text` occurs as a whole word: `o-1` does not match in `o-13`.
fn has_word(body: &[u8], text: &str) -> bool {
    let body = String::from_utf8_lossy(body);
    let is_inside = |neighbour: Option<char>| {
        neighbour.is_some_and(|it| it.is_alphanumeric() || "-_".contains(it))
    };
    body.match_indices(text).any(|(at, _)| {
        !is_inside(body[..at].chars().next_back())
            && !is_inside(body[at + text.len()..].chars().next())
    })
}

/// Whether the body contains `text`, either literally or in a JSON string after unescaping. Strings
/// are decoded one at a time, because parsing the whole body could take many times its size in
/// memory.
fn contains(body: &[u8], text: &str) -> bool {
    if text.is_empty() || String::from_utf8_lossy(body).contains(text) {
        return true;
    }
    let mut rest = if body.contains(&b'\\') { body } else { &[] };
    while let Some(quote) = rest.iter().position(|byte| *byte == b'"') {
        let mut strings =
            serde_json::Deserializer::from_slice(&rest[quote..]).into_iter::<String>();
        match strings.next() {
            Some(Ok(string)) if !string.contains(text) => {
                rest = &rest[quote + strings.byte_offset()..]
            }
            found => return matches!(found, Some(Ok(_))),
        }
    }
    false
}

impl Service {
    /// Returns up to `count` matching messages (0 means 20). `shorten` is called on each match and
    /// may truncate its body. Only the shortened message counts towards the page's size limit.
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
        let count = checked_count("count", count, COUNT_DEFAULT, PAGE_MAX)?;
        let mut messages = Vec::new();
        let mut bytes = 0;
        let mut permit = Ok(None);
        let collect = |peeked, mut message: Message| {
            shorten(&mut message);
            // Copy the message, because a slice would keep its whole batch in memory.
            let encoded = Bytes::from(message.encode_to_vec());
            bytes += encoded.len();
            messages.push((peeked, Message::decode(encoded).unwrap_or_default()));
            let wants_more = messages.len() < count as usize && bytes < PEEK_BYTES_MAX;
            // Charge the matches to the send budget: they stay in memory while the scan waits for
            // its next page.
            if wants_more && bytes > LEAST_BYTES {
                permit = Ok(None); // release the old permit first
                permit = self
                    .send_budget()
                    .try_acquire(context.owner(), bytes)
                    .map(Some);
            }
            wants_more && permit.is_ok()
        };
        let mut search = search.clone();
        // Look up an unfinished message directly by its id. A scan might not reach it in a long
        // queue.
        if let Some(id) = search
            .id
            .as_ref()
            .filter(|id| !id.is_empty() && search.resume == 0)
            && let (Some(status), _) = self
                .message_status(context, (&search.queue, &search.subscription), id, 0)
                .await?
            && status.finished.is_none()
            && (search.selector.from_position, search.selector.to_position) == (0, 0)
        {
            let position = status.message.position;
            search.selector.from_position = position;
            search.selector.to_position = position;
        }
        let next = match search.newest_first {
            true => self.scan_backwards(context, &search, collect).await?,
            false => self.scan(context, &search, count, collect).await?,
        };
        permit?;
        Ok(Found { messages, next })
    }

    /// Passes matching messages to `each` until it returns false. Returns where to continue; 0 at
    /// the end.
    pub(crate) async fn scan(
        &self,
        context: &Context,
        search: &Search,
        mut page_size: u32,
        mut each: impl FnMut(Peeked, Message) -> bool,
    ) -> Result<u64, QueryError> {
        check_filter(search.selector.filter.as_ref())?;
        let last = if search.selector.to_position == 0 {
            u64::MAX
        } else {
            search.selector.to_position
        };
        let mut from = search.selector.from_position.max(search.resume);
        for _ in 0..PAGES_MAX {
            let (page, next) = self
                .read_search_page(context, search, from, page_size)
                .await?;
            let mut page = page.into_iter().take_while(|one| one.position <= last);
            let next = if next > last { 0 } else { next };
            while let Some(peeked) = page.next() {
                if !search.visit(peeked, &mut each)? {
                    return Ok(page.next().map_or(next, |following| following.position));
                }
            }
            if next == 0 {
                return Ok(0);
            }
            from = next;
            page_size = PAGE_MAX;
        }
        Ok(from)
    }

    /// Like `scan`, but backwards from the last position. Each read covers a window of positions.
    /// The window grows for as long as its messages fit in one page.
    async fn scan_backwards(
        &self,
        context: &Context,
        search: &Search,
        mut each: impl FnMut(Peeked, Message) -> bool,
    ) -> Result<u64, QueryError> {
        check_filter(search.selector.filter.as_ref())?;
        let lookup = |state: &StateReader<'_>| {
            read::stat(
                state,
                context.namespace(),
                &search.queue,
                &search.subscription,
            )
        };
        let (stat, _) = self
            .query(
                context,
                [Need::To(Permission::Peek, Subject::Queue(&search.queue))],
                lookup,
            )
            .await?;
        let bounds = [search.selector.to_position, search.resume]
            .into_iter()
            .filter(|bound| *bound != 0);
        let mut last = bounds.fold(stat.last_position, u64::min);
        let first = search.selector.from_position.max(1);
        let mut window = u64::from(PAGE_MAX);
        for _ in 0..2 * PAGES_MAX {
            if last < first {
                break;
            }
            let from = last.saturating_sub(window - 1).max(first);
            let (page, next) = self
                .read_search_page(
                    context,
                    search,
                    from,
                    (last - from + 1).min(PAGE_MAX.into()) as u32,
                )
                .await?;
            if (1..=last).contains(&next) {
                window = (window / 2).min(next - from).max(1);
                continue;
            }
            for peeked in page.into_iter().rev().skip_while(|one| one.position > last) {
                let before = peeked.position - 1;
                if !search.visit(peeked, &mut each)? {
                    return Ok(if before < first { 0 } else { before });
                }
            }
            last = from - 1;
            window = window.saturating_mul(2);
        }
        Ok(if last < first { 0 } else { last })
    }

    async fn read_search_page(
        &self,
        context: &Context,
        search: &Search,
        from: u64,
        limit: u32,
    ) -> Result<(Vec<Peeked>, u64), QueryError> {
        let is_wanted = |state| search.states.is_empty() || search.states.contains(&state);
        let lookup = |state: &StateReader<'_>| {
            read::peek_where(
                state,
                context.namespace(),
                (&search.queue, &search.subscription),
                (from, limit),
                is_wanted,
            )
        };
        Ok(self
            .query(
                context,
                [Need::To(Permission::Peek, Subject::Queue(&search.queue))],
                lookup,
            )
            .await?
            .0)
    }
}

//! Copies retained messages to the queue of a new MQTT subscription.

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message as _;
use quorate_machine::limits::TRANSACTION_PARTS_MAX;
use quorate_machine::message::{Header, Message};
use quorate_machine::read::{self, KvEntry};
use quorate_machine::reply::Refusal;
use quorate_terms::mqtt::{
    RETAINED_FOR_HEADER, RETAINED_PREFIX, RETAINED_TOPIC_BYTES_MAX, client_queue,
};
use quorate_terms::pattern::check_subject;
use quorate_terms::routing::{EXCHANGE_HEADER, ROUTING_KEY_HEADER};
use quorate_terms::topics;

use super::Connection;
use super::ending::lacks_space;
use super::row::Cursor;
use super::session::{Session, require_version};
use super::subscriptions::permit_filter;
use crate::access::Need;
use crate::error::CommandError;
use crate::messages::transactions::Transaction;
use crate::{Context, Service};

/// The most pages of retained messages that one request scans without finding a match.
const PAGES_MAX: usize = 64;
/// How many retained messages are read per page. The transaction that copies a page needs one
/// precondition per message, and one for the cursor.
const PAGE_KEYS: u32 = TRANSACTION_PARTS_MAX as u32 - 1;
/// The backlog above which a session's queue gets no retained messages for now. Adding them could
/// make the queue drop other messages.
const BACKLOG_MAX: u64 = 4096;
const BACKLOG_BYTES_MAX: u64 = 16 << 20;
/// The most subscriptions of one session that may be waiting for retained messages. Their cursors
/// must fit in one KV value.
const COPIES_MAX: usize = 100;

/// The outcome of copying a page of retained messages with [`Service::copy_retained`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Copied {
    /// No page is left.
    All,
    /// More pages follow.
    Page,
    /// The next page has to wait for space.
    Nothing,
}

/// The retained messages that match a topic filter, from one page of KV keys.
struct Page {
    entries: Vec<KvEntry>,
    /// The key after which the next page begins.
    next: Option<String>,
}

impl Page {
    /// Keeps only the first `count` messages, which must be at least one.
    fn truncate(&mut self, count: usize) {
        if count < self.entries.len() {
            self.entries.truncate(count);
            self.next = self.entries.last().map(|it| it.key.clone());
        }
    }
}

impl Service {
    /// Copies the next page of a subscription's retained messages, and stores its cursor in the
    /// same transaction.
    ///
    /// # Errors
    /// See [`CommandError`]. The request may be repeated.
    pub fn copy_retained<'a>(
        &'a self,
        context: &'a Context,
        connection: &'a Connection,
        filter: &'a str,
    ) -> BoxFuture<'a, Result<Copied, CommandError>> {
        Box::pin(async move {
            permit_filter(context, connection, filter)?;
            let mut session = Session::load(self, context, &connection.client_id).await?;
            session.check_holder(connection.number)?;
            let Some(cursor) = session.copies.cursors.get(filter) else {
                return Ok(Copied::All);
            };
            let mut page = session.next_page(filter, cursor).await?;
            if !page.entries.is_empty() {
                match session.count_that_fits(&page.entries)? {
                    0 => return Ok(Copied::Nothing),
                    count => page.truncate(count),
                }
            }
            loop {
                let count = page.entries.len();
                match session.copy_page(&mut page, filter).await {
                    Ok(()) if page.next.is_none() => return Ok(Copied::All),
                    Ok(()) => return Ok(Copied::Page),
                    Err(error) if lacks_space(&error) && count > 1 => {
                        page.truncate(count.div_ceil(8));
                    }
                    Err(error) if lacks_space(&error) => return Ok(Copied::Nothing),
                    // An earlier attempt has moved the cursor meanwhile.
                    Err(CommandError::Refused(Refusal::PreconditionFailed { .. })) => {
                        return Ok(Copied::Page);
                    }
                    Err(error) => return Err(error),
                }
            }
        })
    }
}

impl Session {
    /// Refuses a subscription that needs retained messages, if `COPIES_MAX` of the session's
    /// subscriptions are still waiting for retained messages.
    pub(super) async fn check_copy_limit(&self, filter: &str) -> Result<(), CommandError> {
        let cursors = &self.copies.cursors;
        if cursors.len() < COPIES_MAX
            || cursors.contains_key(filter)
            || !self.may_have_retained(filter).await?
        {
            return Ok(());
        }
        Err(Refusal::LimitReached {
            what: "MQTT subscriptions that wait for their retained messages",
            limit: COPIES_MAX as u64,
        }
        .into())
    }

    /// If any retained message may match a new subscription's filter, stores the cursor for copying
    /// such messages.
    pub(super) async fn begin_copy(&mut self, filter: &str) -> Result<(), CommandError> {
        if self.may_have_retained(filter).await? {
            (self.copies.cursors).insert(filter.into(), Cursor::default());
            self.save_copies().await?;
        }
        Ok(())
    }

    async fn may_have_retained(&self, filter: &str) -> Result<bool, CommandError> {
        let page = self.read_page(filter, "").await?;
        Ok(!page.entries.is_empty() || page.next.is_some())
    }

    /// Reads the next page that has matching retained messages, skipping at most `PAGES_MAX` pages.
    async fn next_page(&self, filter: &str, cursor: &Cursor) -> Result<Page, CommandError> {
        let mut page = Page {
            entries: Vec::new(),
            next: Some(cursor.after.clone()),
        };
        for _ in 0..PAGES_MAX {
            let Some(after) = page.next.as_ref().filter(|_| page.entries.is_empty()) else {
                break;
            };
            page = self.read_page(filter, after).await?;
            (page.entries).retain(|it| it.version <= cursor.newest_version);
        }
        Ok(page)
    }

    async fn read_page(&self, filter: &str, after: &str) -> Result<Page, CommandError> {
        // Strip the trailing `/` from the key prefix, because the filter `a/#` also matches the
        // topic `a`.
        let literal = filter.split(['+', '#']).next().unwrap_or_default();
        let literal = literal.strip_suffix('/').unwrap_or(literal);
        let literal = &literal[..literal.floor_char_boundary(RETAINED_TOPIC_BYTES_MAX)];
        let prefix = format!("{RETAINED_PREFIX}{literal}");
        let page = self.service.query(&self.context, [Need::Nothing], |state| {
            read::kv_keys(state, self.context.namespace(), &prefix, after, PAGE_KEYS)
        });
        let ((mut entries, more), _) = page.await?;
        let next = entries.last().filter(|_| more).map(|it| it.key.clone());
        entries.retain(|entry| topics::matches(filter, topic_of(entry)));
        Ok(Page { entries, next })
    }

    /// How many of these retained messages the session's queue may take now. The queue gets at most
    /// half of the remaining byte quota, so that a client that does not read leaves space for
    /// publishers.
    fn count_that_fits(&self, entries: &[KvEntry]) -> Result<usize, CommandError> {
        let namespace = self.context.namespace();
        let queue = client_queue(&self.client_id);
        let (stat, usage) = self.service.read_applied(&self.context, |state| {
            let stat = read::stat(state, namespace, &queue, "")?;
            Ok((stat, read::namespace(state, namespace)?))
        })?;
        let backlog = stat.length.saturating_sub(stat.parked);
        if backlog > BACKLOG_MAX {
            return Ok(0);
        }
        let limit = match usage.quotas.bytes {
            0 => BACKLOG_BYTES_MAX,
            quota => BACKLOG_BYTES_MAX.min((quota.saturating_sub(usage.bytes) + stat.bytes) / 2),
        };
        let mut bytes = stat.bytes;
        let fits = |entry: &&KvEntry| {
            bytes += entry.value.len() as u64;
            bytes <= limit
        };
        let count = entries.iter().take_while(fits).count();
        Ok(count.max(usize::from(backlog == 0)))
    }

    /// Publishes a page of retained messages to the session's queue, and advances the cursor. A
    /// retained message that was replaced meanwhile is skipped. The subscription's binding delivers
    /// the replacement, and the old message must not arrive after it.
    async fn copy_page(&mut self, page: &mut Page, filter: &str) -> Result<(), CommandError> {
        let mut copies = self.copies.clone();
        match (&page.next, copies.cursors.get_mut(filter)) {
            (Some(next), Some(cursor)) => cursor.after.clone_from(next),
            _ => drop(copies.cursors.remove(filter)),
        }
        let entries = &mut page.entries;
        loop {
            let now_ms = self.now_ms()?;
            let messages = entries
                .iter()
                .filter_map(|it| build_retained_copy(it, filter, now_ms));
            let messages = Vec::from_iter(messages);
            if messages.is_empty() {
                self.copies = copies;
                return self.save_copies().await;
            }
            let (put, fence) = self.put_copies(&copies);
            let unchanged = |it: &KvEntry| require_version(it.key.clone(), it.version);
            let transaction = Transaction {
                bytes: messages.iter().map(Bytes::len).sum::<usize>() + put.value.len(),
                require: entries.iter().map(unchanged).chain([fence]).collect(),
                publish: vec![(client_queue(&self.client_id), messages)],
                put: vec![put],
                ..Transaction::default()
            };
            match Box::pin(self.service.commit(&self.context, transaction)).await {
                Err(CommandError::Refused(Refusal::PreconditionFailed { nth, .. }))
                    if (nth as usize) < entries.len() =>
                {
                    entries.remove(nth as usize);
                }
                done => return done.map(drop),
            }
            let keys = Vec::from_iter(entries.iter().map(|it| it.key.clone()));
            let current = self.service.query(&self.context, [Need::Nothing], |state| {
                read::kv(state, self.context.namespace(), &keys)
            });
            let (current, _) = current.await?;
            entries.retain(|old| current.iter().any(|it| it.version == old.version));
        }
    }
}

fn topic_of(entry: &KvEntry) -> &str {
    &entry.key[RETAINED_PREFIX.len()..]
}

/// Builds the copy of a retained message for a subscription. Returns `None` if the stored value has
/// expired, or is not a valid message.
fn build_retained_copy(entry: &KvEntry, filter: &str, now_ms: u64) -> Option<Bytes> {
    quorate_machine::admit(&entry.value, || u64::MAX).ok()?;
    let mut message = address_to_topic(Message::decode(entry.value.clone()).ok()?, topic_of(entry));
    message.ttl_ms = match entry.expires_ms {
        0 => 0,
        at_ms => at_ms.checked_sub(now_ms).filter(|left| *left > 0)?,
    };
    // Mark the message as a retained copy by removing the exchange header. Publishers cannot forge
    // this mark, because every message that passes through an exchange has the header.
    message.headers.retain(|it| it.name != EXCHANGE_HEADER);
    message.headers.push(header(RETAINED_FOR_HEADER, filter));
    let encoded = message.encode_to_vec().into();
    quorate_machine::admit(&encoded, || 0).ok().map(|_| encoded)
}

/// Addresses a stored message to its topic only, removing any routing headers that its writer set.
pub(super) fn address_to_topic(message: Message, topic: &str) -> Message {
    let mut headers = message.headers;
    headers.retain(|it| !it.name.starts_with("quorate-") && it.name != RETAINED_FOR_HEADER);
    headers.push(header(EXCHANGE_HEADER, topics::EXCHANGE));
    let mut subject = topics::to_key(topic);
    if check_subject(&subject).is_err() {
        headers.push(header(ROUTING_KEY_HEADER, &std::mem::take(&mut subject)));
    }
    Message {
        subject,
        headers,
        body: message.body,
        content_type: message.content_type,
        ttl_ms: message.ttl_ms,
        ..Message::default()
    }
}

fn header(name: &str, value: &str) -> Header {
    Header {
        name: name.into(),
        value: value.to_owned().into(),
    }
}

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
use super::session::{Session, require_version};
use super::subscriptions::permit_filter;
use crate::access::Need;
use crate::error::CommandError;
use crate::messages::transactions::Transaction;
use crate::{Context, Service};

/// How many pages without a match one request reads.
const PAGES_MAX: usize = 64;
/// Nothing is copied to a longer queue, which the copies could make drop messages.
const BACKLOG_MAX: u64 = 4096;
const BACKLOG_BYTES_MAX: u64 = 16 << 20;
/// Precedes every key of a retained message.
const FIRST_CURSOR: &str = "$";

impl Service {
    /// Copies a page of the retained messages that match a filter. Returns the cursor of the next
    /// page, which is empty after the last. It does not advance while the copies would not fit.
    ///
    /// # Errors
    /// See [`CommandError`]. A repeated request may copy the page again.
    pub fn copy_retained<'a>(
        &'a self,
        context: &'a Context,
        connection: &'a Connection,
        filter: &'a str,
        mut cursor: String,
    ) -> BoxFuture<'a, Result<String, CommandError>> {
        Box::pin(async move {
            let topics = permit_filter(context, connection, filter)?.topics;
            // `a/#` also matches `a`.
            let literal = topics.split(['+', '#']).next().unwrap_or_default();
            let literal = literal.strip_suffix('/').unwrap_or(literal);
            if literal.len() > RETAINED_TOPIC_BYTES_MAX {
                return Ok(String::new());
            }
            let prefix = format!("{RETAINED_PREFIX}{literal}");
            let session = Session::load(self, context, &connection.client_id).await?;
            session.check_holder(connection.number)?;
            let queue = client_queue(&connection.client_id);
            let stat = self.read_applied(context, |it| {
                read::stat(it, context.namespace(), &queue, "")
            })?;
            if stat.length > BACKLOG_MAX || stat.bytes > BACKLOG_BYTES_MAX {
                return Ok(cursor.max(FIRST_CURSOR.into()));
            }
            let mut limit = TRANSACTION_PARTS_MAX as u32;
            for _ in 0..PAGES_MAX {
                let page = self.query(context, [Need::Nothing], |state| {
                    read::kv_keys(state, context.namespace(), &prefix, &cursor, limit)
                });
                let ((mut found, more), _) = page.await?;
                let last = found.last().filter(|_| more);
                let next = last.map(|it| it.key.clone()).unwrap_or_default();
                found.retain(|entry| topics::matches(topics, topic_of(entry)));
                let count = found.len() as u32;
                match session.copy(found, filter).await {
                    Ok(()) if count == 0 && more => cursor = next,
                    Ok(()) => return Ok(next),
                    Err(error) if lacks_space(&error) && count > 1 => limit = count.div_ceil(8),
                    Err(error) if lacks_space(&error) => break,
                    Err(error) => return Err(error),
                }
            }
            Ok(cursor.max(FIRST_CURSOR.into()))
        })
    }
}

impl Session {
    /// A message that is replaced meanwhile is left out. The subscription's binding delivers its
    /// successor, which the older message must not follow.
    async fn copy(&self, mut entries: Vec<KvEntry>, filter: &str) -> Result<(), CommandError> {
        let namespace = self.context.namespace();
        loop {
            let now_ms = self.now_ms()?;
            let copies = entries.iter().filter_map(|it| copy_of(it, filter, now_ms));
            let copies = Vec::from_iter(copies);
            if copies.is_empty() {
                return Ok(());
            }
            let unchanged = |it: &KvEntry| require_version(it.key.clone(), it.version);
            let transaction = Transaction {
                bytes: copies.iter().map(Bytes::len).sum(),
                require: entries.iter().map(unchanged).collect(),
                publish: vec![(client_queue(&self.client_id), copies)],
                ..Transaction::default()
            };
            match Box::pin(self.service.commit(&self.context, transaction)).await {
                Err(CommandError::Refused(Refusal::PreconditionFailed { nth, .. })) => {
                    entries.remove(nth as usize);
                }
                done => return done.map(drop),
            }
            let keys = Vec::from_iter(entries.iter().map(|it| it.key.clone()));
            let current = self.service.query(&self.context, [Need::Nothing], |state| {
                read::kv(state, namespace, &keys)
            });
            let (current, _) = current.await?;
            entries.retain(|old| current.iter().any(|it| it.version == old.version));
        }
    }
}

fn topic_of(entry: &KvEntry) -> &str {
    &entry.key[RETAINED_PREFIX.len()..]
}

/// `None` if the value has expired, or is not a valid message.
fn copy_of(entry: &KvEntry, filter: &str, now_ms: u64) -> Option<Bytes> {
    quorate_machine::admit(&entry.value, || u64::MAX).ok()?;
    let mut message = addressed(Message::decode(entry.value.clone()).ok()?, topic_of(entry));
    message.ttl_ms = match entry.expires_ms {
        0 => 0,
        at_ms => at_ms.checked_sub(now_ms).filter(|left| *left > 0)?,
    };
    // No message that has passed through an exchange lacks this header, so none can pose as a copy.
    message.headers.retain(|it| it.name != EXCHANGE_HEADER);
    message.headers.push(header(RETAINED_FOR_HEADER, filter));
    let encoded = message.encode_to_vec().into();
    quorate_machine::admit(&encoded, || 0).ok().map(|_| encoded)
}

/// Routes a stored message to its topic, and nowhere else that its writer may have named.
pub(super) fn addressed(message: Message, topic: &str) -> Message {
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

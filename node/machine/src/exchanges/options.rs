//! The options of a queue, and how they modify a message that arrives through an exchange.

use bytes::Bytes;
use quorate_terms::topics;

use crate::command::{QueueOptions, QueueSettings};
use crate::limits::{MESSAGE_ID_BYTES_MAX, MESSAGE_KEY_BYTES_MAX, PRIORITY_MAX};
use crate::message::Message;
use crate::store::{Store, StoreError};
use crate::tables::row::{self, Options};
use crate::tables::{QueueId, key};
use crate::tx::Tx;
use crate::versions::JOINS;

pub(crate) fn read_options<S: Store>(
    tx: &mut Tx<'_, S>,
    id: QueueId,
) -> Result<Option<Options>, StoreError> {
    if tx.queue(id)?.has_options {
        row::get(&tx.rows, &key::options(id))
    } else {
        Ok(None)
    }
}

pub(crate) fn remove<S: Store>(tx: &mut Tx<'_, S>, id: QueueId) -> Result<(), StoreError> {
    let Some(row) = read_options(tx, id)? else {
        return Ok(());
    };
    tx.rows
        .delete(&key::deadline_unused(row.expires_at_ms, id))?;
    tx.rows.delete(&key::options(id))
}

/// Adapts a message's priority, time to live, key and id to the queue that an exchange routed it
/// to. The publishing client cannot do this, because it does not know the queue.
pub(crate) struct Adapter {
    settings: QueueSettings,
    options: QueueOptions,
    has_topic_levels: bool,
}

impl Adapter {
    pub(crate) fn of<S: Store>(tx: &mut Tx<'_, S>, id: QueueId) -> Result<Self, StoreError> {
        Ok(Self {
            settings: tx.queue(id)?.settings,
            options: read_options(tx, id)?.unwrap_or_default().options,
            has_topic_levels: tx.version >= JOINS,
        })
    }

    /// Returns the adapted message, or `None` if it needs no change.
    pub(crate) fn adapt(&self, message: &Message) -> Option<Message> {
        let Self {
            settings, options, ..
        } = self;
        let priority = message.priority.min(match options.max_priority {
            _ if !settings.priorities || message.priority <= options.normal_priority => 0,
            0 => PRIORITY_MAX,
            limit => limit,
        });
        let ttl_ms = if settings.ttl_ms == 0 {
            message.ttl_ms
        } else {
            message.ttl_ms.min(settings.ttl_ms)
        };
        let mut key = match options
            .key_header
            .as_deref()
            .filter(|_| message.key.is_empty())
        {
            None => message.key.clone(),
            Some("") => Bytes::copy_from_slice(message.routing_keys()[0].as_bytes()),
            Some(name)
                if self.has_topic_levels
                    && let Some(level) = topics::key_level(name, &message.routing_keys()[0]) =>
            {
                level.into()
            }
            Some(name) => message.values(name).next().cloned().unwrap_or_default(),
        };
        key.truncate(MESSAGE_KEY_BYTES_MAX);
        let id = options
            .id_header
            .as_deref()
            .filter(|_| message.id.is_empty());
        let id = id.and_then(|name| str::from_utf8(message.values(name).next()?).ok());
        let id = id
            .filter(|id| id.len() <= MESSAGE_ID_BYTES_MAX)
            .unwrap_or(&message.id);
        let fits = (priority, ttl_ms, &key, id)
            == (message.priority, message.ttl_ms, &message.key, &message.id);
        (!fits).then(|| Message {
            priority,
            ttl_ms,
            key,
            id: id.into(),
            ..message.clone()
        })
    }
}

//! Publishes the copy of one message to the queue that a forward rule names.

use bytes::Bytes;
use prost::Message as _;

use super::forward::Sent;
use crate::command::ForwardOn;
use crate::error::Stop;
use crate::limits::{FORWARD_HEADER_PREFIX, FORWARD_HEADERS, FORWARD_THROUGH_MAX};
use crate::lookup;
use crate::message::{Header, Message, attributes};
use crate::names::Name;
use crate::ops::partitioned::split;
use crate::ops::produce::append;
use crate::ops::produce::messages::Messages;
use crate::reply::Refusal;
use crate::store::{Store, StoreError};
use crate::tables::key;
use crate::tables::row::{self, Partitioning, Queue, Unsent};
use crate::tx::Tx;
use crate::versions::{OUTBOXES, OWNERS};

pub(crate) fn publish<S: Store>(
    tx: &mut Tx<'_, S>,
    of: &Unsent,
    position: u64,
    message: Message,
) -> Result<Sent, StoreError> {
    Ok(match append(tx, of, position, message) {
        Ok(()) => Sent::Stored,
        Err(Stop::Refused(Refusal::Invalid {
            field: "forward", ..
        })) => Sent::Dropped("it came from there"),
        Err(Stop::Refused(refusal)) => Sent::from_refusal(&refusal),
        Err(Stop::Store(error)) => return Err(error),
    })
}

fn append<S: Store>(
    tx: &mut Tx<'_, S>,
    of: &Unsent,
    position: u64,
    message: Message,
) -> Result<(), Stop> {
    let to = lookup::find_queue(&tx.rows, of.namespace, Name::stored(&of.to)?)?;
    let source = match to {
        None if tx.version >= OUTBOXES => {
            let row = tx.rows.uncharged_store().get(&key::queue(of.source()))?;
            row.map(|row| row::decode::<Queue>(b"queue", row))
                .transpose()?
                .and_then(|row| row.partitioning)
        }
        _ => None,
    };
    let source = source.filter(|source| source.own > 0);
    if to.is_none() && source.is_none() {
        return Err(Refusal::UnknownQueue(of.to.clone()).into());
    }
    let mut copy = build_copy(of, position, message, tx.version)?;
    if let Some(to) = to
        && !tx.queue(to)?.settings.priorities
    {
        copy.priority = 0;
    }
    let bytes = Bytes::from(copy.encode_to_vec());
    let lengths = [bytes.len() as u32]; // a message is far shorter than 4 GiB
    let forwarded = tx.version >= OWNERS;
    let messages = Messages {
        forwarded,
        is_copy: true,
        ..Messages::new(&lengths, &bytes, attributes(&copy), 0)
    };
    let Some(to) = to else {
        let Partitioning { namespace, own, .. } = source.unwrap_or_default();
        let from = split::Sender {
            id: of.namespace,
            namespace: &namespace,
            partition: own,
        };
        return split::relay_to_partition_zero(tx, from, &of.to, messages);
    };
    messages.check_attributes(tx, to)?;
    append::plan(tx, to, messages)?.execute(tx)?;
    Ok(())
}

/// Builds the copy for another queue: due immediately, with its origin in headers. Refuses a
/// message that has already passed through the target queue, or through too many queues.
fn build_copy(
    of: &Unsent,
    position: u64,
    message: Message,
    version: u32,
) -> Result<Message, Refusal> {
    let name_of = |what: &str| format!("{FORWARD_HEADER_PREFIX}{what}");
    let through = message
        .headers
        .iter()
        .find(|header| header.name == name_of("through"));
    // Ignore the forwarding history if a client has republished the message.
    let through = through.filter(|_| of.were_forwarded || version < OWNERS);
    let through = through.map_or_else(String::new, |header| {
        String::from_utf8_lossy(&header.value).into()
    });
    let mut through: Vec<&str> = through.split(',').filter(|name| !name.is_empty()).collect();
    // Commas are escaped as tabs, which no name contains.
    let [from, to] = [&of.from_queue, &of.to].map(|name| name.replace(',', "\t"));
    if !through.contains(&from.as_str()) {
        through.push(&from);
    }
    if through.len() > FORWARD_THROUGH_MAX || through.contains(&to.as_str()) {
        return Err(Refusal::Invalid {
            field: "forward",
            problem: "a circle".into(),
        });
    }
    let on = ForwardOn::try_from(of.on).unwrap_or(ForwardOn::Unspecified);
    let mut headers = message.headers;
    headers.retain(|header| match version < OWNERS {
        true => !header.name.starts_with(FORWARD_HEADER_PREFIX),
        false => !FORWARD_HEADERS.contains(&header.name.as_str()),
    });
    for (what, value) in [
        ("on", on.as_word().to_owned()),
        ("from", of.from_queue.clone()),
        ("subscription", of.from_subscription.clone()),
        ("position", position.to_string()),
        ("attempt", of.attempt.to_string()),
        ("deaths", of.deaths.to_string()),
        ("reason", of.reason.clone()),
        ("id", message.id),
        ("through", through.join(",")),
    ] {
        if !value.is_empty() {
            headers.push(Header {
                name: name_of(what),
                value: value.into(),
            });
        }
    }
    let id = String::new();
    let delay_ms = 0;
    let deliver_at_ms = 0;
    let ttl_ms = 0;
    Ok(Message {
        id,
        headers,
        delay_ms,
        deliver_at_ms,
        ttl_ms,
        partition: None,
        ..message
    })
}

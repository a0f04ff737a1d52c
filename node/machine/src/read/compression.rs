//! Finds the compression setting that applies to a batch, for the leader.

use bytes::Bytes;
use prost::Message as _;
use quorate_terms::partitions;
use quorate_terms::routing::EXCHANGES;

use super::rows::queue_row;
use crate::command::Compression;
use crate::lookup;
use crate::message::Message;
use crate::owner::Owners;
use crate::routes;
use crate::store::Read;

/// The compression setting that the leader applies to a batch: that of its target queue. A routed
/// batch may have several targets, and a queue stores it compressed only if it gets the whole
/// batch. So a routed batch is compressed only if its first and last messages reach the same
/// queues, and those queues all have the same setting.
pub fn compression(
    store: &impl Read,
    to: (&str, &str),
    lengths: &[u32],
    messages: &Bytes,
) -> Compression {
    let (namespace, queue) = to;
    find_setting(store, namespace, queue, lengths, messages).unwrap_or(Compression::None)
}

fn find_setting(
    store: &impl Read,
    namespace: &str,
    queue: &str,
    lengths: &[u32],
    messages: &Bytes,
) -> Option<Compression> {
    let setting = |queue: &str| {
        let (id, _) = lookup::whole_queue(store, namespace, queue).ok()?;
        match queue_row(store, id).ok()?.settings.compression() {
            Compression::Unspecified => Some(Compression::Lz4),
            chosen => Some(chosen),
        }
    };
    if !["", EXCHANGES].contains(&queue) {
        return setting(queue);
    }
    // Only partition 0 stores routes and exchanges, so another partition cannot tell which queues
    // the batch reaches.
    if matches!(partitions::split(namespace), (_, Some(1..))) {
        return None;
    }
    let targets = |encoded: &[u8]| -> Option<Vec<String>> {
        let message = Message::decode(messages.slice_ref(encoded)).ok()?;
        if queue == EXCHANGES {
            let routes = super::routing(store, namespace, &[message]).ok()?.routes;
            return Some(routes.into_iter().map(|route| route.queue).collect());
        }
        let id = lookup::namespace(store, namespace).ok()?;
        Some(
            routes::find(store, id, &message.subject, &mut Owners::default())
                .ok()?
                .queues
                .into_keys()
                .collect(),
        )
    };
    let first = targets(messages.get(..*lengths.first()? as usize)?)?;
    let last = targets(&messages[messages.len().checked_sub(*lengths.last()? as usize)?..])?;
    let mut settings = first.iter().map(|queue| setting(queue));
    let shared = settings.next()?;
    shared.filter(|_| first == last && settings.all(|other| other == shared))
}

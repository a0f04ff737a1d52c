//! Reads the messages of a lease for delivery.

use bytes::Bytes;

use crate::effect::Lease;
use crate::store::{Read, StoreError};
use crate::tables::{QueueId, chunk};

/// One leased message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leased {
    /// The message's position in its queue.
    pub position: u64,
    /// The token of the message's lease.
    pub token: u64,
    /// When the message was published, in replicated time.
    pub published_at_ms: u64,
    /// The encoded [`crate::message::Message`].
    pub message: Bytes,
}

/// The messages of a lease, in order, omitting any that were deleted since. Does not check whether
/// the lease is current. Reads each chunk once. Fails only if the store does.
pub fn lease_messages(store: &impl Read, lease: &Lease) -> Result<Vec<Leased>, StoreError> {
    Ok(lease_part(store, lease, usize::MAX)?.0)
}

/// Like [`lease_messages`], but stops once the messages reach `bytes_max` bytes. The last message
/// may exceed that limit. Also returns how many of the lease's positions were covered, so that the
/// next call can continue after them.
pub fn lease_part(
    store: &impl Read,
    lease: &Lease,
    bytes_max: usize,
) -> Result<(Vec<Leased>, u32), StoreError> {
    let id = QueueId {
        namespace: lease.namespace,
        queue: lease.queue,
    };
    let end = lease.first_position.saturating_add(lease.count.into());
    let mut messages = Vec::new();
    let mut at = lease.first_position;
    let mut bytes = 0;
    let mut next = chunk::at(store, id, at)?;
    while at < end {
        let chunk = match next.take() {
            Some(chunk) => chunk,
            None => match chunk::first_from(store, id, at)? {
                Some(chunk) if chunk.first < end => chunk,
                _ => break,
            },
        };
        let from = at.max(chunk.first);
        let stop = chunk.end().min(end);
        let mut to = from;
        while to < stop && (bytes < bytes_max || messages.is_empty() && to == from) {
            bytes += chunk.bytes(to, to + 1) as usize;
            to += 1;
        }
        if from < to {
            let body = chunk::body(store, id, &chunk)?;
            for (position, message) in
                (from..to).zip(chunk.detached_messages(store, &body, from, to)?)
            {
                let token = lease
                    .first_token
                    .saturating_add(position - lease.first_position);
                messages.push(Leased {
                    position,
                    token,
                    published_at_ms: chunk.published_at_ms(),
                    message,
                });
            }
        }
        if to < stop {
            return Ok((messages, (to - lease.first_position) as u32)); // at most the lease's count
        }
        at = stop;
    }
    Ok((messages, lease.count))
}

//! Reads the ordering constraints that decide which batches in an outbox to another partition may
//! be relayed [ahead of](crate::command::Relay::overtakes) earlier ones.

use twox_hash::XxHash3_64;

use super::transit::stored_parcel;
use crate::command::{Address, AddressKind};
use crate::limits::{RELAY_BYTES, RELAY_PARCELS_MAX};
use crate::message::KEYED;
use crate::ops::produce::messages::Messages;
use crate::shared;
use crate::store::{Read, StoreError};
use crate::tables::{Key, key};

/// The ordering constraints of a batch that waits to be relayed to a workflow in another partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queued {
    /// The relay number of the batch's first message.
    pub number: u64,
    /// Whether the batch may be relayed ahead of earlier ones. True if it holds a child workflow
    /// run, a signal, a cancel or a resume.
    pub may_overtake: bool,
    /// The batch's ordering hashes. Batches that share a hash are relayed in order. A batch that
    /// starts workflow runs has the hashes of their keys. A signal has the hash of its run's id. A
    /// cancel has none.
    pub sequences: Vec<u64>,
}

/// Reads the ordering constraints of a page of batches in an outbox to another partition, from the
/// relay number `first` on. Also returns where the next page begins, unless this is the last.
pub fn queued(
    store: &impl Read,
    outbox: &[u8],
    first: u64,
) -> Result<(Vec<Queued>, Option<u64>), StoreError> {
    let namespace = key::namespace_of_transit(outbox)?;
    let place = Key::read(outbox)?;
    let end = key::outbox_batches(&place).end();
    let mut page = Vec::new();
    let mut from = first;
    let mut bytes = 0;
    while page.len() < RELAY_PARCELS_MAX && bytes < RELAY_BYTES {
        let Some((order, _)) = store.first(&key::transit_order(&place, from), &end)? else {
            return Ok((page, None));
        };
        let stored = stored_parcel(store, key::last_u64(&order)?)?;
        let parcel = &stored.parcel;
        let sequences = match parcel.address.as_deref() {
            Some(address) if address.kind().is_cancel() => Vec::new(),
            Some(Address { run, kind, .. }) if *kind != AddressKind::Step as i32 => {
                vec![XxHash3_64::oneshot_with_seed(1, run.as_bytes())]
            }
            _ if parcel.attributes & KEYED == 0 => Vec::new(),
            _ => {
                let body = shared::read(store, namespace, stored.shared)?;
                bytes += body.len();
                let messages = Messages::new(&parcel.lengths, &body, parcel.attributes, 0);
                let keyed = messages.heads().filter(|head| !head.key.is_empty());
                keyed.map(|head| XxHash3_64::oneshot(&head.key)).collect()
            }
        };
        from = parcel.end();
        page.push(Queued {
            number: parcel.number,
            may_overtake: parcel.address.is_some(),
            sequences,
        });
    }
    Ok((page, Some(from)))
}

//! Stores a receipt for each committed transaction. A retry gets that receipt, and is not applied
//! again (guarantee P5).
//!
//! A retry finds its receipt by sequence number, whichever Raft entry the retry is in. Since
//! version 3, short receipts with consecutive numbers share one row, called a page. An entry reads
//! and writes each page once. Other receipts have a row each. A leader may propose an entry of an
//! older version after a newer one, so every version reads both layouts.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use prost::Message as _;
use quorate_simpoint::{Bug, planted};

use crate::reply::Transacted;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{self, Receipt, ReceiptPage};
use crate::tables::{Key, key};
use crate::tx::Tx;
use crate::versions::BATCHED;

/// How many consecutive sequence numbers share one stored page of receipts. Changing this changes
/// the storage format.
const PAGE_NUMBERS: u64 = 32;
/// The longest receipt that is stored in a shared page. A longer one has a row of its own, which
/// bounds the size of a page.
const PAGED_BYTES_MAX: usize = 256;

/// The transaction receipts that a Raft entry has read or added, by producer. They are cached until
/// [`write`].
#[derive(Default)]
pub(crate) struct Receipts(BTreeMap<u64, Session>);

#[derive(Default)]
struct Session {
    /// Whether some receipt of the producer has its own row instead of being in a shared page.
    /// `None` until that is looked up.
    has_singles: Option<bool>,
    pages: BTreeMap<u64, Page>,
    /// The sequence number up to which the producer has acknowledged its receipts, which can
    /// therefore be deleted. `None` until this Raft entry adds a receipt.
    acked: Option<u64>,
}

struct Page {
    stored: Option<Bytes>,
    row: ReceiptPage,
}

/// Reads a receipt from the store, as of the last applied entry.
pub(crate) fn read_stored(
    store: &impl Read,
    producer: u64,
    seq: u64,
) -> Result<Option<Transacted>, StoreError> {
    match row::get(store, &key::receipt(producer, seq))? {
        None => Page::read(store, producer, seq)?.find(seq),
        found => Ok(found),
    }
}

/// The receipt of a transaction, if it was committed.
pub(crate) fn find<S: Store>(
    tx: &mut Tx<'_, S>,
    producer: u64,
    seq: u64,
) -> Result<Option<Transacted>, StoreError> {
    if (tx.version < BATCHED || has_unpaged_receipts(tx, producer)?)
        && let Some(found) = row::get(&tx.rows, &key::receipt(producer, seq))?
    {
        return Ok(Some(found));
    }
    let is_paged = tx
        .find_producer(producer)?
        .as_ref()
        .is_some_and(|row| row.paged);
    if !is_paged
        || planted(Bug::RegroupedStepRepeated)
            && !tx.receipts.0.get(&producer).is_some_and(has_new_receipts)
    {
        return Ok(None);
    }
    load_page(tx, producer, seq)?.find(seq)
}

fn has_new_receipts(session: &Session) -> bool {
    session.acked.is_some()
}

/// Adds the receipt of a committed transaction. The producer has acknowledged the receipts up to
/// `acked`.
pub(crate) fn add_receipt<S: Store>(
    tx: &mut Tx<'_, S>,
    producer: u64,
    seq: u64,
    acked: u64,
    done: &Transacted,
) -> Result<(), StoreError> {
    let done = Bytes::from(done.encode_to_vec());
    let now_ms = tx.now_ms;
    let is_paged = tx.version >= BATCHED && done.len() <= PAGED_BYTES_MAX;
    if let Some(row) = tx.find_producer(producer)? {
        row.used_at_ms = now_ms;
        row.transactions_acked = acked;
        row.paged |= is_paged;
    }
    if is_paged {
        load_page(tx, producer, seq)?
            .row
            .receipts
            .push(Receipt { seq, done });
    } else {
        tx.rows.put(&key::receipt(producer, seq), done)?;
    }
    if tx.version < BATCHED {
        return delete_unpaged_receipts(tx, producer, acked);
    }
    let session = tx.receipts.0.entry(producer).or_default();
    session.acked = Some(acked);
    if !is_paged {
        session.has_singles = Some(true);
    }
    Ok(())
}

/// Writes the changed pages of transaction receipts, and deletes the receipts that their producers
/// have acknowledged.
pub(crate) fn write<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    for (producer, session) in std::mem::take(&mut tx.receipts.0) {
        let Some(acked) = session.acked else { continue };
        for (number, Page { stored, mut row }) in session.pages {
            row.receipts.retain(|receipt| receipt.seq > acked);
            let key = key::receipt_page(producer, number);
            match stored {
                _ if !row.receipts.is_empty() => {
                    tx.rows
                        .replace(&key, stored.as_deref(), row.encode_to_vec().into())?;
                }
                Some(stored) => tx.rows.remove(&key, &stored)?,
                None => {}
            }
        }
        let needed = key::receipt_page(producer, acked.saturating_add(1) / PAGE_NUMBERS);
        delete_range(tx, &key::receipt_page(producer, 0), &needed)?;
        if session.has_singles != Some(false) {
            delete_unpaged_receipts(tx, producer, acked)?;
        }
    }
    Ok(())
}

fn delete_unpaged_receipts<S: Store>(
    tx: &mut Tx<'_, S>,
    producer: u64,
    acked: u64,
) -> Result<(), StoreError> {
    delete_range(
        tx,
        &key::receipts(producer),
        &key::receipt(producer, acked).next(),
    )
}

fn delete_range<S: Store>(tx: &mut Tx<'_, S>, from: &Key, to: &Key) -> Result<(), StoreError> {
    while let Some((key, value)) = tx.rows.first(from, to)? {
        tx.rows.remove(&Key::read(&key)?, &value)?;
    }
    Ok(())
}

fn has_unpaged_receipts<S: Store>(tx: &mut Tx<'_, S>, producer: u64) -> Result<bool, StoreError> {
    let known = &mut tx.receipts.0.entry(producer).or_default().has_singles;
    if known.is_none() {
        *known = Some(
            tx.rows
                .first(&key::receipts(producer), &key::receipt_page(producer, 0))?
                .is_some(),
        );
    }
    Ok(*known == Some(true))
}

fn load_page<'t, S: Store>(
    tx: &'t mut Tx<'_, S>,
    producer: u64,
    seq: u64,
) -> Result<&'t mut Page, StoreError> {
    Ok(
        match tx
            .receipts
            .0
            .entry(producer)
            .or_default()
            .pages
            .entry(seq / PAGE_NUMBERS)
        {
            Entry::Occupied(page) => page.into_mut(),
            Entry::Vacant(page) => page.insert(Page::read(&tx.rows, producer, seq)?),
        },
    )
}

impl Page {
    fn read(store: &impl Read, producer: u64, seq: u64) -> Result<Self, StoreError> {
        let key = key::receipt_page(producer, seq / PAGE_NUMBERS);
        let stored = store.get(&key)?;
        let row = stored
            .clone()
            .map(|value| row::decode(&key, value))
            .transpose()?
            .unwrap_or_default();
        Ok(Self { stored, row })
    }

    fn find(&self, seq: u64) -> Result<Option<Transacted>, StoreError> {
        let found = self.row.receipts.iter().find(|receipt| receipt.seq == seq);
        found
            .map(|receipt| row::decode(b"receipt", receipt.done.clone()))
            .transpose()
    }
}

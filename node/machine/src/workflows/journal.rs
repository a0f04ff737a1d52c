//! A workflow run's journal: a header and numbered entries.
//!
//! The journal is created when the run first needs an entry. Starting a run is therefore an
//! ordinary publish, whose cost does not depend on the kind of queue.

use prost::Message as _;
use quorate_terms::partitions::split;
use quorate_terms::workflows::{
    RUN_HEADER, RunState, SEED_HEADER, STEP_HEADER, implicit_id, parse_implicit_id,
};

use super::settings::Limits;
use super::{state, sub_of};
use crate::command::{Entry, EntryKind};
use crate::effect::{Effect, journal_hash};
use crate::limits::LONG_ROW_BYTES;
use crate::message::Message;
use crate::reply::Refusal;
use crate::store::{Read, Store, StoreError};
use crate::subs::runs::{self, Run, State};
use crate::subs::{lanes, park};
use crate::tables::hash::id_of;
use crate::tables::row::{self, Journal, SignalId, Workflow};
use crate::tables::{Key, LaneId, QueueId, RunId, chunk, key};
use crate::tx::Tx;

/// The quota charge, in bytes, for a journal's header and its index rows. The workflow run's id and
/// key are charged in addition.
const HEADER_BYTES: u64 = 256;
/// The bytes that a signal's id counts against the byte quota.
pub(crate) const SIGNAL_ID_BYTES: u64 = 48;
/// How many stored signal ids are checked for expiry whenever a new one is added.
const IDS_CHECKED: usize = 4;
/// The position of the placeholder journal that keeps relayed signals for unknown runs. No message
/// has this position.
pub(crate) const STRAY_POSITION: u64 = 0;

impl Journal {
    /// How the workflow run ended; `None` if it is unfinished.
    pub(crate) fn final_state(&self) -> Option<RunState> {
        match self.ending() {
            EntryKind::Completed => Some(RunState::Completed),
            EntryKind::Failed => Some(RunState::Failed),
            EntryKind::Cancelled => Some(RunState::Cancelled),
            _ => None,
        }
    }

    /// Whether replaying the workflow run needs this journal entry. Entries from before a restart
    /// are not needed, except for signals that were unread at the restart.
    pub(crate) fn needs(&self, number: u64, entry: &Entry) -> bool {
        let was_unread = entry.link == 0 || entry.link > self.first;
        number >= self.first || entry.kind() == EntryKind::Signal && was_unread
    }

    pub(crate) fn header_bytes(&self) -> u64 {
        HEADER_BYTES + (self.id.len() + self.key.len()) as u64
    }

    /// Refuses further journal entries if their number, `entries`, or their size, `bytes`, has
    /// reached the workflow's limit.
    pub(crate) fn check_capacity(
        &self,
        entries: u64,
        bytes: u64,
        limits: Limits,
    ) -> Result<(), Refusal> {
        let (what, limit) = match entries >= limits.entries {
            true => ("entries", limits.entries),
            false if bytes >= limits.bytes => ("bytes", limits.bytes),
            false => return Ok(()),
        };
        let id = self.id.clone();
        Err(Refusal::JournalFull { id, what, limit })
    }

    /// Whether a stored signal id has expired, and so no longer deduplicates signals. A run that
    /// keeps restarting may live forever, so the ids that it received before its last restart
    /// expire.
    fn is_signal_id_expired(&self, id: &SignalId, now_ms: u64) -> bool {
        id.number < self.first && id.expires_ms <= now_ms
    }
}

/// Reads the header of a workflow run's journal, unless the run has expired.
pub(crate) fn read_header(rows: &impl Read, id: RunId) -> Result<Option<Journal>, StoreError> {
    Ok(row::get(rows, &key::journal(id))?.filter(|header: &Journal| !header.is_expired))
}

/// The position of the latest finished workflow run with this id.
pub(crate) fn find_finished_run(
    rows: &impl Read,
    queue: QueueId,
    id: u128,
) -> Result<Option<u64>, StoreError> {
    row::get_u64(rows, &key::finished_id(queue, id))
}

/// Whether a workflow run has already received a signal with this id.
pub(crate) fn has_signal<S: Store>(
    tx: &Tx<'_, S>,
    run: RunId,
    id: &str,
) -> Result<bool, StoreError> {
    if id.is_empty() {
        return Ok(false);
    }
    let Some(known) = row::get(&tx.rows, &key::signal_id(run, id_of(id)))? else {
        return Ok(false);
    };
    Ok(read_header(&tx.rows, run)?.is_some_and(|it| !it.is_signal_id_expired(&known, tx.now_ms)))
}

/// Whether a workflow run exists and has not finished. `cursor` is the cursor of the workflow's
/// subscription.
pub(crate) fn is_unfinished(rows: &impl Read, id: RunId, cursor: u64) -> Result<bool, StoreError> {
    Ok(match id.position >= cursor {
        true => chunk::at(rows, id.queue, id.position)?.is_some(),
        false => runs::at(rows, sub_of(id.queue), id.position)?.is_some(),
    })
}

/// Finds the latest workflow run with an id. `cursor` is the cursor of the workflow's subscription.
pub(crate) fn find(
    rows: &impl Read,
    queue: QueueId,
    workflow: &Workflow,
    cursor: u64,
    id: &str,
) -> Result<Option<RunId>, StoreError> {
    let at = |position| RunId { queue, position };
    let is_unfinished = |position| is_unfinished(rows, at(position), cursor);
    if let Some(position) = row::get_u64(rows, &key::message_id(queue, id_of(id)))?
        && is_unfinished(position)?
    {
        return Ok(Some(at(position)));
    }
    if let Some(position) = find_finished_run(rows, queue, id_of(id))? {
        return Ok(Some(at(position)));
    }
    match parse_implicit_id(id) {
        Some((_, position)) if is_unfinished(position)? => {
            let (header, _) = initial_journal(rows, at(position), workflow)?;
            Ok((header.id == id).then_some(at(position)))
        }
        _ => Ok(None),
    }
}

/// Builds the journal header and first entry from the stored message of a workflow run that has no
/// journal yet.
pub(crate) fn initial_journal(
    rows: &impl Read,
    id: RunId,
    workflow: &Workflow,
) -> Result<(Journal, Entry), StoreError> {
    let chunk = chunk::containing(rows, id.queue, id.position)?;
    let encoded = chunk.detached_message(&chunk::body(rows, id.queue, &chunk)?, id.position)?;
    let message = Message::decode(encoded).unwrap_or_default();
    Ok(journal_from_message(
        workflow,
        id.position,
        chunk.published_at_ms(),
        message,
    ))
}

/// Builds a workflow run's journal header and first entry like [`initial_journal`], from a message
/// that was already read.
pub(crate) fn journal_from_message(
    workflow: &Workflow,
    position: u64,
    started_ms: u64,
    message: Message,
) -> (Journal, Entry) {
    let text = |header| {
        let value = message.values(header).next();
        value.map_or_else(String::new, |text| String::from_utf8_lossy(text).into())
    };
    let started = Entry {
        time_ms: started_ms,
        // Record a parent run only if the message is a workflow step. A forwarded signal also has a
        // header that names a run, but the named run is not a parent of the new one.
        name: match text(STEP_HEADER).is_empty() {
            true => String::new(),
            false => text(RUN_HEADER),
        },
        id: text(SEED_HEADER),
        value: message.body,
        ..Entry::of(EntryKind::Started)
    };
    let partition = split(&workflow.namespace).1.unwrap_or(0);
    let header = Journal {
        id: match message.id.is_empty() {
            true => implicit_id(partition, position),
            false => message.id,
        },
        key: message.key,
        started_ms,
        ..Journal::default()
    };
    (header, started)
}

/// A workflow run's journal while it is being changed. [`Self::save`] writes its header.
#[must_use = "the header must be saved"]
pub(crate) struct OpenJournal {
    pub(crate) id: RunId,
    pub(crate) header: Journal,
    /// The journal's `stored_bytes` at the time it was read. The quota counters already include
    /// this amount.
    counted: u64,
}

impl OpenJournal {
    /// Reads a workflow run's journal, if one is stored. The run may have expired.
    pub(crate) fn read_existing(rows: &impl Read, id: RunId) -> Result<Option<Self>, StoreError> {
        let found = row::get::<Journal>(rows, &key::journal(id))?;
        Ok(found.map(|header| Self {
            id,
            counted: header.stored_bytes,
            header,
        }))
    }

    /// Reads a workflow run's journal, or creates it from the run's message.
    pub(crate) fn read_or_create<S: Store>(
        tx: &mut Tx<'_, S>,
        id: RunId,
    ) -> Result<Self, StoreError> {
        if let Some(stored) = Self::read_existing(&tx.rows, id)? {
            return Ok(stored);
        }
        let workflow = state(tx, id.queue)?.clone();
        let (header, started) = initial_journal(&tx.rows, id, &workflow)?;
        tx.rows.charge_rows(started.size() / LONG_ROW_BYTES as u64);
        *tx.copied_inputs
            .entry(split(&workflow.namespace).0.into())
            .or_default() += started.size();
        Self::create(tx, id, header, started)
    }

    pub(crate) fn create<S: Store>(
        tx: &mut Tx<'_, S>,
        id: RunId,
        mut header: Journal,
        started: Entry,
    ) -> Result<Self, StoreError> {
        header.stored_bytes = header.header_bytes();
        let mut journal = Self {
            id,
            header,
            counted: 0,
        };
        journal.insert(tx, &started)?;
        Ok(journal)
    }

    /// Appends a journal entry with the current time, and returns its number.
    pub(crate) fn append<S: Store>(
        &mut self,
        tx: &mut Tx<'_, S>,
        entry: Entry,
    ) -> Result<u64, StoreError> {
        let time_ms = tx.now_ms;
        self.insert(tx, &Entry { time_ms, ..entry })
    }

    fn insert<S: Store>(&mut self, tx: &mut Tx<'_, S>, entry: &Entry) -> Result<u64, StoreError> {
        let header = &mut self.header;
        let number = header.next;
        header.next += 1;
        header.entries += 1;
        header.bytes += entry.size();
        header.stored_bytes += entry.size();
        if entry.kind().is_recorded() {
            header.recorded_entries += 1;
            header.recorded_bytes += entry.size();
        }
        if entry.is_unread() {
            header.unread += 1;
            header.unread_bytes += entry.size();
        }
        let place = key::journal_entry(self.id, number);
        tx.rows.insert(&place, entry.encode_to_vec().into())?;
        Ok(number)
    }

    /// Stores the id of the signal that is about to be appended, so that a repeat is recognized.
    pub(crate) fn store_signal_id<S: Store>(
        &mut self,
        tx: &mut Tx<'_, S>,
        id: &str,
    ) -> Result<(), StoreError> {
        if id.is_empty() {
            return Ok(());
        }
        let place = key::signal_id(self.id, id_of(id));
        if self.header.first > 0 {
            self.delete_expired_ids(tx, place.clone())?;
        }
        let keep_ms = Limits::of(&tx.queue(self.id.queue)?.settings).keep_ms;
        let known = SignalId {
            number: self.header.next,
            expires_ms: tx.now_ms.saturating_add(keep_ms),
        };
        self.header.stored_bytes += SIGNAL_ID_BYTES;
        tx.rows.insert(&place, known.encode_to_vec().into())
    }

    /// Deletes expired signal ids, checking only the few whose row keys follow `from`. Row keys are
    /// hashes, so repeated calls sample the ids evenly. That keeps the share of expired ids small.
    fn delete_expired_ids<S: Store>(
        &mut self,
        tx: &mut Tx<'_, S>,
        mut from: Key,
    ) -> Result<(), StoreError> {
        let end = key::signal_id(self.id, u128::MAX).next();
        for _ in 0..IDS_CHECKED {
            let Some((place, value)) = tx.rows.first(&from, &end)? else {
                break;
            };
            let place = Key::read(&place)?;
            if self
                .header
                .is_signal_id_expired(&row::decode(&place, value.clone())?, tx.now_ms)
            {
                tx.rows.remove(&place, &value)?;
                self.header.stored_bytes -= SIGNAL_ID_BYTES;
            }
            from = place.next();
        }
        Ok(())
    }

    /// Writes the journal's header, and updates the counts of stored bytes.
    pub(crate) fn save<S: Store>(self, tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
        let recount = |total: &mut u64| {
            *total = (*total + self.header.stored_bytes).saturating_sub(self.counted);
        };
        recount(&mut state(tx, self.id.queue)?.stored_bytes);
        recount(&mut tx.namespace(self.id.queue.namespace)?.journal_bytes);
        tx.put_message(&key::journal(self.id), &self.header)
    }

    /// Appends a journal entry that does not come from the workflow run's worker, such as a signal,
    /// and wakes the run to process it.
    pub(crate) fn deliver<S: Store>(
        mut self,
        tx: &mut Tx<'_, S>,
        entry: Entry,
    ) -> Result<(), StoreError> {
        let is_urgent = matches!(entry.kind(), EntryKind::Cancel | EntryKind::Resume);
        let number = self.append(tx, entry)?;
        if is_urgent {
            self.header.last_command = number;
        }
        let id = journal_hash(&self.header.id);
        tx.effects.push(Effect::StatusChanged { id });
        wake(tx, self.id, is_urgent)?;
        self.save(tx)
    }
}

/// Makes a suspended workflow run ready. With `is_urgent`, also wakes a run that is parked or is
/// backing off after a failure.
pub(crate) fn wake<S: Store>(
    tx: &mut Tx<'_, S>,
    id: RunId,
    is_urgent: bool,
) -> Result<(), StoreError> {
    let sub = sub_of(id.queue);
    let Some(run) = runs::at(&tx.rows, sub, id.position)? else {
        return Ok(());
    };
    match run.state {
        // A suspended workflow run is stored as a retrying message. Suspending resets the attempt
        // count, so attempt 1 means suspended rather than failed.
        State::Retrying { .. } if run.attempt == 1 || is_urgent => {
            let part = runs::take(tx, sub, &run, id.position, id.position + 1)?;
            let ready = Run {
                state: State::Ready,
                ..part
            };
            match lanes::lane_at(&tx.rows, id.queue, id.position)? {
                0 => runs::place(tx, sub, ready)?,
                lane => lanes::end_backoff(tx, LaneId { sub, lane }, part)?,
            }
        }
        State::Parked if is_urgent => {
            park::redrive(tx, sub, &run, id.position, id.position + 1)?;
        }
        _ => return Ok(()),
    }
    tx.mark_for_assignment(sub);
    Ok(())
}

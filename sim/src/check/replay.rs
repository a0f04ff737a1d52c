//! Replays the committed log through both the real state machine and a simple reference model of
//! it. The two must return the same results, and the state hashes that the nodes reported must
//! match the replay.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_machine::command::{Batch, Op, Split};
use quorate_machine::limits::{ENTRY_ROWS, ENTRY_WEIGHT};
use quorate_machine::reply::{Outcome, Refusal};
use quorate_machine::versions;
use quorate_machine::{MemoryStore, apply_as, check, read};
use quorate_model::compare;
use quorate_model::hints::Hints;
use quorate_model::naive::Naive;
use quorate_model::partitions::Movement;

use super::log::{CommittedLog, hex};
use super::log_effects::LogEffects;
use super::report::Report;
use crate::world::NEXT;

const MODEL: &str = "model";
const INVARIANT: &str = "invariant";
const REFERENCE: &str = "reference";
const WORK: &str = "work";

/// Each replayed entry adds this many rows to the budget for full state scans. The budget keeps the
/// total cost of scans linear in the length of the log.
const ROWS_PER_ENTRY: u64 = 256;

/// The in-memory state machine and the reference model that replay the log.
#[derive(Default)]
pub(super) struct Replay {
    pub(super) shard: u32,
    store: MemoryStore,
    pub(super) naive: Naive,
    /// The effects of the replayed entries, by namespace or partition.
    pub(super) facts: BTreeMap<String, LogEffects>,
    /// Values that the reference model cannot compute and takes from the real state machine, by log
    /// index. They are kept for a second replay.
    pub(super) hints: BTreeMap<u64, Hints>,
    /// Messages relayed between partitions since this list was last drained, each with its log
    /// index.
    pub(super) movements: Vec<(u64, Movement)>,
    /// The namespaces that this shard has handed over in splits since this list was last drained.
    pub(super) released: Vec<Released>,
    /// The next index to replay.
    next: Option<u64>,
    unchecked: u64,
    /// Set once the reference model can no longer predict the state machine. Either the two
    /// disagreed, or the log did something that is not modelled.
    diverged: bool,
    /// The last log index at which the reference model still matched the state machine.
    followed: u64,
    pub(super) entries: u64,
    pub(super) scans: u64,
    /// The format versions of the entries.
    pub(super) versions: std::collections::BTreeSet<u32>,
}

/// The state of a split's source shard at the moment it handed over the moving namespaces.
pub(super) struct Released {
    pub(super) split: Split,
    pub(super) at: Duration,
    rows: MemoryStore,
    /// The reference model's state for the moving namespaces.
    model: Box<Naive>,
}

fn releases_split_namespaces(batch: &Batch) -> bool {
    let mut ops = batch.commands.iter().flat_map(|command| &command.op);
    ops.any(|op| matches!(op, Op::EndSplit(it) if it.outcome.imports > 0))
}

impl Replay {
    /// Checks that this shard, the target of a split, has imported exactly the rows that the source
    /// shard released. Then passes the moved namespaces to this shard's reference model.
    pub(super) fn check_split_import(
        &mut self,
        released: Released,
        at: Duration,
        report: &mut Report,
    ) {
        if let Err(problem) = check::check_import(&released.rows, &self.store, &released.split) {
            report.safety("P10", "split", at, problem);
        }
        self.naive.splitting.arriving = Some(released.model);
    }

    /// Replays the log's new entries.
    pub(super) fn advance(&mut self, log: &CommittedLog, report: &mut Report) {
        let mut index = self.next.unwrap_or_else(|| log.first());
        let begin = index;
        while let Some(entry) = log.get(index) {
            if let Some(bytes) = &entry.bytes {
                self.apply(index, bytes, entry.at, report);
            }
            self.followed = if self.diverged { self.followed } else { index };
            let digest = read::digest(&self.store).unwrap_or_default();
            if let Some((given, by)) = entry.digest
                && given != digest
            {
                let given = hex(&given);
                let digest = hex(&digest);
                let what = format!(
                    "at index {index}, {by} has the digest {given}, but a replay of the log has \
                     {digest}"
                );
                report.safety("P10", REFERENCE, entry.at, what);
            }
            index += 1;
        }
        self.next = (index > begin).then_some(index).or(self.next);
        self.unchecked += index - begin;
        if self.unchecked * ROWS_PER_ENTRY >= self.store.len() as u64 && self.unchecked > 0 {
            self.check_full_state(index - 1, log, report);
        }
    }

    /// Checks the invariants of the current state, and compares every query with the model.
    fn check_full_state(&mut self, index: u64, log: &CommittedLog, report: &mut Report) {
        self.unchecked = 0;
        self.scans += 1;
        let at = log.get(index).map_or(Duration::ZERO, |entry| entry.at);
        let checked = check::check(&self.store);
        if let Err(problem) = checked.and_then(|()| check::check_ownership(&self.store, self.scans))
        {
            report.safety(
                "P10",
                INVARIANT,
                at,
                format!("after entry {index}: {problem}"),
            );
        }
        // Deleted data stays in the store until later ticks garbage-collect it. So first tell the
        // reference model which deleted data is still stored.
        let same = compare::note_sweeps(&self.store, &mut self.naive).and_then(|()| {
            match &self.naive.splitting {
                splitting if splitting.importing.is_some() => Ok(()),
                splitting if splitting.has_departed_rows => {
                    compare::reads(&check::served_rows(&self.store)?, &self.naive)
                }
                _ => compare::reads(&self.store, &self.naive),
            }
        });
        if !self.diverged
            && let Err(problem) = same
        {
            self.diverged = true;
            report.safety("P7", MODEL, at, format!("after entry {index}: {problem}"));
        }
    }

    fn apply(&mut self, index: u64, bytes: &Bytes, at: Duration, report: &mut Report) {
        self.entries += 1;
        let batch = versions::read(NEXT, bytes);
        let before_release = batch
            .as_ref()
            .is_ok_and(releases_split_namespaces)
            .then(|| self.store.clone());
        let applied = match apply_as(NEXT, &mut self.store, bytes) {
            Ok(applied) => applied,
            Err(error) => {
                self.diverged = true; // later entries cannot be checked
                return report.safety("P10", REFERENCE, at, format!("entry {index}: {error}"));
            }
        };
        let Ok(batch) = batch else {
            return report.safety(
                "P2",
                MODEL,
                at,
                format!("the entry at {index} cannot be decoded"),
            );
        };
        self.versions.insert(batch.format_version);
        let most = rows_max();
        if applied.rows > most {
            let what = format!(
                "entry {index} touched {} rows; the limit is {most}; steps: {:?}",
                applied.rows, applied.steps
            );
            report.safety("P12", WORK, at, what);
        }
        if self.diverged {
            return;
        }
        self.naive.entry_rows = Some(quorate_simpoint::entry_rows(ENTRY_ROWS));
        self.naive.splitting.is_release_postponed = applied.replies == [Err(Refusal::Postponed)];
        let hints = Hints::of(&applied);
        let answers = self.naive.follow_with(&batch, &hints);
        // Tell the reference model about unfinished garbage collection. The model needs this to
        // predict the next tick, which is due at once while any garbage is left.
        let same = compare::answers(&applied, &answers, &self.naive)
            .and_then(|()| compare::note_sweeps(&self.store, &mut self.naive))
            .and_then(|()| compare::deadline(&applied, &self.naive))
            .and_then(|()| compare::sent(&self.store, &applied, &self.naive));
        if let Err(problem) = same {
            self.diverged = true;
            return report.safety("P10", MODEL, at, format!("entry {index}: {problem}"));
        }
        if let Some((rows, model)) = before_release.zip(self.naive.splitting.released.take()) {
            let split = read::layout(&rows)
                .unwrap_or_default()
                .split
                .unwrap_or_default();
            self.released.push(Released {
                split,
                at,
                rows,
                model,
            });
        }
        self.movements.extend(
            self.naive
                .transit
                .movements
                .drain(..)
                .map(|movement| (index, movement)),
        );
        if hints != Hints::default() {
            self.hints.insert(index, hints);
        }
        self.index_effects(index, &batch, &answers);
    }

    fn index_effects(&mut self, index: u64, batch: &Batch, answers: &[Outcome]) {
        let default = (self.shard == 0).then_some("default");
        for name in self.naive.spaces.keys().map(String::as_str).chain(default) {
            if !self.facts.contains_key(name) {
                self.facts.insert(name.to_owned(), LogEffects::of(name));
            }
        }
        self.facts
            .values_mut()
            .for_each(|facts| facts.add(index, batch, answers, &self.naive));
    }

    /// The index after the last replayed entry.
    pub(super) fn next(&self) -> u64 {
        self.next.unwrap_or(0)
    }

    /// The state after the last entry.
    pub(super) fn store(&self) -> &MemoryStore {
        &self.store
    }

    /// The index at which the model diverged from the log.
    pub(super) fn diverged_at(&self) -> u64 {
        self.followed + 1
    }

    /// Whether the reference model has followed the whole log, so that `facts` is complete.
    pub(super) fn is_complete(&self, log: &CommittedLog) -> bool {
        !self.diverged && self.next() == log.end()
    }
}

/// The most rows that applying a log entry may touch. This adds up the entry's work budget, the
/// cost of its commands, and one extra piece of work. That piece may start just before the budget
/// runs out.
fn rows_max() -> u64 {
    quorate_simpoint::entry_rows(ENTRY_ROWS) + ENTRY_WEIGHT + ENTRY_ROWS
}

#[cfg(test)]
mod tests {
    use quorate_machine::command::{CreateQueue, DeleteQueue, Op, Settings};

    use super::*;
    use crate::check::fixtures::LogBuilder;

    fn create(name: &str) -> Op {
        let settings = Settings::default();
        Op::CreateQueue(CreateQueue {
            name: name.into(),
            settings,
            ..CreateQueue::default()
        })
    }

    fn sample_log() -> LogBuilder {
        let mut written = LogBuilder::default();
        written.apply(Duration::ZERO, 0, None, [0; 16]);
        written.entry(Duration::from_millis(1), vec![create("q"), create("-")]);
        let delete = Op::DeleteQueue(DeleteQueue {
            namespace: String::new(),
            name: "q".into(),
        });
        written.entry(Duration::from_millis(2), vec![delete, create("p")]);
        written
    }

    fn failed_checks(written: &mut LogBuilder, replay: &mut Replay) -> Vec<&'static str> {
        replay.advance(&written.log, &mut written.report);
        written.report.failed_check_names()
    }

    #[test]
    fn accepts_states_that_match_the_log() {
        let mut written = sample_log();
        let mut replay = Replay::default();
        assert_eq!(failed_checks(&mut written, &mut replay), Vec::<&str>::new());
        assert!(replay.is_complete(&written.log) && *replay.store() == written.store);
        assert_eq!(
            (
                replay.entries,
                replay.scans,
                replay.facts["default"].listings.len()
            ),
            (2, 1, 2)
        );
    }

    #[test]
    fn detects_a_node_state_that_differs_from_replaying_the_log() {
        let mut written = sample_log();
        let mut replay = Replay::default();
        let entry = quorate_machine::command::Batch::new(1, vec![create("r").into()]).encode();
        written.apply(Duration::from_millis(3), 3, Some(&entry), [9; 16]);
        assert_eq!(failed_checks(&mut written, &mut replay), [REFERENCE]);
    }

    #[test]
    fn detects_a_state_machine_that_differs_from_the_model() {
        let mut written = sample_log();
        let mut replay = Replay::default();
        failed_checks(&mut written, &mut replay);
        // Make the state machine forget a queue that the reference model still has.
        replay.store = MemoryStore::new();
        written.entry(Duration::from_millis(3), vec![create("p")]);
        let found = failed_checks(&mut written, &mut replay);
        assert!(
            found.contains(&MODEL) && !replay.is_complete(&written.log),
            "{found:?}"
        );
        assert_eq!(replay.diverged_at(), 3);
    }

    #[test]
    fn detects_an_invalid_state_and_an_unreadable_entry() {
        let mut written = sample_log();
        let mut replay = Replay::default();
        failed_checks(&mut written, &mut replay);
        let rows = replay
            .store
            .rows()
            .skip(1)
            .map(|(key, value)| (key.to_vec(), value.clone()));
        replay.store = rows.collect();
        let digest = read::digest(&written.store).expect("the in-memory store cannot fail");
        written.apply(Duration::from_millis(3), 3, Some(b"\xff"), digest);
        let found = failed_checks(&mut written, &mut replay);
        assert!(
            found.contains(&INVARIANT) && found.contains(&REFERENCE),
            "{found:?}"
        );
    }
}

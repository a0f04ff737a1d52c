//! Compares the state machine with a reference model on random log entries. Replies, effects, reads
//! and invariants are checked after each entry. A second replica, which is serialized and rebuilt
//! during the run, must stay byte-identical (guarantee P10).
//!
//! `QUORATE_CASES=5000 cargo test -p quorate-machine --test model` searches longer.

mod cases;
mod explained;
mod fixed;
mod forward;
mod joins;
mod namespaces;
mod ops;
mod options;
mod parked;
mod publish;
mod retain;
mod rules;
mod settings;
mod settle;
mod subs;
mod tally;
mod topology;
mod transact;
mod users;

use std::collections::BTreeMap;

use bytes::Bytes;
use ops::Input;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, TestRunner};
use quorate_machine::command::{Batch, Compression, Measured, Op, Tick};
use quorate_machine::compression::Policy;
use quorate_machine::limits::{ENTRY_ROWS, ROWS_PER_COPY};
use quorate_machine::reply::Outcome;
use quorate_machine::tables::Table;
use quorate_machine::versions::{EXCHANGES, OUTBOXES};
use quorate_machine::work::{Kind, Step};
use quorate_machine::{FORMAT_VERSION, MemoryStore, apply_within, check, digest, read};
use quorate_model::naive::Naive;
use quorate_model::{compare, view};

/// The number of histories that the coverage tests generate.
const CASES_COUNTED: usize = 2000;

/// The key prefix of the rows that mark unfinished background work to apply new retention limits.
const RETENTION_SWEEP: [u8; 2] = [Table::Garbage as u8, 5];

fn case_count() -> u32 {
    let given = |name| {
        std::env::var(name)
            .ok()
            .and_then(|cases| cases.parse().ok())
    };
    given("QUORATE_CASES")
        .or_else(|| given("PROPTEST_CASES"))
        .unwrap_or(128)
}

/// Serializes all rows and reads them back, as a snapshot does.
fn snapshot_round_trip(store: &MemoryStore) -> MemoryStore {
    let mut bytes = Vec::new();
    for (key, value) in store.rows() {
        for part in [key, value] {
            bytes.extend_from_slice(&(part.len() as u32).to_be_bytes());
            bytes.extend_from_slice(part);
        }
    }
    let mut rest = &bytes[..];
    let mut part = || {
        let (len, tail) = rest.split_first_chunk::<4>()?;
        let (part, tail) = tail.split_at(u32::from_be_bytes(*len) as usize);
        rest = tail;
        Some(part.to_vec())
    };
    std::iter::from_fn(|| Some((part()?, Bytes::from(part()?)))).collect()
}

#[derive(Clone, Debug)]
struct Entry {
    /// How far the leader's clock moves before this entry. It may be negative.
    advance_ms: i64,
    rebuild: bool,
    ops: Vec<Input>,
}

fn entry() -> impl Strategy<Value = Entry> {
    let advance_ms = prop_oneof![
        6 => 0i64..20,
        2 => 20i64..400,
        1 => 400i64..4000,
        1 => -500i64..0,
    ];
    (
        advance_ms,
        prop::bool::weighted(0.1),
        prop::collection::vec(ops::op(), 1..6),
    )
        .prop_map(|(advance_ms, rebuild, ops)| Entry {
            advance_ms,
            rebuild,
            ops,
        })
}

/// Mostly independent random entries, with occasional stretches in which a consumer repeatedly
/// fails all its leases.
fn entries() -> impl Strategy<Value = Vec<Entry>> {
    let setup = prop::array::uniform3(retain::created()).prop_map(|retain| Entry {
        advance_ms: 0,
        rebuild: false,
        ops: ops::setup(retain),
    });
    let failing = (ops::failing(), 2usize..24).prop_map(|(ops, times)| {
        vec![
            Entry {
                advance_ms: 160,
                rebuild: false,
                ops
            };
            times
        ]
    });
    let some = prop_oneof![30 => entry().prop_map(|entry| vec![entry]), 1 => failing];
    (setup, prop::collection::vec(some, 1..40)).prop_map(|(setup, all)| {
        let rest = all.into_iter().flatten();
        std::iter::once(setup).chain(rest).collect()
    })
}

/// Generates random Raft entries like [`entries`], but with queue options and exchanges.
fn routed_entries() -> impl Strategy<Value = Vec<Entry>> {
    let options = prop::array::uniform3(topology::options());
    let routing = prop::collection::vec(topology::routing(), 0..40);
    let more = prop::collection::vec(prop::collection::vec(topology::op(), 0..4), 0..40);
    (entries(), options, routing, more).prop_map(|(mut entries, options, routing, more)| {
        for (create, twist) in entries[0].ops.iter_mut().zip(options) {
            *create = Input::Twisted((create.clone(), twist).into());
        }
        entries[0].ops.extend(routing);
        for (entry, ops) in entries[1..].iter_mut().zip(more) {
            let middle = entry.ops.len() / 2;
            entry.ops.splice(middle..middle, ops);
        }
        entries
    })
}

/// Adds rate limits, concurrency limits and message statuses to the commands of some generated
/// entries.
fn with_options(entries: BoxedStrategy<Vec<Entry>>) -> impl Strategy<Value = Vec<Entry>> {
    let first = [(0, 0), (1, 0), (2, 0), (2, 1)].map(|place| options::set_options(Just(place)));
    let more = prop::collection::vec(prop::collection::vec(options::op(), 0..4), 0..40);
    (entries, first, more).prop_map(|(mut entries, first, more)| {
        entries[0].ops.extend(first);
        entries[1..]
            .iter_mut()
            .zip(more)
            .for_each(|(entry, ops)| drop(entry.ops.splice(..0, ops)));
        entries
    })
}

/// An upgrade to the current format version during a history.
#[derive(Clone, Copy, Debug)]
struct Upgrade {
    old_version: u32,
    /// The number of entries that still have the old version.
    entries_left: usize,
}

impl Upgrade {
    const NONE: Self = Self {
        old_version: FORMAT_VERSION,
        entries_left: 0,
    };
}

fn upgrade() -> impl Strategy<Value = Upgrade> {
    let drawn = prop_oneof![Just((FORMAT_VERSION, 0)), (1..FORMAT_VERSION, 1usize..40)];
    drawn.prop_map(|(old_version, entries_left)| Upgrade {
        old_version,
        entries_left,
    })
}

/// Encodes a Raft entry, compressing the message batches in two thirds of the valid commands. The
/// model always gets them uncompressed.
fn encode_entry(version: u32, clock_ms: u64, ops: &[Op]) -> Bytes {
    let commands = (clock_ms..).zip(ops).map(|(nth, op)| {
        let mut command = Measured::of(op.clone()).expect("it is short");
        let setting = [Compression::None, Compression::Lz4, Compression::Zstd][(nth % 3) as usize];
        if version >= OUTBOXES && op.validate().is_ok() {
            command.compress(
                Policy {
                    block_bytes: 60,
                    ..Policy::EVERYTHING
                },
                |_, _, _| setting,
            );
        }
        command
    });
    Batch::pack(version, clock_ms, commands.collect())
}

/// Whether this background work runs after a Raft entry's commands.
fn is_after_commands(step: &Step) -> bool {
    matches!(
        step.kind,
        Kind::Retried | Kind::Forwarded | Kind::Outcome | Kind::Unread | Kind::Assigned
    )
}

/// How often each coverage case occurred.
type Tally = BTreeMap<&'static str, u64>;

/// Two replicas of the state machine. The second is occasionally serialized and rebuilt.
struct Machine {
    store: MemoryStore,
    replica: MemoryStore,
    /// How many storage rows one Raft entry may touch. Work beyond that is deferred to later
    /// entries.
    rows_max: u64,
    /// Whether entries may defer work: the budget is small, or an entry has exhausted it.
    defers_work: bool,
    /// Set once the state machine does something that the reference model cannot reproduce. The
    /// test then stops comparing this history.
    is_beyond_model: bool,
    upgrade: Upgrade,
}

impl Machine {
    /// Checks an entry's first command before it is applied: `validate` must fail exactly as the
    /// model does, and `precheck` may reject only a command that the model rejects too.
    fn check_precheck(&self, op: &Op, expected: &Outcome, tally: &mut Tally) -> Result<(), String> {
        let foreseen = op
            .precheck(&self.store)
            .map_err(|error| format!("the store failed: {error}"))?;
        *tally.entry("foreseen").or_default() += u64::from(foreseen.is_some());
        let invalid = op.validate().err().map(Err);
        if let Some(invalid) =
            invalid.filter(|invalid| view::reply(invalid) != view::reply(expected))
        {
            return Err(format!(
                "it is {invalid:?}, and the model says {expected:?}"
            ));
        }
        // A command may be invalid for two reasons, and the precheck and the model may each report
        // a different one. So check only that the model rejects the command too.
        match foreseen {
            Some(refusal) if expected.is_ok() => {
                Err(format!("foreseen was {refusal:?}, and it is {expected:?}"))
            }
            _ => Ok(()),
        }
    }

    fn with(rows_max: u64, upgrade: Upgrade) -> Self {
        let defers_work = rows_max < ENTRY_ROWS;
        Self {
            store: MemoryStore::new(),
            replica: MemoryStore::new(),
            rows_max,
            defers_work,
            is_beyond_model: false,
            upgrade,
        }
    }

    fn version(&self) -> u32 {
        if self.upgrade.entries_left > 0 {
            self.upgrade.old_version
        } else {
            FORMAT_VERSION
        }
    }

    /// Whether the model must be told which background work the state machine did for this command.
    /// Usually it need not, because all work finishes within a full work budget. Ticks always need
    /// the report. So do publishes, because several may share a stored chunk.
    fn needs_steps(&self, op: &Op) -> bool {
        matches!(op, Op::Tick(_) | Op::Publish(_) | Op::Transact(_)) || self.defers_work
    }

    /// Applies a Raft entry to a copy of the state. Returns the background work that the entry's
    /// last command did, the work that this command rolled back, and the resulting state.
    fn dry_run(
        &self,
        clock_ms: u64,
        ops: &[Op],
    ) -> Result<(Vec<Step>, Vec<Step>, MemoryStore), String> {
        let apply = |ops: &[Op]| {
            let mut store = self.store.clone();
            let applied = apply_within(
                &mut store,
                &encode_entry(self.version(), clock_ms, ops),
                self.rows_max,
            );
            applied
                .map(|applied| (applied, store))
                .map_err(|error| format!("the machine failed: {error}"))
        };
        let last = ops.len() - 1;
        let before = apply(&ops[..last])?
            .0
            .steps
            .iter()
            .take_while(|step| !is_after_commands(step))
            .count();
        let (applied, store) = apply(ops)?;
        let steps = applied
            .steps
            .iter()
            .take_while(|step| !is_after_commands(step))
            .skip(before);
        Ok((steps.copied().collect(), applied.undone_by(last), store))
    }

    /// The background work that an entry performs before its commands.
    fn steps_before_commands(&self, clock_ms: u64) -> Result<Vec<Step>, String> {
        let applied = apply_within(
            &mut self.store.clone(),
            &encode_entry(self.version(), clock_ms, &[]),
            self.rows_max,
        );
        let steps = applied
            .map_err(|error| format!("the machine failed: {error}"))?
            .steps;
        Ok(steps
            .into_iter()
            .take_while(|step| !is_after_commands(step))
            .collect())
    }

    /// The background work that follows an entry's commands, such as forwarding and assigning
    /// leases. Returns `None` if the work budget covers all of it. The model then needs no report.
    fn steps_after_commands(&self, clock_ms: u64, ops: &[Op]) -> Result<Option<Vec<Step>>, String> {
        let mut store = self.store.clone();
        let applied = apply_within(
            &mut store,
            &encode_entry(self.version(), clock_ms, ops),
            self.rows_max,
        );
        let applied = applied.map_err(|error| format!("the machine failed: {error}"))?;
        // Many dead letters at once can exhaust even the production budget.
        let defers_work = self.defers_work || applied.rows >= ENTRY_ROWS;
        Ok(defers_work.then(|| {
            applied
                .steps
                .into_iter()
                .skip_while(|step| !is_after_commands(step))
                .collect()
        }))
    }

    /// Applies a Raft entry to the state machine, and compares the result with the model's.
    fn apply(
        &mut self,
        bytes: &Bytes,
        expected: &[Outcome],
        naive: &mut Naive,
        rebuild: bool,
    ) -> Result<(), String> {
        let applied = apply_within(&mut self.store, bytes, self.rows_max)
            .map_err(|error| format!("the machine failed: {error}"))?;
        // The model applies new retention limits at once. If the state machine needs several Raft
        // entries for them, end the comparison. `suite/retain.rs` covers that case.
        self.is_beyond_model = self
            .store
            .rows()
            .any(|(key, _)| key.starts_with(&RETENTION_SWEEP));
        if self.is_beyond_model {
            return check::check(&self.store);
        }
        compare::answers(&applied, expected, naive)?;
        self.defers_work |= applied.rows >= ENTRY_ROWS;
        if self.defers_work {
            compare::note_sweeps(&self.store, naive)?;
        }
        compare::deadline(&applied, naive).map_err(|problem| {
            let garbage = self
                .store
                .rows()
                .filter(|(key, _)| key[0] == Table::Garbage as u8);
            let kinds = Vec::from_iter(garbage.map(|(key, _)| key[1]));
            format!(
                "{problem} (touched {} rows, left garbage of kinds {kinds:?})",
                applied.rows
            )
        })?;
        compare::sent(&self.store, &applied, naive)?;
        compare::reads(&self.store, naive)?;
        check::check(&self.store)?;
        check::check_ownership(&self.store, self.store.len() as u64)?;
        if read::digest(&self.store).ok() != digest::recount(&self.store).ok() {
            return Err("the digest is not that of the rows".into());
        }
        self.upgrade.entries_left = self.upgrade.entries_left.saturating_sub(1);
        if rebuild {
            self.replica = snapshot_round_trip(&self.replica);
        }
        let again = apply_within(&mut self.replica, bytes, self.rows_max)
            .map_err(|error| format!("the replica failed: {error}"))?;
        if again != applied || self.replica != self.store {
            return Err("the replicas differ".into());
        }
        Ok(())
    }
}

/// With `QUORATE_LOUD` set, prints a failure as soon as it occurs, before shrinking.
fn report_failure(problem: String) -> TestCaseError {
    if std::env::var_os("QUORATE_LOUD").is_some() {
        eprintln!("{problem}");
    }
    TestCaseError::fail(problem)
}

/// Applies Raft entries to the reference model, and to the real state machine if one is given.
fn run(
    entries: Vec<Entry>,
    mut machine: Option<Machine>,
    tally: &mut Tally,
) -> Result<(), TestCaseError> {
    let mut naive = Naive::default();
    let mut names = rules::HighWaterMarks::default();
    // When the model runs alone, give some histories a small work budget, so that fan-outs still
    // span several Raft entries.
    naive.entry_rows = entries.len().is_multiple_of(4).then_some(ROWS_PER_COPY);
    let mut clock_ms = 1_000_000u64;
    for entry in entries {
        clock_ms = clock_ms.saturating_add_signed(entry.advance_ms);
        let version = machine.as_ref().map_or(FORMAT_VERSION, Machine::version);
        if let Some(machine) = &machine {
            naive.entry_rows = Some(machine.rows_max);
            naive.told = Some(
                machine
                    .steps_before_commands(clock_ms)
                    .map_err(report_failure)?,
            );
        }
        naive.begin(version, clock_ms);
        naive.told = None;
        if let Some(machine) = &mut machine {
            // Dropping excess ready messages has its own, smaller work budget. It may therefore be
            // deferred even if the Raft entry's budget is not used up.
            machine.defers_work |= !naive.over_limit().is_empty();
        }
        let mut ops: Vec<Op> = Vec::new();
        let mut expected: Vec<Outcome> = Vec::new();
        let mut told: Vec<Step> = Vec::new();
        for op in &entry.ops {
            // Skip the operations that the active format version lacks, as a leader would.
            let is_known = |op: &Op| {
                (version >= EXCHANGES || op.check_before_exchanges().is_ok())
                    && (version >= OUTBOXES || op.check_before_outboxes().is_ok())
                    && (version >= quorate_machine::versions::JOINS
                        || op.check_before_joins().is_ok())
            };
            let op = Some(op.resolve(&naive))
                .filter(is_known)
                .unwrap_or(Op::Tick(Tick {}));
            ops.push(op.clone());
            tally::add(tally, op.name(), 1);
            let mut after = None;
            if let Some(machine) = machine.as_ref().filter(|machine| machine.needs_steps(&op)) {
                let (steps, undone, store) =
                    machine.dry_run(clock_ms, &ops).map_err(report_failure)?;
                naive.undone = undone;
                told.extend(steps.iter().copied());
                naive.told = Some(steps);
                after = machine.defers_work.then_some(store);
            }
            let before = tally::Before::of(&naive);
            expected.push(naive.carry_out(&op));
            let answer = &expected[expected.len() - 1];
            before.count(&naive, &op, answer, tally);
            subs::count(&naive, &op, answer, tally);
            topology::count(&naive, answer, tally);
            if let Some(case) = namespaces::coverage_case(&op, answer) {
                *tally.entry(case).or_default() += 1;
            }
            if let Some(store) = after {
                compare::note_sweeps(&store, &mut naive).map_err(report_failure)?;
            }
            if let Some(step) = naive.told.take().and_then(|told| told.first().copied()) {
                return Err(report_failure(format!(
                    "{step:?} is of no command in {ops:?}"
                )));
            }
        }
        if let Some(machine) = &machine {
            naive.told = machine
                .steps_after_commands(clock_ms, &ops)
                .map_err(report_failure)?;
        }
        naive.end();
        naive.told = None;
        tally::count(&naive, tally);
        let mut same = rules::check(&naive).and_then(|()| names.check(&naive));
        if let Some(machine) = &mut machine {
            same = same.and_then(|()| machine.check_precheck(&ops[0], &expected[0], tally));
            let bytes = encode_entry(version, clock_ms, &ops);
            same = same.and_then(|()| machine.apply(&bytes, &expected, &mut naive, entry.rebuild));
        }
        if let Err(problem) = same {
            return Err(report_failure(format!(
                "{problem} after {ops:?}, which did {told:?}"
            )));
        }
        if machine
            .as_ref()
            .is_some_and(|machine| machine.is_beyond_model)
        {
            break;
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(Config { cases: case_count(), max_shrink_iters: 20_000, max_shrink_time: 60_000, failure_persistence: None, ..Config::default() })]
    #[test]
    fn state_machine_matches_the_model(entries in entries(), upgrade in upgrade()) {
        run(entries, Some(Machine::with(ENTRY_ROWS, upgrade)), &mut Tally::new())?;
    }

    #[test]
    fn exchanges_and_queue_options_match_the_model(entries in routed_entries(), rows_max in prop::option::of(prop_oneof![1u64..48, 1u64..400])) {
        run(entries, Some(Machine::with(rows_max.unwrap_or(ENTRY_ROWS), Upgrade::NONE)), &mut Tally::new())?;
    }

    #[test]
    fn delivery_limits_and_message_statuses_match_the_model(entries in with_options(prop_oneof![entries().boxed(), routed_entries().boxed()].boxed()), rows_max in prop::option::of(1u64..400)) {
        run(entries, Some(Machine::with(rows_max.unwrap_or(ENTRY_ROWS), Upgrade::NONE)), &mut Tally::new())?;
    }

    /// With a tiny work budget, Raft entries defer most of their work. Ordering, statistics and
    /// replies must match the model when it defers the same work.
    #[test]
    fn state_machine_with_a_small_work_budget_matches_the_model(entries in entries(), rows_max in 1u64..400, upgrade in upgrade()) {
        run(entries, Some(Machine::with(rows_max, upgrade)), &mut Tally::new())?;
    }
}

proptest! {
    #![proptest_config(Config { cases: case_count() / 4, max_shrink_iters: 5000, failure_persistence: None, ..Config::default() })]
    /// `explain` reports every obstacle to delivery, and the matching remedy removes it.
    #[test]
    fn following_the_explain_commands_advice_always_empties_the_queue(entries in entries()) {
        explained::state_after(&entries).and_then(explained::Drainer::new).and_then(|mut one| one.drain_all()).map_err(report_failure)?;
    }
}

/// The histories from a fixed seed must produce each listed obstacle to delivery.
#[test]
#[ignore = "full tier: slow"]
fn generated_cases_exercise_the_explain_commands_advice_for_every_cause_of_a_stall() {
    let mut runner = TestRunner::deterministic();
    let entries = entries();
    let mut met = Tally::new();
    for _ in 0..CASES_COUNTED / 4 {
        let case = entries
            .new_tree(&mut runner)
            .expect("nothing is filtered")
            .current();
        let mut drainer = explained::state_after(&case)
            .and_then(explained::Drainer::new)
            .expect("it is a state");
        drainer
            .drain_all()
            .expect("whoever does what is said gets to the end");
        for name in explained::OBSTACLES {
            *met.entry(name).or_default() += drainer.met.get(name).copied().unwrap_or(0);
        }
    }
    assert!(met.values().all(|times| *times >= 5), "{met:?}");
}

/// A random search proves nothing about a case that it never reaches. This test only checks that a
/// fixed seed reaches every listed case. Other tests compare the machine with the model.
#[test]
#[ignore = "full tier: slow"]
fn generated_command_sequences_cover_every_listed_edge_case() {
    let mut runner = TestRunner::deterministic();
    let entries = entries();
    let mut tally = Tally::new();
    for _ in 0..CASES_COUNTED {
        let case = entries
            .new_tree(&mut runner)
            .expect("nothing is filtered")
            .current();
        run(case, None, &mut tally).expect("the model keeps its rules");
    }
    for _ in 0..CASES_COUNTED / 2 {
        let case = routed_entries()
            .new_tree(&mut runner)
            .expect("nothing is filtered")
            .current();
        run(case, None, &mut tally).expect("the model keeps its rules");
    }
    for _ in 0..CASES_COUNTED / 10 {
        let case = with_options(self::entries().boxed())
            .new_tree(&mut runner)
            .expect("nothing is filtered")
            .current();
        run(case, None, &mut tally).expect("the model keeps its rules");
    }
    let rare: Vec<(&str, u64)> = cases::CASES
        .iter()
        .chain(&topology::CASES)
        .map(|case| (*case, tally.get(case).copied().unwrap_or(0)))
        .filter(|(case, times)| {
            *times
                < if subs::RECREATION_CASES.contains(case) {
                    3
                } else {
                    20
                }
        })
        .collect();
    assert!(rare.is_empty(), "{rare:?} of {tally:#?}");
    // The tests in `suite/partitions/` and `suite/logs/` generate these operations, and compare
    // them with their own models.
    let elsewhere = [
        "PartitionQueue",
        "Relay",
        "TrimRelayed",
        "AvoidPartitions",
        "CreateLog",
        "UpdateLog",
        "Append",
        "Mark",
        "TrimLog",
    ];
    // These operations need several shards, so `suite/catalogue.rs` compares them with the model.
    let catalogue = [
        "PutLayout",
        "PlaceNamespace",
        "ClosePlacement",
        "SyncCatalogue",
        // The simulator compares these shard split operations with the model.
        "Import",
        "EndSplit",
    ];
    let is_drawn = |name: &&str| {
        tally.contains_key(name) || elsewhere.contains(name) || catalogue.contains(name)
    };
    let missing: Vec<_> = Op::ALL.iter().filter(|(_, name)| !is_drawn(name)).collect();
    assert!(
        missing.is_empty(),
        "the model draws none of these, so it holds nothing against them: {missing:?}"
    );
}

//! Tests the source and the target shard of a split. The simulator compares them with the reference
//! model.

use bytes::Bytes;
use quorate_machine::command::{
    CreateQueue, EndSplit, Import, ImportedRow, Layout, Op, PlaceNamespace, Placement, Publish,
    PutLayout, PutNamespace, Quotas, ShardEntry, Split, SplitOutcome, SplitState, Tick,
};
use quorate_machine::limits::IMPORT_ROWS_MAX;
use quorate_machine::read::{self, ReadError};
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_machine::split::{self, Copier};
use quorate_machine::tables::Table;
use quorate_machine::{MemoryStore, check};

use crate::bounded_ops::ROWS_MAX;
use crate::common::{World, publish};

/// Sample commands for the golden files and the mutation tests: a shard split that is aborted.
/// Apply them after the catalogue's samples.
pub fn sample_ops() -> Vec<Op> {
    let mut layout = Layout {
        revision: 8,
        ..crate::catalogue::layout(2)
    };
    add_split(&mut layout, "leaving");
    let outcome = SplitOutcome {
        target: layout.last_shard,
        imports: 0,
        reason: "cancelled".into(),
    };
    let digest = Bytes::new();
    vec![
        create_namespace("leaving"),
        PutLayout { layout }.into(),
        EndSplit { outcome, digest }.into(),
    ]
}

/// A sample `Import` command. Only the target shard of a split accepts it.
pub fn sample_import() -> Op {
    let row = ImportedRow {
        key: vec![Table::Body as u8; 21].into(),
        value: Some("body".into()),
    };
    Op::Import(Import {
        sender: 7,
        time_ms: 1000,
        rows: vec![row],
        ..Import::default()
    })
}

fn create_namespace(name: &str) -> Op {
    Op::PutNamespace(PutNamespace {
        name: name.into(),
        revision: 0,
        quotas: Some(Quotas::default()),
    })
}

fn add_split(layout: &mut Layout, namespace: &str) {
    layout.last_shard += 1;
    let target = layout.last_shard;
    layout.shards.push(ShardEntry {
        id: target,
        nodes: vec!["n1".into()],
        ..ShardEntry::default()
    });
    let placement = Placement {
        name: namespace.into(),
        revision: 2,
        shards: vec![target],
        was_split: true,
        ..Placement::default()
    };
    layout.split = Some(Split {
        target,
        placements: vec![placement],
        ..Split::default()
    });
}

/// Test fixture with two shards, where shard 0 is about to give its namespace `shop` to shard 1.
struct Shards {
    source: World,
    target: World,
    layout: Layout,
}

fn publish_to(namespace: &str) -> Op {
    let namespace = namespace.into();
    Op::from(Publish {
        namespace,
        ..publish("jobs", (0, 0), 0, &["a"])
    })
}

fn run_bounded(world: &mut World, op: Op) -> Outcome {
    let outcome = world.run(op);
    assert!(world.rows() <= ROWS_MAX, "{} rows", world.rows());
    outcome
}

impl Shards {
    fn new(messages: usize) -> Self {
        let mut source = World::new();
        source.unchecked = true;
        source
            .run(create_namespace("shop"))
            .expect("the name is free");
        for namespace in ["default", "shop"] {
            let create = CreateQueue {
                namespace: namespace.into(),
                name: "jobs".into(),
                ..CreateQueue::default()
            };
            source.run(create.into()).expect("the name is free");
            (0..messages).for_each(|_| drop(source.run(publish_to(namespace))));
        }
        let mut layout = Layout::default();
        add_split(&mut layout, "shop");
        let mut shards = Self {
            source,
            target: World::new(),
            layout,
        };
        shards.store_and_sync_layout(SplitState::Copying);
        shards
    }

    fn split(&self) -> &Split {
        self.layout.split.as_ref().expect("set at the start")
    }

    /// Stores the layout with the split in this state, and copies the catalogue to the target
    /// shard.
    fn store_and_sync_layout(&mut self, state: SplitState) {
        self.store_layout(state);
        self.sync_catalogue();
    }

    fn store_layout(&mut self, state: SplitState) {
        self.layout
            .split
            .iter_mut()
            .for_each(|split| split.set_state(state));
        self.layout.revision = read::layout(&self.source.store).expect("a layout").revision;
        let layout = self.layout.clone();
        self.source
            .run(PutLayout { layout }.into())
            .expect("it is valid");
    }

    fn sync_catalogue(&mut self) {
        let [own, copy] = [&self.source, &self.target]
            .map(|world| read::catalogue(&world.store).expect("a catalogue"));
        let progress = read::catalogue_progress(&self.target.store).expect("a catalogue");
        for step in own.sync(&copy, 1, progress.steps) {
            self.target.run(step.into()).expect("it is valid");
        }
    }

    /// Copies all rows of the moving namespace to the target shard, and returns the `Import`
    /// commands.
    fn copy_rows(&mut self) -> Vec<Import> {
        let mut copier = Copier::new(&self.source.store, self.split(), 7).expect("shop exists");
        let mut imports = Vec::new();
        while copier.rows_left().is_none() {
            let import = copier
                .next_import(&self.source.store)
                .expect("memory works");
            assert_eq!(
                run_bounded(&mut self.target, import.clone().into()),
                Ok(Reply::Done)
            );
            imports.push(import);
        }
        imports
    }

    fn end_split_op(&self, imports: usize) -> Op {
        let outcome = SplitOutcome {
            target: 1,
            imports: imports as u64,
            reason: String::new(),
        };
        let digest = read::digest(&self.source.store).expect("memory works");
        let digest = digest.to_vec().into();
        EndSplit { outcome, digest }.into()
    }

    fn record_done(&mut self, imports: usize) {
        self.layout.shards[0].is_active = true;
        self.layout.shards[0].imports = imports as u64;
        self.store_layout(SplitState::Done);
    }

    fn activate_target(&mut self, imports: usize) {
        self.record_done(imports);
        self.sync_catalogue();
    }
}

#[test]
fn one_shard_at_most_serves_the_namespace_and_all_steps_are_bounded() {
    let mut shards = Shards::new(3 * IMPORT_ROWS_MAX);
    let imports = shards.copy_rows();
    assert!(imports.iter().any(|it| it.rows.len() == IMPORT_ROWS_MAX));
    let before: MemoryStore = shards.source.store.clone();
    check::check_import(&before, &shards.target.store, shards.split()).unwrap();
    let release = shards.end_split_op(imports.len());
    assert_eq!(run_bounded(&mut shards.source, release), Ok(Reply::Done));
    for world in [&mut shards.source, &mut shards.target] {
        assert_eq!(world.run(publish_to("shop")), Err(Refusal::Moved));
    }
    let found = read::namespace(&shards.source.store, "shop");
    assert!(matches!(found, Err(ReadError::Refused(Refusal::Moved))));

    shards.activate_target(imports.len());
    let Ok(Reply::Published { positions }) = shards.target.run(publish_to("shop")) else {
        panic!("the target does not serve");
    };
    assert_eq!(positions[0].first_position, 3 * IMPORT_ROWS_MAX as u64 + 1);
    shards.source.clock_ms += 60_000;
    while split::is_sweeping(&shards.source.store).unwrap() {
        run_bounded(&mut shards.source, Op::Tick(Tick {})).unwrap();
    }
    check::check(&shards.source.store).unwrap();
    shards.source.run(publish_to("default")).unwrap();
}

#[test]
fn release_is_refused_after_a_change_and_after_an_abort() {
    let mut shards = Shards::new(1);
    let imports = shards.copy_rows().len();
    let stale = shards.end_split_op(imports);
    shards.source.run(publish_to("shop")).unwrap();
    assert_eq!(shards.source.run(stale), Err(Refusal::Postponed));
    shards.source.run(shards.end_split_op(0)).unwrap();
    assert!(shards.source.run(shards.end_split_op(imports)).is_err());
    shards.source.run(publish_to("shop")).unwrap();
}

#[test]
fn target_skips_repeats_and_refuses_gaps_and_other_senders() {
    let mut shards = Shards::new(IMPORT_ROWS_MAX);
    let imports = shards.copy_rows();
    let digest = read::digest(&shards.target.store).unwrap();
    let count = imports.len() as u64;
    for (sender, number, is_accepted) in [(7, 0, true), (7, count + 1, false), (8, count, false)] {
        let import = Import {
            sender,
            number,
            ..imports[0].clone()
        };
        assert_eq!(shards.target.run(import.into()).is_ok(), is_accepted);
        assert_eq!(read::digest(&shards.target.store).unwrap(), digest);
    }
}

#[test]
fn target_that_has_lost_imports_never_serves() {
    let mut shards = Shards::new(1);
    let imports = shards.copy_rows().len() + 1;
    shards.source.run(shards.end_split_op(imports)).unwrap();
    shards.activate_target(imports);
    assert_eq!(shards.target.run(publish_to("shop")), Err(Refusal::Moved));
}

#[test]
fn namespace_that_is_placed_before_the_target_is_active_is_created() {
    let mut shards = Shards::new(1);
    let imports = shards.copy_rows().len();
    shards.source.run(shards.end_split_op(imports)).unwrap();
    shards.record_done(imports);
    let place = PlaceNamespace {
        name: "mail".into(),
        quotas: Quotas::default(),
        shard: 1,
    };
    shards.source.run(place.into()).unwrap();
    shards.sync_catalogue();
    let queues = |name| read::namespace(&shards.target.store, name).unwrap().queues;
    assert_eq!([queues("mail"), queues("shop")], [0, 1]);
    check::check(&shards.target.store).unwrap();
}

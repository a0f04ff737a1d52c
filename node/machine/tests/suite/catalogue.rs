//! The catalogue in shard 0 and its copies in data shards, each compared with the reference model.

use std::assert_matches;

use proptest::prelude::*;
use quorate_machine::command::{
    Attach, BeginEpoch, ClosePlacement, CreateQueue, DeleteQueue, Floor, HeirCopy, Layout,
    NodeEntry, Op, PlaceNamespace, Placement, Publish, Put, PutLayout, PutNamespace, Quotas,
    REFUSED_TOPIC_PREFIX, ShardEntry, SyncCatalogue, Transact, UserCopy,
};
use quorate_machine::limits::SYNC_RECORDS_MAX;
use quorate_machine::read;
use quorate_machine::reply::{Refusal, Reply};
use quorate_machine::tables::Table;

use crate::both::Both;
use crate::common::publish;

pub fn layout(shards: u32) -> Layout {
    let shard = |id| ShardEntry {
        id,
        is_active: true,
        nodes: vec!["n1".into()],
        ..ShardEntry::default()
    };
    let nodes = vec![NodeEntry {
        name: "n1".into(),
        id: 1,
        zone: "a".into(),
        ..NodeEntry::default()
    }];
    Layout {
        shards: (1..=shards).map(shard).collect(),
        nodes,
        last_shard: shards,
        ..Layout::default()
    }
}

fn place_namespace(name: &str, shard: u32) -> Op {
    PlaceNamespace {
        name: name.into(),
        quotas: Quotas::default(),
        shard,
    }
    .into()
}

fn put_namespace(name: &str, revision: u64, quotas: Option<Quotas>) -> Op {
    PutNamespace {
        name: name.into(),
        revision,
        quotas,
    }
    .into()
}

fn create_queue(namespace: &str) -> Op {
    CreateQueue {
        namespace: namespace.into(),
        name: "jobs".into(),
        ..CreateQueue::default()
    }
    .into()
}

fn delete_queue(namespace: &str) -> Op {
    DeleteQueue {
        namespace: namespace.into(),
        name: "jobs".into(),
    }
    .into()
}

fn publish_one(namespace: &str) -> Op {
    Publish {
        namespace: namespace.into(),
        ..publish("jobs", (0, 0), 0, &["a"])
    }
    .into()
}

/// One sample of each catalogue operation. They are valid in this order in any state without a
/// catalogue.
pub fn sample_ops() -> Vec<Op> {
    let floor = Floor {
        position: 3,
        token: 4,
        version: 5,
    };
    let quotas = Quotas::default();
    let shards = vec![1];
    let placement = Placement {
        name: "lost".into(),
        revision: 2,
        quotas,
        shards,
        is_closing: false,
        floor,
        was_split: false,
    };
    let sync = SyncCatalogue {
        revision: 50,
        users: vec![UserCopy {
            name: "eve".into(),
            id: 40,
            revision: 2,
            user: Some(Default::default()),
        }],
        heirs: vec![HeirCopy {
            id: 39,
            heir: 1,
            grants: Vec::new(),
        }],
        placements: vec![placement],
        layout: Some(Layout {
            revision: 7,
            ..layout(2)
        }),
        ..SyncCatalogue::default()
    };
    vec![
        PutLayout { layout: layout(1) }.into(),
        place_namespace("placed", 1),
        put_namespace("placed", 1, None),
        ClosePlacement {
            name: "placed".into(),
            revision: 2,
            ended_at: Some(floor),
        }
        .into(),
        BeginEpoch { numbers_from: 9 }.into(),
        sync.into(),
        PutLayout {
            layout: Layout {
                revision: 7,
                ..layout(2)
            },
        }
        .into(),
    ]
}

fn metadata_shard() -> Both {
    Both::with([PutLayout { layout: layout(2) }.into()])
}

fn sync_steps(from: &Both, to: &Both, shard: u32) -> Vec<SyncCatalogue> {
    let [from, copy] =
        [from, to].map(|both| read::catalogue(&both.store).expect("a readable state"));
    from.sync(
        &copy,
        shard,
        read::catalogue_progress(&to.store)
            .expect("a readable state")
            .steps,
    )
}

fn sync_catalogue(from: &Both, to: &mut Both, shard: u32) {
    sync_steps(from, to, shard)
        .into_iter()
        .for_each(|step| to.run(Op::from(step)));
    assert_eq!(
        read::catalogue(&to.store).expect("a readable state"),
        read::catalogue(&from.store).expect("a readable state")
    );
}

/// Acts as the leader of shard 0: records whether the data shard deleted or kept a namespace that
/// was marked for deletion.
fn finish_namespace_deletion(first: &mut Both, shard: &Both, name: &str) {
    let revision = read::placement(&first.store, name)
        .expect("a readable state")
        .expect("a readable state")
        .revision;
    let is_gone = read::namespace(&shard.store, name).is_err();
    let ended_at =
        is_gone.then(|| read::namespace_floor(&shard.store, name).expect("a readable state"));
    first.run(Op::from(ClosePlacement {
        name: name.into(),
        revision,
        ended_at,
    }));
}

fn new_queue_position(both: &mut Both, namespace: &str) -> u64 {
    both.run(create_queue(namespace));
    let Ok(Reply::Published { positions }) = both.try_run(publish_one(namespace)) else {
        panic!("refused")
    };
    both.run(delete_queue(namespace));
    positions[0].first_position
}

#[test]
fn unsharded_cluster_stores_no_shard_catalogue() {
    let mut both = Both::default();
    both.set_user("ada", true);
    assert_eq!(
        read::catalogue_progress(&both.store).unwrap(),
        Default::default()
    );
}

#[test]
fn namespace_assigned_to_a_shard_exists_only_in_that_shard() {
    let mut first = metadata_shard();
    let mut one = Both::default();
    let mut two = Both::default();
    first.run(place_namespace("shop", 1));
    sync_catalogue(&first, &mut one, 1);
    sync_catalogue(&first, &mut two, 2);
    one.run(create_queue("shop"));
    for other in [&mut first, &mut two] {
        assert_eq!(
            other.try_run(create_queue("shop")),
            Err(Refusal::UnknownNamespace("shop".into()))
        );
    }
    let again = first.try_run(put_namespace("shop", 0, Some(Quotas::default())));
    assert_eq!(again, Err(Refusal::NamespaceExists("shop".into())));
}

#[test]
fn message_positions_continue_when_a_namespace_is_recreated_in_another_shard() {
    let mut first = metadata_shard();
    let mut one = Both::default();
    let mut two = Both::default();
    first.run(put_namespace("shop", 0, Some(Quotas::default())));
    assert_eq!(new_queue_position(&mut first, "shop"), 1);
    first.run(put_namespace("shop", 1, None));
    for (id, shard) in [(1, &mut one), (2, &mut two)] {
        first.run(place_namespace("shop", id));
        sync_catalogue(&first, shard, id);
        assert_eq!(new_queue_position(shard, "shop"), 1 + u64::from(id));
        first.run(put_namespace("shop", 1, None));
        sync_catalogue(&first, shard, id);
        finish_namespace_deletion(&mut first, shard, "shop");
    }
    first.run(put_namespace("shop", 0, Some(Quotas::default())));
    assert_eq!(new_queue_position(&mut first, "shop"), 4);
}

#[test]
fn new_namespace_skips_the_numbers_that_shard_0_has_lost() {
    let layout = Layout {
        numbers_from: 1000,
        ..layout(1)
    };
    let first = Both::with([PutLayout { layout }.into(), place_namespace("shop", 1)]);
    let mut one = Both::default();
    sync_catalogue(&first, &mut one, 1);
    assert_eq!(new_queue_position(&mut one, "shop"), 1001);
    one.run(create_queue("shop"));
    let session = vec![1; 16].into();
    let attach = Attach {
        namespace: "shop".into(),
        queue: "jobs".into(),
        session,
        ..Attach::default()
    };
    assert_matches!(one.try_run(Op::from(attach)), Ok(Reply::Attached(it)) if it.consumer > 1000);
}

#[test]
fn only_records_of_refused_topics_are_deleted_with_their_namespace() {
    let put = |key: &str, delete| {
        let put = vec![Put {
            key: key.into(),
            delete,
            ..Put::default()
        }];
        Op::from(Transact {
            namespace: "shop".into(),
            put,
            ..Transact::default()
        })
    };
    let mut both = Both::with([
        put_namespace("shop", 0, Some(Quotas::default())),
        put("own", false),
    ]);
    both.run(put(&format!("{REFUSED_TOPIC_PREFIX}t"), false));
    assert_eq!(
        both.try_run(put_namespace("shop", 1, None)),
        Err(Refusal::NamespaceInUse { queues: 0, keys: 2 })
    );
    both.run(put("own", true));
    both.run(put_namespace("shop", 1, None));
    assert!(both.is_empty(Table::Kv));
}

#[test]
fn namespace_deletion_is_cancelled_if_its_shard_concurrently_creates_a_queue() {
    let mut first = metadata_shard();
    let mut one = Both::default();
    first.run(place_namespace("shop", 1));
    sync_catalogue(&first, &mut one, 1);
    first.run(put_namespace("shop", 1, None));
    one.run(create_queue("shop"));
    sync_catalogue(&first, &mut one, 1);
    finish_namespace_deletion(&mut first, &one, "shop");
    sync_catalogue(&first, &mut one, 1);
    one.run(publish_one("shop"));
    assert!(
        !read::placement(&first.store, "shop")
            .unwrap()
            .unwrap()
            .is_closing
    );
}

#[test]
fn data_shard_accepts_only_new_metadata_updates_from_the_metadata_shard() {
    let mut first = metadata_shard();
    let mut one = Both::default();
    first.set_user("ada", true);
    let old = sync_steps(&first, &one, 1).remove(0);
    first.set_user("ben", true);
    let new = sync_steps(&first, &one, 1).remove(0);
    one.run(Op::from(new.clone()));
    for stale in [SyncCatalogue { step: 1, ..old }, new] {
        assert_matches!(
            one.try_run(Op::from(stale)),
            Err(Refusal::RevisionChanged { .. })
        );
    }
    assert_eq!(
        one.try_run(one.put_user("ben", None)),
        Err(Refusal::AccessChanged)
    );
}

#[test]
fn large_cluster_metadata_is_copied_to_a_shard_in_bounded_steps() {
    let mut first = metadata_shard();
    let mut one = Both::default();
    (0..=SYNC_RECORDS_MAX).for_each(|n| first.set_user(&format!("user-{n}"), true));
    let all = sync_steps(&first, &one, 1);
    assert_eq!(
        Vec::from_iter(all.iter().map(SyncCatalogue::records)),
        [SYNC_RECORDS_MAX, 1]
    );
    one.run(Op::from(all[0].clone()));
    assert!(!read::catalogue_progress(&one.store).unwrap().is_whole());
    first.set_user("user-0", false);
    sync_catalogue(&first, &mut one, 1);
}

#[test]
fn metadata_shard_adopts_newer_metadata_from_a_data_shard_after_data_loss() {
    let mut lost = metadata_shard();
    let mut survivor = metadata_shard();
    let mut one = Both::default();
    lost.set_user("ada", true);
    lost.run(place_namespace("shop", 1));
    sync_catalogue(&lost, &mut one, 1);
    survivor.run(Op::from(BeginEpoch { numbers_from: 1000 }));
    assert_eq!(
        survivor.try_run(place_namespace("bank", 1)),
        Err(Refusal::AccessChanged)
    );
    sync_catalogue(&one, &mut survivor, 0);
    survivor.run(Op::from(PutLayout {
        layout: read::layout(&survivor.store).unwrap(),
    }));
    survivor.set_user("ben", true);
    let catalogue = read::catalogue(&survivor.store).unwrap();
    assert_eq!((catalogue.revision, catalogue.shard_of("shop")), (1002, 1));
    assert_eq!(
        Vec::from_iter(catalogue.users.iter().map(|user| user.id)),
        [1, 1001]
    );
}

#[test]
fn active_shard_cannot_be_removed_from_the_cluster_layout() {
    let smaller = PutLayout {
        layout: Layout {
            revision: 1,
            ..layout(1)
        },
    };
    assert_matches!(
        metadata_shard().try_run(Op::from(smaller)),
        Err(Refusal::Invalid {
            field: "shards",
            ..
        })
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn data_shards_match_the_metadata_shard_after_random_changes_are_synced(changes in prop::collection::vec((0..9u8, 0..3usize), 0..60)) {
        let mut first = metadata_shard();
        let mut shards = [Both::default(), Both::default()];
        for (kind, nth) in changes {
            let name = ["a", "b", "c"][nth];
            let shard = nth % 2;
            let placement = read::placement(&first.store, name).unwrap();
            let revision = placement.as_ref().map_or(0, |it| it.revision);
            let admin = first.naive.users.values().next().map(|known| known.user.grants.clone());
            match kind {
                0 => first.set_user(name, true),
                1 => drop(first.try_run(first.put_user(name, admin.filter(|_| nth == 0)))),
                2 => drop(first.try_run(place_namespace(name, shard as u32 + 1))),
                3 => drop(first.try_run(put_namespace(name, revision, None))),
                4 => drop(first.try_run(put_namespace(name, revision, Some(Quotas { queues: 1, ..Quotas::default() })))),
                5 => drop(shards[shard].try_run(create_queue(name))),
                6 => drop(shards[shard].try_run(delete_queue(name))),
                _ => {
                    sync_catalogue(&first, &mut shards[shard], shard as u32 + 1);
                    if placement.is_some_and(|it| it.is_closing) {
                        finish_namespace_deletion(&mut first, &shards[shard], name);
                    }
                }
            }
        }
    }
}

//! Checks released formats against golden files. A change needs a new format version, so
//! `QUORATE_GOLDEN=write` only creates missing files.

use std::fmt::Write;

use crate::common::{golden, publish};
use crate::golden_commands::{
    basic_batches, change_retention, create_keyed_and_priority_queues, create_retaining_queue,
    full_transaction, modify_queues, park_messages, publish_varied_messages, put_namespaces,
    put_user, take_parked_transaction,
};
use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{
    Act, Actor, Batch, BeginEpoch, Caller, Command, Credit, Op, RaiseVersion, RecordAudit, Tick,
};
use quorate_machine::reply::Reply;
use quorate_machine::{FORMAT_VERSION, MemoryStore, apply, check, read};

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a string takes everything");
        text
    })
}

pub fn unhex(text: &str) -> Bytes {
    let digit =
        |at: usize| u8::from_str_radix(&text[at..at + 2], 16).expect("the file is hexadecimal");
    (0..text.len()).step_by(2).map(digit).collect()
}

#[test]
fn golden_entries_cover_every_operation() {
    let batches = entries(FORMAT_VERSION)
        .into_iter()
        .map(|entry| Batch::decode(entry).expect("an entry"));
    let ops = batches
        .flat_map(|batch| batch.commands)
        .filter_map(|command| command.op);
    crate::common::op_names::assert_every(
        ops,
        "add one to the entries here, and write the golden files with QUORATE_GOLDEN=write",
    );
}

/// Sample Raft entries of this format version, which together leave a row in every table.
fn entries(version: u32) -> Vec<Bytes> {
    let batch = |time_ms, commands| {
        Batch {
            format_version: version,
            time_ms,
            commands,
        }
        .encode()
    };
    let mut batches = vec![(1_000, create_keyed_and_priority_queues())];
    batches.extend(basic_batches());
    batches.extend([
        (1_007, publish_varied_messages()),
        (1_008, park_messages()),
        (1_009, modify_queues()),
        (1_010, vec![full_transaction(), take_parked_transaction()]),
        (1_011, create_retaining_queue()),
        (1_012, [vec![put_user()], put_namespaces()].concat()),
        (
            1_013,
            [
                change_retention(),
                vec![Op::RaiseVersion(RaiseVersion {
                    to: version,
                    voters: 0,
                })],
            ]
            .concat(),
        ),
    ]);
    let encode = |(time_ms, ops): (u64, Vec<Op>)| {
        batch(time_ms, ops.into_iter().map(Command::from).collect())
    };
    let mut entries: Vec<Bytes> = batches.into_iter().map(encode).collect();
    let caller = Some(Caller {
        user: 1,
        revision: 1,
    });
    let asked = Command {
        caller,
        ..Command::from(Op::Credit(Credit {
            consumer: 1,
            generation: 1,
            credit: 2,
            away: 0,
        }))
    };
    let by = Some(Actor {
        user: "ada".into(),
        token: "ci".into(),
    });
    let note = RecordAudit {
        act: Act::RemoveMember.into(),
        subject: "n9".into(),
        done: true,
    };
    let noted = Command {
        by,
        ..Command::from(Op::RecordAudit(note))
    };
    entries.push(batch(1_014, vec![asked, noted]));
    let begun = Op::BeginEpoch(BeginEpoch {
        numbers_from: 1_000,
    });
    let after = Op::Publish(publish("strict", (0, 0), 0, &["after the loss"]));
    entries.push(batch(1_015, vec![begun.into(), after.into()]));
    entries.extend((version >= 2).then(|| batch(1_016, crate::owners::sample_ops())));
    entries.extend((version >= 3).then(|| crate::batched::sample_ops(version)));
    entries.extend((version >= 5).then(|| encode((1_020, crate::exchanges::sample_ops()))));
    entries.extend(
        entries_of_version_6()
            .filter(|_| version >= 6)
            .map(|ops| encode((1_021, ops))),
    );
    entries.extend(
        entries_of_version_7()
            .filter(|_| version >= 7)
            .map(|ops| encode((1_022, ops))),
    );
    entries
}

#[test]
fn entries_and_resulting_rows_match_the_golden_files() {
    for version in 1..=FORMAT_VERSION {
        let written: String = entries(version)
            .iter()
            .map(|entry| hex(entry) + "\n")
            .collect();
        assert_eq!(golden(&format!("v{version}.entries"), &written), written);
        let mut store = MemoryStore::new();
        for line in written.lines() {
            let applied = apply(&mut store, &unhex(line)).expect("memory works");
            // Only the target of a split accepts an import.
            let batch = Batch::decode(unhex(line)).expect("an entry");
            let is_import = matches!(batch.commands[0].op, Some(Op::Import(_)));
            assert!(
                applied.replies.iter().all(|it| it.is_ok() != is_import),
                "{:?}",
                applied.replies
            );
            let refused = applied.replies.iter().any(
                |reply| matches!(reply, Ok(Reply::Settled(settled)) if !settled.refused.is_empty()),
            );
            assert!(!refused, "{:?}", applied.replies);
            check::check(&store).expect("the state is sound");
        }
        let rows: String = store
            .rows()
            .map(|(key, value)| format!("{} {}\n", hex(key), hex(value)))
            .collect();
        assert_eq!(golden(&format!("v{version}.rows"), &rows), rows);
        let tables: std::collections::BTreeSet<u8> = store.rows().map(|(key, _)| key[0]).collect();
        let last_table = [43, 44, 44, 44, 48, 67, 77][version as usize - 1];
        assert_eq!(tables, (1..=last_table).collect(), "a row in every table");
        assert_ne!(read::digest(&store).expect("memory works"), [0; 16]);
    }
}

/// Uses the golden rows of release `1b0962f`, which cover each of its tables.
#[test]
fn state_written_by_the_legacy_lmdb_release_is_valid_after_upgrade() {
    let row = |line: &str| {
        line.split_once(' ')
            .map(|(key, value)| (unhex(key).to_vec(), unhex(value)))
    };
    let mut store: MemoryStore = include_str!("../golden/lmdb.rows")
        .lines()
        .filter_map(row)
        .collect();
    assert!(check::check(&store).is_err());
    quorate_machine::legacy::upgrade(&mut store).expect("they can be read");
    check::check(&store).expect("the state is sound");
    let stat = read::stat(&store, "default", "strict", "").expect("the queue is there");
    assert_eq!((stat.leased, stat.consumers), (1, 1));
    for time_ms in [2_000, 10_000, 1_000_000, 2_000_000] {
        apply(
            &mut store,
            &Batch::new(time_ms, vec![Op::Tick(Tick {}).into()]).encode(),
        )
        .expect("a tick");
        check::check(&store).expect("the state stays sound");
    }
}

/// The sample entries of version 6. Each command for message statuses gets its own entry, because
/// leases are granted only at the end of an entry.
fn entries_of_version_6() -> impl Iterator<Item = Vec<Op>> {
    [crate::outbox::sample_ops()]
        .into_iter()
        .chain(
            crate::status::sample_ops(1_000)
                .into_iter()
                .map(|op| vec![op]),
        )
        .chain([crate::catalogue::sample_ops()])
        .chain([
            vec![crate::partitions::add_partition(1)],
            crate::partitions::sample_ops(),
        ])
        .chain([crate::logs::sample_ops()])
}

fn entries_of_version_7() -> impl Iterator<Item = Vec<Op>> {
    [
        crate::partitions::joins::sample_ops(),
        crate::logs::version_7_sample_ops(),
        crate::partitions::cut::sample_ops(),
        crate::splits::sample_ops(),
        vec![crate::splits::sample_import()],
    ]
    .into_iter()
    .chain(
        crate::partitions::workflows::sample_ops(1_000)
            .into_iter()
            .map(|op| vec![op]),
    )
}

//! Tests that an entry with an unknown version, operation or field is reported and not applied.

use std::assert_matches;

use crate::common::World;
use bytes::Bytes;
use quorate_machine::command::{Batch, Command, Op, Order, RaiseVersion, Tick};
use quorate_machine::reply::Reply;
use quorate_machine::versions::{FIRST, of_entry};
use quorate_machine::{
    Applied, ApplyError, FORMAT_VERSION, MemoryStore, Unreadable, Versions, apply_as, check, read,
};

/// The format versions that the binary supports before an upgrade. `NEXT` lists those that it
/// supports after the upgrade.
const OLD: Versions = Versions {
    reads_from: 1,
    reads_to: 1,
    writes: 1,
};
const NEXT: Versions = Versions {
    reads_from: 1,
    reads_to: 2,
    writes: 2,
};

fn entry_of_version(format_version: u32, ops: Vec<Op>) -> Bytes {
    let commands = ops.into_iter().map(Command::from).collect();
    Batch {
        format_version,
        time_ms: 2_000_000,
        commands,
    }
    .encode()
}

fn tick() -> Op {
    Op::Tick(Tick {})
}

fn raise_version(to: u32) -> Op {
    Op::RaiseVersion(RaiseVersion { to, voters: 0 })
}

/// An encoded version 1 batch with arbitrary bytes appended.
fn batch_with_suffix(more: &[u8]) -> Bytes {
    [&entry_of_version(1, vec![tick()]), more].concat().into()
}

fn expect_unreadable(by: Versions, entry: &Bytes) -> Unreadable {
    let mut store = World::with_queue(Order::None).store;
    let before = store.clone();
    let Err(ApplyError::Unreadable(why)) = apply_as(by, &mut store, entry) else {
        panic!("it was read")
    };
    assert!(store == before, "not even time moves");
    why
}

fn apply_checked(store: &mut MemoryStore, by: Versions, entry: &Bytes) -> Applied {
    let applied = apply_as(by, store, entry).expect("it can be read");
    check::check(store).expect("the state is sound");
    applied
}

#[test]
fn entry_with_an_unsupported_version_is_unreadable() {
    let entry = entry_of_version(2, vec![tick()]);
    assert_eq!(
        expect_unreadable(OLD, &entry),
        Unreadable::Version {
            found: 2,
            reads: OLD
        }
    );
    let later = Versions {
        reads_from: 2,
        ..NEXT
    };
    assert_eq!(
        expect_unreadable(later, &entry_of_version(1, vec![])),
        Unreadable::Version {
            found: 1,
            reads: later
        }
    );
    assert_eq!(
        expect_unreadable(NEXT, &entry_of_version(0, vec![])),
        Unreadable::Version {
            found: 0,
            reads: NEXT
        }
    );
    // The version is reported even if the bytes after it are garbage.
    let garbage = [&entry[..2], &[0xff, 0xff]].concat().into();
    assert_eq!(
        expect_unreadable(OLD, &garbage),
        Unreadable::Version {
            found: 2,
            reads: OLD
        }
    );
    apply_checked(&mut MemoryStore::new(), NEXT, &entry);
}

#[test]
fn unknown_operation_or_field_makes_an_entry_unreadable() {
    // Field 3 of a batch is a command. The suffixes below add a command with the unknown operation
    // 99, and a tick with the unknown field 15.
    assert_eq!(
        expect_unreadable(OLD, &batch_with_suffix(b"\x1a\x03\x9a\x06\x00")),
        Unreadable::UnknownOp { nth: 1 }
    );
    let tick_with_more = b"\x1a\x04\x52\x02\x78\x07";
    assert_eq!(
        expect_unreadable(OLD, &batch_with_suffix(tick_with_more)),
        Unreadable::UnknownFields { bytes: 2 }
    );
    assert_eq!(
        expect_unreadable(OLD, &batch_with_suffix(b"\x78\x07")),
        Unreadable::UnknownFields { bytes: 2 },
        "of the batch"
    );
    assert_matches!(
        expect_unreadable(OLD, &batch_with_suffix(b"\x1a\x7f")),
        Unreadable::Undecodable(_)
    );
    assert_matches!(
        expect_unreadable(OLD, &Bytes::from_static(b"\xff")),
        Unreadable::Undecodable(_)
    );
}

#[test]
fn format_version_is_raised_once_and_never_lowered() {
    let mut store = MemoryStore::new();
    let mut raised = |to| {
        let applied = apply_checked(
            &mut store,
            NEXT,
            &entry_of_version(1, vec![raise_version(to), tick()]),
        );
        assert_eq!(
            applied.replies[0],
            Ok(Reply::VersionActive(applied.version.expect("it was named")))
        );
        (applied.version, read::active_version(&store).ok())
    };
    assert_eq!(raised(0), (Some(FIRST), Some(FIRST)));
    assert_eq!(raised(2), (Some(2), Some(2)));
    assert_eq!(raised(1), (Some(2), Some(2)));
    let untouched = apply_checked(&mut store, NEXT, &entry_of_version(2, vec![tick()]));
    assert_eq!(untouched.version, None);
}

#[test]
fn replica_stops_when_the_cluster_upgrades_to_a_format_it_cannot_read() {
    assert_eq!(
        expect_unreadable(OLD, &entry_of_version(1, vec![raise_version(2)])),
        Unreadable::Raised { to: 2, reads: OLD }
    );
    apply_checked(
        &mut MemoryStore::new(),
        OLD,
        &entry_of_version(1, vec![raise_version(1)]),
    );
}

#[test]
fn entry_starts_with_its_format_version() {
    assert_eq!(of_entry(&entry_of_version(7, vec![tick()])), Some(7));
    assert_eq!(of_entry(&entry_of_version(300, vec![])), Some(300));
    assert_eq!(
        (of_entry(b""), of_entry(b"\xff"), of_entry(b"\x10\x01")),
        (None, None, None)
    );
}

#[test]
fn node_writes_the_active_format_version_capped_at_the_highest_it_supports() {
    assert_eq!((NEXT.write(1), NEXT.write(2), NEXT.write(9)), (1, 2, 2));
    assert!(NEXT.read(2) && !NEXT.read(3) && !OLD.read(2) && !OLD.read(0));
    assert_eq!(Versions::OWN.highest(), FORMAT_VERSION);
    assert_eq!(
        (OLD.to_string(), NEXT.to_string()),
        ("version 1".into(), "versions 1 to 2".into())
    );
}

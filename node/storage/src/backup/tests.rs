use bytes::Bytes;
use quorate_machine::command::{Batch, CreateQueue, Op};
use quorate_machine::store::Store as _;

use super::*;
use crate::Error;
use crate::state::{State, StateOptions};
use crate::testing::{id, member, open_log, record, runner, runtime};

/// A backup of one queue. With `stray`, the state has a row that the machine did not write.
fn backup(stray: bool) -> Vec<u8> {
    runtime().block_on(async {
        let tmp = tempfile::tempdir().unwrap();
        let dir = member(tmp.path());
        let log = open_log(&dir, 0, true);
        let state = State::open(&dir, &log, StateOptions::default(), &runner(true)).unwrap();
        log.append(vec![record(1, 0, 1)], Box::new(drop)).unwrap();
        let create = Op::CreateQueue(CreateQueue {
            name: "q".into(),
            ..CreateQueue::default()
        });
        {
            let mut writer = state.write();
            quorate_machine::apply(&mut writer, &Batch::new(77, vec![create.into()]).encode())
                .unwrap();
            if stray {
                writer.put(&[200], Bytes::from_static(b"stray")).unwrap();
            }
            writer.commit(id(1, 0), None).unwrap();
        }
        let mut backup = Backup::of(&state, [9; 16]).await.unwrap();
        let mut all = Vec::new();
        while let Some(bytes) = backup.next().await.unwrap() {
            all.extend_from_slice(&bytes);
        }
        all
    })
}

fn read(bytes: &[u8], piece: usize) -> Result<Summary, Error> {
    let mut reader = Reader::default();
    bytes
        .chunks(piece)
        .try_for_each(|piece| reader.push(piece).map(drop))?;
    reader.finish()
}

#[test]
fn backup_metadata_is_read_regardless_of_chunking() {
    let bytes = backup(false);
    let whole = read(&bytes, bytes.len()).unwrap();
    assert_eq!(
        (whole.head.cluster_id, whole.head.last, whole.head.time_ms),
        ([9; 16], id(1, 0), 77)
    );
    assert!(
        whole.rows > 5 && whole.bytes == bytes.len() as u64,
        "{whole:?}"
    );
    (1..40).for_each(|piece| assert_eq!(read(&bytes, piece).unwrap(), whole));
}

#[test]
fn truncated_extended_or_altered_backup_is_rejected() {
    let bytes = backup(false);
    let is_refused = |bytes: &[u8]| matches!(read(bytes, 100), Err(Error::BadBackup { .. }));
    assert!(is_refused(&[&bytes[..], &[0]].concat()));
    for at in 0..bytes.len() {
        assert!(is_refused(&bytes[..at]), "cut at {at}");
        for flipped in 1..=u8::MAX {
            let mut altered = bytes.clone();
            altered[at] ^= flipped;
            assert!(is_refused(&altered), "byte {at} ^ {flipped}");
        }
    }
}

#[test]
fn backup_whose_rows_do_not_match_their_checksum_is_rejected() {
    let refused = read(&backup(true), 100).unwrap_err().to_string();
    assert!(refused.contains("do not match their checksum"), "{refused}");
}

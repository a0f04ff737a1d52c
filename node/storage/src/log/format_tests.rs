//! Tests of the stored format, which has room for several shards although a log holds only one.

use std::assert_matches;
use std::fs;
use std::path::Path;

use super::head::Head;
use super::segment::BLOCK;
use super::*;
use crate::testing::{Quick, id, identity, member, record, runtime};

const SHARD: ShardId = 3;
const SEGMENT_BYTES: usize = 64 << 10;
const VOTE: Vote = Vote {
    term: 2,
    node: 1,
    committed: true,
};

/// Opens the log as that of `shard`, runs `work`, and closes it.
fn with_log<T>(dir: &Path, shard: ShardId, work: impl AsyncFnOnce(&Log) -> T) -> Result<T, Error> {
    let options = LogOptions {
        segment: SegmentSize {
            min_bytes: SEGMENT_BYTES as u64,
            max_bytes: SEGMENT_BYTES as u64,
        },
        summary_records: 4,
        ..LogOptions::default()
    };
    let runner: Arc<dyn DiskRunner> = Arc::new(Quick);
    runtime().block_on(async {
        let log = Log::open(&member(dir), shard, options, &runner)?;
        let result = work(&log).await;
        log.close().await;
        Ok(result)
    })
}

async fn append(log: &Log, term: u64, indexes: std::ops::Range<u64>) {
    for index in indexes {
        let records = vec![record(term, index, 1000)];
        log.append(records, Box::new(Result::unwrap)).unwrap();
        log.wait_durable(index).await.unwrap();
    }
}

fn count_records(dir: &Path, shard: ShardId) -> Result<usize, Error> {
    with_log(dir, shard, async |log| {
        log.read(0, u64::MAX, u64::MAX).unwrap().len()
    })
}

fn segment_bytes(dir: &Path) -> Vec<u8> {
    let files = segment::list(&dir.join("log")).unwrap();
    let contents = files.iter().map(|(_, path)| fs::read(path).unwrap());
    contents.flatten().collect()
}

/// Asserts that opening the log for `shard` fails, naming `other` as its owner, and changes
/// nothing.
fn assert_refused(dir: &Path, shard: ShardId, other: ShardId) {
    let before = segment_bytes(dir);
    let error = count_records(dir, shard).unwrap_err();
    assert!(!error.is_loss(), "{error}");
    let expected = format!("is the log of shard {other}, not of shard {shard}");
    assert!(error.to_string().contains(&expected), "{error}");
    assert!(segment_bytes(dir) == before);
}

/// Writes and closes a log with five records in one segment. An interim segment summary covers four
/// of the records. Block 0 has the initial batch, and block 6 the empty batch written on close.
fn five_records() -> tempfile::TempDir {
    let tmp = tempfile::tempdir().unwrap();
    with_log(tmp.path(), SHARD, async |log| append(log, 1, 0..5).await).unwrap();
    tmp
}

fn change_first_segment(dir: &Path, change: impl FnOnce(&mut [u8])) {
    let path = dir.join("log/segment-1");
    let mut bytes = fs::read(&path).unwrap();
    change(&mut bytes[..SEGMENT_BYTES]);
    fs::write(path, bytes).unwrap();
}

/// Adds shard 0's log metadata, and optionally a record, to the last batch of [`five_records`].
fn add_to_seal(dir: &Path, head: Head, record: Option<Record>) {
    change_first_segment(dir, |bytes| {
        let seal = &mut bytes[6 * BLOCK as usize..];
        let own = seal[48..48 + head::BYTES].to_vec();
        let mut rows = vec![head.encode(0).to_vec(), own];
        rows.extend(
            record
                .iter()
                .map(|it| record::encode_header(0, it, 0).0.to_vec()),
        );
        let body = rows.concat();
        seal[12..16].copy_from_slice(&2u32.to_le_bytes());
        seal[16..20].copy_from_slice(&u32::from(record.is_some()).to_le_bytes());
        seal[20..24].copy_from_slice(&(body.len() as u32).to_le_bytes());
        let mut sum = XxHash3_64::oneshot_with_seed(checksum_seed(&identity(1)), &seal[..40]);
        for row in &rows {
            sum = XxHash3_64::oneshot_with_seed(sum, row);
        }
        seal[40..48].copy_from_slice(&sum.to_le_bytes());
        seal[48..48 + body.len()].copy_from_slice(&body);
    });
}

/// Adds a section for `shard`, without records, to the segment summary of [`five_records`]. Also
/// corrupts a batch that the summary covers, so that the log opens only if the summary is used.
fn add_to_summary(dir: &Path, shard: ShardId, head: Head) {
    change_first_segment(dir, |bytes| {
        bytes[2 * BLOCK as usize] ^= 1;
        let (rest, footer) = bytes.split_last_chunk_mut::<56>().unwrap();
        let part = [&head.encode(shard)[..], &[0; 16]].concat();
        let len = part.len() + u64::from_le_bytes(footer[8..16].try_into().unwrap()) as usize;
        let start = rest.len() - len;
        let body = &mut rest[start..];
        body[..part.len()].copy_from_slice(&part);
        footer[8..16].copy_from_slice(&(len as u64).to_le_bytes());
        footer[40..48].copy_from_slice(&2u64.to_le_bytes());
        let sum = XxHash3_64::oneshot_with_seed(checksum_seed(&identity(1)), body);
        let sum = XxHash3_64::oneshot_with_seed(sum, &footer[..48]);
        footer[48..].copy_from_slice(&sum.to_le_bytes());
    });
}

fn head_with_vote() -> Head {
    Head {
        vote: Some(VOTE),
        ..Head::default()
    }
}

#[test]
fn segment_bytes_do_not_change() {
    let tmp = tempfile::tempdir().unwrap();
    with_log(tmp.path(), SHARD, async |log| {
        append(log, 1, 0..30).await;
        log.save_committed(id(1, 20));
        log.save_vote(VOTE).await.unwrap();
        log.truncate_after(Some(id(1, 25))).await.unwrap();
        log.append(Vec::new(), Box::new(Result::unwrap)).unwrap();
    })
    .unwrap();
    with_log(tmp.path(), SHARD, async |log| {
        log.purge(id(1, 18)).unwrap();
        append(log, 2, 26..50).await;
        log.seal();
    })
    .unwrap();
    let sum = XxHash3_64::oneshot(&segment_bytes(tmp.path()));
    assert_eq!(sum, 5_808_070_186_865_109_519);
}

#[test]
fn log_is_refused_under_another_shard_id() {
    let tmp = five_records();
    assert_refused(tmp.path(), 0, SHARD);
    assert_eq!(count_records(tmp.path(), SHARD), Ok(5));
}

#[test]
fn data_shard_log_with_stray_data_of_shard_0_opens_only_as_its_own() {
    let purged = Head {
        last: Some(id(1, 7)),
        purged: Some(id(1, 7)),
        start: 8,
        ..Head::default()
    };
    for (head, record) in [
        (head_with_vote(), None),
        (purged, None),
        (Head::default(), Some(record(1, 0, 0))),
    ] {
        let tmp = five_records();
        add_to_seal(tmp.path(), head, record);
        assert_refused(tmp.path(), 0, SHARD);
        assert_eq!(count_records(tmp.path(), SHARD), Ok(5));
        with_log(tmp.path(), SHARD, async |log| append(log, 1, 5..30).await).unwrap();
        assert_eq!(count_records(tmp.path(), SHARD), Ok(30));
    }
}

#[test]
fn blank_head_of_another_shard_is_ignored() {
    let tmp = five_records();
    add_to_seal(tmp.path(), Head::default(), None);
    assert_eq!(count_records(tmp.path(), SHARD), Ok(5));
    with_log(tmp.path(), SHARD, async |log| append(log, 1, 5..30).await).unwrap();
    assert_eq!(count_records(tmp.path(), SHARD), Ok(30));
}

#[test]
fn summary_with_a_blank_or_stray_part_is_used() {
    for (shard, head) in [(1, Head::default()), (0, head_with_vote())] {
        let tmp = five_records();
        add_to_summary(tmp.path(), shard, head);
        assert_eq!(count_records(tmp.path(), SHARD), Ok(5));
    }
}

#[test]
fn summary_with_data_of_a_second_shard_is_not_used() {
    let tmp = five_records();
    add_to_summary(tmp.path(), 1, head_with_vote());
    let found = count_records(tmp.path(), SHARD);
    assert_matches!(found, Err(Error::Corrupt { .. }));
}

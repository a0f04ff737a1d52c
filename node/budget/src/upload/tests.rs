use std::collections::BTreeMap;
use std::pin::pin;

use futures::{FutureExt as _, poll};
use parking_lot::Mutex;

use super::*;

/// A spool on a disk of this size.
#[derive(Clone)]
struct FakeSpool(Arc<Mutex<BTreeMap<u64, Vec<u8>>>>, usize);

impl Spool for FakeSpool {
    fn free_bytes(&self) -> u64 {
        (self.1 - self.0.lock().values().map(Vec::len).sum::<usize>()) as u64
    }

    fn append(&self, upload: u64, blocks: Vec<u8>) -> SpoolResult<'_, ()> {
        assert!(blocks.len().is_multiple_of(BLOCK_BYTES));
        self.0.lock().entry(upload).or_default().extend(blocks);
        Box::pin(async { Ok(()) })
    }

    fn read(&self, upload: u64, _capacity: usize) -> SpoolResult<'_, Vec<u8>> {
        Box::pin(async move { Ok(self.0.lock()[&upload].clone()) })
    }

    fn remove(&self, upload: u64) {
        self.0.lock().remove(&upload);
    }
}

/// Has memory for one upload of 2 MiB, and a spool of 8 MiB.
fn uploads() -> (Uploads, FakeSpool) {
    let uploads = Uploads::new(MIB, 3 * MIB);
    let spool = FakeSpool(Arc::default(), 16 * MIB);
    uploads.set_spool(spool.clone());
    (uploads, spool)
}

fn message(bytes: usize) -> Vec<u8> {
    (0..bytes).map(|at| (at % 251) as u8).collect()
}

/// An upload of 2 MiB that has stopped after `sent` bytes.
fn stalled(share: &UploadShare, sent: usize) -> Upload {
    let mut upload = share.begin(2 * MIB);
    let appended = upload.append(&vec![0; sent]).now_or_never();
    assert!(matches!(appended, Some(Ok(()))));
    upload
}

#[tokio::test(start_paused = true)]
async fn stalled_uploads_delay_no_other_and_an_announced_size_takes_no_disk_space() {
    let (uploads, spool) = uploads();
    let share = uploads.share("a");
    let _stalled = Vec::from_iter((0..1000).map(|_| stalled(&share, 100)));
    assert_eq!(uploads.spooled_bytes(), 0);

    let began = Instant::now();
    let sent = message(2 * MIB + 5);
    let mut upload = share.begin(sent.len());
    let input = [&sent[..], b"next"].concat();
    let mut input = &input[..];
    upload.read_rest(&mut input, Duration::MAX).await.unwrap();
    assert_eq!((uploads.spooled_bytes(), input), (2 * MIB, &b"next"[..]));
    assert!(upload.finish().await.unwrap() == sent);
    assert_eq!(began.elapsed(), Duration::ZERO);
    assert!(uploads.spooled_bytes() == 0 && spool.0.lock().is_empty());
}

#[tokio::test]
async fn an_upload_of_unknown_size_moves_to_the_spool_when_it_outgrows_the_memory() {
    let (uploads, _) = uploads();
    let sent = message(4 * MIB);
    let mut upload = uploads.share("a").begin(0);
    for (nth, part) in sent.chunks(100_001).enumerate() {
        upload.append(part).await.unwrap();
        assert!(nth > 1 || uploads.spooled_bytes() == 0);
    }
    assert_eq!(
        (uploads.0.long.used(), uploads.spooled_bytes()),
        (0, 4 * MIB)
    );
    assert!(upload.finish().await.unwrap() == sent);
}

#[tokio::test(start_paused = true)]
async fn a_slow_upload_is_ended_only_while_its_own_owner_holds_most_of_the_spool() {
    let (uploads, _) = uploads();
    let [greedy, other] = ["greedy", "other"].map(|owner| uploads.share(owner));
    let slow = [stalled(&greedy, MIB), stalled(&other, MIB)];
    let mut ended = pin!(slow[0].unless_overdue(std::future::pending::<()>()));
    assert!(timeout(Duration::from_secs(60), &mut ended).await.is_err());

    let _more = [(); 4].map(|()| stalled(&greedy, MIB));
    assert!(matches!(ended.await, Err(UploadError::Overdue)));
    let minute = sleep(Duration::from_secs(60));
    assert!(slow[1].unless_overdue(minute).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_has_used_up_its_share_waits_briefly_and_is_then_refused() {
    let (uploads, _) = uploads();
    let share = uploads.share("greedy");
    // The first is in memory.
    let mut held = Vec::from_iter((0..7).map(|_| stalled(&share, MIB)));
    let part = vec![0; MIB];
    let began = Instant::now();
    let refused = share.begin(2 * MIB).append(&part).await;
    assert!(matches!(refused, Err(UploadError::Full)));
    assert_eq!(began.elapsed(), SPOOL_TIMEOUT);
    drop(stalled(&uploads.share("other"), MIB));

    let mut upload = share.begin(2 * MIB);
    let mut waiting = pin!(upload.append(&part));
    assert!(poll!(&mut waiting).is_pending());
    held.pop();
    assert!(waiting.await.is_ok());
}

#[tokio::test]
async fn without_disk_space_an_upload_that_exceeds_the_memory_is_refused_at_once() {
    let uploads = Uploads::new(MIB, 3 * MIB);
    uploads.set_spool(FakeSpool(Arc::default(), 0));
    let share = uploads.share("a");
    let _in_memory = stalled(&share, MIB);
    let refused = share
        .begin(2 * MIB)
        .append(&[0; BLOCK_BYTES])
        .now_or_never();
    assert!(matches!(refused, Some(Err(UploadError::Full))));
}

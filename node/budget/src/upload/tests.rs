use std::collections::BTreeMap;
use std::sync::Arc;

use futures::{FutureExt as _, poll};
use parking_lot::Mutex;

use super::*;

const MIB: usize = 1 << 20;

/// An in-memory spool. The second field is the size of the simulated disk.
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

/// Creates upload space with enough memory for one 2 MiB upload, and a spool that may use 8 MiB.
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
    let mut upload = share.begin(Size::Exactly(2 * MIB));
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
    let mut upload = share.begin(Size::Exactly(sent.len()));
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
    let mut upload = uploads.share("a").begin(Size::AtMost(5 * MIB));
    for (nth, part) in sent.chunks(100_001).enumerate() {
        upload.append(part).await.unwrap();
        assert!(nth > 1 || uploads.spooled_bytes() == 0);
    }
    assert_eq!(uploads.spooled_bytes(), 4 * MIB);
    assert!(upload.finish().await.unwrap() == sent);
}

#[tokio::test(start_paused = true)]
async fn a_slow_upload_is_ended_only_while_its_own_owner_holds_most_of_the_spool() {
    let (uploads, _) = uploads();
    let [greedy, other] = ["greedy", "other"].map(|owner| uploads.share(owner));
    let _in_memory = stalled(&greedy, MIB);
    let slow = [stalled(&greedy, MIB), stalled(&other, MIB)];
    let mut ended = pin!(slow[0].unless_overdue(std::future::pending::<()>()));
    assert!(timeout(Duration::from_secs(60), &mut ended).await.is_err());

    let _more = [(); 3].map(|()| stalled(&greedy, MIB));
    assert!(matches!(ended.await, Err(UploadError::Overdue)));
    let minute = sleep(Duration::from_secs(60));
    assert!(slow[1].unless_overdue(minute).await.is_ok());
}

/// Sends a message at 6 MiB/s.
async fn send(share: &UploadShare, sent: &[u8]) -> Result<Vec<u8>, UploadError> {
    let mut upload = share.begin(Size::Exactly(sent.len()));
    for part in sent.chunks(60_000) {
        (upload.unless_overdue(sleep(Duration::from_millis(10)))).await?;
        upload.append(part).await?;
    }
    upload.finish().await
}

#[tokio::test(start_paused = true)]
async fn uploads_that_together_exceed_the_spool_all_finish() {
    let sent = message(2 * MIB);
    for disk_bytes in [0, 16 * MIB] {
        let uploads = Uploads::new(MIB, 3 * MIB);
        uploads.set_spool(FakeSpool(Arc::default(), disk_bytes));
        let share = uploads.share("a");
        let all = futures::future::join_all((0..40).map(|_| send(&share, &sent))).await;
        assert!(all.into_iter().all(|received| received.unwrap() == sent));
    }
}

#[tokio::test(start_paused = true)]
async fn without_disk_space_a_slow_upload_is_ended_only_when_another_waits_for_its_memory() {
    let uploads = Uploads::new(MIB, 3 * MIB);
    uploads.set_spool(FakeSpool(Arc::default(), 0));
    let share = uploads.share("a");
    let slow = stalled(&share, MIB);
    sleep(Duration::from_secs(60)).await;
    assert!(!slow.is_overdue());

    let mut upload = share.begin(Size::Exactly(2 * MIB));
    let mut waiting = pin!(upload.append(&[0; BLOCK_BYTES]));
    assert!(poll!(&mut waiting).is_pending() && slow.is_overdue());
    drop(slow);
    assert!(waiting.await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_sender_that_stalled_while_it_waited_is_ended_soon_and_delays_no_small_message() {
    let share = Uploads::new(MIB, 3 * MIB).share("a");
    let stall = async || {
        let mut upload = share.begin(Size::Exactly(MIB / 2));
        upload.append(&[0; BLOCK_BYTES]).await.unwrap();
        let _ = upload.unless_overdue(std::future::pending::<()>()).await;
    };
    let began = Instant::now();
    let honest = async {
        let mut small = share.begin(Size::Exactly(20_000));
        small.append(&[0; 10_000]).await.unwrap();
        assert_eq!(began.elapsed(), Duration::ZERO);
        send(&share, &message(MIB / 2)).await.unwrap();
    };
    tokio::select! {
        biased;
        _ = futures::future::join_all((0..10).map(|_| stall())) => {}
        () = honest => {}
    }
    assert!(began.elapsed() < 3 * LAG_MAX, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn without_disk_space_connections_that_interleave_messages_all_finish() {
    let share = Uploads::new(MIB, 3 * MIB).share("a");
    let sent = message(2 * MIB);
    let connection = async || {
        let mut others = Interleaving::default();
        let mut uploads = [(); 3].map(|()| share.begin(Size::Exactly(sent.len())));
        for part in sent.chunks(MIB / 4) {
            for upload in &mut uploads {
                (upload.append_interleaved(part, Some(&mut others)).await).unwrap();
            }
            sleep(Duration::from_millis(10)).await;
        }
        for upload in uploads {
            assert!(upload.finish().await.unwrap() == sent);
        }
    };
    let all = futures::future::join_all((0..10).map(|_| connection()));
    assert!(timeout(LAG_MAX, all).await.is_ok());
}

#[tokio::test]
async fn a_small_message_that_arrives_at_once_needs_no_space() {
    let share = Uploads::new(0, 0).share("a");
    let mut upload = share.begin(Size::Exactly(10_000));
    assert!(upload.append(&[0; 10_000]).now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn without_disk_space_a_new_upload_does_not_wait_for_all_stalled_ones() {
    let share = Uploads::new(MIB, 3 * MIB).share("a");
    let stall = async || {
        let mut upload = share.begin(Size::Exactly(2 * MIB));
        upload.append(&[0; BLOCK_BYTES]).await.unwrap();
        let _ = upload.unless_overdue(std::future::pending::<()>()).await;
    };
    let began = Instant::now();
    let honest = async {
        sleep(CHECK_INTERVAL).await;
        send(&share, &message(2 * MIB)).await.unwrap();
        began.elapsed()
    };
    let stalled = futures::future::join_all((0..200).map(|_| stall()));
    let took = tokio::select! {
        biased;
        _ = stalled => began.elapsed(),
        took = honest => took,
    };
    assert!(took <= LAG_MAX + 2 * RESUME_TIME, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_pause_of_the_node_does_not_make_a_live_sender_overdue() {
    let share = Uploads::new(MIB, 3 * MIB).share("a");
    let mut live = stalled(&share, BLOCK_BYTES);
    let mut other = share.begin(Size::Exactly(2 * MIB));
    let mut waiting = pin!(other.append(&[0; BLOCK_BYTES]));
    assert!(poll!(&mut waiting).is_pending());
    sleep(10 * LAG_MAX).await;
    assert!(live.is_overdue());
    live.append(&[0; SPOOL_READ_BYTES]).await.unwrap();
    assert!(!live.is_overdue());
}

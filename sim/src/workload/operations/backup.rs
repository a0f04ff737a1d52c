//! Takes a backup, verifies that it is readable, and records its log index and state hash for later checking.

use quorate_storage::backup::Reader;

use crate::history::{Answer, Call};
use crate::workload::context::Cx;

/// Takes it.
pub(crate) async fn call(cx: &Cx, bytes_per_second: Option<u64>) {
    let op = cx.invoke(Call::Backup);
    let read = async {
        let mut backup = cx.bounded(cx.client.cluster().backup(bytes_per_second)).await?;
        let bad = |why: quorate_storage::Error| Answer::BadBackup(why.to_string());
        let mut reader = Reader::default();
        while let Some(bytes) = cx.bounded(backup.next()).await? {
            reader.push(&bytes).map_err(bad)?;
            if cx.stopping() {
                return Err(Answer::NotDone("the work is over".into()));
            }
        }
        let head = reader.finish().map_err(bad)?.head;
        Ok(Answer::BackedUp { index: head.last.index, digest: head.digest })
    };
    let (Ok(answer) | Err(answer)) = read.await;
    cx.complete(op, answer);
}

//! Takes a backup, verifies that it is readable, and records the log index and state hash of each
//! shard.

use quorate_storage::backup::{Piece, Reader};

use crate::history::{Answer, Backup, Call};
use crate::interpose;
use crate::workload::context::Cx;

/// Takes the backup and records the result.
pub(crate) async fn call(cx: &Cx, bytes_per_second: Option<u64>) {
    let began = interpose::elapsed();
    let op = cx.invoke(Call::Backup);
    let read = async {
        let mut backup = cx
            .with_hang_timeout(cx.client.cluster().backup(bytes_per_second))
            .await?;
        let bad = |why: quorate_storage::Error| Answer::BadBackup(why.to_string());
        let mut reader = Reader::default();
        let mut sections = Vec::new();
        while let Some(bytes) = cx.with_hang_timeout(backup.next()).await? {
            for piece in reader.pieces(&bytes).map_err(bad)? {
                if let Piece::End(section) = piece {
                    sections.push(section.head);
                }
            }
            if cx.is_stopping() {
                return Err(Answer::NotDone("the workload is stopping".into()));
            }
        }
        let head = reader.finish().map_err(bad)?.head;
        cx.shared.history.add_backup(Backup {
            began,
            ended: interpose::elapsed(),
            sections,
        });
        Ok(Answer::BackedUp {
            index: head.last.index,
            digest: head.digest,
        })
    };
    let (Ok(answer) | Err(answer)) = read.await;
    cx.complete(op, answer);
}

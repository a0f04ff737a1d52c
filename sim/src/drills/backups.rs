//! Runs scheduled backups while leaders crash and the backup store fails, then restores the newest
//! backup.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;
use quorate_node::backups::{BackupBytes, BackupStore, Schedule};
use quorate_storage::backup::{Reader, Summary};

use super::harness::{NODES, Outcome, Stage, ms};
use super::restore::{self, SavedBackup};
use crate::disk::Loss;

const EVERY: Duration = Duration::from_secs(5);
const KEEP: usize = 2;
/// The name of another cluster's backup, which must not be deleted.
const FOREIGN: &str = "00-2001-01-01T00_00_00.000Z.backup";

/// A folder that all nodes share.
#[derive(Default)]
struct Folder {
    files: Mutex<BTreeMap<String, Vec<Bytes>>>,
    /// How many backups the folder has stored, and how many it has rejected.
    counts: Mutex<(u32, u32)>,
    is_down: Mutex<bool>,
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("folder")
    }
}

impl BackupStore for Folder {
    fn list(&self) -> BoxFuture<'_, Result<Vec<String>, String>> {
        Box::pin(ready(Ok(self.files.lock().keys().cloned().collect())))
    }

    fn store(&self, name: &str, backup: BackupBytes) -> BoxFuture<'_, Result<Summary, String>> {
        let name = name.to_owned();
        Box::pin(async move {
            let pieces: Vec<Bytes> = backup.try_collect().await?;
            if *self.is_down.lock() {
                self.counts.lock().1 += 1;
                return Err("the store is down".into());
            }
            let mut reader = Reader::default();
            for piece in &pieces {
                reader.push(piece).map_err(|e| e.to_string())?;
            }
            let summary = reader.finish().map_err(|e| e.to_string())?;
            self.files.lock().insert(name, pieces);
            self.counts.lock().0 += 1;
            Ok(summary)
        })
    }

    fn remove(&self, name: &str) -> BoxFuture<'_, Result<(), String>> {
        self.files.lock().remove(name);
        Box::pin(ready(Ok(())))
    }
}

pub(super) fn run(stage: &mut Stage) -> Outcome {
    let folder = Arc::new(Folder::default());
    folder.files.lock().insert(FOREIGN.into(), Vec::new());
    let stored = || folder.counts.lock().0;
    let schedule = Schedule {
        store: folder.clone(),
        every: EVERY,
        keep: KEEP,
        bytes_per_second: 0,
    };
    for node in NODES {
        stage.world.nodes[node]
            .scheduled_backups
            .replace(Some(schedule.clone()));
        stage.world.crash(node, Loss::Unsynced);
    }
    // Each new leader continues the schedule of the one before.
    let began = stage.world.elapsed();
    for _ in 0..6 {
        stage.heal()?;
        let leader = stage.leader()?;
        stage.world.crash(leader, Loss::Unsynced);
    }
    stage.heal()?;
    let took = stage.world.elapsed() - began;
    if f64::from(stored()) > took.div_duration_f64(EVERY) + 1.0 {
        return Err(format!(
            "{} backups in {took:?}, with an interval of {EVERY:?}",
            stored()
        ));
    }
    // A failed backup deletes nothing, and is retried.
    *folder.is_down.lock() = true;
    let before: Vec<String> = folder.files.lock().keys().cloned().collect();
    stage.until("two failed backups", |_| folder.counts.lock().1 >= 2)?;
    if !folder.files.lock().keys().eq(&before) {
        return Err("a failed backup changed the folder".into());
    }
    *folder.is_down.lock() = false;
    let published = stage.books.published.get();
    let settled = stage.books.settled.get();
    let goal = stored() + 2;
    stage.until("two more backups", |_| stored() >= goal)?;
    stage.wait(ms(100))?;
    let files = folder.files.lock().clone();
    if files.len() != KEEP + 1 || !files.contains_key(FOREIGN) {
        return Err(format!("the folder holds {:?}", files.keys()));
    }
    let newest = files
        .into_iter()
        .rfind(|(name, _)| name != FOREIGN)
        .expect("the number of files was checked above");
    restore::restore_from(
        stage,
        &SavedBackup {
            pieces: newest.1,
            published,
            settled,
        },
    )
}

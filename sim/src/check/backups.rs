//! Checks that each backup is readable and up to date. For each shard, the backup's state hash must
//! equal the replicas' hash at the log index where the backup was taken. Restoring the backup must
//! neither lose nor repeat a relayed message.

use std::collections::BTreeMap;
use std::time::Duration;

use super::log::CommittedLog;
use super::relays::Relays;
use super::report::Report;
use crate::history::{Answer, Backup, Event, What};

const CHECK: &str = "backup";

/// Reports a violation for each backup that could not be read.
pub(super) fn check_readable(events: &[Event], report: &mut Report) {
    for event in events {
        if let What::Return(_, Answer::BadBackup(why)) = &event.what {
            report.safety("P14", CHECK, event.at, why.clone());
        }
    }
}

/// Checks a complete backup against each shard's log.
pub(super) fn check(
    backup: &Backup,
    logs: &BTreeMap<u32, &CommittedLog>,
    relays: &Relays,
    report: &mut Report,
) {
    for head in &backup.sections {
        let shard = head.shard;
        let index = head.last.index;
        let log = logs.get(&shard);
        let entry = log.and_then(|log| log.get(index));
        if entry.is_none_or(|entry| entry.digest.is_some_and(|(known, _)| known != head.digest)) {
            let what =
                format!("a backup does not match the state of shard {shard} at entry {index}");
            report.safety("P14", CHECK, backup.ended, what);
        }
        let before =
            log.and_then(|log| log.last_at(backup.began.checked_sub(Duration::from_nanos(1))?));
        if let Some(before) = before.filter(|before| index < *before) {
            let what = format!(
                "a backup has shard {shard} at entry {index}, but entry {before} was applied \
                 before the backup began"
            );
            report.safety("P14", CHECK, backup.ended, what);
        }
    }
    let cut = backup
        .sections
        .iter()
        .map(|head| (head.shard, head.last.index))
        .collect();
    if let Some(why) = relays.find_inconsistency_at(&cut) {
        report.safety(
            "P14",
            CHECK,
            backup.ended,
            format!("a backup at {cut:?} is inconsistent: {why}"),
        );
    }
}

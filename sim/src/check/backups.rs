//! Checks that each backup is readable and has the same state hash as the nodes had at the backup's log
//! index. The `linearizability` module checks that this index is recent enough.

use super::log::CommittedLog;
use super::report::Report;
use crate::history::{Answer, Event, What};

const CHECK: &str = "backup";

/// Returns how many backups were judged.
pub(super) fn check(events: &[Event], log: &CommittedLog, report: &mut Report) -> u64 {
    let mut judged = 0;
    for event in events {
        let problem = match &event.what {
            What::Return(_, Answer::BackedUp { index, digest }) => {
                let known =
                    log.get(*index).map(|entry| entry.digest.is_none_or(|(known, _)| known == *digest));
                (known != Some(true)).then(|| format!("a backup has not the rows of its entry {index}"))
            }
            What::Return(_, Answer::BadBackup(why)) => Some(why.clone()),
            _ => continue,
        };
        judged += 1;
        if let Some(what) = problem {
            report.safety("P14", CHECK, event.at, what);
        }
    }
    judged
}

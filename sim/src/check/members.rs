//! Checks that no two data directories ever use the same member ID.

use std::collections::BTreeMap;
use std::time::Duration;

use super::log::hex;
use super::report::Report;
use crate::world::{Hosted, World};

const CHECK: &str = "one-id-one-directory";
/// Ticks between checks.
const CHECK_EVERY_TICKS: u64 = 20;

type Incarnation = [u8; 16];

/// The data directory seen for each member ID.
#[derive(Default)]
pub(super) struct Ids {
    directories: BTreeMap<u64, Incarnation>,
    ticks: u64,
}

impl Ids {
    /// Checks the membership as each running node sees it.
    pub(super) fn tick(&mut self, world: &World, replicas: &[Hosted], report: &mut Report) {
        self.ticks += 1;
        if !self.ticks.is_multiple_of(CHECK_EVERY_TICKS) {
            return;
        }
        for Hosted { shard, .. } in replicas {
            let membership = shard.replica.membership();
            // Ignore uncommitted memberships, which may exist only on a leader that has since
            // failed.
            for member in membership.members.iter().filter(|_| membership.committed) {
                self.observe(member.id, member.peer.incarnation, world.elapsed(), report);
            }
        }
    }

    fn observe(&mut self, id: u64, directory: Incarnation, at: Duration, report: &mut Report) {
        let known = *self.directories.entry(id).or_insert(directory);
        if known != directory {
            let what = format!(
                "node id {id} belongs to two data directories, {} and {}",
                hex(&known),
                hex(&directory)
            );
            report.safety("P8", CHECK, at, what);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_a_reused_member_id() {
        let found = |seen: &[(u64, u8)]| {
            let mut ids = Ids::default();
            let mut report = Report::default();
            seen.iter().for_each(|(id, directory)| {
                ids.observe(*id, [*directory; 16], Duration::ZERO, &mut report)
            });
            report.violation_count()
        };
        assert_eq!(found(&[(1, 1), (2, 2), (1, 1), (2, 2)]), 0);
        assert_eq!(found(&[(1, 1), (1, 2)]), 1);
    }
}

//! Checks that a leader whose log writes stall gives up leadership, instead of continuing to commit
//! through its followers.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_storage::log::LogId;

use super::report::Report;
use crate::world::{Hosted, World};

const CHECK: &str = "standing-leader";
/// Deadline for a stalled leader to step down: five seconds to detect the stall, and up to two
/// attempts to transfer leadership.
const WAIT_TIMEOUT: Duration = Duration::from_secs(15);

/// A leader's log that is waiting for its disk.
#[derive(Clone, Copy)]
struct PendingWrite {
    durable: Option<LogId>,
    since: Duration,
    /// The highest entry that any other node had made durable when `WAIT_TIMEOUT` expired. The
    /// outer `None` means that it has not expired yet.
    others: Option<Option<LogId>>,
}

/// The leaders with a pending log write, by node.
#[derive(Default)]
pub(super) struct StalledLeader(BTreeMap<usize, PendingWrite>);

impl StalledLeader {
    /// Checks every node that considers itself the leader.
    pub(super) fn tick(&mut self, world: &World, replicas: &[Hosted], report: &mut Report) {
        let now = world.elapsed();
        let logs = Vec::from_iter(replicas.iter().map(|it| (it.node, &it.shard)));
        for (id, shard) in &logs {
            let log = shard.replica.log();
            let durable = log.durable();
            if !shard.leadership.borrow().mine || durable >= log.last() {
                self.0.remove(id);
                continue;
            }
            let pending = self.0.entry(*id).or_insert(PendingWrite {
                durable,
                since: now,
                others: None,
            });
            if pending.durable != durable {
                *pending = PendingWrite {
                    durable,
                    since: now,
                    others: None,
                };
            }
            if now < pending.since + WAIT_TIMEOUT {
                continue;
            }
            let others = logs
                .iter()
                .filter(|(other, _)| other != id)
                .map(|(_, shard)| shard.replica.log().durable());
            let others = others.max().flatten();
            let then = *pending.others.get_or_insert(others);
            if others > then && others.map(|id| id.term) == log.last().map(|id| id.term) {
                let what = format!(
                    "{} is still replicating as leader {} ms after its own disk stalled",
                    world.nodes[*id].name(),
                    (now - pending.since).as_millis()
                );
                report.liveness("P8", CHECK, now, what);
            }
        }
    }
}

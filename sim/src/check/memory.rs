//! Checks that a node's buffer of pending disk writes stays bounded, even if the disk hangs.

use super::report::Report;
use crate::world::{Hosted, LOG_QUEUE_BYTES, World};

const CHECK: &str = "memory";
/// Records that nobody proposes: blank ones and those of members, and what each record has beside its entry.
const SMALL_BYTES: u64 = 32 << 10;

/// Looks at every replica. `proposed_most`: what was ever proposed and not answered at once, in bytes.
pub(super) fn tick(world: &World, replicas: &[Hosted], proposed_most: u64, report: &mut Report) {
    // Between the question whether the log keeps up and the log there is, at a leader, what the proposer has
    // in flight; at a follower what was taken from the stream and not answered, and a request with the entry
    // that overshoots it.
    let under_way = LOG_QUEUE_BYTES / 4 + LOG_QUEUE_BYTES / 8 + 2 * proposed_most + SMALL_BYTES;
    for Hosted { host, shard, .. } in replicas {
        let queued = shard.replica.log().queued_bytes();
        if queued > LOG_QUEUE_BYTES + under_way {
            let what = format!(
                "{} holds {queued} bytes that its disk has not taken",
                host.name()
            );
            report.safety("P12", CHECK, world.elapsed(), what);
        }
    }
}

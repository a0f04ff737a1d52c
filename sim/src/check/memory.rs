//! Checks that a node's buffer of pending disk writes stays bounded, even if the disk hangs.

use super::report::Report;
use crate::world::{Hosted, LOG_QUEUE_BYTES, World};

const CHECK: &str = "memory";
/// Allowance for blank and membership records, which bypass the proposer, and for per-record
/// overhead.
const SMALL_BYTES: u64 = 32 << 10;

/// Checks every replica. `proposed_most` is the peak number of bytes proposed and not yet answered.
pub(super) fn tick(world: &World, replicas: &[Hosted], proposed_most: u64, report: &mut Report) {
    // Allow for data that has passed the backpressure check but has not yet reached the log. On a
    // leader, that is the proposer's in-flight entries. On a follower, it is the unanswered append
    // requests, plus one request whose entry overshoots the limit.
    let under_way = LOG_QUEUE_BYTES / 4 + LOG_QUEUE_BYTES / 8 + 2 * proposed_most + SMALL_BYTES;
    for Hosted { host, shard, .. } in replicas {
        let queued = shard.replica.log().queued_bytes();
        if queued > LOG_QUEUE_BYTES + under_way {
            let what = format!(
                "{} has {queued} log bytes queued for its disk, which exceeds the limit",
                host.name()
            );
            report.safety("P12", CHECK, world.elapsed(), what);
        }
    }
}

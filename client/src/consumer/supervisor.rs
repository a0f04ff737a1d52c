//! Background task of a consumer: finds added partitions, and rotates the credit among the
//! partitions when there is too little for all.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{Fuse, FusedFuture as _, FutureExt as _};

use super::group::Group;
use super::signal::Signal;
use crate::calls::Caller;
use crate::partitioned::{recount, recount_at};

/// How often to rebalance credit that is in use, while there is too little for all partitions.
const TICK: Duration = Duration::from_millis(50);

/// Tracks the queue's partition count and rebalances credit among the partitions, until aborted.
pub(super) async fn run(group: Arc<Group>, signal: Arc<Signal>, calls: Caller, queue: String) {
    if calls.bound_partition().is_some() {
        return;
    }
    let mut counting = Fuse::terminated();
    loop {
        if counting.is_terminated() {
            let calls = &calls;
            let queue = &queue;
            let at = recount_at(group.partitions());
            let count = async move {
                tokio::time::sleep_until(at).await;
                recount(calls, queue).await
            };
            counting = Box::pin(count).fuse();
        }
        let is_timed = group.rebalance_credit();
        tokio::select! {
            biased;
            counted = &mut counting => counted.into_iter().for_each(|partitions| group.resize(partitions)),
            raised = signal.wait_for_change() => {
                if let Some(partitions) = raised.filter(|partitions| *partitions > group.partitions()) {
                    group.resize(partitions);
                    // Cancel any count request in flight, since it may return an older value.
                    counting = Fuse::terminated();
                }
            }
            () = tokio::time::sleep(TICK), if is_timed => {}
        }
    }
}

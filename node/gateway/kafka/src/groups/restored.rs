//! Corrects the committed offsets that a restore or recovery has taken back in time. A client would
//! otherwise reset to the end, or apply an earlier topic's offset, and skip records that it has not read.

use quorate_machine::limits::LOST_OFFSETS_MS;
use quorate_node::service::Context;

use super::offsets::Offset;
use crate::caller::Caller;
use crate::cluster::{self, End};
use crate::fault::Fault;

/// Corrects the answers to an `OffsetFetch`. Those for a shard that is down stay as they are, because an
/// error would also keep the client from its other partitions.
pub(super) async fn correct_all(
    caller: &Caller,
    context: &Context,
    mut offsets: Vec<&mut Offset>,
) -> Result<(), Fault> {
    let service = caller.service();
    let Some(lost_at_ms) = service.loss_time_ms(context)? else { return Ok(()) };
    let is_recent = service.time_ms(context) < lost_at_ms.saturating_add(LOST_OFFSETS_MS);
    offsets.retain(|it| it.committed_at_ms < lost_at_ms && (it.offset >= 0 || is_recent));

    let place = |it: &Offset| (it.topic.clone(), it.partition.cast_unsigned());
    let mut wanted = std::collections::BTreeSet::new();
    for offset in &offsets {
        tokio::task::coop::consume_budget().await;
        let log = service.log(context, &offset.topic);
        if log.is_ok_and(|log| offset.partition.cast_unsigned() < log.partitions) {
            wanted.insert(place(offset));
        }
    }
    let ends = cluster::ends(&caller.gateway, context.namespace(), wanted).await;
    for offset in offsets {
        if let Some(end) = ends.get(&place(offset)) {
            offset.offset = corrected(offset, end, lost_at_ms);
        }
    }
    Ok(())
}

/// The offset at which a group continues.
pub(super) fn corrected(commit: &Offset, partition: &End, lost_at_ms: u64) -> i64 {
    let start = partition.start.cast_signed();
    let is_outdated = match commit.offset {
        _ if commit.committed_at_ms >= lost_at_ms => false,
        // The commit may have been lost together with the partition.
        ..0 => partition.created_at_ms >= lost_at_ms,
        offset => offset < start || commit.committed_at_ms < partition.created_at_ms,
    };
    if is_outdated { start } else { commit.offset }
}

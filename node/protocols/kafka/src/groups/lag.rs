//! Compares committed offsets with the ends of their partitions, for operators.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_service::Context;
use quorate_service::error::QueryError;
use quorate_service::logs::GroupOffset;
use quorate_terms::names::KAFKA_OFFSET_PREFIX;

use super::offsets::{Offset, committed_prefix};
use super::{VIEW_PERMISSIONS, permit, restored};
use crate::cluster;
use crate::state::GatewayState;

const OFFSETS_MAX: usize = 20_000;

/// Lists the offsets of one group, or of all groups that the caller may see, and whether there are
/// more.
pub(crate) async fn list_group_offsets(
    gateway: Arc<GatewayState>,
    context: Context,
    group: String,
) -> Result<(Vec<GroupOffset>, bool), QueryError> {
    let service = &gateway.service;
    let prefix = if group.is_empty() {
        KAFKA_OFFSET_PREFIX.into()
    } else {
        committed_prefix(&group)
    };
    let mut all = Vec::<Offset>::new();
    let mut after = String::new();
    let mut has_more = true;
    while has_more && all.len() < OFFSETS_MAX {
        let page = service.ledger(&context, &prefix, &after)?;
        after = page
            .entries
            .last()
            .map(|last| last.key.clone())
            .unwrap_or_default();
        has_more = page.has_more;
        let is_visible = |it: &Offset| {
            permit(&context, VIEW_PERMISSIONS, &it.group).is_ok()
                && it.is_current(service, &context) == Ok(true)
        };
        all.extend(
            page.entries
                .iter()
                .filter_map(Offset::of)
                .filter(is_visible),
        );
        tokio::task::yield_now().await;
    }
    let partitions =
        BTreeSet::from_iter(all.iter().map(|it| (it.topic.clone(), it.partition as u32)));
    let ends = cluster::fetch_bounds(&gateway, context.namespace(), partitions).await;
    let compared = |commit: Offset| {
        let bounds = ends.get(&(commit.topic.clone(), commit.partition as u32));
        let lost_at_ms = service
            .loss_time_ms(&context, commit.partition as u32)
            .ok()
            .flatten();
        let offset = bounds
            .zip(lost_at_ms)
            .map_or(commit.offset, |(end, time_ms)| {
                restored::corrected_offset(&commit, end, time_ms)
            });
        let Offset {
            group,
            topic,
            partition,
            ..
        } = commit;
        let lag = bounds.map(|it| it.lag(offset.max(0).cast_unsigned()));
        GroupOffset {
            group,
            topic,
            partition: partition as u32,
            offset,
            end: bounds.map(|it| it.end),
            lag,
        }
    };
    let mut all = Vec::from_iter(all.into_iter().map(compared));
    all.sort();
    Ok((all, has_more))
}

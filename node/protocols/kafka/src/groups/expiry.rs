//! Deletes the offsets of deleted topics, and of groups that have been empty for the retention
//! period.

use std::sync::Arc;
use std::time::Duration;

use quorate_service::Context;

use super::{KIND, offsets, with_group};
use crate::fault::Fault;
use crate::ledger;
use crate::limits::RETENTION_MS;
use crate::state::GatewayState;
use crate::state::group::{Group, Kind, LiveGroup};

const INTERVAL: Duration = Duration::from_secs(600);

pub(crate) async fn expiry_loop(gateway: Arc<GatewayState>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        for (shard, _) in gateway.service.led_shards() {
            // Failures are retried in the next round.
            for namespace in gateway
                .service
                .ledger_namespaces(shard, &ledger::prefix(KIND))
                .await
                .unwrap_or_default()
            {
                if let Err(fault) = expire_all(&gateway, namespace).await {
                    tracing::debug!("failed to expire Kafka offsets: {}", fault.message);
                }
            }
        }
    }
}

async fn expire_all(gateway: &Arc<GatewayState>, namespace: String) -> Result<(), Fault> {
    let context = gateway.service.admit_node(namespace)?;
    let mut all = Vec::new();
    ledger::for_each_state(
        &gateway.service,
        &context,
        &ledger::prefix(KIND),
        |_, group: Group| all.push(group.name),
    )
    .await?;
    for name in all {
        expire_group(gateway, &context, &name).await?;
    }
    Ok(())
}

/// Expires one group's offsets. Loading the group also starts the session timers of members
/// inherited from an earlier leader.
async fn expire_group(
    gateway: &Arc<GatewayState>,
    context: &Context,
    name: &str,
) -> Result<(), Fault> {
    let service = &gateway.service;
    let prefix = offsets::committed_prefix(name);
    // Start the retention period no earlier than the last data loss. The group may have been active
    // in the history that was lost.
    let lost_at_ms = service.loss_time_ms(context, 0)?.unwrap_or(0);
    let is_old = |at_ms: u64| at_ms.max(lost_at_ms) + RETENTION_MS <= service.time_ms(context);
    // Never expire a share group. Its progress is in its subscriptions, and those are removed only
    // by deleting the group.
    let is_idle = |live: &LiveGroup| {
        live.state_name() == "Empty"
            && live.group.kind() != Kind::Share
            && is_old(live.group.changed_at_ms)
    };
    let (was_idle, fence) = with_group(gateway, context, name, |live| Ok(is_idle(live))).await?;
    let mut expired = Vec::new();
    let mut has_others = false;
    for offset in offsets::read(service, context, &prefix).await? {
        match was_idle && is_old(offset.committed_at_ms) || !offset.is_current(service, context)? {
            true => expired.push(offset),
            false => has_others = true,
        }
    }
    offsets::write(service, context, &expired, None, Some(&prefix), &[fence]).await?;
    let delete = |live: &mut LiveGroup| {
        if is_idle(live) && !has_others && live.group.configs.is_empty() {
            live.delete();
        }
        Ok(())
    };
    with_group(gateway, context, name, delete).await.map(drop)
}

//! Aborts transactions that have timed out, and finishes commits and aborts that were interrupted.

use std::sync::Arc;

use futures::StreamExt as _;
use tokio::time::sleep;

use super::{KIND, State, Transaction};
use crate::fault::Fault;
use crate::ledger;
use crate::state::GatewayState;
use crate::state::transactions::CHECK_INTERVAL;

const CONCURRENCY: usize = 64;

pub(crate) async fn deadline_loop(gateway: Arc<GatewayState>) {
    let mut searched = Vec::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        let led = gateway.service.led_shards();
        searched.retain(|known| led.contains(known));
        for term in led {
            if !searched.contains(&term) && schedule_unfinished(&gateway, term.0).await.is_ok() {
                searched.push(term);
            }
        }
        let due = gateway.deadlines.take_due();
        if !due.is_empty() {
            // Spawn a task, so that a transaction waiting for a shard does not delay later
            // deadlines.
            let own = Arc::clone(&gateway);
            gateway.spawn(
                futures::stream::iter(due).for_each_concurrent(CONCURRENCY, move |key| {
                    check_deadline(Arc::clone(&own), key)
                }),
            );
        }
    }
}

/// Schedules a check for each unfinished transaction in a shard. Called when this node has become
/// the shard's leader.
async fn schedule_unfinished(gateway: &GatewayState, shard: u32) -> Result<(), Fault> {
    let service = &gateway.service;
    let prefix = ledger::prefix(KIND);
    for namespace in service.ledger_namespaces(shard, &prefix).await? {
        ledger::for_each_state(
            service,
            &service.admit_node(namespace.clone())?,
            &prefix,
            |_, state: State| {
                if state.due_ms(state.data_loss_epoch).is_some() {
                    gateway.deadlines.add((namespace.clone(), state.id), 0);
                }
            },
        )
        .await?;
    }
    Ok(())
}

async fn check_deadline(gateway: Arc<GatewayState>, key: (String, String)) {
    let Ok(context) = gateway.service.admit_node(key.0.clone()) else {
        return;
    };
    let shard = context.shard();
    let again_in_ms = match Transaction::load(&gateway, context, &key.1).await {
        Ok(own) => own
            .state
            .due_ms(own.data_loss_epoch)
            .map(|due_ms| due_ms.saturating_sub(own.now_ms())),
        Err(fault) if fault.code == kafka_protocol::ResponseError::UnknownTopicOrPartition => None,
        Err(_) => (!gateway.service.is_follower(shard)).then_some(0),
    };
    again_in_ms.inspect(|in_ms| gateway.deadlines.add(key, *in_ms));
}

//! Aborts transactions that have timed out, and completes decided ones that no request completed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{KIND, State, Transaction};
use crate::fault::Fault;
use crate::gateway::GatewayState;
use crate::ledger;

const INTERVAL: Duration = Duration::from_millis(500);
const CONCURRENCY: usize = 64;

/// When to check each transactional id, keyed by namespace and id. A deadline may be early, but
/// never late.
#[derive(Default)]
pub(crate) struct Deadlines(Mutex<BTreeMap<(String, String), Instant>>);

impl Deadlines {
    pub(super) fn add(&self, key: (String, String), in_ms: u64) {
        // Wait at least `INTERVAL`, since the deciding request usually completes the transaction by
        // then.
        let at = Instant::now() + Duration::from_millis(in_ms).max(INTERVAL);
        self.0
            .lock()
            .entry(key)
            .and_modify(|known| *known = at.min(*known))
            .or_insert(at);
    }
}

pub(crate) async fn deadline_loop(gateway: Arc<GatewayState>) {
    let mut searched = Vec::new();
    loop {
        sleep(INTERVAL).await;
        let led = gateway.service.led_shards();
        searched.retain(|known| led.contains(known));
        for term in led {
            if !searched.contains(&term) && scan_shard(&gateway, term.0).await.is_ok() {
                searched.push(term);
            }
        }
        let now = Instant::now();
        let due = Vec::from_iter(
            gateway
                .deadlines
                .0
                .lock()
                .extract_if(.., |_, at| *at <= now)
                .map(|(key, _)| key),
        );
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

/// Finds the unfinished transactions of a shard whose leader this node has just become.
async fn scan_shard(gateway: &GatewayState, shard: u32) -> Result<(), Fault> {
    let service = &gateway.service;
    let prefix = ledger::prefix(KIND);
    for namespace in service.ledger_namespaces(shard, &prefix).await? {
        ledger::states(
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

//! Sends a relay through the leader of partition 0 when the source cannot reach its target.
//!
//! Partition 0 may [hold](super::hold) its own outbox for that target until the source's messages
//! have arrived. Without the detour, one broken link would stall both partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message as _;
use quorate_machine::command::Relay;
use quorate_raft::directory::{RelayRequest, RelayResponse};
use quorate_simpoint::{Bug, planted};
use quorate_terms::partitions::bind;
use tokio::time::Instant;

use super::Purpose;
use crate::Service;
use crate::served::Served;
use crate::shards::ShardId;

/// How long relays use a working detour before they try the direct route again.
const DETOUR_TTL: Duration = Duration::from_secs(5);

/// When each detour began, by the shard of partition 0 and the target shard.
#[derive(Default)]
pub(super) struct Detours(Mutex<BTreeMap<(ShardId, ShardId), Instant>>);

impl Service {
    /// Hands parcels to their target. A new detour is tried only if the outbox `is_blocked`, so
    /// that it does not delay the first report of a target that is down.
    pub(super) async fn deliver_parcels(
        &self,
        served: &Served,
        command: Relay,
        is_blocked: bool,
    ) -> Result<RelayResponse, String> {
        let catalogue = self.0.directory.catalogue();
        let via = catalogue.shard_of(&bind(&command.namespace, 0));
        let target = catalogue.shard_of(&command.namespace);
        let route = (via, target);
        let detours = &served.relays.detours.0;
        let began = detours.lock().get(&route).copied();
        let has_detour = via != target && via != served.shard.id() && !planted(Bug::NoDetour);
        if !has_detour || !is_blocked && began.is_none() {
            return self.deliver(command, Purpose::Store).await;
        }
        let detour = async || {
            let request = RelayRequest {
                command: command.encode_to_vec().into(),
                is_detour: true,
                ..RelayRequest::default()
            };
            self.0.directory.relay(via, request).await
        };
        let is_current = began.is_some_and(|began| began.elapsed() < DETOUR_TTL);
        if is_current && let Ok(response) = detour().await {
            return Ok(response);
        }
        detours.lock().remove(&route);
        let direct = self.deliver(command.clone(), Purpose::Store).await;
        if direct.is_err()
            && !is_current
            && let Ok(response) = detour().await
        {
            detours.lock().insert(route, Instant::now());
            return Ok(response);
        }
        direct
    }

    /// Forwards another partition's parcels directly to their target.
    pub async fn serve_detour(&self, command: Relay) -> Result<RelayResponse, String> {
        self.deliver(command, Purpose::Store).await
    }
}

//! The service's state for each local replica. Shards share none of this state, so a stalled shard
//! does not delay the others.

pub(crate) mod gateway_connections;
mod key_use;
pub(crate) mod lanes;
mod last_use;
pub(crate) mod mqtt_sessions;
pub(crate) mod old_consumers;
mod order_hazards;
pub(crate) mod rate_history;
pub(crate) mod relays;
pub(crate) mod silence;
pub(crate) mod turns;
pub(crate) mod validators;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_machine::reply::ProducerOpened;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::budgets::admission::Admission;
use crate::cluster::Members;
use crate::error::CommandError;
use crate::shards::Shard;
use crate::shards::proposal::Permit;

pub(crate) struct Served {
    pub(crate) shard: Shard,
    pub(crate) members: Members,
    pub(crate) admission: Admission,
    pub(crate) schedules: SchedulerState,
    pub(crate) rates: Mutex<rate_history::History>,
    pub(crate) lanes: lanes::Lanes,
    /// Makes a namespace's postponed transactions retry one at a time. They then do not compete for
    /// the same Raft entry's routing budget, so each is proposed only about twice.
    pub(crate) turns: turns::Turns,
    pub(crate) schema_turns: turns::Turns,
    pub(crate) validators: validators::Validators,
    pub(crate) relays: relays::Relays,
    /// For idempotency keys: this node's current producer session in each namespace, with the last
    /// sequence number used.
    pub(crate) idempotency: tokio::sync::Mutex<BTreeMap<String, (ProducerOpened, u64)>>,
    pub(crate) key_use: key_use::KeyUse,
    pub(crate) gateway_connections: gateway_connections::Registry,
    pub(crate) mqtt_sessions: mqtt_sessions::Sessions,
    pub(crate) old_consumers: old_consumers::OldConsumers,
    pub(crate) order_hazards: order_hazards::OrderHazards,
    /// Stops the replica's background tasks.
    pub(crate) stop: CancellationToken,
}

/// The failed schedules, by namespace and name, each with the due time that it missed and the
/// cause.
pub(crate) type Failures = BTreeMap<(String, String), (u64, String)>;

/// The state that the API shares with the leader's publishing task.
#[derive(Default)]
pub(crate) struct SchedulerState {
    pub(crate) changed: Notify,
    /// The failures from the task's last round.
    pub(crate) failures: Mutex<Failures>,
    /// How many schedules are due and could not publish.
    pub(crate) late: AtomicUsize,
}

impl Served {
    pub(crate) fn new(
        shard: Shard,
        members: Members,
        admission: Admission,
        stop: CancellationToken,
    ) -> Self {
        Self {
            shard,
            members,
            admission,
            schedules: Default::default(),
            rates: Default::default(),
            lanes: Default::default(),
            turns: Default::default(),
            schema_turns: Default::default(),
            validators: Default::default(),
            relays: Default::default(),
            idempotency: Default::default(),
            key_use: Default::default(),
            gateway_connections: Default::default(),
            mqtt_sessions: Default::default(),
            old_consumers: Default::default(),
            order_hazards: Default::default(),
            stop,
        }
    }

    /// Admits a write of `bytes`. If a shard split is copying the namespace and has fallen behind,
    /// first waits up to `patience` for the copy to catch up.
    pub(crate) async fn admit(
        &self,
        owner: &str,
        namespace: &str,
        bytes: usize,
        patience: Duration,
    ) -> Result<Permit, CommandError> {
        let delay = self.shard.throttle.wait(namespace, patience);
        self.admission.room_after(owner, bytes, delay).await
    }
}

impl fmt::Debug for Served {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shard {}", self.shard.id())
    }
}

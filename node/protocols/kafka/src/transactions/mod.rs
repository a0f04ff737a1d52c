//! The transaction coordinator, which runs on the leader of the namespace's home shard (guarantee
//! P15).
//!
//! Each transactional id has a state in the `ledger`. Every request reads that state, and writes it
//! only if it has not changed. A single write decides whether a transaction commits or aborts. Any
//! request that finds a decided transaction applies the decision to its partitions and groups. No
//! lock is needed, and a new leader only has to rebuild the deadlines.

pub(crate) mod admin;
mod deadlines;
pub(crate) mod operator;
pub(crate) mod orphans;
pub(crate) mod requests;
pub(crate) mod stalls;

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError as Code;
use prost::Message as _;
use quorate_machine::command::{Mark, Marker, QuotaUse};
use quorate_service::Context;
use quorate_service::access::Principal;
use quorate_service::logs::LedgerWrite;
use quorate_terms::partitions::bind;

use crate::fault::Fault;
use crate::ledger::{self, StateLocation};
use crate::limits::RETENTION_MS;
use crate::state::GatewayState;
use crate::{cluster, groups};

pub(crate) use deadlines::deadline_loop;

/// The name under which transaction states are stored in the `ledger`.
const KIND: &str = "transaction";

/// Computes the owner of a producer id ([`quorate_machine::command::Sequence::owner`]). The owner
/// is the transactional id, so that any user with a grant on that id can take over. Without a
/// transactional id, the owner is the user.
pub(crate) fn owner(context: &Context, transactional_id: Option<&str>) -> u64 {
    let name = match (transactional_id, context.principal()) {
        (Some(id), _) => [KIND, "/", id].concat(),
        (None, Principal::User(user)) => ["user/", &user.name].concat(),
        (None, _) => return 0,
    };
    // Use a cryptographic hash: users choose their ids, and must not be able to find a collision.
    let digest = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
    digest
        .as_ref()
        .first_chunk()
        .copied()
        .map_or(0, u64::from_be_bytes)
}

/// The state of a transaction. The variants have Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
enum Phase {
    Empty = 0,
    Ongoing = 1,
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
}

/// The stored state of a transactional id. The protobuf tags must never change.
#[derive(Clone, prost::Message)]
struct State {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(int64, tag = "2")]
    producer: i64,
    #[prost(int32, tag = "3")]
    epoch: i32,
    /// The previous producer epoch. Set only if the epoch was raised without a new producer taking
    /// over, as after a timeout. The producer with the previous epoch may then ask for the current
    /// one.
    #[prost(int32, optional, tag = "4")]
    former_epoch: Option<i32>,
    #[prost(int32, tag = "5")]
    timeout_ms: i32,
    #[prost(enumeration = "Phase", tag = "6")]
    phase: i32,
    /// The transaction's serial number, which grows with each transaction; see [`Mark::serial`].
    #[prost(uint64, tag = "7")]
    serial: u64,
    #[prost(uint64, tag = "8")]
    started_at_ms: u64,
    /// The partitions in the transaction, sorted.
    #[prost(message, repeated, tag = "9")]
    partitions: Vec<Partition>,
    #[prost(string, repeated, tag = "10")]
    groups: Vec<String>,
    /// The home shard's data loss epoch when this state was stored.
    #[prost(uint64, tag = "11")]
    data_loss_epoch: u64,
    /// For each shard in `partitions`, the shard's latest recovery at the time the transaction
    /// first used it. A later recovery may have lost the transaction's records.
    #[prost(btree_map = "uint32, uint64", tag = "12")]
    recoveries: BTreeMap<u32, u64>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
struct Partition {
    #[prost(string, tag = "1")]
    topic: String,
    #[prost(uint32, tag = "2")]
    index: u32,
}

impl State {
    /// When the coordinator must next act on the transaction.
    fn due_ms(&self, data_loss_epoch: u64) -> Option<u64> {
        match self.phase() {
            Phase::Ongoing if self.data_loss_epoch == data_loss_epoch => {
                Some(self.started_at_ms + self.timeout_ms as u64)
            }
            Phase::Ongoing | Phase::PrepareCommit | Phase::PrepareAbort => Some(0),
            Phase::Empty | Phase::CompleteCommit | Phase::CompleteAbort => None,
        }
    }
}

/// A transactional id's state, as read by one request.
struct Transaction {
    gateway: Arc<GatewayState>,
    context: Context,
    place: StateLocation,
    state: State,
    data_loss_epoch: u64,
}

impl Transaction {
    /// Reads the state linearizably, then aborts or completes the transaction if that is due.
    async fn load(gateway: &Arc<GatewayState>, context: Context, id: &str) -> Result<Self, Fault> {
        let mut own = Self::read(gateway, context, id).await?;
        let is_late = own
            .state
            .due_ms(own.data_loss_epoch)
            .is_some_and(|due| due <= own.now_ms());
        // If the shard has lost data since this state was stored, the producer's transaction may be
        // missing records or partitions.
        let is_lost = own.exists() && own.state.data_loss_epoch != own.data_loss_epoch;
        if is_lost {
            // Newer epochs may have been issued and then lost, so fence with the highest possible
            // epoch. The transactional id then gets a new producer id.
            own.fence_with(i16::MAX.into(), false).await?;
        } else if own.state.phase() == Phase::Ongoing && (is_late || own.may_lack_records()) {
            own.fence(true).await?;
        }
        own.complete().await.map_err(|fault| Fault {
            code: Code::ConcurrentTransactions,
            ..fault
        })?;
        Ok(own)
    }

    async fn read(gateway: &Arc<GatewayState>, context: Context, id: &str) -> Result<Self, Fault> {
        gateway.service.catch_up(&context).await?;
        let (place, state, data_loss_epoch) =
            ledger::load(&gateway.service, &context, KIND, id).await?;
        Ok(Self {
            gateway: Arc::clone(gateway),
            context,
            place,
            state: State {
                id: id.into(),
                ..state
            },
            data_loss_epoch,
        })
    }

    fn may_lack_records(&self) -> bool {
        let directory = self.gateway.service.directory();
        self.state
            .recoveries
            .iter()
            .any(|(shard, known)| directory.last_recovery(*shard) != *known)
    }

    fn exists(&self) -> bool {
        self.place.version != 0
    }

    fn now_ms(&self) -> u64 {
        self.gateway.service.time_ms(&self.context)
    }

    async fn save(&mut self) -> Result<(), Fault> {
        self.state.data_loss_epoch = self.data_loss_epoch;
        let due_ms = self.state.due_ms(self.data_loss_epoch);
        let key = (self.context.namespace().to_owned(), self.state.id.clone());
        // Set the deadline before writing, because the write may take effect even if it returns an
        // error.
        due_ms.inspect(|due_ms| {
            self.gateway
                .deadlines
                .add(key, due_ms.saturating_sub(self.now_ms()))
        });
        let quota_use = match self.state.phase() {
            _ if !self.exists() => QuotaUse::Normal,
            Phase::Ongoing => QuotaUse::Reserve,
            _ => QuotaUse::Exempt,
        };
        let write = LedgerWrite {
            is_decision: due_ms == Some(0),
            quota_use,
            ..LedgerWrite::default()
        };
        let state = self.state.encode_to_vec();
        let ttl_ms = if due_ms.is_some() { 0 } else { RETENTION_MS };
        self.place
            .save(&self.gateway.service, &self.context, &state, ttl_ms, write)
            .await
    }

    /// Raises the producer epoch, which aborts an open transaction. With `may_return`, the fenced
    /// producer may ask for the new epoch.
    async fn fence(&mut self, may_return: bool) -> Result<(), Fault> {
        self.fence_with((self.state.epoch + 1).min(i16::MAX.into()), may_return)
            .await
    }

    async fn fence_with(&mut self, epoch: i32, may_return: bool) -> Result<(), Fault> {
        self.state.former_epoch = may_return.then_some(self.state.epoch);
        self.state.epoch = epoch;
        if self.state.phase() == Phase::Ongoing {
            self.state.set_phase(Phase::PrepareAbort);
        }
        self.save().await
    }

    async fn send_markers(&self, partitions: &[Partition], marker: Marker) -> Result<(), Fault> {
        let State {
            producer,
            epoch,
            serial,
            ..
        } = self.state;
        let owner = owner(&self.context, Some(&self.state.id));
        let mark = |it: &Partition| Mark {
            namespace: bind(self.context.namespace(), it.index),
            queue: it.topic.clone(),
            producer: producer as u64,
            epoch: epoch as u32,
            serial,
            marker: marker.into(),
            owner,
        };
        cluster::send_markers(
            &self.gateway,
            Vec::from_iter(partitions.iter().map(mark)).into_iter(),
        )
        .await
    }

    /// Applies a decided commit or abort to the transaction's partitions and consumer groups.
    async fn complete(&mut self) -> Result<(), Fault> {
        let (marker, phase) = match self.state.phase() {
            Phase::PrepareCommit => (Marker::Commit, Phase::CompleteCommit),
            Phase::PrepareAbort => (Marker::Abort, Phase::CompleteAbort),
            _ => return Ok(()),
        };
        let offsets = async {
            for group in &self.state.groups {
                let commits = marker == Marker::Commit;
                groups::offsets::resolve(
                    &self.gateway.service,
                    &self.context,
                    group,
                    self.state.producer,
                    commits,
                    self.place.unchanged_condition(),
                )
                .await?;
            }
            Ok(())
        };
        let (marked, resolved) =
            futures::future::join(self.send_markers(&self.state.partitions, marker), offsets).await;
        marked.and(resolved)?;
        self.state.phase = phase.into();
        self.state.partitions = Vec::new();
        self.state.groups = Vec::new();
        self.save().await
    }
}

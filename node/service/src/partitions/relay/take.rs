//! Handles incoming relays for the partitions in shards that this node leads.

use std::time::Duration;

use prost::Message as _;
use quorate_machine::command::{Cargo, Measured, Op, Relay};
use quorate_machine::read::{self, QueueRule};
use quorate_machine::reply::{Refusal, Reply};
use quorate_machine::versions::JOINS;
use quorate_raft::directory::{RelayRequest, RelayResponse};
use quorate_simpoint::{Bug, planted};
use quorate_terms::partitions::split;

use super::{CALL_WAIT, joins, probe};
use crate::Service;
use crate::error::{CommandError, Unavailable};
use crate::served::Served;
use crate::shards::proposal::Urgency;
use crate::shards::{FIRST, Throttle};

/// Why a partition sends a [`Relay`] to another.
#[derive(Clone)]
pub enum Purpose {
    /// The target partition should store the relayed items.
    Store,
    /// The source partition only asks whether the first batch would be accepted, or which of the
    /// target's own unrelayed batches is the oldest.
    Probe,
    /// The source partition asks which of these accepted batches have not reached their final
    /// partition.
    Follow(Vec<u64>),
    /// The source asks partition 0 for the schema with this id.
    Schema(u32),
    /// Partition 0 reports a queue's new schema rule. An empty queue name means that schemas were
    /// deleted.
    NewRule(QueueRule),
}

impl Purpose {
    /// Derives the purpose from the fields of a peer's request.
    pub fn of(request: &RelayRequest) -> Self {
        if let Some(rule) = request.new_rule.clone() {
            return Self::NewRule(QueueRule::decode(rule).unwrap_or_default());
        }
        match request.schema_id {
            Some(id) => Self::Schema(id),
            None if !request.taken.is_empty() => Self::Follow(request.taken.clone()),
            None if request.is_probe => Self::Probe,
            None => Self::Store,
        }
    }

    /// Builds the peer request that carries `command` with this purpose. The reverse of
    /// [`Self::of`].
    pub(super) fn request(self, command: &Relay) -> RelayRequest {
        let mut request = RelayRequest {
            command: command.encode_to_vec().into(),
            ..RelayRequest::default()
        };
        match self {
            Self::Store => {}
            Self::Probe => request.is_probe = true,
            Self::Follow(taken) => request.taken = taken,
            Self::Schema(id) => request.schema_id = Some(id),
            Self::NewRule(rule) => request.new_rule = Some(rule.encode_to_vec().into()),
        }
        request
    }
}

impl Service {
    /// Handles a relay command from another partition.
    ///
    /// # Errors
    /// See [`CommandError`]. The source then resends the relay.
    pub async fn answer_relay(
        &self,
        command: Relay,
        purpose: Purpose,
    ) -> Result<RelayResponse, CommandError> {
        let catalogue = self.0.directory.catalogue();
        let id = catalogue.shard_of(&command.namespace);
        let served = self.served(id).ok_or(Unavailable::ShardDown(id))?;
        let shard = &served.shard;
        if id != FIRST {
            self.0
                .directory
                .await_copy(shard, catalogue.revision)
                .await?;
        }
        if !matches!(purpose, Purpose::Schema(_) | Purpose::NewRule(_)) {
            Op::Relay(command.clone()).validate()?;
        }
        let namespace = command.namespace.clone();
        let answer = match purpose {
            Purpose::Store => self.take_relay(&served, command).await,
            Purpose::Probe if command.cargo() == Cargo::Joins => {
                joins::answer_join_probe(&served, &command).await
            }
            Purpose::Probe if command.cargo() == Cargo::Placed => {
                served.answer_oldest_unsent_probe(&command).await
            }
            Purpose::Probe => probe::answer_message_probe(shard, &command).await,
            Purpose::NewRule(rule) => {
                Box::pin(self.learn_rule(&served, &namespace, rule)).await?;
                Ok(RelayResponse::default())
            }
            Purpose::Schema(id) => {
                let of_queue = Some(command.queue.as_str()).filter(|it| !it.is_empty());
                let found = self.load_schema(served.clone(), &namespace, id, of_queue);
                let schema = Box::pin(found).await?.map(|it| it.encode_to_vec());
                Ok(RelayResponse {
                    schema: schema.unwrap_or_default().into(),
                    ..RelayResponse::default()
                })
            }
            Purpose::Follow(taken) => {
                let (onward, _) = shard
                    .read(|state| read::onward(state, &command, &taken))
                    .await?;
                let pending = onward?.into_iter().map(|one| one.parcel).collect();
                Ok(RelayResponse {
                    pending,
                    ..RelayResponse::default()
                })
            }
        };
        // Discard the answer if a split has moved the partition away, because it was computed from
        // stale rows.
        match shard.has_left(&namespace) {
            true => Err(Unavailable::NoQuorum.into()),
            false => answer,
        }
    }

    async fn take_relay(
        &self,
        served: &Served,
        mut command: Relay,
    ) -> Result<RelayResponse, CommandError> {
        let shard = &served.shard;
        // Queue definitions skip the disk space check, because deleting a queue has to work on a
        // full disk.
        if command.cargo() != Cargo::Definitions {
            self.check_disk_space(shard)?;
        }
        if shard.replica.written_version() < JOINS {
            command.floor = 0;
            Op::Relay(command.clone()).check_before_joins()?;
        }
        if command.cargo() == Cargo::Unplaced {
            let passed_on = &served.order_hazards.passed_on;
            passed_on.record(&command.namespace, &command.queue);
        }
        let numbers: Vec<u64> = command.parcels.iter().map(|parcel| parcel.number).collect();
        let outbox = Relay {
            parcels: Vec::new(),
            ..command.clone()
        };
        let command = Measured::of(Op::Relay(command))?;
        let namespace = &outbox.namespace;
        let bytes = command.bytes();
        let permit = served
            .admit(split(namespace).0, namespace, bytes, Throttle::WAIT_MAX)
            .await?;
        let proposed = {
            let _open = served.relays.gate.read().await;
            shard
                .take(namespace, command, Urgency::AtOnce, permit)
                .await?
        };
        let (next, blocked, onward) =
            match proposed.answer().await.map_err(|e| shard.not_done(e))?? {
                Reply::Relayed {
                    next,
                    blocked,
                    onward,
                } => (next, blocked, onward),
                Reply::Overtaken { next, numbers } => {
                    return Ok(RelayResponse {
                        next,
                        overtaken: numbers,
                        ..RelayResponse::default()
                    });
                }
                _ => {
                    let problem = "unexpected reply type from the state machine";
                    return Err(CommandError::Internal(problem.into()));
                }
            };
        // Respond only once the messages have reached their final partitions. Before format version
        // 7, the source confirms a batch to its client as soon as this partition accepts it. Skip
        // this wait if the relay names a queue, because `span` may then include the source's own
        // batches. `pending` below checks the arrival in that case.
        if let Some(span) = onward.filter(|_| outbox.queue.is_empty()) {
            // Waiting for a blocked outbox would hold up the source's other relays.
            served
                .await_relayed(
                    span,
                    if served.is_blocked(span)? {
                        Duration::ZERO
                    } else {
                        CALL_WAIT
                    },
                )
                .await?;
        }
        let mut pending = Vec::new();
        if outbox.cargo().is_passed_on() {
            pending = served.await_final_delivery(&outbox, &numbers).await?;
        }
        if !pending.is_empty() && (onward.is_some() || planted(Bug::OnwardBlocksSource)) {
            return Err(CommandError::InTransit(
                "an earlier message has not arrived".into(),
            ));
        }
        let limit = match blocked.as_deref() {
            Some(Refusal::QuotaReached { limit, .. }) => *limit,
            _ => 0,
        };
        let allows_overtaking = blocked.is_some()
            && read::queue(&shard.state().read(), &outbox.namespace, &outbox.queue)
                .is_ok_and(|it| it.queue.workflow());
        let blocked = blocked
            .map(|refusal| refusal.to_string())
            .unwrap_or_default();
        Ok(RelayResponse {
            next,
            blocked,
            pending,
            limit,
            allows_overtaking,
            ..RelayResponse::default()
        })
    }
}

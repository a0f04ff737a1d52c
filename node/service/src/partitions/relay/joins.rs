//! Finds the partition that stores a join (a fan-in or an event), and asks that partition whether
//! it would accept a step, such as a finished part or a signal.
//!
//! A join is stored in partition 0, unless a client from before format version 7 stored it in
//! another partition. A shard that does not answer is skipped: the step then commits, and waits to
//! be relayed to partition 0. A signal fails instead if its waiter (the message that it triggers)
//! may be in the skipped shard, because the signal would never reach the waiter.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::future::join_all;
use prost::Message as _;
use quorate_machine::command::{Cargo, Join, JoinKind, Parcel, Relay};
use quorate_machine::message::Message;
use quorate_machine::read::{self, ReadError};
use quorate_machine::reply::Refusal;
use quorate_machine::versions::JOINS;
use quorate_raft::directory::RelayResponse;
use quorate_terms::partitions::{bind, split, stored};
use tokio::time::timeout;

use super::{Purpose, probe, removals};
use crate::error::{CommandError, Unavailable};
use crate::messages::produce::pack;
use crate::messages::transactions::Transaction;
use crate::served::Served;
use crate::served::silence::Silence;
use crate::shards::{FIRST, Shard, ShardId};
use crate::{Context, Service};

impl Service {
    /// Checks the messages of a transaction's joins (fan-ins and events), and sets each join's
    /// `home` to the partition that stores its state.
    pub(crate) async fn check_and_locate_joins(
        &self,
        context: &Context,
        all: &mut Transaction,
    ) -> Result<(), CommandError> {
        let served = context.served()?;
        let shard = &served.shard;
        // Authorize before probing, so that the probes' answers do not reveal what exists.
        context.permit_command(&all.permission_outline(context.namespace()).into())?;
        for join in all
            .joins
            .iter_mut()
            .filter(|join| join.kind() != JoinKind::Signal)
        {
            let mut messages = vec![std::mem::take(&mut join.message)];
            context
                .principal()
                .remove_false_user_ids(context.namespace(), &mut messages);
            (_, join.message, _) = pack(&messages, shard)?;
            unassign_waiter(shard, context.namespace(), join);
        }
        if shard.replica.written_version() < JOINS {
            // Ask the client to retry if this data shard is about to raise its format version to
            // match shard 0. In any other case, the state machine rejects the fan-ins and events
            // when they are proposed.
            let is_raising =
                shard.id() != FIRST && self.0.directory.catalogue().layout.version >= JOINS;
            return if is_raising {
                Err(Unavailable::NoQuorum.into())
            } else {
                Ok(())
            };
        }
        // Tell the probes which fan-ins and events the transaction also deletes. The flags are
        // cleared again before the transaction is proposed.
        for put in all.put.iter().filter(|put| put.delete) {
            let keeps_open = Join::is_continued(&all.joins, &put.key);
            for join in all.joins.iter_mut().filter(|join| join.key == put.key) {
                join.removes = true;
                join.keeps_open = keeps_open;
            }
        }
        // Probe only once for the children of a fan-in, which differ only in their indexes.
        let mut seen = BTreeSet::new();
        let mut distinct = Vec::from_iter(
            all.joins
                .iter()
                .filter(|it| seen.insert((&it.key, it.kind, it.of, &it.queue)))
                .cloned(),
        );
        let each = distinct
            .iter_mut()
            .map(|join| self.find_join_partition(served, context.namespace(), join))
            .collect();
        let checked = probe::check_all(each).await;
        for join in &mut all.joins {
            let same = distinct
                .iter()
                .find(|it| it.key == join.key && it.kind == join.kind);
            join.home = same.map_or(0, |it| it.home);
            join.removes = false;
            join.keeps_open = false;
        }
        let Err(error) = checked else { return Ok(()) };
        probe::fail_unless_committed(shard, all, error).await
    }

    async fn find_join_partition(
        &self,
        served: &Served,
        namespace: &str,
        join: &mut Join,
    ) -> Result<(), CommandError> {
        let own = split(namespace).1.unwrap_or(0);
        self.check_no_removal_in_transit(served, namespace, join)
            .await?;
        // If this partition already knows where the fan-in or event is stored, skip the probe: the
        // state machine validates the change.
        let local =
            read::join_home(&served.shard.state().read(), namespace, &join.key).unwrap_or_default();
        if local == Some(own) || own == 0 && local.is_some() {
            join.home = local.unwrap_or(own);
            return Ok(());
        }
        let first = if own > 0 {
            self.probe_join(served, namespace, 0, join).await.ok()
        } else {
            None
        };
        let has_first_answered = first.is_some();
        let mut answer = first.unwrap_or_default();
        // Search the other shards, because a client from before format version 7 may have stored
        // the fan-in or event there. `JoinKind::Wait` needs no search. It runs in its message's
        // partition, and such a client stores the signal in that same partition.
        if answer.home.is_none() && join.kind() != JoinKind::Wait {
            let shards = self.other_shards(namespace);
            let each = shards
                .values()
                .map(|at| self.probe_join(served, namespace, *at, join));
            let others = join_all(each).await;
            let silent = shards
                .keys()
                .zip(&others)
                .find_map(|(id, other)| other.is_err().then_some(*id));
            answer = others
                .into_iter()
                .flatten()
                .find(|other| other.home.is_some())
                .unwrap_or(answer);
            if let Some(shard) =
                silent.filter(|_| answer.home.is_none() && join.kind() == JoinKind::Signal)
                && (answer.next == probe::MAY_BE_ELSEWHERE
                    || read::may_have_old_joins(&served.shard.state().read(), namespace)?)
            {
                return Err(Unavailable::ShardDown(shard).into());
            }
        }
        // A new fan-in or event also uses a KV key in this partition, so check the key quota. The
        // byte quota is not checked, because the transaction's own ack may free enough bytes.
        if has_first_answered
            && answer.home.is_none()
            && let Err(ReadError::Refused(refusal @ Refusal::QuotaReached { what: "keys", .. })) =
                read::check_join(&served.shard.state().read(), namespace, join)
        {
            return Err(refusal.into());
        }
        join.home = answer.home.unwrap_or(0);
        let is_crowded = || read::is_crowded_with_joins(&served.shard.state().read(), namespace);
        match probe::check_refusal(&answer, &join.queue) {
            // Accept the change to the fan-in or event even though the queue's relay backlog is
            // full, because the change may be needed to drain that backlog. Refuse it only if this
            // partition is already relaying too many such changes.
            Err(Refusal::TransitFull { .. }) if !is_crowded()? => Ok(()),
            checked => Ok(checked?),
        }
    }

    /// Picks one partition in each of the namespace's shards, except for the shard that holds
    /// partition 0.
    pub(super) fn other_shards(&self, namespace: &str) -> BTreeMap<ShardId, u32> {
        let catalogue = self.0.directory.catalogue();
        let first = bind(namespace, 0);
        let prefix = format!("{}@", stored(&first));
        let from = catalogue
            .placements
            .partition_point(|placement| placement.name < prefix);
        let own = catalogue.placements[from..]
            .iter()
            .take_while(|placement| placement.name.starts_with(&prefix));
        let mut shards: BTreeMap<ShardId, u32> = own
            .filter_map(|placement| Some((*placement.shards.first()?, split(&placement.name).1?)))
            .collect();
        shards.remove(&catalogue.shard_of(&first));
        shards
    }

    /// Asks a partition's shard whether it stores a fan-in or event, and would accept this change
    /// to it.
    pub(super) async fn probe_join(
        &self,
        served: &Served,
        namespace: &str,
        partition: u32,
        join: &Join,
    ) -> Result<RelayResponse, Silence> {
        let namespace = bind(namespace, partition);
        let Message {
            id,
            key,
            priority,
            partition: assigned,
            ..
        } = probe::decode(&join.message);
        let outline = Message {
            id,
            key,
            priority,
            partition: assigned,
            ..Message::default()
        };
        let join = Join {
            message: outline.encode_to_vec().into(),
            ..join.clone()
        };
        let messages = Bytes::from(join.encode_to_vec());
        let parcels = vec![Parcel {
            lengths: vec![messages.len() as u32],
            messages,
            ..Parcel::default()
        }];
        let command = Relay {
            namespace,
            cargo: Cargo::Joins.into(),
            parcels,
            ..Relay::default()
        };
        self.ask_shard(served, command).await
    }

    /// Sends a probe about a fan-in or event to another shard, unless that shard is known to be
    /// down.
    async fn ask_shard(&self, served: &Served, command: Relay) -> Result<RelayResponse, Silence> {
        let shard = self.0.directory.catalogue().shard_of(&command.namespace);
        if served.relays.silent.is_skipped(shard) {
            return Err(Silence::Down);
        }
        let answer = timeout(probe::TIMEOUT, self.deliver(command, Purpose::Probe)).await;
        let Ok(Ok(answer)) = answer else {
            let has_majority = timeout(probe::TIMEOUT, self.0.directory.has_majority(shard)).await;
            return Err(served
                .relays
                .silent
                .record_failure(shard, has_majority == Ok(true)));
        };
        served.relays.silent.record_answer(shard);
        Ok(answer)
    }
}

/// Clears the partition of an event's waiter (the message that the event publishes when it fires),
/// if the waiter's queue lacks that partition. This is needed because clients assign every waiter
/// without a key to the event's own partition. The waiter's id then selects the partition instead.
fn unassign_waiter(shard: &Shard, namespace: &str, join: &mut Join) {
    let (JoinKind::Wait, own @ Some(1..)) = (join.kind(), split(namespace).1) else {
        return;
    };
    let message = probe::decode(&join.message);
    if message.partition == own
        && read::partitions(&shard.state().read(), namespace, &join.queue).is_err()
    {
        join.message = Message {
            partition: None,
            ..message
        }
        .encode_to_vec()
        .into();
    }
}

/// Answers another shard's probe about a join (a fan-in or an event).
pub(super) async fn answer_join_probe(
    served: &Served,
    command: &Relay,
) -> Result<RelayResponse, CommandError> {
    let encoded = command
        .parcels
        .first()
        .map(|parcel| parcel.messages.clone())
        .unwrap_or_default();
    let join = Join::decode(encoded).map_err(|e| CommandError::Internal(e.to_string()))?;
    if removals::is_probe(&join) {
        return removals::answer_transit_probe(served, &command.namespace, &join).await;
    }
    let has_first = split(&command.namespace).1 == Some(0);
    let (found, _) = served
        .shard
        .read(|state| {
            let home = read::join_home(state, &command.namespace, &join.key)?;
            let checked = match home.or_else(|| has_first.then_some(0)) {
                Some(home) => read::check_join(state, &bind(&command.namespace, home), &join),
                None => Ok(()),
            };
            let may_be_elsewhere =
                has_first && home.is_none() && read::may_have_old_joins(state, &command.namespace)?;
            let next = if may_be_elsewhere {
                probe::MAY_BE_ELSEWHERE
            } else {
                0
            };
            Ok::<_, ReadError>((
                home,
                checked.map(|()| RelayResponse {
                    next,
                    ..RelayResponse::default()
                }),
            ))
        })
        .await?;
    let (home, checked) = found?;
    Ok(RelayResponse {
        home,
        ..probe::encode_refusal(checked)?
    })
}

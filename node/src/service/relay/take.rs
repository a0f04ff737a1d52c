//! Proposes what another partition relays to one in a shard that this node leads.

use std::time::Duration;

use quorate_machine::command::{Cargo, Measured, Op, Relay};
use quorate_machine::reply::Reply;
use quorate_raft::directory::RelayResponse;
use quorate_terms::partitions::split;

use super::{CALL_WAIT, probe};
use crate::service::Service;
use crate::service::error::{CommandError, Unavailable};
use crate::shards::FIRST;
use crate::shards::proposal::Urgency;

impl Service {
    /// Stores relayed parcels, or with `is_probe` only checks that the first has a target.
    ///
    /// # Errors
    /// See [`CommandError`]. The source sends them again.
    pub async fn take_relay(&self, command: Relay, is_probe: bool) -> Result<RelayResponse, CommandError> {
        let (directory, catalogue) = (&self.0.directory, self.0.directory.catalogue());
        let id = catalogue.shard_of(&command.namespace);
        let served = self.served(id).ok_or(Unavailable::ShardDown(id))?;
        let (shard, is_defining) = (&served.shard, command.cargo() == Cargo::Definitions);
        if id != FIRST {
            directory.await_copy(shard, catalogue.revision).await?;
        }
        let owner = split(&command.namespace).0.to_owned();
        let op = Op::Relay(command);
        op.validate()?;
        match &op {
            Op::Relay(command) if is_probe => return probe::answer(shard, command).await,
            // Deleting a queue has to work on a full disk.
            _ if is_defining => {}
            _ => self.check_room(shard)?,
        }
        let command = Measured::of(op)?;
        let room = served.admission.room(&owner, command.bytes()).await?;
        let pending = {
            let _open = served.relays.gate.read().await;
            shard.take(command, Urgency::AtOnce, room).await?
        };
        let Reply::Relayed { next, blocked, onward } =
            pending.answer().await.map_err(|e| shard.not_done(e))??
        else {
            return Err(CommandError::Internal("unexpected reply type from the state machine".into()));
        };
        // The source confirms what it has trimmed, so that has to have reached its last partition.
        if let Some(span) = onward {
            // Waiting for a blocked outbox would keep the source's other relays from their turns.
            served.arrived(span, if served.is_blocked(span)? { Duration::ZERO } else { CALL_WAIT }).await?;
        }
        let blocked = blocked.map(|refusal| refusal.to_string()).unwrap_or_default();
        Ok(RelayResponse { next, blocked, ..RelayResponse::default() })
    }
}

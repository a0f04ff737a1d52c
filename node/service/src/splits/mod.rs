//! Moves namespaces to a new shard while they are in use. ADR 29 has the protocol.
//!
//! An operator's request records the split in the catalogue (`admin`). The source's leader copies
//! and releases the namespaces (`send`), and the planner records the outcome.

mod admin;
mod send;

use quorate_machine::command::{Import, Op};
use quorate_machine::reply::Refusal;
use quorate_raft::directory::ImportResponse;

use crate::Service;
use crate::error::describe::Describe as _;
use crate::shards::ShardId;

pub(crate) use admin::LegacyClients;

impl Service {
    /// Stores the rows that a split's source shard has sent to its new shard.
    ///
    /// # Errors
    /// Why the source has to send them again.
    pub async fn answer_import(
        &self,
        id: ShardId,
        command: Import,
    ) -> Result<ImportResponse, String> {
        let served = self.served(id).ok_or("the node has no replica of it")?;
        let shard = &served.shard;
        let refused = |refusal| Ok(ImportResponse { refusal });
        if let Err(error) = self.check_disk_space(shard) {
            return refused(error.describe().message);
        }
        if shard.replica.written_version() < quorate_machine::versions::JOINS {
            return Err("it is still forming".into());
        }
        match shard.proposer.propose(Op::Import(command)).await {
            Ok(Ok(_)) => Ok(ImportResponse::default()),
            Ok(Err(Refusal::Postponed)) => Err("it is still forming".into()),
            Ok(Err(Refusal::RevisionChanged { .. })) => refused(send::LEADER_CHANGED.into()),
            Ok(Err(refusal)) => refused(refusal.to_string()),
            Err(error) => Err(error.to_string()),
        }
    }
}

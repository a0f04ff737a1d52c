//! Opens the log and state of a stopped node.

use quorate_machine::Versions;
use quorate_service::shards::{FIRST, ShardId};
use quorate_storage::DataDir;
use quorate_storage::identity::{DATA_NODE, Identity};
use quorate_storage::log::Log;
use quorate_storage::state::{State, StateOptions};

use super::replay;
use crate::components::Components;
use crate::config::Config;
use crate::disk;
use crate::start_error::StartError;

/// The open log and state of a stopped node. No node can start in the directory until they are
/// closed.
pub struct Stopped {
    /// The identity of the directory's node.
    pub identity: Identity,
    /// The log of the shard.
    pub log: Log,
    /// The state of the shard.
    pub state: State,
    versions: Versions,
}

impl Stopped {
    /// Opens a member's directory. The state is never flushed automatically, because the log's tail
    /// may be uncommitted.
    ///
    /// # Errors
    /// The directory does not belong to a member, or its log or state cannot be opened.
    pub async fn open(
        dir: &DataDir,
        config: &Config,
        parts: &Components,
    ) -> Result<Self, StartError> {
        Self::open_shard(dir, FIRST, config, parts).await
    }

    /// Like [`Self::open`], for the directory of any shard's replica.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub async fn open_shard(
        dir: &DataDir,
        shard: ShardId,
        config: &Config,
        parts: &Components,
    ) -> Result<Self, StartError> {
        let identity = dir.identity().ok_or(StartError::NoCluster)?;
        if identity.joined_at == DATA_NODE {
            return Err(StartError::DataNode);
        }
        let log = Log::open(
            dir,
            shard,
            disk::log_options(config, parts, shard),
            &parts.disk,
        )?;
        let options = StateOptions {
            flush_bytes: u64::MAX / 2,
            flush_entries: u64::MAX,
            ..disk::state_options(config, parts, shard)
        };
        match State::open(dir, &log, options, &parts.disk) {
            Ok(state) => Ok(Self {
                identity,
                log,
                state,
                versions: parts.versions,
            }),
            Err(e) => {
                log.close().await;
                Err(e.into())
            }
        }
    }

    /// Applies the rest of the log in memory, committed or not.
    ///
    /// # Errors
    /// The state or an entry is damaged, or has a version that this build cannot read. The earlier
    /// entries stay applied.
    pub fn catch_up(&self) -> Result<(), StartError> {
        let active = quorate_machine::read::active_version(&self.state.read());
        self.check_version(active.map_err(|e| quorate_raft::Error::Stopped(e.to_string()))?)?;
        while let Some(record) = replay::next_unapplied(&self.log, &self.state)? {
            replay::apply(&self.state, &record, self.versions)?;
        }
        Ok(())
    }

    pub(super) fn check_version(&self, active: u32) -> Result<(), quorate_raft::Error> {
        let newer = quorate_raft::Error::NewerState {
            active,
            reads_to: self.versions.reads_to,
        };
        if self.versions.read(active) {
            Ok(())
        } else {
            Err(newer)
        }
    }

    /// Makes later writes fail instead of waiting for disk space.
    pub(super) fn stop_waiting_for_space(&self) {
        self.log.stop_waiting_for_space();
        self.state.stop_waiting_for_space();
    }

    /// Discards changes that were applied only in memory, and closes the files.
    pub async fn close(self) {
        self.state.abandon().await;
        self.log.close().await;
    }
}

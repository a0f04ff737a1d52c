//! Restores a backup into the first node of a new cluster.
//!
//! The backup is installed like a snapshot. Later entries can then be replayed from the log of a
//! node of the old cluster. The node becomes the only member, as in recovery from quorum loss. The
//! cluster gets a new id, so nodes of the old cluster cannot be mistaken for members.

use std::collections::VecDeque;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt as _};
use quorate_machine::command::{Act, Batch, Op, RecordAudit};
use quorate_machine::read;
use quorate_raft::types::Peer;
use quorate_raft::{Survivor, go_on_alone, hex, membership_of};
use quorate_service::shards::{FIRST, ShardId};
use quorate_storage::backup::{Head, Piece, Reader, Summary};
use quorate_storage::identity::{FORMAT, Identity};
use quorate_storage::log::{Kind, Record};
use quorate_storage::{DataDir, left_out, shard_dirs};

use super::replay;
use super::restore_shards::{new_layout, restore_section};
use super::stopped::Stopped;
use crate::backups::BackupBytes;
use crate::components::Components;
use crate::config::Config;
use crate::start_error::StartError;

const NODE_ID: u64 = 1;
/// While replaying later entries, the state is flushed once its unflushed rows exceed this size.
const FLUSH_BYTES: u64 = 32 << 20;

/// The source of the log entries to replay on top of a backup, for a point-in-time restore.
#[derive(Clone, Copy)]
pub struct Later<'a> {
    /// A node of the former cluster. Its log must reach back to the backup's last entry.
    pub node: &'a Stopped,
    /// Where to stop replaying.
    pub until: Until,
}

/// Where a restore stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// At the end of the log.
    End,
    /// After the entry with this index.
    Index(u64),
    /// Before the first entry whose timestamp is later than this time, in milliseconds since 1970.
    Time(u64),
}

/// The result of a restore.
#[derive(Debug)]
pub struct Restored {
    /// The only member of the new cluster.
    pub identity: Identity,
    /// The backup.
    pub backup: Summary,
    /// The index of the last entry restored from the former cluster.
    pub index: u64,
    /// The timestamp of the entry at `index`, in milliseconds since 1970.
    pub time_ms: u64,
}

/// Creates the data directory of `config`, which must be new, from a backup. If `later` is given,
/// its log entries are replayed on top of the backup.
///
/// # Errors
/// - The directory is in use.
/// - The backup is damaged.
/// - The log in `later` does not continue the backup, or does not reach the requested point.
/// - The disk failed.
///
/// No node will start in a partly restored directory, but the restore can be repeated in it.
pub async fn restore(
    config: &Config,
    parts: &Components,
    backup: BackupBytes,
    later: Option<Later<'_>>,
) -> Result<Restored, StartError> {
    config.check()?;
    let dir = DataDir::open_to_restore(&config.data_dir)?;
    restore_into(&dir, parts.random.id(), config, parts, backup, later).await
}

/// Like [`restore`], for a directory that is already open.
pub(crate) fn restore_into<'a>(
    dir: &'a DataDir,
    incarnation: [u8; 16],
    config: &'a Config,
    parts: &'a Components,
    backup: BackupBytes,
    later: Option<Later<'a>>,
) -> BoxFuture<'a, Result<Restored, StartError>> {
    Box::pin(async move {
        // Set existing data shard replicas aside first. Otherwise they could be lost: the retry of
        // an interrupted restore deletes every replica in the directory.
        if dir.identity().is_none() {
            left_out::clear(dir.path())?;
            for id in shard_dirs::list(dir.path())? {
                shard_dirs::set_aside(dir.path(), id)?;
            }
        }
        let node = init_restore_dir(dir, FIRST, incarnation, config, parts).await?;
        let done = install_and_replay(&node, config, parts, backup, later).await;
        node.close().await;
        let restored = done?;
        dir.restored()?;
        Ok(restored)
    })
}

/// Initializes a new directory for the first node of a new cluster. A node will not start in it
/// until [`DataDir::restored`] is called.
pub(super) async fn init_restore_dir(
    dir: &DataDir,
    shard: ShardId,
    incarnation: [u8; 16],
    config: &Config,
    parts: &Components,
) -> Result<Stopped, StartError> {
    dir.begin_restore(Identity {
        format_version: FORMAT,
        cluster_id: parts.random.id(),
        node_id: NODE_ID,
        name: config.name.clone(),
        incarnation,
        joined_at: 0,
        voted: false,
    })?;
    let node = Stopped::open_shard(dir, shard, config, parts).await?;
    // Nothing frees disk space during a restore, so fail instead of waiting.
    node.stop_waiting_for_space();
    Ok(node)
}

/// Builds the node's Raft membership record, without addresses. The node adds its addresses when it
/// starts.
pub(super) fn peer_of(node: &Stopped, parts: &Components) -> Peer {
    let Identity {
        name, incarnation, ..
    } = node.identity.clone();
    Peer {
        name,
        incarnation,
        versions: parts.versions,
        ..Peer::default()
    }
}

async fn install_and_replay(
    node: &Stopped,
    config: &Config,
    parts: &Components,
    backup: BackupBytes,
    later: Option<Later<'_>>,
) -> Result<Restored, StartError> {
    let mut sections = Sections::new(backup);
    let mut shards = Vec::new();
    let head = loop {
        match sections.read_head().await? {
            head if head.shard == FIRST => break head,
            _ if later.is_some() => {
                let problem = "point-in-time recovery needs a cluster with one shard, and the backup has several";
                return Err(StartError::Restore(problem.into()));
            }
            head => shards.push(restore_section(config, parts, &mut sections, &head).await?),
        }
    };
    later
        .map_or(Ok(()), |later| later.check(&head))
        .map_err(StartError::Restore)?;
    sections.install(node, parts, &head).await?;
    let backup = sections.verify_end().await?;
    let (index, time_ms) = match later {
        Some(later) => later.apply(node, &head, parts).await?,
        None => (head.last.index, head.time_ms),
    };
    let has_shards = || {
        read::layout(&node.state.read()).is_ok_and(|it| it.shards.iter().any(|it| it.has_served()))
    };
    if later.is_some() && has_shards() {
        let problem = "a data shard was created before that point, and the log does not contain its data; \
                       restore to an earlier point, or from a later backup";
        return Err(StartError::Restore(problem.into()));
    }
    finish_restore(
        node,
        parts,
        backup,
        index,
        time_ms,
        new_layout(node, &shards)?,
    )
    .await
}

/// Makes the node the only member of its cluster. `index` is the last entry restored from the
/// former cluster.
pub(super) async fn finish_restore(
    node: &Stopped,
    parts: &Components,
    backup: Summary,
    index: u64,
    time_ms: u64,
    then: Vec<Op>,
) -> Result<Restored, StartError> {
    let subject = format!("{}:{index}", hex(&backup.head.cluster_id));
    let peer = peer_of(node, parts);
    let note = RecordAudit {
        act: Act::RestoreCluster.into(),
        subject,
        done: true,
    };
    go_on_alone(
        &node.log,
        &node.state,
        Survivor {
            id: NODE_ID,
            peer,
            note,
            wall_ms: parts.clock.now_ms(),
            then,
        },
    )
    .await?;
    Ok(Restored {
        identity: node.identity.clone(),
        backup,
        index,
        time_ms,
    })
}

/// Reads a backup one shard's section at a time.
pub(super) struct Sections<S = BackupBytes> {
    backup: S,
    reader: Reader,
    pieces: VecDeque<Piece>,
}

impl<S: Stream<Item = Result<Bytes, String>> + Unpin> Sections<S> {
    pub(super) fn new(backup: S) -> Self {
        Self {
            backup,
            reader: Reader::default(),
            pieces: VecDeque::new(),
        }
    }

    /// Reads the head of the next section.
    pub(super) async fn read_head(&mut self) -> Result<Head, StartError> {
        loop {
            if let Piece::Head(head) = self.next_piece().await? {
                return Ok(head);
            }
        }
    }

    /// Skips the rest of the section, but still verifies it.
    pub(super) async fn skip(&mut self) -> Result<(), StartError> {
        while !matches!(self.next_piece().await?, Piece::End(_)) {}
        Ok(())
    }

    /// Installs the rest of the section like a snapshot.
    pub(super) async fn install(
        &mut self,
        node: &Stopped,
        parts: &Components,
        head: &Head,
    ) -> Result<Summary, StartError> {
        node.check_version(head.version)?;
        let mut installer = node.state.install(head.state_bytes).await?;
        let section = loop {
            match self.next_piece().await? {
                Piece::Chunk(chunk) => installer.chunk(chunk).await?,
                Piece::End(section) => break section,
                Piece::Head(_) => {}
            }
        };
        let members = membership_of(NODE_ID, peer_of(node, parts), head.last)?;
        installer
            .end(section.rows)
            .await?
            .install(head.last, members)
            .await?;
        node.state.stop_waiting_for_space();
        node.log.purge(head.last)?;
        Ok(section)
    }

    /// Checks that nothing follows the last section.
    pub(super) async fn verify_end(mut self) -> Result<Summary, StartError> {
        while self.read_more().await? {}
        Ok(self.reader.finish()?)
    }

    async fn next_piece(&mut self) -> Result<Piece, StartError> {
        loop {
            if let Some(piece) = self.pieces.pop_front() {
                return Ok(piece);
            }
            if !self.read_more().await? {
                std::mem::take(&mut self.reader).finish()?;
                return Err(StartError::Restore(
                    "the backup has no further shard".into(),
                ));
            }
        }
    }

    async fn read_more(&mut self) -> Result<bool, StartError> {
        let Some(bytes) = self.backup.next().await else {
            return Ok(false);
        };
        self.pieces
            .extend(self.reader.pieces(&bytes.map_err(StartError::Restore)?)?);
        Ok(true)
    }
}

impl Later<'_> {
    /// Checks that the log continues this backup and reaches the requested point.
    fn check(&self, head: &Head) -> Result<(), String> {
        let Stopped { identity, log, .. } = self.node;
        let from = head.last.index;
        let name = &identity.name;
        let last = log.last().map_or(0, |id| id.index);
        if identity.cluster_id != head.cluster_id {
            return Err(format!(
                "the log of {name} and the backup are from different clusters"
            ));
        }
        if log.id_at(from) != Some(head.last) {
            let first = log.first();
            return Err(format!(
                "the log of {name} (entries {first} to {last}) does not contain the backup's last entry \
                 {from}"
            ));
        }
        match self.until {
            Until::Index(index) if !(from..=last).contains(&index) => Err(format!(
                "cannot restore to entry {index}: the backup and the log of {name} cover entries {from} to \
                 {last}"
            )),
            Until::Time(time_ms) if time_ms < head.time_ms => {
                Err("the backup was made after the requested restore time".into())
            }
            _ => Ok(()),
        }
    }

    /// Replays the entries into `to`. Returns the index and time of the last one.
    async fn apply(
        &self,
        to: &Stopped,
        head: &Head,
        parts: &Components,
    ) -> Result<(u64, u64), StartError> {
        let mut reached = (head.last.index, head.time_ms);
        while let Some(record) = replay::next_unapplied(&self.node.log, &to.state)? {
            let (record, time_ms) = match record.kind {
                // An entry that cannot be decoded fails later, when it is applied.
                Kind::Commands => {
                    let batch = <Batch as prost::Message>::decode(record.payload.clone());
                    (record, batch.map_or(0, |batch| batch.time_ms))
                }
                // Replace membership entries with blank ones, because the former members do not
                // belong to the new cluster.
                Kind::Blank | Kind::Membership => (
                    Record {
                        kind: Kind::Blank,
                        payload: Bytes::new(),
                        ..record
                    },
                    0,
                ),
            };
            match self.until {
                Until::Index(index) if record.id.index > index => break,
                Until::Time(until_ms) if time_ms > until_ms => break,
                _ => reached = (record.id.index, reached.1.max(time_ms)),
            }
            to.log.ready().await;
            // A failed write surfaces in the next call that waits for the log.
            to.log.append(vec![record.clone()], Box::new(drop))?;
            replay::apply(&to.state, &record, parts.versions)?;
            if to.state.unflushed_bytes() > FLUSH_BYTES {
                to.state.flush().await?;
            }
        }
        to.state.flush().await?;
        Ok(reached)
    }
}

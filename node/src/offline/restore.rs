//! Restores a backup into the first node of a new cluster.
//!
//! The backup is installed like a snapshot. Later entries can then be replayed from the log of a node of the
//! old cluster. The node becomes the only member, as in recovery from quorum loss. The cluster gets a new id,
//! so nodes of the old cluster cannot be mistaken for members.

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt as _};
use quorate_machine::command::{Act, Batch, RecordAudit};
use quorate_raft::types::Peer;
use quorate_raft::{Survivor, go_on_alone, hex, membership_of};
use quorate_storage::DataDir;
use quorate_storage::backup::{Head, Reader, Summary};
use quorate_storage::identity::{FORMAT, Identity};
use quorate_storage::log::{Kind, Record};

use super::replay;
use super::stopped::Stopped;
use crate::backups::BackupBytes;
use crate::components::Components;
use crate::config::Config;
use crate::start_error::StartError;

const NODE_ID: u64 = 1;
/// Entries that follow the backup are flushed when their rows take so many bytes.
const FLUSH_BYTES: u64 = 32 << 20;

/// The entries that followed a backup.
#[derive(Clone, Copy)]
pub struct Later<'a> {
    /// A node of the former cluster, whose log reaches back to the backup.
    pub node: &'a Stopped,
    /// The last one to take.
    pub until: Until,
}

/// Where a restore stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// At the end of the log.
    End,
    /// After the entry with this index.
    Index(u64),
    /// Before the first entry later than this, in milliseconds since 1970.
    Time(u64),
}

/// What a restore has made.
#[derive(Debug)]
pub struct Restored {
    /// The only member of the new cluster.
    pub identity: Identity,
    /// The backup.
    pub backup: Summary,
    /// The last entry of the former cluster that it has.
    pub index: u64,
    /// The time of that entry, in milliseconds since 1970.
    pub time_ms: u64,
}

/// Makes the data directory of `config`, which must be new, from a backup.
///
/// # Errors
/// The directory is in use, the backup is damaged, the later entries do not follow it or do not reach far
/// enough, or the disk failed. No node starts in what is left, and the restore can be repeated there.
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

/// The same, of a directory that is open.
pub(crate) fn restore_into<'a>(
    dir: &'a DataDir,
    incarnation: [u8; 16],
    config: &'a Config,
    parts: &'a Components,
    backup: BackupBytes,
    later: Option<Later<'a>>,
) -> BoxFuture<'a, Result<Restored, StartError>> {
    Box::pin(async move {
        let node = begin(dir, incarnation, config, parts).await?;
        let done = fill(&node, parts, backup, later).await;
        node.close().await;
        let restored = done?;
        dir.restored()?;
        Ok(restored)
    })
}

/// Makes a new directory that of a new cluster's first node. No node starts in it before
/// [`DataDir::restored`].
pub(super) async fn begin(
    dir: &DataDir,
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
    let node = Stopped::open(dir, config, parts).await?;
    // Nobody makes room for a restore: it fails instead.
    node.stop_waiting_for_space();
    Ok(node)
}

/// Without addresses: a member writes them down when it starts.
fn peer_of(node: &Stopped, parts: &Components) -> Peer {
    let Identity { name, incarnation, .. } = node.identity.clone();
    Peer { name, incarnation, versions: parts.versions, ..Peer::default() }
}

async fn fill(
    node: &Stopped,
    parts: &Components,
    backup: BackupBytes,
    later: Option<Later<'_>>,
) -> Result<Restored, StartError> {
    let backup = install(node, parts, backup, later).await?;
    let head = &backup.head;
    let (index, time_ms) = match later {
        Some(later) => later.apply(node, head, parts).await?,
        None => (head.last.index, head.time_ms),
    };
    finish(node, parts, backup, (index, time_ms)).await
}

/// Makes the node the only member of its cluster. It has the former cluster's entries up to `index`.
pub(super) async fn finish(
    node: &Stopped,
    parts: &Components,
    backup: Summary,
    (index, time_ms): (u64, u64),
) -> Result<Restored, StartError> {
    let (subject, peer) = (format!("{}:{index}", hex(&backup.head.cluster_id)), peer_of(node, parts));
    let note = RecordAudit { act: Act::RestoreCluster.into(), subject, done: true };
    go_on_alone(&node.log, &node.state, Survivor { id: NODE_ID, peer, note, wall_ms: parts.clock.now_ms() })
        .await?;
    Ok(Restored { identity: node.identity.clone(), backup, index, time_ms })
}

pub(super) async fn install(
    node: &Stopped,
    parts: &Components,
    mut backup: impl Stream<Item = Result<Bytes, String>> + Unpin,
    later: Option<Later<'_>>,
) -> Result<Summary, StartError> {
    let (mut reader, mut installer) = (Reader::default(), None);
    while let Some(bytes) = backup.next().await {
        let chunks = reader.push(&bytes.map_err(StartError::Restore)?)?;
        let installer = match (&mut installer, reader.head()) {
            (Some(installer), _) => installer,
            (None, None) => continue,
            (none, Some(head)) => {
                node.check_version(head.version)?;
                later.map_or(Ok(()), |later| later.check(head)).map_err(StartError::Restore)?;
                none.insert(node.state.install(head.state_bytes).await?)
            }
        };
        for chunk in chunks {
            installer.chunk(chunk).await?;
        }
    }
    let summary = reader.finish()?;
    let (installer, last) = (installer.expect("a whole backup has a head"), summary.head.last);
    installer
        .end(summary.rows)
        .await?
        .install(last, membership_of(NODE_ID, peer_of(node, parts), last)?)
        .await?;
    node.state.stop_waiting_for_space();
    node.log.purge(last)?;
    Ok(summary)
}

impl Later<'_> {
    /// Whether they follow this backup, and reach as far as they are to.
    fn check(&self, head: &Head) -> Result<(), String> {
        let (Stopped { identity, log, .. }, from) = (self.node, head.last.index);
        let (name, last) = (&identity.name, log.last().map_or(0, |id| id.index));
        if identity.cluster_id != head.cluster_id {
            return Err(format!("the log of {name} and the backup are from different clusters"));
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

    /// Returns the index and the time of the last one.
    async fn apply(&self, to: &Stopped, head: &Head, parts: &Components) -> Result<(u64, u64), StartError> {
        let mut reached = (head.last.index, head.time_ms);
        while let Some(record) = replay::next(&self.node.log, &to.state)? {
            let (record, time_ms) = match record.kind {
                // An entry that cannot be decoded is refused when it is applied.
                Kind::Commands => {
                    let batch = <Batch as prost::Message>::decode(record.payload.clone());
                    (record, batch.map_or(0, |batch| batch.time_ms))
                }
                // The former members are none of this cluster.
                Kind::Blank | Kind::Membership => {
                    (Record { kind: Kind::Blank, payload: Bytes::new(), ..record }, 0)
                }
            };
            match self.until {
                Until::Index(index) if record.id.index > index => break,
                Until::Time(until_ms) if time_ms > until_ms => break,
                _ => reached = (record.id.index, reached.1.max(time_ms)),
            }
            to.log.ready().await;
            // What failed is said by who waits for it.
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

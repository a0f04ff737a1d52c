//! Converts the data of release `1b0962f` into the first node of a new cluster, like a restore.

use std::collections::BTreeSet;
use std::path::PathBuf;

use bytes::Bytes;
use futures::stream;
use prost::Message as _;
use quorate_machine::command::{Batch, Op};
use quorate_machine::reply::{Outcome, Reply};
use quorate_machine::{legacy, read};
use quorate_raft::types::voters_from_bytes;
use quorate_storage::DataDir;
use quorate_storage::legacy::LegacyNode;
use quorate_storage::log::{Kind, LogId, Record};
use quorate_storage::state::StateWriter;

use super::restore::{self, Restored};
use super::stopped::Stopped;
use crate::components::Components;
use crate::config::Config;
use crate::start_error::StartError;

/// Creates a new data directory for `config` from the directories of a stopped cluster. The old
/// directories are only read. Unless `allow_minority` is set, they must include a majority of the
/// voters, so that no committed entry is missing.
///
/// # Errors
/// - Too few old directories are given.
/// - A directory is in use or corrupt.
/// - The last log entries cannot be replayed with their original results.
///
/// No node will start in a partly converted directory, but the conversion can be repeated in it.
pub async fn convert(
    config: &Config,
    parts: &Components,
    from: &[PathBuf],
    allow_minority: bool,
) -> Result<Restored, StartError> {
    config.check()?;
    let old = most_up_to_date_node(from, allow_minority)?;
    let dir = DataDir::open_to_restore(&config.data_dir)?;
    let node = restore::init_restore_dir(
        &dir,
        quorate_service::shards::FIRST,
        parts.random.id(),
        config,
        parts,
    )
    .await?;
    let done = import_legacy_data(&node, parts, &old).await;
    node.close().await;
    let restored = done?;
    dir.restored()?;
    Ok(restored)
}

/// Opens the old directories, and returns the node that would win an election among them.
fn most_up_to_date_node(from: &[PathBuf], allow_minority: bool) -> Result<LegacyNode, StartError> {
    // Deduplicate the paths. Opening a directory a second time would fail, because the first open
    // holds its lock.
    let from: BTreeSet<PathBuf> = from
        .iter()
        .map(|path| path.canonicalize().unwrap_or_else(|_| path.clone()))
        .collect();
    let nodes = from
        .iter()
        .map(|path| LegacyNode::open(path))
        .collect::<Result<Vec<_>, _>>()?;
    if nodes
        .iter()
        .any(|node| node.identity.cluster_id != nodes[0].identity.cluster_id)
    {
        return Err(restore_error("the directories are from different clusters"));
    }
    let given: Vec<u64> = nodes.iter().map(|node| node.identity.node_id).collect();
    let newest = nodes.into_iter().max_by_key(|node| {
        (
            node.last.term,
            node.last.index,
            node.applied.last.map(|id| id.index),
        )
    });
    let newest = newest.ok_or_else(|| restore_error("no directory was given"))?;
    let mut membership = newest.applied.membership.clone();
    for record in newest.unapplied() {
        let Record { kind, payload, .. } = record?;
        membership = if kind == Kind::Membership {
            payload
        } else {
            membership
        };
    }
    for voters in voters_from_bytes(membership).map_err(restore_error)? {
        let have = voters.iter().filter(|id| given.contains(id)).count();
        let all = voters.len();
        if 2 * have <= all && !allow_minority {
            return Err(restore_error(format!(
                "only {have} of the {all} voters' directories were given, so confirmed writes may be \
                 missing: give those of a majority, or accept that with --allow-minority"
            )));
        }
    }
    Ok(newest)
}

async fn import_legacy_data(
    node: &Stopped,
    parts: &Components,
    old: &LegacyNode,
) -> Result<Restored, StartError> {
    let rows = old
        .backup()?
        .map(|bytes| bytes.map_err(|error| error.to_string()));
    let mut sections = restore::Sections::new(stream::iter(rows));
    let head = sections.read_head().await?;
    sections.install(node, parts, &head).await?;
    let backup = sections.verify_end().await?;
    // Commit all changes of the conversion under one blank entry. That entry is then purged, so
    // that other nodes receive the changes as a snapshot.
    let id = LogId {
        index: backup.head.last.index + 1,
        ..backup.head.last
    };
    node.log.append(
        vec![Record {
            id,
            kind: Kind::Blank,
            payload: Bytes::new(),
        }],
        Box::new(drop),
    )?;
    let time_ms = {
        let mut writer = node.state.write();
        legacy::upgrade(&mut writer).map_err(restore_error)?;
        for record in old.unapplied() {
            replay(&mut writer, parts, &record?)?;
        }
        let time_ms = read::now_ms(&writer).map_err(restore_error)?;
        writer.commit(id, None)?;
        time_ms
    };
    node.state.flush().await?;
    node.log.purge(id)?;
    restore::finish_restore(node, parts, backup, old.last.index, time_ms, Vec::new()).await
}

/// Applies an entry that a crash left unapplied in the old log. Fails if this release rejects one
/// of the entry's commands. The old release had looser limits, so it may have confirmed that
/// command to a client, and the log does not show whether it did.
fn replay(
    writer: &mut StateWriter<'_>,
    parts: &Components,
    record: &Record,
) -> Result<(), StartError> {
    if record.kind != Kind::Commands {
        return Ok(());
    }
    let ambiguous = |why: &dyn std::fmt::Display| {
        restore_error(format!(
            "the cluster was not stopped cleanly, and its log entry {} may have had another result ({why}): \
             start the old release once, stop it with SIGTERM, and convert again",
            record.id.index
        ))
    };
    let batch = Batch::decode(record.payload.clone()).map_err(|error| ambiguous(&error))?;
    // Encode the batch again, since nested messages have gained required fields.
    let applied = writer
        .apply(parts.versions, &batch.encode())
        .map_err(|error| ambiguous(&error))?;
    let ops = batch
        .commands
        .iter()
        .filter_map(|command| command.op.as_ref());
    match ops
        .zip(&applied.replies)
        .find_map(|(op, outcome)| rejection_reason(op, outcome))
    {
        Some(why) => Err(ambiguous(&why)),
        None => Ok(()),
    }
}

/// The reason why a data-changing command was rejected, if it was.
fn rejection_reason(op: &Op, outcome: &Outcome) -> Option<String> {
    match (op, outcome) {
        (Op::Attach(_) | Op::Credit(_) | Op::Detach(_) | Op::CloseProducer(_), _) => None,
        (_, Ok(Reply::Settled(settled))) => {
            settled.refused.first().map(|part| part.refusal.to_string())
        }
        (_, Ok(_)) => None,
        (_, Err(refusal)) => Some(refusal.to_string()),
    }
}

fn restore_error(why: impl std::fmt::Display) -> StartError {
    StartError::Restore(why.to_string())
}

//! The crate's error type. Each message states the problem and the remedy.

use std::path::{Path, PathBuf};

use quorate_machine::store::StoreError;

/// The advice for a node with damaged data. `--rejoin` is better than moving the whole directory
/// away, which would also take the node's intact replicas out of service.
const REJOIN: &str = "start the node with --rejoin, which sets only the damaged replica aside and replaces it \
                      with a new member";

/// Why something on disk could not be read or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Another process holds the data directory.
    #[error(
        "{} is in use by another process: stop it, or choose another directory with --data-dir (a second \
         `quorate dev` also needs its own --port-base)",
        .path.display()
    )]
    InUse {
        /// The data directory.
        path: PathBuf,
    },
    /// The node may have voted or acknowledged entries, but its log is lost.
    #[error(
        "{} belongs to node {node} but lost its log ({what}): the node may have lost votes and acknowledged \
         entries, so it must not vote. Keep the directory, and {REJOIN}",
        .path.display()
    )]
    Amnesia {
        /// The data directory.
        path: PathBuf,
        /// The node that the identity names.
        node: u64,
        /// What is missing.
        what: String,
    },
    /// The directory has a log or a state, but no identity.
    #[error(
        "{} holds data but no identity: restore identity.a or identity.b from a copy, or {REJOIN}",
        .path.display()
    )]
    IdentityMissing {
        /// The data directory.
        path: PathBuf,
    },
    /// The directory's identity file is missing, or cannot be created. For example, the directory
    /// may already have an owner.
    #[error("node identity in {}: {what}", .path.display())]
    Identity {
        /// The data directory.
        path: PathBuf,
        /// What is wrong.
        what: String,
    },
    /// The directory contains a log or an LMDB environment of another cluster or node.
    #[error(
        "{} was written by {found}, but this directory belongs to {expected}: restore the correct files, or \
         {REJOIN}",
        .path.display()
    )]
    Foreign {
        /// The path of the log or LMDB environment.
        path: PathBuf,
        /// The cluster and node that wrote it.
        found: String,
        /// The cluster and node that owns the directory.
        expected: String,
    },
    /// The log is intact, but belongs to another shard than the one it was opened for.
    #[error(
        "{} is the log of shard {found}, not of shard {expected}: name the node's data directory, not one \
         of its shards",
        .path.display()
    )]
    OtherShard {
        /// The log.
        path: PathBuf,
        /// The shard whose data the log holds.
        found: u32,
        /// The shard that it was opened for.
        expected: u32,
    },
    /// The data was written by a newer build, in a format that this build cannot read.
    #[error(
        "{what} has format {found}, but this build supports up to {supported}: use a newer build"
    )]
    NewerFormat {
        /// What was read.
        what: String,
        /// The format found.
        found: u16,
        /// The newest supported format.
        supported: u16,
    },
    /// Stored data is corrupt.
    #[error(
        "{place} is corrupt: {what}. Nothing was changed. The node cannot run with this data: keep the \
         directory, and {REJOIN}"
    )]
    Corrupt {
        /// The file, or the shard and index.
        place: String,
        /// What is wrong.
        what: String,
    },
    /// The directory disappeared or became unwritable, so further acknowledged writes would be
    /// lost.
    #[error(
        "{} changed while in use: {what}. The node is stopping because its writes would be lost. Restore \
         the directory and restart the node, or, if it is lost, start with a new one to rejoin as a new member",
        .path.display()
    )]
    Gone {
        /// The data directory.
        path: PathBuf,
        /// What is missing, or different.
        what: String,
    },
    /// A snapshot chunk is corrupt.
    #[error("a snapshot chunk of shard {shard} is corrupt ({what}): request the snapshot again")]
    BadChunk {
        /// The shard.
        shard: u32,
        /// What is wrong.
        what: String,
    },
    /// There is not enough space for an incoming snapshot. Nothing was changed.
    #[error(
        "the snapshot of shard {shard} needs about {needed_bytes} bytes, but {} has {free_bytes} available: \
         free up disk space; the leader retries automatically",
        .path.display()
    )]
    NoSpaceForSnapshot {
        /// The shard.
        shard: u32,
        /// The LMDB environment that the snapshot would have been written to.
        path: PathBuf,
        /// The snapshot's approximate size in bytes.
        needed_bytes: u64,
        /// The bytes available on disk or under `--map-bytes-max`.
        free_bytes: u64,
    },
    /// The compaction failed, and the state is unchanged.
    #[error("{why}")]
    NotCompacted {
        /// The reason.
        why: String,
    },
    /// A backup is corrupt or invalid.
    #[error("invalid backup: {what}")]
    BadBackup {
        /// What is wrong.
        what: String,
    },
    /// A backup has to be decompressed before it is read.
    #[error(
        "the backup is compressed with {program}: decompress it, or pipe `{program} -dc FILE` and give - as the path"
    )]
    PackedBackup {
        /// The program that compressed the backup.
        program: &'static str,
    },
    /// The directory was written by release `1b0962f`, which kept its log in LMDB.
    #[error(
        "{} was written by an earlier release that kept its log in LMDB. Nothing is lost: stop all nodes and \
         convert the data with `quorate cluster convert` (see docs/operations/upgrades.md)",
        .path.display()
    )]
    NeedsConversion {
        /// The directory.
        path: PathBuf,
    },
    /// A restore into this directory did not finish.
    #[error("a restore into {} did not finish: run it again", .path.display())]
    HalfRestored {
        /// The data directory.
        path: PathBuf,
    },
    /// This incoming snapshot was abandoned, because another one began to arrive or the state is
    /// closing.
    #[error("shard {shard}: this snapshot was superseded by another")]
    SnapshotReplaced {
        /// The shard.
        shard: u32,
    },
    /// A snapshot transfer cannot start while another snapshot is waiting to be installed.
    #[error("shard {shard}: another snapshot is waiting to be installed")]
    SnapshotWaits {
        /// The shard.
        shard: u32,
    },
    /// A read of records that were purged.
    #[error(
        "shard {shard}: index {index} is no longer in the log (purged up to {purged}): a snapshot is needed"
    )]
    Purged {
        /// The shard.
        shard: u32,
        /// The index asked for.
        index: u64,
        /// The last index purged.
        purged: u64,
    },
    /// The caller broke the contract of a call; nothing was changed.
    #[error("shard {shard}: {what}; nothing was changed")]
    Misuse {
        /// The shard.
        shard: u32,
        /// What is wrong with the call.
        what: String,
    },
    /// A call to the disk failed.
    #[error("{what}: {reason}")]
    Disk {
        /// What was being done, and to which file.
        what: String,
        /// The system's error message.
        reason: String,
    },
    /// An earlier error stopped this store.
    #[error("the store stopped after an earlier error, restart the process: {0}")]
    Poisoned(String),
    /// The store was closed.
    #[error("the store is closed")]
    Closed,
}

impl Error {
    /// Whether stored data is lost or corrupt, as opposed to merely inaccessible.
    pub fn is_loss(&self) -> bool {
        matches!(
            self,
            Error::Amnesia { .. }
                | Error::IdentityMissing { .. }
                | Error::Foreign { .. }
                | Error::Corrupt { .. }
        )
    }

    pub(crate) fn io(what: &str, path: &Path, error: &std::io::Error) -> Error {
        Error::Disk {
            what: format!("{what} {}", path.display()),
            reason: error.to_string(),
        }
    }

    pub(crate) fn lmdb(what: &str, path: &Path, error: &heed::Error) -> Error {
        Error::Disk {
            what: format!("{what} {}", path.display()),
            reason: error.to_string(),
        }
    }

    pub(crate) fn corrupt(place: impl Into<String>, what: impl Into<String>) -> Error {
        Error::Corrupt {
            place: place.into(),
            what: what.into(),
        }
    }

    pub(crate) fn bad_backup(what: impl Into<String>) -> Error {
        Error::BadBackup { what: what.into() }
    }

    pub(crate) fn misuse(shard: u32, what: impl Into<String>) -> Error {
        Error::Misuse {
            shard,
            what: what.into(),
        }
    }
}

impl From<Error> for StoreError {
    fn from(error: Error) -> StoreError {
        StoreError(error.to_string())
    }
}

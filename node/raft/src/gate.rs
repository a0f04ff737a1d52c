//! Version compatibility checks. Tracks the format versions that this build supports and the active
//! version, and stops the replica when it encounters data that it cannot read.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use quorate_machine::Versions;
use quorate_machine::versions::{FIRST, of_entry};
use quorate_proto::peer::v1 as wire;

use crate::fatal::{End, Fatal};
use crate::types::{Entry, Unreadable, entry_from_wire};

/// Stops a replica when it meets data in a format version that this build cannot read. Clones share
/// their state.
#[derive(Clone, Debug)]
pub struct Gate(Arc<GateState>);

#[derive(Debug)]
struct GateState {
    versions: Versions,
    active: AtomicU32,
    end: End,
}

impl Gate {
    /// Creates a gate for a build that supports `versions`. The active version is initially
    /// [`FIRST`].
    pub fn new(versions: Versions) -> Self {
        Self(Arc::new(GateState {
            versions,
            active: AtomicU32::new(FIRST),
            end: End::default(),
        }))
    }

    /// The format versions that this build reads and writes.
    pub fn versions(&self) -> Versions {
        self.0.versions
    }

    /// The active version in this replica's applied state.
    pub fn active(&self) -> u32 {
        self.0.active.load(Ordering::Acquire)
    }

    /// The replica's stop signal.
    pub fn end(&self) -> &End {
        &self.0.end
    }

    /// Records that the applied state has activated `version`.
    pub(crate) fn note_active_version(&self, version: u32) {
        self.0.active.fetch_max(version, Ordering::AcqRel);
    }

    /// Stops the replica because this build cannot read `what`.
    pub(crate) fn stop_as_unreadable(&self, what: impl fmt::Display, why: impl fmt::Display) {
        self.0.end.because(Fatal::Unreadable {
            what: what.to_string(),
            why: why.to_string(),
        });
    }

    /// Checks that this build can read a format version that a member or a snapshot announced. If
    /// it cannot, this stops the replica.
    pub(crate) fn check(&self, version: u32, what: impl fmt::Display) -> Result<(), String> {
        if self.versions().read(version) {
            return Ok(());
        }
        let why = format!(
            "it has format version {version}, but this build supports {}",
            self.versions()
        );
        self.stop_as_unreadable(what, &why);
        Err(why)
    }

    /// Decodes an entry from the leader. An unreadable entry is not stored, because a replica must
    /// be able to apply whatever it acknowledges.
    pub(crate) fn decode_entry(&self, entry: wire::Entry) -> Result<Entry, String> {
        let index = entry.id.map_or(0, |id| id.index);
        let what = || format!("the entry at index {index}");
        let entry = entry_from_wire(entry).map_err(|why| {
            self.stop_as_unreadable(what(), why);
            format!("{}: {why}", what())
        })?;
        let of_commands = match &entry.payload {
            openraft::EntryPayload::Normal(commands) => of_entry(&commands.0),
            _ => None,
        };
        match of_commands {
            Some(version)
                if !quorate_simpoint::planted(quorate_simpoint::Bug::UnreadableSkipped) =>
            {
                self.check(version, what()).map(|()| entry)
            }
            _ => Ok(entry),
        }
    }

    /// Converts a storage result for openraft. If the error means data loss, this also stops the
    /// replica. That must happen here, because openraft keeps only an error's text and not its
    /// kind.
    pub(crate) fn check_storage_result<T>(
        &self,
        result: Result<T, quorate_storage::Error>,
    ) -> std::io::Result<T> {
        result.map_err(|e| {
            if e.is_loss() {
                self.end().because(Fatal::Damaged(e.clone()));
            }
            std::io::Error::other(e)
        })
    }

    /// Stops the replica because a log entry is unreadable, and returns the error for openraft.
    pub(crate) fn stop_on_unreadable_entry(&self, index: u64, why: Unreadable) -> std::io::Error {
        self.stop_as_unreadable(format!("the entry at index {index} of the log"), why);
        why.into()
    }
}

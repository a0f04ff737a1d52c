//! The data directory. It is locked by one process at a time and belongs permanently to one node.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata, TryLockError};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_simpoint::{Bug, planted};

use crate::error::Error;
use crate::identity::{self, Identity, sync_dir};
use crate::owner::OWNER_FILE;
use crate::preflight;
use crate::shard_dirs::{self, SHARDS};

pub(crate) const LOCK: &str = "LOCK";
pub(crate) const LOG: &str = "log";
const STATE: &str = "state-";
const ASIDE: &str = "aside-";
/// The marker file that records corruption and keeps the node from starting.
const DAMAGED: &str = "damaged";
/// The name prefix of the two copies of the identity file.
const IDENTITY: &str = "identity.";
/// The file that names the Kubernetes pod in which the node was last a member.
const POD: &str = "pod";
/// The marker file of a restore in progress.
const RESTORING: &str = "restoring";
/// The marker file that exists while a removed member's data is being deleted.
const DISCARD: &str = "discard";
/// The marker left after a removed member's data was deleted. It shows that the next node in this
/// directory was a member before.
const DISCARDED: &str = "aside-removed";
pub(crate) const DATA_FILE: &str = "data.mdb";

/// What a directory holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Contents {
    /// The directory has no owner yet. [`DataDir::create`] can assign it to a node.
    New,
    /// The directory belongs to this node.
    Member(Identity),
}

/// An open data directory. Cheap to clone; the lock is released with the last clone.
#[derive(Debug, Clone)]
pub struct DataDir(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    /// The lock file. Closing it releases the lock.
    lock: File,
    /// The directory's device and inode, to detect a replacement at the same path.
    number: FileId,
    identity: Mutex<Option<(u64, Identity)>>,
}

impl DataDir {
    /// Opens the data directory at `path`, creating it if necessary, and validates its files. The
    /// LMDB environments are not opened yet, so this does not check which node wrote them.
    ///
    /// # Errors
    /// - [`Error::InUse`] if another process has the directory open.
    /// - [`Error::IdentityMissing`] if it has a log or a state, but no identity file.
    /// - [`Error::Amnesia`] if the node may have voted, but its log is missing or empty.
    /// - [`Error::Corrupt`] if both copies of the identity file are invalid, an LMDB file is
    ///   truncated, or an earlier run recorded corruption.
    /// - [`Error::HalfRestored`], [`Error::NeedsConversion`], [`Error::NewerFormat`],
    ///   [`Error::Disk`].
    pub fn open(path: &Path) -> Result<DataDir, Error> {
        create_dir_durably(path)?;
        let (path, lock) = lock_directory(path)?;
        check_no_unfinished_restore(&path)?;
        if let Some(what) = Self::damage(&path) {
            return Err(Error::corrupt(path.display().to_string(), what));
        }
        Self::load(path, lock)
    }

    /// Opens a member's directory for reading, even if it is marked as corrupt.
    ///
    /// # Errors
    /// As [`open`](DataDir::open); [`Error::Identity`] if it is not a data directory.
    pub fn open_to_read(path: &Path) -> Result<DataDir, Error> {
        if !list_file_names(path)?
            .iter()
            .any(|name| name.starts_with(IDENTITY))
        {
            let what = "not found, so this is not a node's data directory".into();
            return Err(Error::Identity {
                path: path.to_owned(),
                what,
            });
        }
        let (path, lock) = lock_directory(path)?;
        check_no_unfinished_restore(&path)?;
        Self::load(path, lock)
    }

    /// Like [`open`](DataDir::open), but first removes the remains of an unfinished restore.
    ///
    /// # Errors
    /// As [`open`](DataDir::open).
    pub fn open_to_restore(path: &Path) -> Result<DataDir, Error> {
        if path.join(RESTORING).exists() {
            let (path, lock) = lock_directory(path)?;
            if check_no_unfinished_restore(&path).is_err() {
                remove_matching(&path, is_node_file)?;
                // Delete the data shards that the unfinished restore wrote. Replicas from before
                // the restore are kept: they were set aside, so `list` does not return them.
                shard_dirs::list(&path)?
                    .into_iter()
                    .try_for_each(|id| shard_dirs::remove(&path, id))?;
                remove_matching(&path, |name| name == RESTORING)?;
            }
            return Self::load(path, lock);
        }
        Self::open(path)
    }

    /// Like [`create`](DataDir::create), for the target of a restore. No node can start in it until
    /// [`restored`](DataDir::restored) is called.
    ///
    /// # Errors
    /// As [`create`](DataDir::create).
    pub fn begin_restore(&self, identity: Identity) -> Result<(), Error> {
        if self.identity().is_none() && !planted(Bug::HalfRestoreStarts) {
            write_durably(self.path(), RESTORING, "")?;
        }
        self.create(identity)
    }

    /// Marks the restore as complete. Call it once the whole backup is on disk.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn restored(&self) -> Result<(), Error> {
        remove_matching(self.path(), |name| name == RESTORING)
    }

    /// Whether `path` is a node's data directory. Does not modify it.
    pub fn is_at(path: &Path) -> bool {
        list_file_names(path).is_ok_and(|names| names.iter().any(|name| name.starts_with(IDENTITY)))
    }

    /// The corruption recorded in a directory, if any.
    pub fn damage(path: &Path) -> Option<String> {
        fs::read_to_string(path.join(DAMAGED)).ok()
    }

    fn load(path: PathBuf, lock: File) -> Result<DataDir, Error> {
        if crate::legacy::is_legacy(&path) {
            return Err(Error::NeedsConversion { path });
        }
        let identity = identity::load(&path)?;
        let environments = current_environment_paths(&path)?;
        match &identity {
            None if !environments.is_empty() || path.join(LOG).exists() => {
                return Err(Error::IdentityMissing { path });
            }
            None => {}
            Some((_, identity)) => check_log_not_lost(&path, identity)?,
        }
        for environment in environments {
            preflight::check(&environment.join(DATA_FILE))?;
        }
        let number = file_id(&fs::metadata(&path).map_err(|e| Error::io("inspecting", &path, &e))?);
        Ok(DataDir(Arc::new(Inner {
            path,
            lock,
            number,
            identity: Mutex::new(identity),
        })))
    }

    /// What the directory holds.
    pub fn contents(&self) -> Contents {
        self.identity().map_or(Contents::New, Contents::Member)
    }

    /// Whether an earlier member's data was set aside or discarded in this directory. If so, a node
    /// that starts here is rejoining its cluster.
    pub fn has_set_aside(&self) -> bool {
        list_file_names(&self.0.path)
            .is_ok_and(|names| names.iter().any(|name| name.starts_with(ASIDE)))
    }

    /// The identity of the directory's owner, if it has one.
    pub fn identity(&self) -> Option<Identity> {
        self.0
            .identity
            .lock()
            .as_ref()
            .map(|(_, identity)| identity.clone())
    }

    /// Assigns a new directory to a node. The identity is durable on return.
    ///
    /// # Errors
    /// - [`Error::Identity`] if the directory already has an owner, or the node's name is too long.
    /// - [`Error::Disk`].
    pub fn create(&self, identity: Identity) -> Result<(), Error> {
        let mut slot = self.0.identity.lock();
        let refuse = |what: &str| Error::Identity {
            path: self.0.path.clone(),
            what: what.into(),
        };
        if slot.is_some() {
            return Err(refuse("the directory already belongs to a node"));
        }
        if identity.name.len() > identity::NAME_BYTES_MAX {
            return Err(refuse("the node name is too long"));
        }
        let identity = Identity {
            format_version: identity::FORMAT,
            ..identity
        };
        identity::save(&self.0.path, 1, &identity)?;
        *slot = Some((1, identity));
        Ok(())
    }

    /// Where the directory is.
    pub fn path(&self) -> &Path {
        &self.0.path
    }

    /// Checks that the directory still exists. Blocks, so only disk actors may call it.
    ///
    /// # Errors
    /// [`Error::Gone`] if the directory, its lock or its identity was removed or replaced.
    pub fn check_exists(&self) -> Result<(), Error> {
        self.check_still_in_place(None)
    }

    /// Checks that the directory was not removed or replaced. `log` is the expected device and
    /// inode of the file `log/owner`; if it is given, that file is checked too.
    pub(crate) fn check_still_in_place(&self, log: Option<FileId>) -> Result<(), Error> {
        let Inner {
            path, lock, number, ..
        } = &*self.0;
        let gone = |what: String| Error::Gone {
            path: path.clone(),
            what,
        };
        let lock = lock.metadata().map(|meta| file_id(&meta)).ok();
        let wanted = [
            ("it", path.clone(), Some(*number)),
            (LOCK, path.join(LOCK), lock),
        ];
        let log = log.map(|id| ("log/owner", self.log_path().join(OWNER_FILE), Some(id)));
        for (name, path, wanted) in wanted.into_iter().chain(log) {
            match fs::metadata(&path) {
                Ok(meta) if Some(file_id(&meta)) == wanted => {}
                Ok(_) => return Err(gone(format!("{name} was replaced"))),
                Err(e) if e.kind() == ErrorKind::NotFound => {
                    return Err(gone(format!("{name} is missing")));
                }
                Err(e) => return Err(gone(format!("{name} is inaccessible: {e}"))),
            }
        }
        match self.identity().is_none() || identity::exists(path) {
            true => Ok(()),
            false => Err(gone("its identity files are missing".into())),
        }
    }

    /// The device and inode of the log's owner file.
    pub(crate) fn log_file_id(&self) -> Result<FileId, Error> {
        let path = self.log_path().join(OWNER_FILE);
        fs::metadata(&path)
            .map(|meta| file_id(&meta))
            .map_err(|e| Error::io("inspecting", &path, &e))
    }

    pub(crate) fn log_path(&self) -> PathBuf {
        self.0.path.join(LOG)
    }

    /// The data shard whose replica is in the directory `path`, regardless of the directory's name.
    pub fn data_shard_at(path: &Path) -> Option<u32> {
        list_file_names(path)
            .ok()?
            .iter()
            .filter_map(|name| parse_state_name(name))
            .map(|(shard, _)| shard)
            .find(|id| *id != 0)
    }

    /// The path of one generation of a shard's state. Each installed snapshot creates a new
    /// generation next to the previous one.
    pub(crate) fn state_path(&self, shard: u32, generation: u64) -> PathBuf {
        self.0.path.join(match generation {
            0 => format!("{STATE}{shard}"),
            _ => format!("{STATE}{shard}.{generation}"),
        })
    }

    /// The current generation of a shard's state: the highest number among its state directories,
    /// or 0 if there is none. Unfinished `.new` directories do not count.
    pub(crate) fn state_generation(&self, shard: u32) -> Result<u64, Error> {
        let states = list_file_names(&self.0.path)?
            .into_iter()
            .filter_map(|name| parse_state_name(&name));
        Ok(states
            .filter(|(of, _)| *of == shard)
            .map(|(_, generation)| generation)
            .max()
            .unwrap_or(0))
    }

    /// Removes a shard's replaced and unfinished state generations.
    pub(crate) fn remove_other_states(&self, shard: u32, generation: u64) -> Result<(), Error> {
        let kept = self.state_path(shard, generation);
        let plain = format!("{STATE}{shard}");
        let dotted = format!("{STATE}{shard}.");
        for name in list_file_names(&self.0.path)?
            .into_iter()
            .filter(|n| *n == plain || n.starts_with(&dotted))
        {
            let path = self.0.path.join(name);
            if path != kept {
                fs::remove_dir_all(&path).map_err(|e| Error::io("removing", &path, &e))?;
            }
        }
        Ok(())
    }

    pub(crate) fn owner(&self) -> Result<Identity, Error> {
        self.identity().ok_or_else(|| Error::Identity {
            path: self.0.path.clone(),
            what: "the directory does not belong to a node yet: initialize it first".into(),
        })
    }

    /// Sets the identity's `voted` flag. From then on, a missing log counts as data loss. Call this
    /// once the log exists, before the node votes or acknowledges an entry.
    pub(crate) fn mark_voted(&self) -> Result<(), Error> {
        let mut slot = self.0.identity.lock();
        let Some((sequence, identity)) = slot.as_mut() else {
            return self.owner().map(drop);
        };
        if !identity.voted {
            let marked = Identity {
                voted: true,
                ..identity.clone()
            };
            identity::save(&self.0.path, *sequence + 1, &marked)?;
            *sequence += 1;
            *identity = marked;
        }
        Ok(())
    }

    /// Makes a data node a member of shard 0. `joined_at` is the index of the membership entry that
    /// includes the node.
    ///
    /// # Errors
    /// [`Error::Identity`] if the directory has no owner, [`Error::Disk`].
    pub fn promote(&self, joined_at: u64) -> Result<Identity, Error> {
        let promoted = Identity {
            joined_at,
            ..self.owner()?
        };
        let mut slot = self.0.identity.lock();
        let sequence = slot.as_ref().map_or(1, |(sequence, _)| sequence + 1);
        identity::save(&self.0.path, sequence, &promoted)?;
        *slot = Some((sequence, promoted.clone()));
        Ok(promoted)
    }

    /// Writes a marker file that keeps the node from starting after corruption was found. Without
    /// the marker, a restarted node might vote or acknowledge entries before it noticed the
    /// corruption.
    pub(crate) fn mark_damaged(&self, error: &Error) {
        let path = self.0.path.join(DAMAGED);
        let what = match error {
            Error::Corrupt { place, what } => format!("{place}: {what}"),
            other => other.to_string(),
        };
        let written = File::create(&path).and_then(|mut file| {
            file.write_all(what.as_bytes())?;
            file.sync_all()
        });
        // If the marker cannot be written, only log the failure, because the process exits anyway.
        // Without the marker, the node may restart and hit the corruption again.
        if let Err(e) = written
            .map_err(|e| Error::io("writing", &path, &e))
            .and_then(|()| sync_dir(&self.0.path))
        {
            tracing::error!("failed to write the corruption marker: {e}");
        }
    }

    /// The Kubernetes pod in which the node was last a member, if recorded.
    pub fn pod(path: &Path) -> Option<String> {
        fs::read_to_string(path.join(POD))
            .ok()
            .filter(|uid| !uid.is_empty())
    }

    /// Records that the node is a member while running in the Kubernetes pod `uid`.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn note_pod(&self, uid: &str) -> Result<(), Error> {
        if Self::pod(self.path()).as_deref() == Some(uid) {
            return Ok(());
        }
        write_durably(self.path(), POD, uid)
    }

    /// Deletes the data of a member that was removed from the cluster. The cluster still has all of
    /// that data. Data shards and set-aside files are kept. After a crash, the next open completes
    /// the deletion.
    ///
    /// # Errors
    /// [`Error::InUse`] while a process has it open, [`Error::Disk`].
    pub fn discard(path: &Path) -> Result<(), Error> {
        let _lock = take_lock(path)?;
        write_durably(path, DISCARD, "")?;
        finish_discard(path)
    }

    /// Moves the contents of `path` into a subdirectory `aside-<n>` and returns its path. The node
    /// can then rejoin as a new member, and the old files remain for inspection. Replicas of data
    /// shards stay in place.
    ///
    /// # Errors
    /// [`Error::InUse`] while a process has it open, [`Error::Disk`].
    pub fn set_aside(path: &Path) -> Result<PathBuf, Error> {
        let _lock = take_lock(path)?;
        let names = list_file_names(path)?;
        let taken = names
            .iter()
            .filter_map(|n| n.strip_prefix(ASIDE)?.parse::<u32>().ok())
            .max()
            .unwrap_or(0);
        let aside = path.join(format!("{ASIDE}{}", taken + 1));
        fs::create_dir(&aside).map_err(|e| Error::io("making", &aside, &e))?;
        // Move the identity last, so that a crash leaves a directory that still names its owner.
        let (last, first): (Vec<_>, Vec<_>) = names
            .into_iter()
            .filter(|n| n != LOCK && n != SHARDS && !n.starts_with(ASIDE))
            .partition(|n| n.starts_with(IDENTITY));
        for name in first.into_iter().chain(last) {
            let from = path.join(&name);
            fs::rename(&from, aside.join(&name)).map_err(|e| Error::io("moving", &from, &e))?;
        }
        sync_dir(&aside)?;
        sync_dir(path)?;
        Ok(aside)
    }
}

/// Locks a directory, and returns its canonical path and the lock. Also completes a
/// [`DataDir::discard`] that a crash interrupted.
fn lock_directory(path: &Path) -> Result<(PathBuf, File), Error> {
    let path = path
        .canonicalize()
        .map_err(|e| Error::io("inspecting", path, &e))?;
    let lock = take_lock(&path)?;
    finish_discard(&path)?;
    Ok((path, lock))
}

fn check_no_unfinished_restore(path: &Path) -> Result<(), Error> {
    if path.join(RESTORING).exists() {
        Err(Error::HalfRestored {
            path: path.to_owned(),
        })
    } else {
        Ok(())
    }
}

/// Whether a file of this name was created by a node. A data directory may also hold files that
/// belong to the volume, such as `lost+found`.
fn is_node_file(name: &str) -> bool {
    let name = name.strip_suffix(".new").unwrap_or(name);
    [LOG, POD, DAMAGED].contains(&name)
        || identity::COPIES.contains(&name)
        || parse_state_name(name).is_some()
}

pub(crate) fn remove_matching(path: &Path, which: impl Fn(&str) -> bool) -> Result<(), Error> {
    for name in list_file_names(path)?
        .into_iter()
        .filter(|name| which(name))
    {
        let old = path.join(name);
        let removed = if old.is_dir() {
            fs::remove_dir_all(&old)
        } else {
            fs::remove_file(&old)
        };
        removed.map_err(|e| Error::io("removing", &old, &e))?;
    }
    sync_dir(path)
}

/// Completes a pending [`DataDir::discard`]. The caller holds the lock.
fn finish_discard(path: &Path) -> Result<(), Error> {
    let mark = path.join(DISCARD);
    if !mark.exists() {
        return Ok(());
    }
    remove_matching(path, is_node_file)?;
    let left = path.join(DISCARDED);
    fs::create_dir_all(&left).map_err(|e| Error::io("making", &left, &e))?;
    sync_dir(path)?;
    fs::remove_file(&mark).map_err(|e| Error::io("removing", &mark, &e))?;
    sync_dir(path)
}

pub(crate) fn write_durably(dir: &Path, name: &str, text: &str) -> Result<(), Error> {
    let path = dir.join(name);
    let written = File::create(&path).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    written.map_err(|e| Error::io("writing", &path, &e))?;
    sync_dir(dir)
}

/// A file's device and inode numbers.
pub(crate) type FileId = (u64, u64);

fn file_id(meta: &Metadata) -> FileId {
    (meta.dev(), meta.ino())
}

/// Creates the directory and any missing parents, and syncs their entries. The directory must
/// survive a power loss before the node acknowledges anything stored in it.
fn create_dir_durably(path: &Path) -> Result<(), Error> {
    let above = |path: &Path| match path.parent() {
        Some(above) if above != Path::new("") => above.to_owned(),
        _ => PathBuf::from("."),
    };
    let new: Vec<&Path> = path
        .ancestors()
        .take_while(|path| *path != Path::new("") && !path.exists())
        .collect();
    fs::create_dir_all(path).map_err(|e| Error::io("making", path, &e))?;
    new.into_iter().try_for_each(|made| sync_dir(&above(made)))
}

pub(crate) fn take_lock(path: &Path) -> Result<File, Error> {
    let at = path.join(LOCK);
    let failed = |e: std::io::Error| Error::io("locking", &at, &e);
    let lock = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&at)
        .map_err(failed)?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(Error::InUse {
            path: path.to_owned(),
        }),
        Err(TryLockError::Error(e)) => Err(failed(e)),
    }
}

pub(crate) fn list_file_names(path: &Path) -> Result<Vec<String>, Error> {
    let failed = |e: std::io::Error| Error::io("listing", path, &e);
    let mut names = Vec::new();
    for entry in fs::read_dir(path).map_err(failed)? {
        names.push(
            entry
                .map_err(failed)?
                .file_name()
                .to_string_lossy()
                .into_owned(),
        );
    }
    names.sort();
    Ok(names)
}

/// Parses a state directory's name into shard and generation; `None` for an unfinished `.new` one.
fn parse_state_name(name: &str) -> Option<(u32, u64)> {
    let rest = name.strip_prefix(STATE)?;
    match rest.split_once('.') {
        None => Some((rest.parse().ok()?, 0)),
        Some((shard, generation)) => Some((shard.parse().ok()?, generation.parse().ok()?)),
    }
}

/// The path of each shard's current LMDB environment. Environments that were replaced are skipped,
/// because they may be partly deleted.
fn current_environment_paths(path: &Path) -> Result<Vec<PathBuf>, Error> {
    let mut states = BTreeMap::new();
    for name in list_file_names(path)? {
        if let Some((shard, generation)) = parse_state_name(&name) {
            let newest = states
                .entry(shard)
                .or_insert_with(|| (generation, name.clone()));
            if generation >= newest.0 {
                *newest = (generation, name);
            }
        }
    }
    Ok(states
        .into_values()
        .map(|(_, name)| path.join(name))
        .collect())
}

fn check_log_not_lost(path: &Path, identity: &Identity) -> Result<(), Error> {
    let amnesia = |what: &str| Error::Amnesia {
        path: path.to_owned(),
        node: identity.node_id,
        what: what.to_owned(),
    };
    if !identity.voted {
        return Ok(());
    }
    match fs::metadata(path.join(LOG).join(OWNER_FILE)) {
        Ok(data) if data.len() == 0 => Err(amnesia("log/owner is empty")),
        Ok(_) => Ok(()),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Err(amnesia("log/owner is missing")),
        Err(e) => Err(Error::io("inspecting", &path.join(LOG), &e)),
    }
}

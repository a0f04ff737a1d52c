//! Marks a replica that was left out of a forced recovery, in which another member continued alone
//! after the majority was lost. The marked replica may hold confirmed messages that the cluster
//! lacks, so its files are set aside and never deleted.
//!
//! The names of the marker files start with `aside-`. [`DataDir::set_aside`] skips such names, so
//! the markers stay in place when the replica's files are moved.

use std::fs;
use std::path::{Path, PathBuf};

use crate::data_dir::{DataDir, remove_matching, write_durably};
use crate::error::Error;
use crate::identity::sync_dir;

/// The marker file of a replica that a forced recovery left out. The marker exists until the
/// replica's files are set aside, and lists the peer addresses at which to rejoin, if any.
const PENDING: &str = "aside-pending";
/// The file that lists the peer addresses at which to rejoin. The `PENDING` marker is renamed to
/// this once the replica's files are set aside. A data node also saves the members' addresses here.
const SEEDS: &str = "aside-seeds";
/// The marker file of a member that becomes a data node. The file lists the peer addresses at which
/// to rejoin. The member's replica may be deleted, because the cluster has all of its data.
const DEMOTED: &str = "aside-demoted";

/// Marks a directory as left out by a forced recovery. If there are `seeds`, its node rejoins
/// through those peer addresses at its next start.
///
/// # Errors
/// [`Error::Disk`].
pub fn mark(dir: &Path, seeds: &[String]) -> Result<(), Error> {
    write_durably(dir, PENDING, &seeds.join("\n"))
}

/// Marks a member that becomes a data node. At its next start, the node deletes its replica of
/// shard 0 and rejoins through the peer addresses in `seeds`. If a forced recovery left that
/// replica out, the replica is set aside instead of deleted.
///
/// # Errors
/// [`Error::Disk`].
pub fn mark_demoted(dir: &Path, seeds: &[String]) -> Result<(), Error> {
    let marker = if is_marked(dir) { PENDING } else { DEMOTED };
    write_durably(dir, marker, &seeds.join("\n"))
}

/// Whether a directory was marked by [`mark_demoted`], and not left out by a forced recovery.
pub fn is_demoted(dir: &Path) -> bool {
    dir.join(DEMOTED).exists() && !is_marked(dir)
}

/// Runs [`DataDir::discard`] on a demoted member's directory, and keeps the addresses at which to
/// rejoin. Safe to repeat after a crash.
///
/// # Errors
/// [`Error::InUse`] while a process has it open, [`Error::Disk`].
pub fn discard(dir: &Path) -> Result<(), Error> {
    DataDir::discard(dir)?;
    keep_seeds(dir, DEMOTED)
}

fn keep_seeds(dir: &Path, marker: &str) -> Result<(), Error> {
    let marker = dir.join(marker);
    fs::rename(&marker, dir.join(SEEDS)).map_err(|e| Error::io("moving", &marker, &e))?;
    sync_dir(dir)
}

/// Whether a forced recovery left this replica out, and its files are not set aside yet.
pub fn is_marked(dir: &Path) -> bool {
    dir.join(PENDING).exists()
}

/// Whether a directory was marked with peer addresses at which to rejoin.
pub fn is_to_rejoin(dir: &Path) -> bool {
    is_demoted(dir) || !read_lines(&dir.join(PENDING)).is_empty()
}

/// Runs [`DataDir::set_aside`] on a replica that a forced recovery left out, and keeps the
/// addresses at which to rejoin. Safe to repeat after a crash.
///
/// # Errors
/// [`Error::InUse`] while a process has it open, [`Error::Disk`].
pub fn set_aside(dir: &Path) -> Result<PathBuf, Error> {
    let aside = DataDir::set_aside(dir)?;
    keep_seeds(dir, PENDING)?;
    Ok(aside)
}

/// The members' peer addresses, as last saved by a node that has no replica of shard 0.
pub fn seeds(dir: &Path) -> Vec<String> {
    read_lines(&dir.join(SEEDS))
}

/// Saves the members' peer addresses, which [`seeds`] returns.
///
/// # Errors
/// [`Error::Disk`].
pub fn save_seeds(dir: &Path, seeds: &[String]) -> Result<(), Error> {
    write_durably(dir, SEEDS, &seeds.join("\n"))
}

/// Removes this module's marker files. Call it before the directory gets a new identity.
///
/// # Errors
/// [`Error::Disk`].
pub fn clear(dir: &Path) -> Result<(), Error> {
    let markers = [PENDING, SEEDS, DEMOTED];
    if markers.iter().any(|name| dir.join(name).exists()) {
        remove_matching(dir, |name| markers.contains(&name))
    } else {
        Ok(())
    }
}

fn read_lines(path: &Path) -> Vec<String> {
    fs::read_to_string(path)
        .unwrap_or_default()
        .lines()
        .map(str::to_owned)
        .collect()
}

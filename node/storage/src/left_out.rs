//! Marks a replica that a forced recovery left out. Its files may hold confirmed messages that the
//! cluster lacks, so they are set aside and never deleted.
//!
//! The markers are named like the directories that were set aside, so they stay when the files
//! move.

use std::fs;
use std::path::{Path, PathBuf};

use crate::data_dir::{DataDir, remove, write};
use crate::error::Error;
use crate::identity::sync_dir;

/// The marker while the files are still in place. Lists the peer addresses at which to rejoin, if
/// any.
const PENDING: &str = "aside-pending";
/// The same list, once the files were set aside.
const SEEDS: &str = "aside-seeds";

/// Marks a directory. With `seeds`, its node rejoins there when it starts.
///
/// # Errors
/// [`Error::Disk`].
pub fn mark(dir: &Path, seeds: &[String]) -> Result<(), Error> {
    write(dir, PENDING, &seeds.join("\n"))
}

/// Whether a directory is marked, and its files are still in place.
pub fn is_marked(dir: &Path) -> bool {
    dir.join(PENDING).exists()
}

/// Whether it was marked with seeds.
pub fn is_to_rejoin(dir: &Path) -> bool {
    !lines(&dir.join(PENDING)).is_empty()
}

/// [`DataDir::set_aside`] for a marked directory. After a crash, it can be repeated.
///
/// # Errors
/// [`Error::InUse`] while a process has it open, [`Error::Disk`].
pub fn set_aside(dir: &Path) -> Result<PathBuf, Error> {
    let aside = DataDir::set_aside(dir)?;
    let marker = dir.join(PENDING);
    fs::rename(&marker, dir.join(SEEDS)).map_err(|e| Error::io("moving", &marker, &e))?;
    sync_dir(dir)?;
    Ok(aside)
}

/// The peer addresses at which the node rejoins after its files were set aside.
pub fn seeds(dir: &Path) -> Vec<String> {
    lines(&dir.join(SEEDS))
}

/// Removes the markers, before the directory gets a new identity.
///
/// # Errors
/// [`Error::Disk`].
pub fn clear(dir: &Path) -> Result<(), Error> {
    let is_there = [PENDING, SEEDS].iter().any(|name| dir.join(name).exists());
    if is_there {
        remove(dir, |name| name == PENDING || name == SEEDS)
    } else {
        Ok(())
    }
}

fn lines(path: &Path) -> Vec<String> {
    fs::read_to_string(path)
        .unwrap_or_default()
        .lines()
        .map(str::to_owned)
        .collect()
}

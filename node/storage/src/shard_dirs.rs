//! The directories of a node's replicas of data shards. Each is a complete data directory,
//! `shards/<id>`, with its own identity. Shard 0 uses the root directory.

use std::fs;
use std::path::{Path, PathBuf};

use crate::data_dir::{list_file_names, take_lock};
use crate::error::Error;
use crate::identity::sync_dir;

pub(crate) const SHARDS: &str = "shards";
/// The suffix of a directory that is being deleted.
const REMOVED: &str = ".removed";

/// The directory of a shard in a node's data directory.
pub fn path(root: &Path, shard: u32) -> PathBuf {
    if shard == 0 {
        root.to_owned()
    } else {
        root.join(SHARDS).join(shard.to_string())
    }
}

/// The data shards that have a directory, in order.
///
/// # Errors
/// [`Error::Disk`].
pub fn list(root: &Path) -> Result<Vec<u32>, Error> {
    let is_id = |name: &String| {
        name.parse()
            .ok()
            .filter(|id: &u32| *id != 0 && id.to_string() == *name)
    };
    let mut ids: Vec<u32> = list_dir_names(root)?.iter().filter_map(is_id).collect();
    ids.sort_unstable();
    Ok(ids)
}

/// Deletes a replica. Its directory is renamed first, so that after a crash [`list`] finds either
/// the whole replica or none of it.
///
/// # Errors
/// [`Error::InUse`] while it is open, [`Error::Disk`].
pub fn remove(root: &Path, shard: u32) -> Result<(), Error> {
    sweep(root)?;
    rename(root, shard, &format!("{shard}{REMOVED}"))?;
    sweep(root)
}

/// Finishes the deletions that a crash interrupted.
///
/// # Errors
/// [`Error::Disk`].
pub fn sweep(root: &Path) -> Result<(), Error> {
    for name in list_dir_names(root)?
        .into_iter()
        .filter(|name| name.ends_with(REMOVED))
    {
        let old = root.join(SHARDS).join(name);
        match fs::remove_dir_all(&old) {
            // Ignore `NotFound`: deleting another replica may have removed this directory
            // concurrently.
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                return Err(Error::io("removing", &old, &e));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Moves a replica aside, keeping its files. Returns their new path.
///
/// # Errors
/// [`Error::InUse`] while it is open, [`Error::Disk`].
pub fn set_aside(root: &Path, shard: u32) -> Result<PathBuf, Error> {
    let prefix = format!("{shard}.aside-");
    let taken = list_dir_names(root)?
        .iter()
        .filter_map(|name| name.strip_prefix(&prefix)?.parse::<u32>().ok())
        .max();
    rename(root, shard, &format!("{prefix}{}", taken.unwrap_or(0) + 1))
}

fn rename(root: &Path, shard: u32, name: &str) -> Result<PathBuf, Error> {
    let from = path(root, shard);
    let to = root.join(SHARDS).join(name);
    let _lock = take_lock(&from)?;
    fs::rename(&from, &to).map_err(|e| Error::io("moving", &from, &e))?;
    sync_dir(&root.join(SHARDS))?;
    Ok(to)
}

fn list_dir_names(root: &Path) -> Result<Vec<String>, Error> {
    let all = root.join(SHARDS);
    if all.exists() {
        list_file_names(&all)
    } else {
        Ok(Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::DataDir;

    #[test]
    fn replica_directory_can_be_deleted_or_moved_aside_only_after_it_is_closed() {
        let tmp = tempfile::tempdir().unwrap();
        let root = tmp.path();
        let open = [10, 2, 3].map(|shard| DataDir::open(&path(root, shard)).unwrap());
        assert_eq!(list(root).unwrap(), [2, 3, 10]);
        assert_matches!(remove(root, 2), Err(Error::InUse { .. }));
        drop(open);
        remove(root, 2).unwrap();
        assert!(set_aside(root, 3).unwrap().ends_with("shards/3.aside-1"));
        assert_eq!(list_dir_names(root).unwrap(), ["10", "3.aside-1"]);
        DataDir::set_aside(root).unwrap();
        assert_eq!(
            list(root).unwrap(),
            [10],
            "damage in shard 0 costs no other replica"
        );
    }
}

//! Creates or opens the log directory. The `owner` file in it names the owning node and serves as
//! the lock.

use std::fs::{self, File, TryLockError};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::identity::Identity;
use crate::map::rename_durably;
use crate::owner::{self, OWNER_FILE};

/// Creates the log directory if necessary and locks it. The lock is held until the returned file is
/// dropped.
///
/// # Errors
/// [`Error::InUse`], [`Error::Foreign`], [`Error::Corrupt`], [`Error::NewerFormat`],
/// [`Error::Disk`].
pub(crate) fn create_and_lock(path: &Path, identity: &Identity) -> Result<File, Error> {
    let failed = |e: std::io::Error| Error::io("opening", path, &e);
    if !path.exists() {
        let new = PathBuf::from(format!("{}.new", path.display()));
        if new.exists() {
            fs::remove_dir_all(&new).map_err(failed)?;
        }
        fs::create_dir(&new).map_err(failed)?;
        let mut owner = File::create(new.join(OWNER_FILE)).map_err(failed)?;
        owner
            .write_all(&owner::encode(identity))
            .and_then(|()| owner.sync_all())
            .map_err(failed)?;
        rename_durably(&new, path)?;
    }
    let mut owner = File::open(path.join(OWNER_FILE)).map_err(failed)?;
    owner.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => Error::InUse {
            path: path.to_owned(),
        },
        TryLockError::Error(e) => failed(e),
    })?;
    let mut row = Vec::new();
    owner.read_to_end(&mut row).map_err(failed)?;
    owner::check(path, &row, identity).map(|()| owner)
}

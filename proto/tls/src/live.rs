//! Reloads TLS configuration when its files change, so that certificates can be rotated without a
//! restart.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::files::Error;

/// The minimum interval between checks for changed files. They are checked only when the value is
/// requested.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

type Loader<T> = Box<dyn Fn() -> Result<T, Error> + Send + Sync>;

/// A value that is loaded from files, and reloaded when they change.
pub struct Live<T> {
    /// Describes the files in log messages.
    what: &'static str,
    files: Vec<PathBuf>,
    load: Loader<T>,
    loaded: Mutex<Loaded<T>>,
}

struct Loaded<T> {
    value: Arc<T>,
    of: Vec<Stamp>,
    checked_at: Instant,
    /// Why the last reload failed. It is logged once.
    problem: Option<Error>,
}

/// A file's modification time, inode and length. The inode changes when a symlink is pointed at
/// another file.
type Stamp = Option<(i64, i64, u64, u64)>;

fn file_stamp(path: &PathBuf) -> Stamp {
    let meta = std::fs::metadata(path).ok()?;
    Some((meta.mtime(), meta.mtime_nsec(), meta.ino(), meta.len()))
}

impl<T> Live<T> {
    /// Loads the value. `what` describes the files in log messages.
    ///
    /// # Errors
    /// The files cannot be used.
    pub fn new<'a>(
        what: &'static str,
        files: impl IntoIterator<Item = &'a Path>,
        load: impl Fn() -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let files: Vec<PathBuf> = files.into_iter().map(Path::to_path_buf).collect();
        let of = files.iter().map(file_stamp).collect();
        let loaded = Loaded {
            value: Arc::new(load()?),
            of,
            checked_at: Instant::now(),
            problem: None,
        };
        Ok(Self {
            what,
            files,
            load: Box::new(load),
            loaded: Mutex::new(loaded),
        })
    }

    /// The current value, or the last good one while the files cannot be used.
    pub fn get(&self) -> Arc<T> {
        let mut loaded = self.loaded.lock();
        if loaded.checked_at.elapsed() >= CHECK_INTERVAL {
            loaded.checked_at = Instant::now();
            let now: Vec<Stamp> = self.files.iter().map(file_stamp).collect();
            // Always retry after a failure, since a fix such as chmod changes neither the
            // modification time nor the inode.
            if now != loaded.of || loaded.problem.is_some() {
                loaded.of = now;
                let known = loaded.problem.take();
                match (self.load)() {
                    Ok(value) => {
                        tracing::info!("{} reloaded after a file change", self.what);
                        loaded.value = Arc::new(value);
                    }
                    Err(e) => {
                        if known.as_ref() != Some(&e) {
                            tracing::error!(
                                "failed to reload {} after a file change: {e}",
                                self.what
                            );
                        }
                        loaded.problem = Some(e);
                    }
                }
            }
        }
        Arc::clone(&loaded.value)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_failed_reload_is_retried_although_the_contents_are_unchanged() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_owned();
        let live = Live::new("a secret", [file.path()], move || crate::secret(&path)).unwrap();
        std::fs::write(&file, "new").unwrap();
        for (mode, wanted) in [(0o644, ""), (0o600, "new")] {
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
            tokio::time::advance(CHECK_INTERVAL).await;
            assert_eq!(*live.get(), wanted);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn changed_files_are_reloaded_unless_corrupt() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("number");
        std::fs::write(&path, "7").expect("written");
        let file = path.clone();
        let number = move || {
            let text = std::fs::read_to_string(&file).map_err(|e| Error::of(&file, e))?;
            text.parse::<u32>().map_err(|e| Error::of(&file, e))
        };
        let live = Live::new("a number", [path.as_path()], number).expect("a number");
        std::fs::write(&path, "eight").expect("written");
        assert_eq!(*live.get(), 7, "not looked at yet");
        tokio::time::advance(CHECK_INTERVAL).await;
        assert_eq!(*live.get(), 7, "what is there is no number");
        std::fs::write(&path, "88").expect("written");
        tokio::time::advance(CHECK_INTERVAL).await;
        assert_eq!(*live.get(), 88);
    }
}

//! Computes which files and contents survive a crash on a simulated disk.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use super::content::Content;
use super::image::{Image, Loss, Saved, read};
use crate::seed::Rng;

pub(super) type Inode = u64;

/// The synced contents of a disk: its files and its directories.
#[derive(Clone, Copy)]
pub(super) struct Synced<'a> {
    pub(super) files: &'a BTreeMap<Inode, Content>,
    pub(super) names: &'a BTreeMap<Inode, BTreeMap<OsString, Inode>>,
}

/// The contents of the disk at `root` after `loss`.
pub(super) fn take_image(
    root: &Path,
    medium: Synced<'_>,
    loss: Loss,
    rng: &mut Rng,
) -> io::Result<Image> {
    let mut image = Image::default();
    Walk {
        medium,
        loss,
        rng,
        image: &mut image,
    }
    .add_directory(fs::metadata(root)?.ino(), root, Path::new(""))?;
    Ok(image)
}

struct Walk<'a> {
    medium: Synced<'a>,
    loss: Loss,
    rng: &'a mut Rng,
    image: &'a mut Image,
}

impl Walk<'_> {
    fn add_directory(&mut self, inode: Inode, live: &Path, below: &Path) -> io::Result<()> {
        let now = list_entries(live).unwrap_or_default();
        for (name, inode) in self.surviving_entries(inode, now) {
            // Skip lock files: no process has the files open after a crash.
            if name == "lock.mdb" || name == "LOCK" {
                continue;
            }
            let live = live.join(&name);
            let path = below.join(&name);
            let is_dir = self.medium.names.contains_key(&inode)
                || live.is_dir() && inode_of(&live) == Some(inode);
            if is_dir {
                self.image.dirs.push(path.clone());
                self.add_directory(inode, &live, &path)?;
            } else {
                let saved = self.surviving_content(inode, &live)?;
                self.image.files.insert(path, saved);
            }
        }
        Ok(())
    }

    /// The directory's entries after the crash. Unsynced changes are all kept or all lost, because
    /// a journaling file system does not reorder them.
    fn surviving_entries(
        &mut self,
        dir: Inode,
        now: BTreeMap<OsString, Inode>,
    ) -> BTreeMap<OsString, Inode> {
        let synced = self.medium.names.get(&dir).cloned().unwrap_or_default();
        let keep = match self.loss {
            _ if synced == now => true,
            Loss::Nothing => true,
            Loss::Unsynced => false,
            Loss::Torn => self.rng.percent(50),
        };
        if keep { now } else { synced }
    }

    fn surviving_content(&mut self, inode: Inode, live: &Path) -> io::Result<Saved> {
        let Some(content) = self.medium.files.get(&inode) else {
            return Ok(Saved::default()); // the file was never written
        };
        let durable = match self.loss {
            Loss::Nothing if inode_of(live) == Some(inode) => {
                return Ok(Saved {
                    visible: read(live, content.extent)?,
                    content: content.clone(),
                });
            }
            Loss::Unsynced => content.durable.clone(),
            Loss::Nothing | Loss::Torn => content.after_power_loss(self.rng),
        };
        Ok(Saved {
            visible: durable.clone(),
            content: Content::from_durable(durable),
        })
    }
}

fn inode_of(path: &Path) -> Option<Inode> {
    Some(fs::symlink_metadata(path).ok()?.ino())
}

pub(super) fn list_entries(dir: &Path) -> io::Result<BTreeMap<OsString, Inode>> {
    let mut names = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        names.insert(entry.file_name(), entry.metadata()?.ino());
    }
    Ok(names)
}

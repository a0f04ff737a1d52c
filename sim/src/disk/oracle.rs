//! Differential test of the simulated disk: runs random file operations, crashes, and compares the
//! result with a simple model that replays each file's full history.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::{Disks, Failure, Image, Loss};
use crate::interpose;
use crate::seed::Rng;

const SECTOR: usize = 512;

#[derive(Debug, Clone)]
enum Step {
    Put {
        at: usize,
        bytes: Vec<u8>,
        through: bool,
    },
    Resize(usize),
    Sync,
}

/// A file's history of operations, and its names.
#[derive(Default)]
struct FileHistory {
    steps: Vec<Step>,
    /// The synchronous write that was in progress when the power failed.
    torn: Option<Step>,
    /// The file's current name.
    name: String,
    /// The file's name at the last sync of its directory, if it existed then.
    synced_name: Option<String>,
}

fn put(file: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    if file.len() < at + bytes.len() {
        file.resize(at + bytes.len(), 0);
    }
    file[at..at + bytes.len()].copy_from_slice(bytes);
}

impl FileHistory {
    /// The contents after all writes.
    fn visible(&self) -> Vec<u8> {
        let mut file = Vec::new();
        for step in &self.steps {
            match step {
                Step::Put { at, bytes, .. } => put(&mut file, *at, bytes),
                Step::Resize(len) => file.resize(*len, 0),
                Step::Sync => {}
            }
        }
        file
    }

    /// The contents after only the synced and synchronous writes, applied in the order in which
    /// they became durable.
    fn durable(&self) -> Vec<u8> {
        let mut file = Vec::new();
        let mut from = 0;
        for (i, step) in self.steps.iter().enumerate() {
            match step {
                Step::Put {
                    at,
                    bytes,
                    through: true,
                } => put(&mut file, *at, bytes),
                Step::Sync => {
                    for step in &self.steps[from..i] {
                        match step {
                            Step::Put {
                                at,
                                bytes,
                                through: false,
                            } => put(&mut file, *at, bytes),
                            Step::Resize(len) => file.resize(*len, 0),
                            Step::Put { .. } | Step::Sync => {}
                        }
                    }
                    from = i + 1;
                }
                Step::Put { .. } | Step::Resize(_) => {}
            }
        }
        file
    }

    /// All contents that a sector has ever had, including zeros.
    fn sector_history(&self, number: usize) -> Vec<Vec<u8>> {
        let mut had = vec![vec![0; SECTOR]];
        for step in self.steps.iter().chain(&self.torn) {
            let Step::Put { at, bytes, .. } = step else {
                continue;
            };
            let whole = (number * SECTOR)
                .checked_sub(*at)
                .and_then(|from| bytes.get(from..from + SECTOR));
            had.extend(whole.map(<[u8]>::to_vec));
        }
        had
    }
}

struct Bench {
    root: PathBuf,
    histories: Vec<FileHistory>,
    rng: Rng,
}

impl Bench {
    fn open(&self, history: usize, through: bool) -> io::Result<File> {
        let flags = if through { libc::O_DSYNC } else { 0 };
        File::options()
            .write(true)
            .custom_flags(flags)
            .open(self.root.join(&self.histories[history].name))
    }

    /// Performs one random operation on the real files, and records it in the model.
    fn random_op(&mut self) -> io::Result<()> {
        let chosen = self.rng.below(self.histories.len() as u64 + 1) as usize;
        if chosen == self.histories.len() {
            let name = format!("file-{chosen}");
            File::create(self.root.join(&name))?;
            self.histories.push(FileHistory {
                name,
                ..FileHistory::default()
            });
            return Ok(());
        }
        match self.rng.below(12) {
            0..6 => self.put(chosen),
            6 => {
                let len = self.rng.below(16) as usize * SECTOR;
                self.open(chosen, false)?.set_len(len as u64)?;
                self.histories[chosen].steps.push(Step::Resize(len));
                Ok(())
            }
            7..9 => {
                let file = self.open(chosen, false)?;
                if self.rng.percent(50) {
                    file.sync_all()?
                } else {
                    file.sync_data()?
                }
                self.histories[chosen].steps.push(Step::Sync);
                Ok(())
            }
            9 => {
                let name = format!("{}'", self.histories[chosen].name);
                fs::rename(
                    self.root.join(&self.histories[chosen].name),
                    self.root.join(&name),
                )?;
                self.histories[chosen].name = name;
                Ok(())
            }
            _ => {
                File::open(&self.root)?.sync_all()?;
                self.histories
                    .iter_mut()
                    .for_each(|history| history.synced_name = Some(history.name.clone()));
                Ok(())
            }
        }
    }

    fn put(&mut self, chosen: usize) -> io::Result<()> {
        let at = self.rng.below(12) as usize * SECTOR;
        let sectors = self.rng.between(1, 4) as usize;
        let mut bytes = vec![0; sectors * SECTOR];
        self.rng.fill(&mut bytes);
        let through = self.rng.percent(30);
        let mut file = self.open(chosen, through)?;
        let written = match self.rng.below(3) {
            0 => file
                .seek(SeekFrom::Start(at as u64))
                .and_then(|_| file.write_all(&bytes)),
            _ => file.write_all_at(&bytes, at as u64),
        };
        let history = &mut self.histories[chosen];
        let step = Step::Put { at, bytes, through };
        match written {
            Ok(()) => history.steps.push(step),
            Err(_) => history.torn = Some(step),
        }
        written
    }

    fn check(&self, image: &Image, loss: Loss) -> Result<(), String> {
        let files: BTreeMap<&Path, Vec<u8>> = image
            .files
            .iter()
            .map(|(p, s)| (p.as_path(), padded_bytes(s)))
            .collect();
        let names = |of: &dyn Fn(&FileHistory) -> Option<String>| -> Vec<String> {
            let mut names: Vec<String> = self.histories.iter().filter_map(of).collect();
            names.sort();
            names
        };
        let now = names(&|s| Some(s.name.clone()));
        let synced = names(&|s| s.synced_name.clone());
        let found: Vec<String> = files.keys().map(|p| p.display().to_string()).collect();
        let fits = match loss {
            Loss::Nothing => found == now,
            Loss::Unsynced => found == synced,
            Loss::Torn => found == now || found == synced,
        };
        if !fits {
            return Err(format!(
                "{loss:?}: names are {found:?}, now {now:?}, synced {synced:?}"
            ));
        }
        for history in &self.histories {
            let called = [Some(&history.name), history.synced_name.as_ref()];
            let Some((name, file)) = called
                .into_iter()
                .flatten()
                .find_map(|n| Some((n, files.get(Path::new(n))?)))
            else {
                continue;
            };
            let fits = match loss {
                Loss::Nothing => *file == history.visible(),
                Loss::Unsynced => *file == history.durable(),
                Loss::Torn => file
                    .chunks(SECTOR)
                    .enumerate()
                    .all(|(i, s)| history.sector_history(i).iter().any(|had| had == s)),
            };
            if !fits {
                return Err(format!(
                    "{loss:?}: {name} has contents that its history of {} steps does not allow",
                    history.steps.len()
                ));
            }
        }
        Ok(())
    }
}

/// A saved file, with the zeros at its end.
fn padded_bytes(saved: &super::image::Saved) -> Vec<u8> {
    let mut bytes = saved.visible.bytes.clone();
    bytes.resize(saved.visible.len as usize, 0);
    bytes
}

/// Removes the interposition hook when dropped.
struct HookGuard;

impl Drop for HookGuard {
    fn drop(&mut self) {
        interpose::set_hook(None);
    }
}

/// Runs random file operations in `dir` and crashes, then restores the surviving files and crashes
/// again. Returns the number of operations.
///
/// # Errors
/// Describes how the simulated disk and the model disagree.
pub fn against_naive(seed: u64, dir: &Path) -> Result<u64, String> {
    let disks = Rc::new(Disks::default());
    interpose::set_hook(Some(Rc::clone(&disks) as Rc<dyn interpose::Hook>));
    let _hooked = HookGuard;
    let mut rng = Rng::new(seed, "oracle");
    let mut acts = 0;
    let loss = *rng.pick(&[Loss::Nothing, Loss::Unsynced, Loss::Torn]);
    let root = dir.join(format!("disk-{seed}"));
    fs::create_dir_all(&root).map_err(|e| e.to_string())?;
    let medium = disks.mount(&root, None).map_err(|e| e.to_string())?;
    medium.borrow_mut().reseed(rng.fork());
    let failing = rng.percent(50);
    if failing {
        let failure = Failure {
            op: rng.below(60),
            after: rng.percent(50),
            loss,
        };
        medium.borrow_mut().trouble.failure = Some(failure);
    }
    let mut bench = Bench {
        root: root.clone(),
        histories: Vec::new(),
        rng: rng.fork(),
    };
    for _ in 0..rng.between(1, 120) {
        acts += 1;
        // If the power fails right after an operation completes, the model records that operation.
        // It does not record an operation that returned an error.
        let done = bench.random_op();
        let lost = medium.borrow().power_loss().is_some();
        if let (Err(e), false) = (&done, lost) {
            return Err(format!("seed {seed}: {e}"));
        }
        if lost {
            break;
        }
    }
    medium.borrow_mut().lose_power(loss);
    let image = medium.borrow_mut().take_image().ok_or("no image")?;
    disks.unmount(&root);
    bench
        .check(&image, loss)
        .map_err(|e| format!("seed {seed}: {e}"))?;
    check_restart(&disks, &image, &dir.join(format!("again-{seed}")))
        .map_err(|e| format!("seed {seed}: {e}"))?;
    Ok(acts)
}

/// Checks that a restart finds the surviving files, and that a later power failure loses what a
/// killed process had not synced.
fn check_restart(disks: &Rc<Disks>, image: &Image, root: &Path) -> Result<(), String> {
    image.restore(root).map_err(|e| e.to_string())?;
    let medium = disks.mount(root, Some(image)).map_err(|e| e.to_string())?;
    for (path, saved) in &image.files {
        let read = fs::read(root.join(path)).map_err(|e| e.to_string())?;
        if read != padded_bytes(saved) {
            return Err(format!("{} was not restored", path.display()));
        }
    }
    medium.borrow_mut().lose_power(Loss::Unsynced);
    let later = medium.borrow_mut().take_image().ok_or("no image")?;
    disks.unmount(root);
    let durable = image.files.iter().all(|(path, saved)| {
        later
            .files
            .get(path)
            .is_some_and(|later| later.visible == saved.content.durable)
    });
    if durable {
        Ok(())
    } else {
        Err("the next power loss did not discard exactly the unsynced data".into())
    }
}

/// Tests injected failures. Data whose sync failed stays readable until the next power loss. A full
/// disk rejects only growth. A directory whose removal was not synced reappears.
///
/// # Errors
/// Describes the step that failed.
pub fn failures(dir: &Path) -> Result<(), String> {
    let disks = Rc::new(Disks::default());
    interpose::set_hook(Some(Rc::clone(&disks) as Rc<dyn interpose::Hook>));
    let _hooked = HookGuard;
    let root = dir.join("failures");
    fs::create_dir_all(&root).map_err(|e| e.to_string())?;
    let medium = disks.mount(&root, None).map_err(|e| e.to_string())?;
    let done = Cell::new(0);
    let step = |what: &str, ok: bool| {
        done.set(done.get() + 1);
        if ok {
            Ok(())
        } else {
            Err(format!("step {}: {what}", done.get()))
        }
    };
    let file = File::create(root.join("file")).map_err(|e| e.to_string())?;
    step(
        "written",
        file.write_all_at(&[1; 4096], 0).is_ok() && file.sync_all().is_ok(),
    )?;
    step(
        "a directory is made",
        fs::create_dir(root.join("removed")).is_ok(),
    )?;
    step(
        "names are synced",
        File::open(&root).and_then(|dir| dir.sync_all()).is_ok(),
    )?;
    step(
        "the directory is removed",
        fs::remove_dir(root.join("removed")).is_ok(),
    )?;
    medium.borrow().space.set_full(true);
    let refused = file
        .write_all_at(&[2; 4096], 4096)
        .is_err_and(|e| e.raw_os_error() == Some(libc::ENOSPC));
    step(
        "a full disk refuses growth",
        refused && file.set_len(8192).is_err(),
    )?;
    step(
        "a full disk accepts a write that fits",
        file.write_all_at(&[2; 4096], 0).is_ok() && file.sync_all().is_ok(),
    )?;
    medium.borrow().space.set_full(false);
    medium.borrow().space.limit_free_bytes(6000);
    let cut = (&file).seek(SeekFrom::Start(4096)).is_ok()
        && (&file).write(&[2; 8192]).is_ok_and(|n| n == 4096);
    step(
        "a write is cut short when space runs out",
        cut && file.metadata().is_ok_and(|m| m.len() == 8192),
    )?;
    let refused = file
        .write_all_at(&[2; 4096], 8192)
        .is_err_and(|e| e.raw_os_error() == Some(libc::ENOSPC));
    step(
        "the next write is refused",
        refused && file.set_len(4096).is_ok() && file.sync_all().is_ok(),
    )?;
    medium.borrow().space.remove_limit();
    medium.borrow_mut().trouble.fail_sync = true;
    let failed = file.write_all_at(&[3; 4096], 0).is_ok()
        && file
            .sync_all()
            .is_err_and(|e| e.raw_os_error() == Some(libc::EIO));
    step("a sync fails", failed)?;
    step("the next sync succeeds", file.sync_all().is_ok())?;
    step(
        "data is readable after its sync failed",
        fs::read(root.join("file")).is_ok_and(|bytes| bytes == [3; 4096]),
    )?;
    medium.borrow_mut().lose_power(Loss::Unsynced);
    step(
        "nothing is written without power",
        file.write_all_at(&[4; 4096], 0).is_err(),
    )?;
    let image = medium.borrow_mut().take_image().ok_or("no image")?;
    let kept = image
        .files
        .get(Path::new("file"))
        .is_some_and(|saved| saved.visible.bytes == [2; 4096]);
    step("data whose sync failed never reached the disk", kept)?;
    step(
        "the removed directory reappears as a directory",
        image.dirs.iter().any(|dir| dir == Path::new("removed")),
    )
}

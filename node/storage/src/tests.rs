//! Tests that a data directory that lost data is distinguished from a new one.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;

use crate::Error;
use crate::data_dir::{Contents, DataDir};
use crate::disk::{DiskRunner, Inline, Running, Volume};
use crate::identity::Identity;
use crate::log::{Log, LogOptions};
use crate::state::{State, StateOptions};
use crate::testing::{
    Quick, identity, member, open_log, record, runner, runtime, wait_until_closed,
};
use crate::watch::Watch;

fn create_used_dir(path: &Path) -> Identity {
    runtime().block_on(async {
        let dir = member(path);
        let log = open_log(&dir, 0, false);
        for index in 0..50 {
            log.append(vec![record(1, index, 3000)], Box::new(|r| r.unwrap()))
                .unwrap();
        }
        log.wait_durable(49).await.unwrap();
        log.close().await;
        wait_until_closed(&path.join("log")).await;
        dir.identity().unwrap()
    })
}

/// Opens and closes a state, and returns the path of its data file.
fn create_used_state(path: &Path) -> std::path::PathBuf {
    create_used_dir(path);
    runtime().block_on(async {
        let dir = member(path);
        let runner = runner(false);
        let log = open_log(&dir, 0, false);
        let state = State::open(&dir, &log, StateOptions::default(), &runner).unwrap();
        state.close().await.unwrap();
        log.close().await;
        wait_until_closed(&path.join("state-0")).await;
    });
    path.join("state-0/data.mdb")
}

fn flip_bit(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn new_data_directory_is_assigned_a_node_identity_only_once() {
    let tmp = tempfile::tempdir().unwrap();
    let dir = DataDir::open(tmp.path()).unwrap();
    assert_eq!(dir.contents(), Contents::New);
    assert!(matches!(
        Log::open(&dir, 0, LogOptions::default(), &runner(true)),
        Err(Error::Identity { .. })
    ));
    dir.create(identity(1)).unwrap();
    assert!(matches!(
        dir.create(identity(2)),
        Err(Error::Identity { .. })
    ));
    drop(dir);
    assert_eq!(
        DataDir::open(tmp.path()).unwrap().contents(),
        Contents::Member(identity(1))
    );
}

#[test]
fn data_directory_is_locked_to_one_process() {
    let tmp = tempfile::tempdir().unwrap();
    let dir = DataDir::open(tmp.path()).unwrap();
    assert!(matches!(
        DataDir::open(tmp.path()),
        Err(Error::InUse { .. })
    ));
    assert!(matches!(
        DataDir::set_aside(tmp.path()),
        Err(Error::InUse { .. })
    ));
    drop(dir);
    DataDir::open(tmp.path()).unwrap();
}

#[test]
fn opening_the_log_records_that_the_node_may_have_voted() {
    let tmp = tempfile::tempdir().unwrap();
    assert!(create_used_dir(tmp.path()).voted);
    assert!(DataDir::open(tmp.path()).unwrap().identity().unwrap().voted);
}

#[test]
fn corrupt_identity_file_is_repaired_from_its_copy_unless_both_are_corrupt() {
    let tmp = tempfile::tempdir().unwrap();
    let a = tmp.path().join("identity.a");
    let b = tmp.path().join("identity.b");
    let owner = create_used_dir(tmp.path());
    let good = fs::read(&a).unwrap();
    for (copy, cut) in [(&a, 0), (&a, 20), (&b, 60), (&b, good.len() - 1)] {
        fs::write(copy, &good[..cut]).unwrap();
        assert_eq!(
            DataDir::open(tmp.path()).unwrap().identity(),
            Some(owner.clone())
        );
        assert_eq!(fs::read(copy).unwrap(), good);
    }
    fs::remove_file(&b).unwrap();
    assert_eq!(DataDir::open(tmp.path()).unwrap().identity(), Some(owner));
    assert_eq!(fs::read(&b).unwrap(), good);
    for at in 0..good.len() {
        fs::write(&a, &good).unwrap();
        fs::write(&b, &good[..at]).unwrap();
        flip_bit(&a, at);
        assert!(
            matches!(DataDir::open(tmp.path()), Err(Error::Corrupt { .. })),
            "byte {at}"
        );
    }
}

#[test]
fn identity_file_in_a_newer_format_is_rejected() {
    let tmp = tempfile::tempdir().unwrap();
    create_used_dir(tmp.path());
    for copy in ["identity.a", "identity.b"] {
        let path = tmp.path().join(copy);
        let mut bytes = fs::read(&path).unwrap();
        bytes[4] = 2;
        let body = bytes.len() - 8;
        let sum = twox_hash::XxHash3_64::oneshot(&bytes[..body]);
        bytes[body..].copy_from_slice(&sum.to_le_bytes());
        fs::write(&path, bytes).unwrap();
    }
    assert!(matches!(
        DataDir::open(tmp.path()),
        Err(Error::NewerFormat {
            found: 2,
            supported: 1,
            ..
        })
    ));
}

#[test]
fn used_directory_without_a_log_is_reported_as_data_loss() {
    for lose in [
        (|p| fs::remove_dir_all(p.join("log"))) as fn(&Path) -> std::io::Result<()>,
        |p| fs::remove_file(p.join("log/owner")),
        |p| fs::write(p.join("log/owner"), []),
    ] {
        let tmp = tempfile::tempdir().unwrap();
        create_used_dir(tmp.path());
        lose(tmp.path()).unwrap();
        assert!(matches!(
            DataDir::open(tmp.path()),
            Err(Error::Amnesia { node: 1, .. })
        ));
        // The error persists: opening the directory repaired nothing.
        assert!(matches!(
            DataDir::open(tmp.path()),
            Err(Error::Amnesia { node: 1, .. })
        ));
    }
}

#[test]
fn directory_with_a_log_but_no_identity_file_fails_to_open() {
    let tmp = tempfile::tempdir().unwrap();
    create_used_dir(tmp.path());
    fs::remove_file(tmp.path().join("identity.a")).unwrap();
    fs::remove_file(tmp.path().join("identity.b")).unwrap();
    assert!(matches!(
        DataDir::open(tmp.path()),
        Err(Error::IdentityMissing { .. })
    ));
}

#[test]
fn log_from_another_node_is_rejected() {
    let one = tempfile::tempdir().unwrap();
    let two = tempfile::tempdir().unwrap();
    create_used_dir(one.path());
    let dir = DataDir::open(two.path()).unwrap();
    dir.create(Identity {
        node_id: 2,
        ..identity(2)
    })
    .unwrap();
    fs::rename(one.path().join("log"), two.path().join("log")).unwrap();
    assert!(matches!(
        Log::open(&dir, 0, LogOptions::default(), &runner(true)),
        Err(Error::Foreign { .. })
    ));
}

#[test]
fn truncated_state_file_reports_corruption_without_crashing() {
    let tmp = tempfile::tempdir().unwrap();
    let data = create_used_state(tmp.path());
    let claimed = crate::preflight::check(&data).unwrap();
    for length in [claimed - 1, claimed / 2, 8192, 4097, 4096, 100, 1] {
        fs::File::options()
            .write(true)
            .open(&data)
            .unwrap()
            .set_len(length)
            .unwrap();
        assert!(
            matches!(DataDir::open(tmp.path()), Err(Error::Corrupt { .. })),
            "{length} bytes"
        );
    }
}

#[test]
fn corrupt_lmdb_meta_page_is_reported_instead_of_rolling_back() {
    let tmp = tempfile::tempdir().unwrap();
    let data = create_used_state(tmp.path());
    let whole = fs::read(&data).unwrap();
    // Flip a bit in each meta page's transaction number, in a higher byte of the first page's
    // number, and in the second page's magic number.
    for at in [16 + 128, 4096 + 16 + 128, 16 + 130, 4096 + 16] {
        fs::write(&data, &whole).unwrap();
        flip_bit(&data, at);
        assert!(
            matches!(DataDir::open(tmp.path()), Err(Error::Corrupt { .. })),
            "byte {at}"
        );
    }
}

#[test]
fn data_directory_is_empty_after_its_files_are_moved_aside() {
    let tmp = tempfile::tempdir().unwrap();
    create_used_dir(tmp.path());
    let identity = fs::read(tmp.path().join("identity.a")).unwrap();
    let aside = DataDir::set_aside(tmp.path()).unwrap();
    assert_eq!(DataDir::open(tmp.path()).unwrap().contents(), Contents::New);
    assert_eq!(fs::read(aside.join("identity.a")).unwrap(), identity);
    assert!(aside.join("log/segment-1").exists());
    create_used_dir(tmp.path());
    assert_ne!(DataDir::set_aside(tmp.path()).unwrap(), aside);
}

#[test]
fn wiping_a_data_directory_completes_even_if_interrupted_by_a_crash() {
    let tmp = tempfile::tempdir().unwrap();
    create_used_dir(tmp.path());
    fs::create_dir(tmp.path().join("lost+found")).unwrap();
    fs::create_dir(tmp.path().join("aside-1")).unwrap();
    DataDir::open(tmp.path()).unwrap().note_pod("one").unwrap();
    assert_eq!(DataDir::pod(tmp.path()).as_deref(), Some("one"));
    // Simulates a crash midway through a discard, with some files already deleted.
    fs::write(tmp.path().join("discard"), "").unwrap();
    fs::remove_file(tmp.path().join("identity.a")).unwrap();
    for _ in 0..2 {
        let dir = DataDir::open(tmp.path()).unwrap();
        assert_eq!((dir.contents(), dir.has_set_aside()), (Contents::New, true));
        assert_eq!(DataDir::pod(tmp.path()), None);
        assert!(!tmp.path().join("log").exists() && tmp.path().join("lost+found").exists());
        assert!(
            tmp.path().join("aside-1").exists(),
            "it may be the last copy of something"
        );
        assert!(matches!(
            DataDir::discard(tmp.path()),
            Err(Error::InUse { .. })
        ));
        drop(dir);
        create_used_dir(tmp.path());
        DataDir::discard(tmp.path()).unwrap();
    }
}

#[test]
fn log_reports_the_free_space_of_its_volume() {
    runtime().block_on(async {
        let tmp = tempfile::tempdir().unwrap();
        let dir = member(tmp.path());
        let quick: Arc<dyn DiskRunner> = Arc::new(Quick);
        let log = Log::open(&dir, 0, LogOptions::default(), &quick).unwrap();
        assert_eq!(log.disk_free_bytes(), 47 << 30);
        let there = runner(true).volume(tmp.path());
        let nowhere = runner(true).volume(Path::new("/nowhere"));
        assert!(
            there.free_bytes > 0 && there.free_bytes < there.total_bytes && !there.is_read_only
        );
        assert_eq!(nowhere, Volume::default());
    });
}

/// A volume that the kernel makes read-only after an error.
#[derive(Default)]
struct ReadOnlySwitch(AtomicBool);

impl DiskRunner for ReadOnlySwitch {
    fn run(&self, name: &str, actor: BoxFuture<'static, ()>) -> Running {
        Inline.run(name, actor)
    }

    fn pause(&self, d: Duration) -> BoxFuture<'static, ()> {
        Inline.pause(d)
    }

    fn volume(&self, path: &Path) -> Volume {
        Volume {
            is_read_only: self.0.load(Ordering::Relaxed),
            ..Quick.volume(path)
        }
    }
}

#[test]
fn health_check_fails_when_the_volume_becomes_read_only() {
    runtime().block_on(async {
        let tmp = tempfile::tempdir().unwrap();
        let turning = Arc::new(ReadOnlySwitch::default());
        let dir = member(tmp.path());
        let disk = turning.clone() as Arc<dyn DiskRunner>;
        let log = Log::open(&dir, 0, LogOptions::default(), &disk).unwrap();
        let state = State::open(&dir, &log, StateOptions::default(), &disk).unwrap();
        let watch = Watch::start(&dir, &log, &state, &disk).unwrap();
        watch.look().await.unwrap();
        turning.0.store(true, Ordering::Relaxed);
        assert!(matches!(watch.look().await, Err(Error::Gone { .. })));
    });
}

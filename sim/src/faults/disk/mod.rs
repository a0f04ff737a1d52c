//! Disk faults: corruption, data loss, stalls and lack of space.

mod at_rest;
mod bit_rot;
mod deleted_directory;
mod fail_sync;
mod full;
mod hang;
mod log_stalls;
mod lost_writes;
mod low_space;
mod slow_disk;
mod wipe;

pub(super) use at_rest::AtRest;
pub(super) use bit_rot::Rot;
pub(super) use deleted_directory::Gone;
pub(super) use fail_sync::FailSync;
pub(super) use full::Full;
pub(super) use hang::Hang;
pub(super) use log_stalls::LogStalls;
pub(super) use lost_writes::Lies;
pub(super) use low_space::Scarce;
pub(super) use slow_disk::SlowDisk;
pub(super) use wipe::Lost;

use std::ops::Range;
use std::path::{Path, PathBuf};

use super::FaultContext;
use crate::disk::pages;
use crate::plan::Victim;
use crate::seed::Rng;

/// Log batches are aligned to `BLOCK`, and start with a header of `BATCH_HEADER_BYTES`.
const BLOCK: usize = 4096;
const BATCH_HEADER_BYTES: usize = 48;
/// An upper bound on the snapshots that a node installs in one run.
const GENERATIONS_MAX: u64 = 4096;
/// An upper bound on the log segments that a node creates in one run.
const SEGMENTS_MAX: u64 = 4096;

/// Picks one of a node's replicas, and returns its directory relative to the data directory.
fn pick_replica_dir(site: &mut FaultContext<'_>, node: usize) -> PathBuf {
    let shard = site.any_shard();
    let is_held = site.world.hosts_of(shard).contains(&node);
    quorate_storage::shard_dirs::path(Path::new(""), if is_held { shard } else { 0 })
}

/// The files that `victim` refers to in a replica's directory. For the state database, returns only
/// the current generation's file.
fn victim_paths(replica: &Path, victim: Victim, exists: impl Fn(&Path) -> bool) -> Vec<PathBuf> {
    match victim {
        Victim::Log => {
            let all = (1..SEGMENTS_MAX).map(|number| replica.join(format!("log/segment-{number}")));
            all.filter(|path| exists(path)).collect()
        }
        Victim::State => {
            let later = (1..GENERATIONS_MAX)
                .rev()
                .map(|number| format!("state-0.{number}/data.mdb"));
            let mut all = later
                .chain(["state-0/data.mdb".into()])
                .map(|path| replica.join(path));
            all.find(|path| exists(path)).into_iter().collect()
        }
        Victim::OneIdentity => vec![replica.join("identity.a")],
        Victim::BothIdentities => vec![replica.join("identity.a"), replica.join("identity.b")],
    }
}

/// The byte ranges that may be corrupted: the values of an LMDB file, the batches of a log segment,
/// or all of any other file.
fn corruptible_ranges(path: &Path, file: &[u8]) -> Vec<Range<usize>> {
    if path.extension().is_some_and(|e| e == "mdb") {
        return pages::value_ranges(file);
    }
    if path.parent().is_some_and(|dir| dir.ends_with("log")) {
        return batch_ranges(file);
    }
    std::iter::once(0..file.len())
        .filter(|part| !part.is_empty())
        .collect()
}

/// The byte ranges of a log segment's batches, except the last batch. A node would mistake damage
/// to the last batch for a torn write. Such damage would also be unrealistic, because a drive does
/// not lose what it has just written synchronously.
fn batch_ranges(file: &[u8]) -> Vec<Range<usize>> {
    let u32_at = |at: usize| {
        file.get(at..at + 4)
            .map(|b| u32::from_le_bytes([b[0], b[1], b[2], b[3]]))
    };
    let mut found = Vec::new();
    let mut at = 0;
    let segment = u32_at(8);
    while file.get(at..at + 4) == Some(b"QBAT") && u32_at(at + 8) == segment {
        let end = at + BATCH_HEADER_BYTES + u32_at(at + 20).unwrap_or(0) as usize;
        found.push(at..end.min(file.len()));
        at = end.next_multiple_of(BLOCK);
    }
    found.pop();
    found
}

/// Flips a random bit in one of the ranges. Returns the byte's offset and new value.
fn flip_random_bit(file: &mut [u8], parts: &[Range<usize>], rng: &mut Rng) -> Option<(usize, u8)> {
    let full: Vec<&Range<usize>> = parts.iter().filter(|part| !part.is_empty()).collect();
    if full.is_empty() {
        return None;
    }
    let part = (*rng.pick(&full)).clone();
    let at = part.start + rng.below(part.len() as u64) as usize;
    let byte = file.get_mut(at)?;
    *byte ^= 1 << rng.below(8);
    Some((at, *byte))
}

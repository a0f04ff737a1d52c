//! Free space accounting for the volume, the file and the quota.

use std::fmt;

use quorate_simpoint::{Bug, planted};

/// The disk usage and size limit of a log or a state. The server rejects publishes well before the
/// limit is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    /// The bytes in use: the state's live LMDB pages, or the log's live segments.
    pub used_bytes: u64,
    /// The approximate extra bytes needed for accepted data that is still in memory or in the log.
    pub owed_bytes: u64,
    /// The limit on `used_bytes`, at which writes wait for space.
    pub limit_bytes: u64,
}

impl Quota {
    /// Whether `more_bytes` fit in nine tenths of the quota. The last tenth is reserved for
    /// settling messages, and for the flush that frees the settled messages' space.
    pub fn admits(&self, more_bytes: u64) -> bool {
        self.used_bytes + self.owed_bytes + more_bytes <= self.limit_bytes / 10 * 9
    }
}

/// Which limit is reached first: the volume's size or the configured quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// The volume.
    Volume,
    /// The quota: `--map-bytes-max`.
    Quota,
}

/// The free space of a log or a state, on the volume or under the quota, whichever is tighter.
/// Unused space inside the files counts as free, so deleting data frees space although no file
/// shrinks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FreeSpace {
    /// The bytes still available once all accepted data is stored.
    pub free_bytes: u64,
    /// The part of `free_bytes` reserved for operations that free space: settles, purges, deletes
    /// and the flush after them.
    pub reserve_bytes: u64,
    /// The limit that is reached first.
    pub bound: Bound,
    /// Whether a write is currently waiting for space.
    pub waiting: bool,
}

impl FreeSpace {
    /// The free space left once the pending bytes in `owed` are stored, on the volume or under the
    /// quota, whichever is tighter. A tenth of the quota is reserved.
    pub(crate) fn of(
        volume_bytes: u64,
        used_bytes: u64,
        limit_bytes: u64,
        owed: Owed,
        reserve_bytes: u64,
        waiting: bool,
    ) -> FreeSpace {
        let volume = FreeSpace {
            free_bytes: volume_bytes.saturating_sub(owed.volume_bytes),
            reserve_bytes,
            bound: Bound::Volume,
            waiting,
        };
        let quota = FreeSpace {
            free_bytes: limit_bytes.saturating_sub(used_bytes + owed.quota_bytes),
            reserve_bytes: limit_bytes / 10,
            bound: Bound::Quota,
            waiting,
        };
        volume.tighter(quota)
    }

    /// Whether `more_bytes` can be stored without using the reserve.
    pub fn admits(&self, more_bytes: u64) -> bool {
        if planted(Bug::ReserveIgnored) {
            return true;
        }
        !self.waiting && self.free_bytes >= self.reserve_bytes.saturating_add(more_bytes)
    }

    /// Whether a write waits for space, or free space is below twice the reserve. The caller should
    /// then keep less optional data, such as old log entries.
    pub fn is_short(&self) -> bool {
        self.waiting || self.free_bytes < self.reserve_bytes.saturating_mul(2)
    }

    /// Whichever of the two has less space above its reserve.
    #[must_use]
    pub fn tighter(self, other: FreeSpace) -> FreeSpace {
        let left = |room: &FreeSpace| {
            (
                !room.waiting,
                i128::from(room.free_bytes) - i128::from(room.reserve_bytes),
            )
        };
        if left(&other) < left(&self) {
            other
        } else {
            self
        }
    }
}

/// Formats as, for example, `12 MiB free (reserve: 64 MiB) on disk`.
impl fmt::Display for FreeSpace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = match self.bound {
            Bound::Volume => "on disk",
            Bound::Quota => "under --map-bytes-max",
        };
        write!(
            f,
            "{} free (reserve: {}) {place}",
            Size(self.free_bytes),
            Size(self.reserve_bytes)
        )?;
        if self.waiting {
            f.write_str(", and a write is waiting for space")
        } else {
            Ok(())
        }
    }
}

/// A human-readable byte count, rounded down.
struct Size(u64);

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            bytes if bytes >= 10 << 30 => write!(f, "{} GiB", bytes >> 30),
            bytes if bytes >= 10 << 20 => write!(f, "{} MiB", bytes >> 20),
            bytes => write!(f, "{} KiB", bytes >> 10),
        }
    }
}

/// The bytes of accepted data that are not yet written to the LMDB environment.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Owed {
    /// The bytes that count against the volume's free space.
    pub volume_bytes: u64,
    /// The bytes that count against the quota.
    pub quota_bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn room(free_bytes: u64, reserve_bytes: u64) -> FreeSpace {
        FreeSpace {
            free_bytes,
            reserve_bytes,
            bound: Bound::Volume,
            waiting: false,
        }
    }

    #[test]
    fn write_is_rejected_when_unreserved_disk_space_is_insufficient() {
        assert!(room(100, 60).admits(40) && !room(100, 60).admits(41) && !room(59, 60).admits(0));
        assert!(
            !FreeSpace {
                waiting: true,
                ..room(100, 60)
            }
            .admits(0)
        );
        assert!(room(119, 60).is_short() && !room(120, 60).is_short());
    }

    #[test]
    fn effective_space_limit_is_the_tighter_of_volume_and_quota() {
        let disk = room(100, 90);
        let quota = FreeSpace {
            bound: Bound::Quota,
            ..room(50, 5)
        };
        assert_eq!((disk.tighter(quota), quota.tighter(disk)), (disk, disk));
        let waiting = FreeSpace {
            waiting: true,
            ..quota
        };
        assert_eq!(disk.tighter(waiting), waiting);
    }

    #[test]
    fn sizes_are_formatted_in_readable_units() {
        let told = room(12 << 20, 64 << 20).to_string();
        assert_eq!(told, "12 MiB free (reserve: 64 MiB) on disk");
        let quota = FreeSpace {
            bound: Bound::Quota,
            waiting: true,
            ..room(1500, 16 << 30)
        };
        let told =
            "1 KiB free (reserve: 16 GiB) under --map-bytes-max, and a write is waiting for space";
        assert_eq!(quota.to_string(), told);
    }
}

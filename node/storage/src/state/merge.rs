//! Merges the in-memory overlays and the rows on disk into one ordered view. The newest level that
//! has a key wins, and a tombstone hides older values.

use std::cell::OnceCell;
use std::iter::Peekable;
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

use bytes::Bytes;

use super::key::Key;
use super::overlay::Overlay;
use super::row::{self, Stored, Value};
use super::shared::{Core, Levels};
use crate::error::Error;
use crate::map::{HeldView, Map};

/// The maximum number of overlays above the disk: the current entry's, the active one, and the one
/// being flushed.
const LEVELS_MAX: usize = 3;

/// A row's key and value, or `None` if no row was found.
pub(crate) type Found = Option<(Bytes, Bytes)>;

/// A search's result, and the number of tombstones that it skipped.
pub(crate) struct Search {
    pub found: Found,
    pub dead: usize,
}

impl Search {
    const NOTHING: Self = Self {
        found: None,
        dead: 0,
    };
}

/// The rows in LMDB, below the in-memory overlays. The read transaction is opened on first use.
pub(crate) struct Disk<'a> {
    core: &'a Core,
    // Dropped in this order: the transaction ends before the environment may be closed.
    view: OnceCell<HeldView>,
    map: Arc<Map>,
    /// Whether the disk has no rows, so that reads can skip it.
    empty: bool,
}

impl<'a> Disk<'a> {
    /// Creates a view of the rows on disk. Its LMDB transaction opens only at the first read. The
    /// caller must keep `levels` locked while this value exists, so that the transaction sees the
    /// rows that belong with the current overlays.
    pub fn new(core: &'a Core, levels: &Levels) -> Disk<'a> {
        Disk {
            core,
            view: OnceCell::new(),
            map: Arc::clone(&levels.map),
            empty: levels.disk_rows == 0,
        }
    }

    fn view(&self) -> Result<&HeldView, Error> {
        match self.view.get() {
            Some(view) => Ok(view),
            None => {
                let view = self.map.held_view()?;
                Ok(self.view.get_or_init(|| view))
            }
        }
    }

    fn decode_value(&self, key: &[u8], stored: &[u8]) -> Result<Bytes, Error> {
        let stored = row::read(self.core.shard, key, stored)
            .map_err(|error| self.core.handle_read_error(error))?;
        match stored {
            Stored::Inline(bytes) => Ok(Bytes::copy_from_slice(bytes)),
            Stored::InLog(place) => self.core.body(place),
        }
    }

    fn resolve(&self, value: &Value) -> Result<Bytes, Error> {
        match value {
            Value::Inline(bytes) => Ok(bytes.clone()),
            Value::InLog(place) => self.core.body(*place),
        }
    }

    fn read_error(&self, error: &heed::Error) -> Error {
        Error::lmdb("reading", self.map.path(), error)
    }
}

/// The value at `key`. `overlays` are ordered from newest to oldest.
pub(crate) fn get(overlays: &[&Overlay], disk: &Disk, key: &[u8]) -> Result<Option<Bytes>, Error> {
    let sought = Key::new(key);
    for overlay in overlays {
        if let Some(value) = overlay.get(&sought) {
            return value.as_ref().map(|value| disk.resolve(value)).transpose();
        }
    }
    if disk.empty || key.is_empty() {
        return Ok(None);
    }
    let stored = disk
        .map
        .rows
        .get(disk.view()?.txn(), key)
        .map_err(|e| disk.read_error(&e))?;
    stored
        .map(|stored| disk.decode_value(key, stored))
        .transpose()
}

/// The first key on the disk from `key` on.
pub(crate) fn next_on_disk<'d>(disk: &'d Disk, key: &[u8]) -> Result<Option<&'d [u8]>, Error> {
    if disk.empty {
        return Ok(None);
    }
    let next = disk
        .map
        .rows
        .get_greater_than_or_equal_to(disk.view()?.txn(), key);
    Ok(next.map_err(|e| disk.read_error(&e))?.map(|(key, _)| key))
}

/// The first row with `from <= key < to`.
pub(crate) fn first(
    overlays: &[&Overlay],
    disk: &Disk,
    from: &[u8],
    to: &[u8],
) -> Result<Search, Error> {
    if from >= to {
        return Ok(Search::NOTHING);
    }
    let start = Key::new(from);
    let levels = overlay_iterators(overlays, |overlay| {
        overlay.from(&start).take_while(|(key, _)| key[..] < *to)
    });
    if disk.empty {
        return merge(levels, std::iter::empty(), disk, |a, b| a < b);
    }
    let table = disk.map.rows;
    let txn = disk.view()?.txn();
    let rows = scan_disk_rows(
        table.get_greater_than_or_equal_to(txn, from),
        |key| key < to,
        |key| table.range(txn, &(Excluded(key), Excluded(to))),
    );
    merge(levels, rows, disk, |a, b| a < b)
}

/// The last row with `from <= key < to`.
pub(crate) fn last(
    overlays: &[&Overlay],
    disk: &Disk,
    from: &[u8],
    to: &[u8],
) -> Result<Search, Error> {
    if from >= to {
        return Ok(Search::NOTHING);
    }
    let end = Key::new(to);
    let levels = overlay_iterators(overlays, |overlay| {
        overlay.below(&end).take_while(|(key, _)| key[..] >= *from)
    });
    if disk.empty {
        return merge(levels, std::iter::empty(), disk, |a, b| a > b);
    }
    let table = disk.map.rows;
    let txn = disk.view()?.txn();
    let rows = scan_disk_rows(
        table.get_lower_than(txn, to),
        |key| key >= from,
        |key| table.rev_range(txn, &(Included(from), Excluded(key))),
    );
    merge(levels, rows, disk, |a, b| a > b)
}

/// A stored key and its value.
type Row<'d> = (&'d [u8], &'d [u8]);

/// Iterates over a key range on disk, starting with the already fetched row `nearest`. Opening an
/// LMDB range allocates, so `open_rest` is called only if more rows are needed, which is rare.
fn scan_disk_rows<'d, R: Iterator<Item = heed::Result<Row<'d>>>>(
    nearest: heed::Result<Option<Row<'d>>>,
    is_in_range: impl Fn(&[u8]) -> bool,
    open_rest: impl Fn(&'d [u8]) -> heed::Result<R>,
) -> impl Iterator<Item = heed::Result<Row<'d>>> {
    let first = nearest.map(|row| row.filter(|(key, _)| is_in_range(key)));
    let key = first.as_ref().ok().and_then(|row| Some((*row)?.0));
    let rest = key.into_iter().flat_map(move |key| {
        let (rows, error) = match open_rest(key) {
            Ok(rows) => (Some(rows), None),
            Err(error) => (None, Some(Err(error))),
        };
        rows.into_iter().flatten().chain(error)
    });
    first.transpose().into_iter().chain(rest)
}

/// Opens an iterator over each overlay, for at most [`LEVELS_MAX`] overlays.
fn overlay_iterators<'a, L: Iterator>(
    overlays: &[&'a Overlay],
    open: impl Fn(&'a Overlay) -> L,
) -> [Option<Peekable<L>>; LEVELS_MAX] {
    std::array::from_fn(|level| overlays.get(level).map(|overlay| open(overlay).peekable()))
}

/// The first row that is not deleted, in the key order that `before` defines.
fn merge<'a, 'd, L, D>(
    mut levels: [Option<Peekable<L>>; LEVELS_MAX],
    mut rows: D,
    disk: &Disk,
    before: impl Fn(&[u8], &[u8]) -> bool,
) -> Result<Search, Error>
where
    L: Iterator<Item = (&'a Key, &'a Option<Value>)>,
    D: Iterator<Item = Result<(&'d [u8], &'d [u8]), heed::Error>>,
{
    let mut stored = rows.next().transpose().map_err(|e| disk.read_error(&e))?;
    let mut dead = 0;
    loop {
        let mut best: Option<&Key> = None;
        for level in levels.iter_mut().flatten() {
            if let Some((key, _)) = level.peek()
                && best.is_none_or(|best| before(key, best))
            {
                best = Some(key);
            }
        }
        let (key, on_disk) = match (best, stored) {
            (None, None) => return Ok(Search { found: None, dead }),
            (Some(key), Some((below, _))) if before(key, below) => (key, false),
            (Some(key), None) => (key, false),
            (Some(key), Some((below, _))) if key[..] == *below => (key, true),
            (_, Some((key, stored))) => {
                let value = disk.decode_value(key, stored)?;
                return Ok(Search {
                    found: Some((Bytes::copy_from_slice(key), value)),
                    dead,
                });
            }
        };
        let mut decided: Option<&Option<Value>> = None;
        for level in levels.iter_mut().flatten() {
            if let Some((_, value)) = level.next_if(|(k, _)| *k == key) {
                decided = decided.or(Some(value));
            }
        }
        if let Some(Some(value)) = decided {
            return Ok(Search {
                found: Some((Bytes::copy_from_slice(key), disk.resolve(value)?)),
                dead,
            });
        }
        dead += 1;
        if on_disk {
            stored = rows.next().transpose().map_err(|e| disk.read_error(&e))?;
        }
    }
}

//! Reads a data directory of release `1b0962f`, which kept its log in LMDB. The directory is only
//! read.
//!
//! That release's state uses the current storage format. A log record has the key
//! `shard u32 | index u64`, big-endian, and this value, little-endian:
//!
//! ```text
//! 0 "QREC" | 4 version u16 | 6 kind | 8 shard u32 | 12 length u32 | 16 index | 24 term | 32 node | 40 offset
//! 48 checksum of the record before | 56 xxh3-64 of the payload, seeded with that of bytes 0..56 | 64 payload
//! ```

use std::fs::{File, TryLockError};
use std::ops::Bound;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use heed::{RoTxn, WithoutTls};
use quorate_machine::tables::Table as Rows;
use twox_hash::{XxHash3_64, XxHash3_128};

use crate::backup::{Head, frame};
use crate::data_dir::{DATA_FILE, LOCK, LOG};
use crate::error::Error;
use crate::identity::{self, Identity};
use crate::log::{Kind, LogId, Record};
use crate::map::{self, Table};
use crate::state::chunk::Filling;
use crate::state::row::{self, Stored};
use crate::state::{Applied, applied};
use crate::{owner, preflight};

const CHUNK_BYTES: usize = 1 << 20;

/// Whether a directory has the legacy format.
pub(crate) fn is_legacy(path: &Path) -> bool {
    path.join(LOG).join(DATA_FILE).exists()
}

/// One LMDB environment, in a read transaction.
struct Environment {
    txn: RoTxn<'static, WithoutTls>,
    rows: Table,
    meta: Table,
    path: PathBuf,
    bytes: u64,
}

impl Environment {
    fn open(path: PathBuf, identity: &Identity) -> Result<Self, Error> {
        let bytes = preflight::check(&path.join(DATA_FILE))?;
        let failed = |e: heed::Error| Error::lmdb("opening", &path, &e);
        let env = map::open_read_only(&path, bytes).map_err(failed)?;
        let missing = |what: &str| {
            Error::corrupt(path.display().to_string(), format!("its {what} is missing"))
        };
        let table = |name| {
            map::open_table(&env, name)
                .map_err(failed)?
                .ok_or_else(|| missing("table"))
        };
        let rows: Table = table("rows")?;
        let meta: Table = table("meta")?;
        let txn = env.static_read_txn().map_err(failed)?;
        let found = meta.get(&txn, owner::OWNER_KEY).map_err(failed)?;
        owner::check(
            &path,
            found.ok_or_else(|| missing("owner record"))?,
            identity,
        )?;
        Ok(Self {
            txn,
            rows,
            meta,
            path,
            bytes,
        })
    }

    fn map_read_error<T>(&self, result: heed::Result<T>) -> Result<T, Error> {
        result.map_err(|e| Error::lmdb("reading", &self.path, &e))
    }

    fn corruption_error(&self, what: String) -> Error {
        Error::corrupt(self.path.display().to_string(), what)
    }
}

/// The directory of a stopped node. No node can start in it while this value exists.
pub struct LegacyNode {
    /// The directory's owner.
    pub identity: Identity,
    /// The last entry and membership that its state has applied.
    pub applied: Applied,
    /// The node's last log entry, applied or not.
    pub last: LogId,
    log: Environment,
    state: Environment,
    _lock: Option<File>,
}

impl LegacyNode {
    /// Opens a directory read-only.
    ///
    /// # Errors
    /// It has another format, is in use, or is corrupt.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let other = |what: &str| Error::Identity {
            path: path.to_owned(),
            what: what.into(),
        };
        if !is_legacy(path) {
            return Err(other(
                "it has no log in LMDB, so there is nothing to convert",
            ));
        }
        let lock = File::open(path.join(LOCK)).ok();
        if let Some(Err(TryLockError::WouldBlock)) = lock.as_ref().map(File::try_lock) {
            return Err(Error::InUse {
                path: path.to_owned(),
            });
        }
        let (_, identity) = identity::load(path)?.ok_or_else(|| other("not found"))?;
        let log = Environment::open(path.join(LOG), &identity)?;
        let state = Environment::open(path.join("state-0"), &identity)?;
        let applied = match state.map_read_error(state.meta.get(&state.txn, b"applied"))? {
            Some(row) => applied::decode(row, &state.path.display().to_string())?,
            None => Applied::default(),
        };
        let last = applied.last.unwrap_or_default();
        let mut node = Self {
            identity,
            applied,
            last,
            log,
            state,
            _lock: lock,
        };
        if let Some((key, _)) = node.log.map_read_error(node.log.rows.last(&node.log.txn))? {
            let index = key
                .last_chunk()
                .map_or(0, |index| u64::from_be_bytes(*index));
            if index > last.index {
                node.last = node.read_record(index)?.id;
            }
        }
        Ok(node)
    }

    /// The entries that the state has not applied, committed or not.
    pub fn unapplied(&self) -> impl Iterator<Item = Result<Record, Error>> {
        (self.applied.last.map_or(0, |id| id.index + 1)..=self.last.index)
            .map(|index| self.read_record(index))
    }

    fn read_record(&self, index: u64) -> Result<Record, Error> {
        let (id, kind, payload) = self.parse_record(index, true)?;
        Ok(Record {
            id,
            kind,
            payload: Bytes::copy_from_slice(payload),
        })
    }

    fn parse_record(&self, index: u64, verify: bool) -> Result<(LogId, Kind, &[u8]), Error> {
        let bad = |what: &str| {
            self.log
                .corruption_error(format!("log entry {index} {what}"))
        };
        let key = [&[0; 4][..], &index.to_be_bytes()].concat();
        let value = self
            .log
            .map_read_error(self.log.rows.get(&self.log.txn, &key))?
            .ok_or_else(|| bad("is missing"))?;
        let (head, payload) = value
            .split_first_chunk::<64>()
            .ok_or_else(|| bad("is truncated"))?;
        let word = |at: usize| {
            head[at..at + 8]
                .iter()
                .rev()
                .fold(0, |word, byte| word << 8 | u64::from(*byte))
        };
        let sum = || XxHash3_64::oneshot_with_seed(XxHash3_64::oneshot(&head[..56]), payload);
        if word(16) != index || verify && sum() != word(56) {
            return Err(bad("has a checksum mismatch"));
        }
        let kinds = [Kind::Blank, Kind::Commands, Kind::Membership];
        let kind = *kinds
            .get(usize::from(head[6]))
            .ok_or_else(|| bad("is of an unknown kind"))?;
        Ok((
            LogId {
                term: word(24),
                node: word(32),
                index,
            },
            kind,
            payload,
        ))
    }

    /// Returns a row's value, reading it from the log if the row points there. `verified` is the
    /// index of the last log entry whose checksum was verified, so that an entry with many message
    /// bodies is verified only once.
    fn resolve_value<'a>(
        &'a self,
        key: &[u8],
        stored: &'a [u8],
        verified: &mut Option<u64>,
    ) -> Result<&'a [u8], Error> {
        let place = match row::read(0, key, stored)? {
            Stored::Inline(value) => return Ok(value),
            Stored::InLog(place) => place,
        };
        let (.., payload) = self.parse_record(
            place.index,
            verified.replace(place.index) != Some(place.index),
        )?;
        let body = payload
            .get(place.offset as usize..)
            .and_then(|rest| rest.get(..place.len as usize));
        body.ok_or_else(|| {
            self.log
                .corruption_error(format!("log entry {} lacks a message body", place.index))
        })
    }

    /// A row of the state's `Meta` table, or zeros if it is missing.
    fn meta_row<const N: usize>(&self, number: u8) -> Result<[u8; N], Error> {
        let key = [Rows::Meta as u8, number];
        let Some(stored) = self
            .state
            .map_read_error(self.state.rows.get(&self.state.txn, &key))?
        else {
            return Ok([0; N]);
        };
        let value = self.resolve_value(&key, stored, &mut None)?.try_into();
        value.map_err(|_| {
            self.state
                .corruption_error("its timestamp or checksum has the wrong length".into())
        })
    }

    /// Streams the state's rows in the backup format, including the message bodies. The caller must
    /// still convert the rows with [`quorate_machine::legacy::upgrade`].
    ///
    /// # Errors
    /// The state is corrupt.
    pub fn backup(&self) -> Result<impl Iterator<Item = Result<Bytes, Error>>, Error> {
        let head = Head {
            cluster_id: self.identity.cluster_id,
            shard: 0,
            last: self.applied.last.unwrap_or_default(),
            time_ms: u64::from_be_bytes(self.meta_row(1)?),
            version: quorate_machine::versions::FIRST,
            digest: self.meta_row(3)?,
            state_bytes: self.state.bytes + self.log.bytes,
            program: "1b0962f".into(),
        };
        let mut first = Some([frame::MAGIC, &frame::encode(frame::HEAD, &head.encode())].concat());
        let mut hash = XxHash3_128::new();
        let mut after = vec![0];
        let mut ended = false;
        Ok(std::iter::from_fn(move || {
            let bytes = match first.take() {
                _ if ended => return None,
                Some(head) => Ok(head),
                None => self.next_chunk(&mut after).map(|chunk| {
                    ended = chunk.is_none();
                    let end = || frame::encode(frame::END, &hash.finish_128().to_le_bytes());
                    chunk.map_or_else(end, |chunk| frame::encode(frame::CHUNK, &chunk))
                }),
            };
            Some(bytes.inspect(|bytes| hash.write(bytes)).map(Bytes::from))
        }))
    }

    /// Returns the next chunk of rows after the key `after`, and sets `after` to the chunk's last
    /// key. Returns `None` at the end.
    fn next_chunk(&self, after: &mut Vec<u8>) -> Result<Option<Vec<u8>>, Error> {
        let mut filling = Filling::new(CHUNK_BYTES);
        let mut verified = None;
        let from = after.clone();
        let range = (Bound::Excluded(&from[..]), Bound::Unbounded);
        for row in self
            .state
            .map_read_error(self.state.rows.range(&self.state.txn, &range))?
        {
            let (key, stored) = self.state.map_read_error(row)?;
            filling.push(key, self.resolve_value(key, stored, &mut verified)?);
            key.clone_into(after);
            if filling.len() >= CHUNK_BYTES {
                break;
            }
        }
        let (bytes, rows) = filling.finish();
        Ok((rows > 0).then_some(bytes))
    }
}

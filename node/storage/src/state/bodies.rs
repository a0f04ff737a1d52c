//! Reads message bodies from the log: from recent records in memory, or from disk through a small
//! cache. The cache helps because a consumer draining a backlog reads the messages of one record in
//! sequence.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;

use super::in_log::Place;
use crate::error::Error;
use crate::log::Log;

/// The cache's size limit, which a single record may exceed.
const CACHE_BYTES: usize = 8 << 20;

/// Reads message bodies from the log.
pub(crate) struct Bodies {
    log: Log,
    cache: Mutex<Cache>,
}

/// Records read from disk, the most recently used last. They cannot go stale, because an applied
/// record is never overwritten.
#[derive(Default)]
struct Cache {
    records: VecDeque<(u64, Bytes)>,
    bytes: usize,
}

impl Bodies {
    pub fn new(log: Log) -> Bodies {
        Bodies {
            log,
            cache: Mutex::default(),
        }
    }

    /// The body at `place`.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Disk`]; [`Error::Purged`] if the log does not have the record
    /// any more.
    pub fn get(&self, place: Place) -> Result<Bytes, Error> {
        let payload = match self.log.recent(place.index) {
            Some(payload) => payload,
            None => self.cached_payload(place.index)?,
        };
        place.of(&payload).ok_or_else(|| {
            let what = format!("log entry {} has no message body at {place:?}", place.index);
            Error::corrupt(format!("the state of shard {}", self.log.shard()), what)
        })
    }

    fn cached_payload(&self, index: u64) -> Result<Bytes, Error> {
        if let Some(payload) = self.cache.lock().get(index) {
            return Ok(payload);
        }
        let record = self.log.read(index, index + 1, u64::MAX)?.pop();
        let payload = record.map(|record| record.payload).ok_or_else(|| {
            let place = format!("the state of shard {}", self.log.shard());
            Error::corrupt(
                place,
                format!("it needs a message body from missing log entry {index}"),
            )
        })?;
        self.cache.lock().insert_record(index, payload.clone());
        Ok(payload)
    }
}

impl Cache {
    fn get(&mut self, index: u64) -> Option<Bytes> {
        let at = self.records.iter().rposition(|(i, _)| *i == index)?;
        let found = self.records.remove(at)?;
        let payload = found.1.clone();
        self.records.push_back(found);
        Some(payload)
    }

    fn insert_record(&mut self, index: u64, payload: Bytes) {
        self.bytes += payload.len();
        self.records.push_back((index, payload));
        while self.bytes > CACHE_BYTES
            && self.records.len() > 1
            && let Some((_, oldest)) = self.records.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }
}

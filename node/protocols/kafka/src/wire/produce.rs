//! Parses a Produce request by hand. The protocol library allocates by the counts that a request
//! claims, so a large Produce request could make it allocate gigabytes.

use super::reader::Reader;
use crate::limits::REQUEST_PARTITIONS_MAX;

/// A Produce request of version 0 to 12.
#[derive(Debug, Default)]
pub struct Request<'a> {
    /// The transactional id, or empty if there is none.
    pub transactional_id: &'a str,
    /// The `acks` setting. With 0, the request gets no response.
    pub acks: i16,
    /// Each topic with its partitions and their batches.
    pub topics: Vec<(&'a str, Batches<'a>)>,
}

/// Partitions, each with its record batch.
pub type Batches<'a> = Vec<(i32, &'a [u8])>;

struct Fields<'a> {
    rest: Reader<'a>,
    is_flexible: bool,
}

impl<'a> Fields<'a> {
    /// Reads a length, which is -1 for null.
    fn length(&mut self, is_short: bool) -> Option<i64> {
        match (self.is_flexible, is_short) {
            (true, _) => Some(i64::from(u32::try_from(self.rest.varint()?).ok()?) - 1),
            (false, true) => self.rest.i16().map(i64::from),
            (false, false) => self.rest.i32().map(i64::from),
        }
    }

    fn bytes(&mut self, is_short: bool) -> Option<&'a [u8]> {
        let length = self.length(is_short)?;
        Some(self.rest.nullable(length)?.unwrap_or_default())
    }

    fn skip_tags(&mut self) -> Option<()> {
        let count = if self.is_flexible {
            self.rest.varint()?
        } else {
            0
        };
        (0..count).try_for_each(|_| {
            self.rest
                .varint()
                .and_then(|_| self.rest.delimited())
                .map(drop)
        })
    }
}

/// Parses a request body. `None` if it is malformed or has too many partitions.
pub fn request(body: &[u8], version: i16) -> Option<Request<'_>> {
    let mut from = Fields {
        rest: Reader(body),
        is_flexible: version >= 9,
    };
    let mut left = 2 * REQUEST_PARTITIONS_MAX;
    let transactional_id = if version < 3 {
        ""
    } else {
        str::from_utf8(from.bytes(true)?).ok()?
    };
    let acks = from.rest.i16()?;
    let _timeout_ms = from.rest.i32()?;
    let mut topics = Vec::new();
    for _ in 0..from.length(false)? {
        let name = str::from_utf8(from.bytes(true)?).ok()?;
        let mut partitions = Vec::new();
        for _ in 0..from.length(false)? {
            partitions.push((from.rest.i32()?, from.bytes(false)?));
            from.skip_tags()?;
            left = left.checked_sub(1)?;
        }
        from.skip_tags()?;
        left = left.checked_sub(1)?;
        topics.push((name, partitions));
    }
    Some(Request {
        transactional_id,
        acks,
        topics,
    })
}

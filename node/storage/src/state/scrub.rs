//! Scrubbing: reads and verifies all of a node's data, so that corruption is found while other
//! nodes still have a good copy. It runs in short steps and holds no resources between them.

use super::row;
use super::shared::Core;
use crate::error::Error;

/// The bytes read per step; the last record or row may exceed it.
const STEP_BYTES: u64 = 1 << 20;

/// A scrub's progress. The default is the start.
#[derive(Debug, Default)]
pub struct Scrub {
    /// Bytes that were checked.
    pub bytes: u64,
    at: At,
}

#[derive(Debug, Default, PartialEq)]
enum At {
    #[default]
    Beginning,
    /// Checking the log records `next..end`. `end` is fixed when the scrub starts, because a busy
    /// cluster writes faster than a scrub reads, and the scrub would never finish.
    Log {
        next: u64,
        end: u64,
    },
    Rows {
        after: Vec<u8>,
    },
    End,
}

impl Scrub {
    /// Whether everything was checked.
    pub fn is_done(&self) -> bool {
        self.at == At::End
    }

    pub(super) fn step(self, core: &Core) -> Result<Scrub, Error> {
        let (at, bytes) = match self.at {
            At::Beginning => (
                At::Log {
                    next: 0,
                    end: core.log.durable().map_or(0, |id| id.index + 1),
                },
                0,
            ),
            At::Log { next, end } if next < end => {
                let (next, bytes) = core
                    .log
                    .verify_on_disk(next, end, STEP_BYTES)
                    .map_err(|e| core.handle_read_error(e))?;
                (At::Log { next, end }, bytes)
            }
            At::Log { .. } => (At::Rows { after: Vec::new() }, 0),
            At::Rows { mut after } => {
                let map = core.map();
                let check = |key: &[u8], value: &[u8]| row::read(core.shard, key, value).map(drop);
                let bytes = map
                    .walk(map.rows, &mut after, STEP_BYTES, check)
                    .map_err(|e| core.handle_read_error(e))?;
                (
                    if bytes == 0 {
                        At::End
                    } else {
                        At::Rows { after }
                    },
                    bytes,
                )
            }
            At::End => (At::End, 0),
        };
        Ok(Scrub {
            bytes: self.bytes + bytes,
            at,
        })
    }
}

//! Gathers concurrent single messages for one queue, so that they can share a command.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_machine::limits::TRANSACTION_MESSAGES_MAX;
use quorate_machine::reply::PositionRun;
use tokio::sync::oneshot;

use crate::error::{CommandError, Overload};

/// The maximum number of publish commands in flight for one queue and user. With two, one command
/// is replicated while the replies to the other are sent.
const WRITERS_MAX: usize = 2;
/// The maximum size of a message that shares a command with others. A larger message gains nothing
/// from sharing.
pub(crate) const GATHERED_BYTES_MAX: usize = 16 * 1024;
const COMMAND_BYTES_MAX: usize = 512 * 1024;
/// The maximum number of single publishes that wait to be batched, over all queues. The connection
/// limit does not bound them, because a caller can disconnect and leave its message behind.
const WAITING_MAX: usize = 8192;

pub(crate) type Stored = Result<PositionRun, CommandError>;
pub(crate) type Waiting = (Bytes, oneshot::Sender<Stored>);
/// Identifies a group of publishes that can share a command: namespace, queue, user id and user
/// revision.
pub(crate) type LaneKey = (String, String, u64, u64);

#[derive(Default)]
pub(crate) struct Lanes(Mutex<Gathering>);

#[derive(Default)]
struct Gathering {
    lanes: BTreeMap<LaneKey, Lane>,
    waiting: usize,
}

#[derive(Default)]
struct Lane {
    waiting: VecDeque<Waiting>,
    writers: usize,
}

impl Lanes {
    /// Queues a message with the others that can share its command. Returns whether the caller has
    /// to start a writer task.
    pub(crate) fn add(&self, key: &LaneKey, message: Waiting) -> Result<bool, Overload> {
        let mut all = self.0.lock();
        if all.waiting >= WAITING_MAX {
            return Err(Overload::Waiting);
        }
        all.waiting += 1;
        let lane = all.lanes.entry(key.clone()).or_default();
        lane.waiting.push_back(message);
        let needs_writer = lane.writers < WRITERS_MAX;
        lane.writers += usize::from(needs_writer);
        Ok(needs_writer)
    }

    /// Takes the next group of messages for a writer. After `None`, the writer must stop.
    pub(crate) fn take(&self, key: &LaneKey) -> Option<Vec<Waiting>> {
        let all = &mut *self.0.lock();
        let lane = all.lanes.get_mut(key)?;
        if lane.waiting.is_empty() {
            lane.writers -= 1;
            if lane.writers == 0 {
                all.lanes.remove(key);
            }
            return None;
        }
        let mut bytes = 0;
        let fits = |(message, _): &&Waiting| {
            bytes += message.len();
            bytes <= COMMAND_BYTES_MAX
        };
        let count = lane
            .waiting
            .iter()
            .take(TRANSACTION_MESSAGES_MAX)
            .take_while(fits)
            .count();
        all.waiting -= count;
        Some(lane.waiting.drain(..count).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(lanes: &Lanes, key: &LaneKey, bytes: usize) -> Result<bool, Overload> {
        lanes.add(key, (vec![0; bytes].into(), oneshot::channel().0))
    }

    #[test]
    fn publishes_arriving_while_all_writers_are_busy_are_batched() {
        let lanes = Lanes::default();
        let key = LaneKey::default();
        let started: Vec<_> = (0..40)
            .map(|_| add(&lanes, &key, GATHERED_BYTES_MAX).unwrap())
            .collect();
        assert_eq!(
            started.iter().filter(|started| **started).count(),
            WRITERS_MAX
        );
        let sizes: Vec<_> = (0..4)
            .map(|_| lanes.take(&key).map(|group| group.len()))
            .collect();
        assert_eq!(sizes, [Some(32), Some(8), None, None]);
        assert!(lanes.0.lock().lanes.is_empty());
    }

    #[test]
    fn publish_is_rejected_as_overload_when_too_many_are_waiting() {
        let lanes = Lanes::default();
        let key = LaneKey::default();
        (0..WAITING_MAX).for_each(|_| _ = add(&lanes, &key, 1).unwrap());
        assert_eq!(add(&lanes, &key, 1), Err(Overload::Waiting));
        assert_eq!(lanes.take(&key).unwrap().len(), TRANSACTION_MESSAGES_MAX);
        assert_eq!(add(&lanes, &key, 1), Ok(false));
    }
}

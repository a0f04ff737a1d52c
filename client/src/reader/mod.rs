//! Reads a queue like a log, without leasing messages.

mod log;

use std::ops::Range;
use std::task::Poll;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::calls::Caller;
use crate::error::Error;
use crate::partitioned::{lacks_definition, recount, recount_at};
use crate::select::Start;

pub(crate) use log::Log;
pub use log::StoredMessage;

/// The delay before retrying a partition that does not have the queue yet.
const RETRY: Duration = Duration::from_millis(500);

/// Reads a queue's stored messages in position order. Resumes automatically after a leader change.
///
/// Messages from different partitions are interleaved, and each partition keeps its order. A reader
/// opened with `follow` also finds partitions that are added later.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Start};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let mut reader = client.queues().read("orders", Start::Earliest, 0, true);
/// while let Some(message) = reader.next().await {
///     let message = message?;
///     println!("{}: {} bytes", message.position, message.body.len());
/// }
/// # Ok(())
/// # }
/// ```
pub struct Reader {
    calls: Caller,
    queue: String,
    start: Start,
    follow: bool,
    /// Messages still to return.
    left: u64,
    /// The only stream, until the queue is known to have partitions.
    single: Option<Log>,
    recount_at: Instant,
    partitions: u32,
    /// Reads in flight. They are stored here so that they survive a cancelled `next`. The lock only
    /// keeps the reader `Sync`.
    running: Mutex<FuturesUnordered<BoxFuture<'static, Event>>>,
    last: Option<u32>,
}

enum Event {
    Read(u32, Box<Log>, Box<Result<StoredMessage, Error>>),
    Ended,
    Counted(Option<u32>),
}

impl Reader {
    pub(crate) fn new(calls: Caller, queue: &str, start: Start, count: u64, follow: bool) -> Self {
        Self {
            single: Some(Log::new(calls.clone(), queue, start, count, follow)),
            last: calls.bound_partition(),
            calls,
            queue: queue.to_owned(),
            start,
            follow,
            left: if count == 0 { u64::MAX } else { count },
            recount_at: recount_at(0),
            partitions: 0,
            running: Mutex::default(),
        }
    }

    /// Returns the next message, or `None` at the end. A following reader waits at the end of the
    /// queue instead. Cancel safe.
    ///
    /// # Errors
    /// - [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `OUT_OF_RANGE` (a position beyond the
    ///   end), `PARTITION_REQUIRED` (a position in a partitioned queue) or `INVALID`.
    /// - [`Error::NoLeader`] if no leader is found within the client's timeout.
    ///
    /// After an error, the next call retries from the same position.
    pub async fn next(&mut self) -> Option<Result<StoredMessage, Error>> {
        while let Some(log) = &mut self.single {
            if let Poll::Ready(next) = log.try_next() {
                self.left -= u64::from(next.is_some());
                return next;
            }
            let has_begun = log.has_begun();
            if self.follow
                && has_begun
                && self.calls.bound_partition().is_none()
                && Instant::now() >= self.recount_at
            {
                self.recount_at = recount_at(0);
                if let Some(partitions @ 1..) = recount(&self.calls, &self.queue).await {
                    self.split_into_partitions(partitions);
                }
            } else if let Err(error) = log.fill_buffer().await {
                match error.partitions() {
                    Some(partitions) if has_begun || !matches!(self.start, Start::Position(_)) => {
                        self.split_into_partitions(partitions);
                    }
                    _ => return Some(Err(error)),
                }
            }
        }
        while self.left > 0 {
            match self.running.get_mut().next().await? {
                Event::Read(partition, log, result) => {
                    self.start_read(partition, log);
                    self.left -= u64::from(result.is_ok());
                    self.last = Some(partition);
                    return Some(*result);
                }
                Event::Ended => {}
                Event::Counted(partitions) => {
                    self.add_partitions(partitions.unwrap_or(0), Start::Earliest)
                }
            }
        }
        None
    }

    /// The partition of the last result of [`Reader::next`]; `None` if the queue is not
    /// partitioned.
    pub fn partition(&self) -> Option<u32> {
        self.last
    }

    /// Positions after the last message read that are known to be no longer stored. Use it for gaps
    /// at the end, since [`StoredMessage::missing`] covers only gaps before a message. On a
    /// partitioned queue the result is empty unless the client is bound to a partition.
    pub fn missing(&self) -> impl Iterator<Item = Range<u64>> {
        self.single.iter().flat_map(Log::missing)
    }

    /// Continues an earlier read after the queue was split into `partitions` partitions. This
    /// reader's start position applies to partition 0, and the others are read from the beginning.
    #[doc(hidden)]
    pub fn resume_in_partitions(&mut self, partitions: u32) {
        self.start = Start::Earliest;
        self.split_into_partitions(partitions);
    }

    /// Changes from one stream to one for each partition.
    fn split_into_partitions(&mut self, partitions: u32) {
        let Some(mut first) = self.single.take() else {
            return;
        };
        // Partitions added during a read hold only newer messages, so read them from the beginning.
        let start = if first.has_begun() {
            Start::Earliest
        } else {
            self.start
        };
        first.bind_to_first();
        self.start_read(0, Box::new(first));
        self.partitions = 1;
        self.add_partitions(partitions, start);
    }

    /// Starts reading new partitions, and schedules the next refresh of the count.
    fn add_partitions(&mut self, partitions: u32, start: Start) {
        let start = if matches!(self.start, Start::Time(_)) {
            self.start
        } else {
            start
        };
        let count = if self.left > u64::from(u32::MAX) {
            0
        } else {
            self.left
        };
        for partition in self.partitions..partitions {
            let log = Log::new(
                self.calls.partition(partition),
                &self.queue,
                start,
                count,
                self.follow,
            );
            self.start_read(partition, Box::new(log));
        }
        self.partitions = self.partitions.max(partitions);
        if self.follow {
            let calls = self.calls.clone();
            let queue = self.queue.clone();
            let at = recount_at(self.partitions);
            self.running.get_mut().push(Box::pin(async move {
                tokio::time::sleep_until(at).await;
                Event::Counted(recount(&calls, &queue).await)
            }));
        }
    }

    fn start_read(&mut self, partition: u32, mut log: Box<Log>) {
        // If the queue is really gone, partition 0 reports the error.
        let follow = self.follow;
        let is_added = partition > 0;
        self.running.get_mut().push(Box::pin(async move {
            loop {
                match log.next().await {
                    Some(Err(error)) if is_added && follow && lacks_definition(&error) => {}
                    // The partition does not have the queue yet, so it has no messages.
                    Some(Err(error))
                        if is_added && !log.has_begun() && lacks_definition(&error) =>
                    {
                        return Event::Ended;
                    }
                    Some(result) => return Event::Read(partition, log, Box::new(result)),
                    None => return Event::Ended,
                }
                tokio::time::sleep(RETRY).await;
            }
        }));
    }
}

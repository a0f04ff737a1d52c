//! A producer's sessions: one, or one for each partition that it has sent to.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use quorate_terms::partitions::PARTITIONS_MAX;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::actor::{Actor, Command};
use super::ledger::{Cutting, Ledger};
use super::shared::Shared;
use super::stream::{Opener, Stream};
use crate::calls::Caller;
use crate::error::Error;
use crate::message::Meta;
use crate::partitioned::destination;

/// Messages without a key stay with one partition for this long at most, besides the linger.
const RUN_MAX: Duration = Duration::from_millis(5);

/// What all sessions of a producer have in common.
pub(super) struct Settings {
    pub(super) calls: Caller,
    pub(super) queue: String,
    pub(super) name: String,
    pub(super) ttl_ms: u64,
    pub(super) cutting: Cutting,
    pub(super) ends_with_refusal: bool,
}

/// The handle of one session. Dropping it stops the session's task.
pub(super) struct Session {
    pub(super) shared: Arc<Shared>,
    pub(super) commands: mpsc::UnboundedSender<Command>,
    task: JoinHandle<()>,
}

/// See the module.
pub(super) struct Sessions {
    settings: Settings,
    first: Session,
    /// Those of the partitions from 1 on; none if everything goes through the first.
    others: Box<[OnceLock<Session>]>,
    run: Mutex<Run>,
    /// A send need not be polled within the runtime.
    runtime: Handle,
}

/// Consecutive messages without a key, which go to one partition.
struct Run {
    partition: u32,
    left: usize,
    until: Instant,
}

impl Sessions {
    /// With `is_direct`, each message is sent to its own partition.
    pub(super) fn new(settings: Settings, (mut opener, stream): (Opener, Stream), is_direct: bool) -> Self {
        let (mut others, mut partition, last_seq) = (Vec::new(), 0, stream.opened.last_seq);
        if is_direct {
            let partitions = stream.opened.partitions.min(PARTITIONS_MAX);
            others.resize_with(partitions as usize - 1, OnceLock::new);
            // Producers that send only a few messages must not all choose the same partition.
            partition = (opener.router.random().next_u64() % u64::from(partitions)) as u32;
            opener.resume(&stream.opened);
            opener.bind_to_first();
        }
        let first = Session::start(&settings, opener, (!is_direct).then_some(stream), last_seq);
        let run = Mutex::new(Run { partition, left: 0, until: Instant::now() });
        Self { settings, first, others: others.into(), run, runtime: Handle::current() }
    }

    /// The session for a message, and the message's partition if that is known.
    pub(super) fn choose(&self, meta: &Meta, partitions: u32) -> (&Session, Option<u32>) {
        if partitions == 0 {
            return (&self.first, None);
        }
        let partition = destination(meta, partitions);
        if self.others.is_empty() {
            let bound = self.settings.calls.bound().filter(|bound| *bound < partitions);
            return (&self.first, partition.or(bound));
        }
        let partition = partition.unwrap_or_else(|| self.rotate(partitions));
        // The server judges a partition beyond the known count: the queue may have been raised.
        let Some(slot) = self.slot(partition) else { return (&self.first, Some(partition)) };
        let session = slot.get_or_init(|| {
            let (Settings { calls, name, ttl_ms, .. }, _runtime) = (&self.settings, self.runtime.enter());
            let mut opener = Opener::new(&calls.partition(partition), name.clone(), *ttl_ms, String::new());
            opener.added = Some((calls.clone(), partition));
            Session::start(&self.settings, opener, None, 0)
        });
        (session, Some(partition))
    }

    fn slot(&self, partition: u32) -> Option<&OnceLock<Session>> {
        self.others.get((partition as usize).checked_sub(1)?)
    }

    /// The room in a partition's window; `None` if its session has failed.
    fn room(&self, partition: u32) -> Option<usize> {
        let session = self.slot(partition).map_or(Some(&self.first), OnceLock::get);
        let Some(Session { shared, .. }) = session else { return Some(self.settings.cutting.window.0) };
        (!shared.messages.is_closed()).then(|| shared.messages.available_permits())
    }

    /// The partition for a message that may go anywhere. It changes with each batch, to the next one with the
    /// most room, so that slow and failed partitions are avoided.
    fn rotate(&self, partitions: u32) -> u32 {
        let (Cutting { messages, linger, window, .. }, now) = (self.settings.cutting, Instant::now());
        let mut run = self.run.lock();
        let is_filling = self.room(run.partition).is_some_and(|room| (1..window.0).contains(&room));
        if run.left == 0 || now >= run.until || !is_filling {
            // Of equals, `max_by_key` takes the last.
            let following = (1..=partitions).rev().map(|offset| (run.partition + offset) % partitions);
            let partition = following.max_by_key(|partition| self.room(*partition)).unwrap_or(0);
            *run = Run { partition, left: messages, until: now + linger + RUN_MAX };
        }
        run.left -= 1;
        run.partition
    }

    fn all(&self) -> Vec<&Session> {
        std::iter::once(&self.first).chain(self.others.iter().filter_map(OnceLock::get)).collect()
    }

    pub(super) fn abort(&self) {
        self.all().into_iter().for_each(|session| session.task.abort());
    }

    pub(super) async fn flush(&self) -> Result<(), Error> {
        let mut flushes = Vec::new();
        for session in self.all() {
            flushes.push(session.flush(&self.settings));
        }
        join_all(flushes).await.into_iter().collect()
    }

    pub(super) async fn close(&self) -> Result<(), Error> {
        let mut closes = Vec::new();
        for session in self.all() {
            closes.push(session.close(&self.settings));
        }
        join_all(closes).await.into_iter().collect()
    }
}

impl Session {
    /// Without a stream, the task opens one while messages wait.
    fn start(settings: &Settings, opener: Opener, stream: Option<Stream>, last_seq: u64) -> Self {
        let (messages, bytes) = settings.cutting.window;
        let (messages, bytes) = (Semaphore::new(messages), Semaphore::new(bytes));
        let shared = Arc::new(Shared { messages, bytes, failed: Mutex::new(None) });
        #[expect(clippy::disallowed_methods, reason = "the window bounds the messages")]
        let (commands, inbox) = mpsc::unbounded_channel();
        let ledger = Ledger::new(last_seq, settings.cutting);
        let ends = (settings.calls.timeout, settings.ends_with_refusal);
        let task =
            Actor::new(opener, settings.queue.clone(), ledger, inbox, shared.clone(), ends).start(stream);
        Self { shared, commands, task }
    }

    async fn flush(&self, settings: &Settings) -> Result<(), Error> {
        let _ = self.commands.send(Command::Flush); // if it is over, the window says why
        // The semaphore is fair: the whole window becomes free when all that came before has been answered.
        let all = self.shared.messages.acquire_many(settings.cutting.window.0 as u32).await;
        all.map(drop).map_err(|_| self.shared.failure())
    }

    async fn close(&self, settings: &Settings) -> Result<(), Error> {
        self.flush(settings).await?;
        let (reply, closed) = oneshot::channel();
        let deadline = settings.calls.deadline();
        self.commands.send(Command::Close { reply, deadline }).map_err(|_| self.shared.failure())?;
        closed.await.unwrap_or_else(|_| Err(self.shared.failure()))
    }
}

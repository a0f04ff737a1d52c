//! A producer's sessions: one, or one for each partition that it has sent to.

use std::sync::Arc;

use futures::future::join_all;
use parking_lot::Mutex;
use quorate_terms::partitions::PARTITIONS_MAX;
use tokio::runtime::Handle;
use tokio::sync::{RwLock, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::actor::{Actor, Command};
use super::keyless::{Health, Run};
use super::ledger::{BatchLimits, Ledger};
use super::raise::Recount;
use super::receipt::Route;
use super::shared::SessionWindow;
use super::stream::{Opener, Stream};
use crate::calls::Caller;
use crate::error::Error;
use crate::message::Meta;
use crate::partitioned::{Closing, close_all, destination};

/// What all sessions of a producer have in common.
pub(super) struct Settings {
    pub(super) calls: Caller,
    pub(super) queue: String,
    pub(super) name: String,
    pub(super) ttl_ms: u64,
    pub(super) limits: BatchLimits,
    pub(super) ends_with_refusal: bool,
    /// Whether each message goes straight to its own partition, through a session there, if the
    /// queue is partitioned.
    pub(super) is_direct: bool,
}

/// The handle of one session.
pub(super) struct Session {
    pub(super) shared: Arc<SessionWindow>,
    pub(super) commands: mpsc::UnboundedSender<Command>,
    pub(super) health: Health,
    task: JoinHandle<()>,
}

/// The sessions of one producer.
pub(super) struct Sessions {
    pub(super) settings: Settings,
    first: Arc<Session>,
    pub(super) table: Mutex<Table>,
    /// Read-locked by a send from choosing its session until its message is queued. Write-locked to
    /// change the partition count.
    pub(super) routing: RwLock<()>,
    /// Used to spawn tasks, because a send may be polled outside the runtime.
    pub(super) runtime: Handle,
}

/// Routing table from partitions to sessions.
pub(super) struct Table {
    /// The partition count that the producer currently uses.
    pub(super) partitions: u32,
    /// The session of each partition; empty if everything goes through the first session.
    pub(super) direct: Vec<Option<Arc<Session>>>,
    pub(super) run: Run,
    pub(super) recount: Recount,
}

/// The session and partition chosen for a message.
pub(super) struct Choice {
    pub(super) session: Arc<Session>,
    pub(super) route: Route,
    /// Whether nothing ties the message to a partition, so that it may go to any other.
    pub(super) is_keyless: bool,
}

impl Sessions {
    pub(super) fn new(settings: Settings, mut opener: Opener, stream: Stream) -> Arc<Self> {
        let partitions = stream.opened.partitions.min(PARTITIONS_MAX);
        let last_seq = stream.opened.last_seq;
        let is_direct = settings.is_direct && partitions > 1;
        let mut start = 0;
        if is_direct {
            // Start at a random partition, so that short-lived producers do not all use the same
            // one.
            start = (opener.router.random().next_u64() % u64::from(partitions)) as u32;
            opener.resume(&stream.opened);
            opener.bind_to_first();
        }
        let first = Session::start(&settings, opener, (!is_direct).then_some(stream), last_seq);
        let mut direct = Vec::new();
        if is_direct {
            direct.push(Some(first.clone()));
            direct.resize(partitions as usize, None);
        }
        let table = Table {
            partitions,
            direct,
            run: Run::new(start),
            recount: Recount::new(partitions),
        };
        Arc::new(Self {
            settings,
            first,
            table: table.into(),
            routing: RwLock::new(()),
            runtime: Handle::current(),
        })
    }

    pub(super) fn choose_session(self: &Arc<Self>, meta: &Meta, now: Instant) -> Choice {
        let mut table = self.table.lock();
        let choice = self.choose_session_in_table(&mut table, meta, now);
        self.refresh_count_if_due(&mut table, &choice.session, now);
        choice
    }

    fn choose_session_in_table(&self, table: &mut Table, meta: &Meta, now: Instant) -> Choice {
        let through_first = |route| Choice {
            session: self.first.clone(),
            route,
            is_keyless: false,
        };
        if table.partitions == 0 {
            return through_first(Route::default());
        }
        let partition = destination(meta, table.partitions);
        let count = meta.partition().is_none().then_some(table.partitions);
        if table.direct.is_empty() {
            let bound = self.settings.calls.bound_partition();
            let own = bound.filter(|bound| *bound < table.partitions);
            return through_first(Route {
                partition: partition.or(own),
                count,
                entry: bound.or(Some(0)),
            });
        }
        let is_keyless = partition.is_none();
        let partition =
            partition.unwrap_or_else(|| table.next_keyless_partition(self.settings.limits, now));
        // The partition may be newer than the known count, so let the server validate it. Send the
        // message through partition 0 in that case.
        let entry = if partition < table.partitions {
            partition
        } else {
            0
        };
        let route = Route {
            partition: Some(partition),
            count,
            entry: Some(entry),
        };
        Choice {
            session: self.session(table, entry),
            route,
            is_keyless,
        }
    }

    /// The session of a partition, which is opened on first use.
    pub(super) fn session(&self, table: &mut Table, partition: u32) -> Arc<Session> {
        let open = || {
            let Settings {
                calls,
                queue,
                name,
                ttl_ms,
                ..
            } = &self.settings;
            let _runtime = self.runtime.enter();
            // Partition 0 needs a different session name. If the queue was partitioned after the
            // producer opened, the producer's first session already uses `name` there.
            let name = if partition == 0 {
                format!("{name}-0")
            } else {
                name.clone()
            };
            let mut opener = Opener::new(&calls.partition(partition), name, *ttl_ms, queue.clone());
            opener.added = Some((calls.clone(), partition));
            Session::start(&self.settings, opener, None, 0)
        };
        table.direct[partition as usize]
            .get_or_insert_with(open)
            .clone()
    }

    fn all_sessions(&self) -> Vec<Arc<Session>> {
        let table = self.table.lock();
        let added = table
            .direct
            .iter()
            .flatten()
            .filter(|session| !Arc::ptr_eq(session, &self.first));
        std::iter::once(&self.first).chain(added).cloned().collect()
    }

    pub(super) fn abort(&self) {
        self.all_sessions()
            .into_iter()
            .for_each(|session| session.task.abort());
    }

    pub(super) async fn flush(&self) -> Result<(), Error> {
        let all = self.all_sessions();
        let mut flushes = Vec::new();
        for session in &all {
            flushes.push(session.flush(&self.settings));
        }
        join_all(flushes).await.into_iter().collect()
    }

    pub(super) async fn close(&self) -> Result<(), Error> {
        // Flush all sessions before closing any, since a message may still move between them.
        let flushed = self.flush().await;
        let all = self.all_sessions();
        let mut closes = Vec::new();
        // Skip disconnected sessions: they have nothing left to send, and expire on the server.
        for session in all
            .iter()
            .filter(|it| Arc::ptr_eq(it, &self.first) || *it.shared.connected.borrow())
        {
            let ended = Box::pin(session.close(&self.settings));
            closes.push(Closing {
                ended,
                idle: Box::pin(std::future::ready(())),
            });
        }
        flushed.and(close_all(closes).await)
    }
}

impl Session {
    /// Starts the session's background task. If `stream` is `None`, the task opens one while
    /// messages queue up.
    fn start(
        settings: &Settings,
        opener: Opener,
        stream: Option<Stream>,
        last_seq: u64,
    ) -> Arc<Self> {
        let (messages, bytes) = settings.limits.window;
        let shared = Arc::new(SessionWindow::new(messages, bytes));
        #[expect(clippy::disallowed_methods, reason = "the window bounds the messages")]
        let (commands, inbox) = mpsc::unbounded_channel();
        let ledger = Ledger::new(last_seq, settings.limits);
        let task = Actor::new(
            opener,
            settings.queue.clone(),
            ledger,
            inbox,
            shared.clone(),
            settings.calls.timeout,
            settings.ends_with_refusal,
        )
        .start(stream);
        Arc::new(Self {
            shared,
            commands,
            health: Health::new(),
            task,
        })
    }

    async fn flush(&self, settings: &Settings) -> Result<(), Error> {
        let _ = self.commands.send(Command::Flush); // if the task has ended, so has the semaphore
        // The semaphore is fair, so the whole window is acquired only after all earlier messages
        // have completed.
        let all = self
            .shared
            .messages
            .acquire_many(settings.limits.window.0 as u32)
            .await;
        all.map(drop).map_err(|_| self.shared.failure())
    }

    async fn close(&self, settings: &Settings) -> Result<(), Error> {
        let (reply, closed) = oneshot::channel();
        let deadline = settings.calls.deadline();
        self.commands
            .send(Command::Close { reply, deadline })
            .map_err(|_| self.shared.failure())?;
        closed.await.unwrap_or_else(|_| Err(self.shared.failure()))
    }
}

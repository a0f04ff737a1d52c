//! A consumer's sessions: one, or one for each partition of its queue.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use quorate_proto::v1;
use quorate_terms::limits::CREDIT_BYTES_DEFAULT;
use quorate_terms::partitions::split;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::actor::{Actor, Command};
use super::held::SessionHandle;
use super::limit::BufferLimit;
use super::shared::{Place, SessionBuffer};
use super::signal::Signal;
use super::stream::{Opener, Stream};
use super::supervisor;
use crate::calls::Caller;
use crate::error::Error;
use crate::partitioned::{Closing, Load, Turns, close_all};
use crate::router::Failed;

/// How long an attach waits for the partitions other than the first. Slower ones join later.
const ATTACH_OTHERS: Duration = Duration::from_secs(2);
/// How often to check whether the partitions other than the first have attached.
const ATTACH_POLL: Duration = Duration::from_millis(5);

/// A delivery and its session.
pub(super) type Taken = (v1::Delivery, Arc<SessionHandle>);
type Supervised = (Arc<Group>, JoinHandle<()>);
type Next = Poll<Option<Result<Taken, Error>>>;

/// What all sessions of a consumer have in common.
pub(super) struct Settings {
    pub(super) calls: Caller,
    /// The attach request, with the credit of the whole consumer.
    pub(super) attach: v1::Attach,
    pub(super) restarts: bool,
    pub(super) limit: Option<Arc<dyn BufferLimit>>,
    /// Minimum credit per partition.
    pub(super) floor: u32,
}

/// The sessions of one consumer.
pub(super) struct Group {
    pub(super) lease: Duration,
    signal: Arc<Signal>,
    /// Lock order: take this lock before any session's lock.
    state: Mutex<State>,
}

struct State {
    settings: Settings,
    /// Indexed by partition.
    sessions: Vec<Session>,
    turns: Turns,
    /// The session to poll first for the next delivery.
    next: usize,
    /// The waiting application task. New sessions and freed credit wake it.
    waker: Option<Waker>,
    /// The consumer is detaching or has ended, so no sessions are added.
    is_closing: bool,
    /// One session has ended, which ends the consumer.
    has_ended: bool,
}

struct Session {
    common: Arc<SessionHandle>,
    task: JoinHandle<()>,
    /// The credit last sent to the session.
    credit: u32,
}

impl Settings {
    fn opener(&self, partition: u32, partitions: u32, credit: u32) -> Opener {
        let calls = self.calls.partition(partition);
        let bytes = Some(self.attach.credit_bytes)
            .filter(|bytes| *bytes > 0)
            .unwrap_or(CREDIT_BYTES_DEFAULT);
        let credit_bytes = bytes.div_ceil(partitions.into());
        let attach = v1::Attach {
            namespace: calls.namespace(),
            credit,
            credit_bytes,
            ..self.attach.clone()
        };
        Opener {
            router: calls.router,
            attach,
            is_added: partition > 0,
        }
    }
}

impl Group {
    /// Attaches a consumer. Returns its sessions and the background task that supervises them.
    pub(super) fn attach(settings: Settings) -> BoxFuture<'static, Result<Supervised, Error>> {
        Box::pin(async move {
            let mut turns = Turns::new(settings.attach.credit, settings.floor);
            let mut partitions = 0;
            let mut opener = Opener::new(settings.calls.router.clone(), settings.attach.clone());
            let stream = loop {
                match opener
                    .attach(settings.calls.deadline())
                    .await
                    .map_err(Failed::into_write_error)
                {
                    Ok(stream) => break stream,
                    Err(error) => {
                        partitions = error
                            .partitions()
                            .filter(|_| partitions == 0)
                            .ok_or(error)?
                    }
                }
                turns.set_partitions(partitions as usize);
                opener = settings.opener(0, partitions, turns.base_credit(0));
            };
            let calls = settings.calls.clone();
            let queue = settings.attach.queue.clone();
            let lease = Duration::from_millis(stream.attached.lease_ms);
            let sessions = Vec::new();
            let is_closing = false;
            let has_ended = false;
            let state = State {
                settings,
                sessions,
                turns,
                next: 0,
                waker: None,
                is_closing,
                has_ended,
            };
            let group = Arc::new(Self {
                lease,
                signal: Arc::default(),
                state: Mutex::new(state),
            });
            group.start_session(&mut group.state.lock(), opener, Some(stream));
            if partitions > 0 {
                group.resize(partitions);
                // If this future is dropped, each session ends when its last command sender is
                // dropped.
                if let Err(error) = group.wait_for_other_partitions().await {
                    let _ = group.detach().await; // otherwise the sessions time out
                    return Err(error);
                }
            }
            let task = tokio::spawn(supervisor::run(
                group.clone(),
                group.signal.clone(),
                calls,
                queue,
            ));
            Ok((group, task))
        })
    }

    async fn wait_for_other_partitions(&self) -> Result<(), Error> {
        let until = Instant::now() + ATTACH_OTHERS;
        for common in self.session_handles() {
            while !common.shared.was_attached()
                && common.shared.fatal_error().is_none()
                && Instant::now() < until
            {
                tokio::time::sleep(ATTACH_POLL).await;
            }
            common.shared.fatal_error().map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    fn start_session(&self, state: &mut State, opener: Opener, stream: Option<Stream>) {
        let Settings {
            calls,
            restarts,
            limit,
            ..
        } = &state.settings;
        let v1::Attach {
            namespace,
            queue,
            subscription,
            credit,
            executes_runs,
            ..
        } = opener.attach.clone();
        let partition = split(&namespace)
            .1
            .map_or_else(Default::default, Into::into);
        let shared = Arc::new(SessionBuffer::of(
            Place {
                namespace: split(&namespace).0.into(),
                queue,
                subscription,
                partition,
            },
            self.signal.clone(),
        ));
        #[expect(
            clippy::disallowed_methods,
            reason = "the credit bounds the settles, and all else is one at a time"
        )]
        let (commands, inbox) = mpsc::unbounded_channel();
        let timeout = calls.timeout;
        let task = Actor::new(
            opener,
            inbox,
            shared.clone(),
            timeout,
            *restarts,
            limit.clone(),
        )
        .start(stream);
        let common = Arc::new(SessionHandle {
            shared,
            commands,
            timeout,
            lease: self.lease,
            is_mock: false,
            executes_runs,
        });
        state.sessions.push(Session {
            common,
            task,
            credit,
        });
    }

    /// Adjusts to the queue's partition count, which shrinks only if the queue was deleted and
    /// recreated.
    pub(super) fn resize(&self, partitions: u32) {
        let mut state = self.state.lock();
        let count = partitions.max(1) as usize;
        if state.is_closing || count == state.sessions.len() {
            return;
        }
        state.sessions[0]
            .common
            .shared
            .place
            .partition
            .get_or_init(|| 0);
        let kept = count.min(state.sessions.len());
        state
            .sessions
            .drain(kept..)
            .for_each(|session| session.task.abort());
        state.turns.set_partitions(count);
        for partition in kept..count {
            let opener = state.settings.opener(
                partition as u32,
                partitions,
                state.turns.base_credit(partition),
            );
            self.start_session(&mut state, opener, None);
        }
        self.credit_changed(&mut state);
    }

    fn credit_changed(&self, state: &mut State) {
        state.send_credits();
        self.signal.watch_load(state.turns.is_scarce());
        state.waker.take().into_iter().for_each(Waker::wake);
    }

    /// Redistributes credit among the partitions when there is too little for all. Returns true if
    /// the caller should repeat the call soon, even without a change in load.
    pub(super) fn rebalance_credit(&self) -> bool {
        let state = &mut *self.state.lock();
        let only_first = state.sessions[0].common.shared.holds_others();
        if state.turns.set_only_first(only_first) {
            self.credit_changed(state);
        }
        if !state.turns.is_scarce() || state.is_closing {
            return false;
        }
        let loads = state.loads();
        let surplus = state
            .turns
            .rotate_credit(&loads, state.next, Instant::now());
        // Update the credit first, or the released messages would be redelivered at once.
        state.send_credits();
        for partition in surplus {
            let common = &state.sessions[partition].common;
            common.release_dropped(common.shared.drop_untaken());
        }
        let is_buffered = loads.iter().any(|load| load.buffered > 0);
        if is_buffered && total_held(&loads) < state.turns.limit() {
            state.waker.take().into_iter().for_each(Waker::wake);
        }
        is_buffered || state.turns.needs_timer()
    }

    /// Takes the next prefetched delivery.
    pub(super) fn pop(&self) -> Option<Taken> {
        let mut state = self.state.lock();
        if let [only] = &state.sessions[..] {
            return only.common.pop();
        }
        if state.has_ended || state.is_full() {
            return None;
        }
        let mut order = state.poll_order(None);
        let (index, taken) =
            order.find_map(|index| Some((index, state.sessions[index].common.pop()?)))?;
        state.on_delivery_taken(index);
        Some(taken)
    }

    /// Polls for the next delivery, error or end of stream. `only` restricts it to one partition.
    pub(super) fn poll_next(&self, cx: &mut Context<'_>, only: Option<u32>) -> Next {
        let mut state = self.state.lock();
        let next = match &state.sessions[..] {
            [single] => single.poll_next(cx),
            _ => state.poll_any(cx, only),
        };
        if next.is_pending()
            && !state
                .waker
                .as_ref()
                .is_some_and(|waker| waker.will_wake(cx.waker()))
        {
            state.waker = Some(cx.waker().clone());
        }
        next
    }

    pub(super) fn session_handles(&self) -> Vec<Arc<SessionHandle>> {
        self.state
            .lock()
            .sessions
            .iter()
            .map(|session| session.common.clone())
            .collect()
    }

    pub(super) fn sum(&self, figure: fn(&SessionBuffer) -> u64) -> u64 {
        self.state
            .lock()
            .sessions
            .iter()
            .map(|session| figure(&session.common.shared))
            .sum()
    }

    pub(super) fn partitions(&self) -> u32 {
        Some(self.state.lock().sessions.len() as u32)
            .filter(|count| *count > 1)
            .unwrap_or(0)
    }

    pub(super) fn is_connected(&self) -> bool {
        self.state.lock().is_connected()
    }

    pub(super) fn set_credit(&self, credit: u32) {
        let mut state = self.state.lock();
        state.turns.set_credit(credit);
        self.credit_changed(&mut state);
    }

    pub(super) fn set_discards(&self, discards: bool) {
        let mut state = self.state.lock();
        state.settings.attach.discards = discards;
        state
            .sessions
            .iter()
            .for_each(|session| session.send(Command::Discards(discards)));
    }

    /// Sends a command to every session. Returns reply channels only for sessions that were ever
    /// attached. The other sessions hold no leases, and their partitions may be down for a long
    /// time.
    pub(super) fn broadcast<A>(
        &self,
        command: impl Fn(oneshot::Sender<A>) -> Command,
    ) -> Vec<oneshot::Receiver<A>> {
        let state = self.state.lock();
        let asked = state
            .sessions
            .iter()
            .enumerate()
            .filter_map(|(index, session)| {
                let (reply, answer) = oneshot::channel();
                session.send(command(reply));
                (index == 0 || session.common.shared.was_attached()).then_some(answer)
            });
        asked.collect()
    }

    pub(super) async fn retire(&self) {
        let timeout = {
            let mut state = self.state.lock();
            state.settings.attach.role = v1::ConsumerRole::Passive.into();
            state.turns.set_credit(0);
            state
                .sessions
                .iter_mut()
                .for_each(|session| session.credit = 0);
            state.settings.calls.timeout
        };
        let _ = tokio::time::timeout(timeout, join_all(self.broadcast(Command::Retire))).await;
    }

    pub(super) async fn detach(&self) -> Result<(), Error> {
        let closing = {
            let mut state = self.state.lock();
            state.is_closing = true;
            let deadline = state.settings.calls.deadline();
            // Do not wait for a session that was never attached. It holds no leases, and its
            // partition may be down for a long time.
            let asked = state
                .sessions
                .iter()
                .enumerate()
                .filter_map(|(index, session)| {
                    let closing = session.detach(deadline);
                    (index == 0 || session.common.shared.was_attached()).then_some(closing)
                });
            asked.collect()
        };
        close_all(closing).await
    }

    pub(super) fn abort(&self) {
        let mut state = self.state.lock();
        state.is_closing = true;
        state
            .sessions
            .iter()
            .for_each(|session| session.task.abort());
    }
}

impl State {
    fn poll_any(&mut self, cx: &mut Context<'_>, only: Option<u32>) -> Next {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let is_full = self.is_full();
        for index in self.poll_order(only) {
            let session = &self.sessions[index];
            let fatal = || session.common.shared.fatal_error();
            if is_full && fatal().is_none() {
                continue;
            }
            let error = match session.poll_next(cx) {
                Poll::Pending => continue,
                Poll::Ready(Some(Ok(taken))) => {
                    self.on_delivery_taken(index);
                    return Poll::Ready(Some(Ok(taken)));
                }
                // Do not report the error while another partition is connected. The session's task
                // has already logged it.
                Poll::Ready(Some(Err(error))) if error.is_no_leader() || error.is_out_of_time() => {
                    if self.is_connected() {
                        continue;
                    }
                    return Poll::Ready(Some(Err(error)));
                }
                Poll::Ready(next) => next.and_then(Result::err),
            };
            self.has_ended = true;
            self.is_closing = true;
            self.turns.set_credit(0);
            self.send_credits();
            return Poll::Ready(error.map(Err));
        }
        Poll::Pending
    }

    /// The order in which to poll the sessions for a delivery.
    fn poll_order(&self, only: Option<u32>) -> impl Iterator<Item = usize> + use<> {
        let count = self.sessions.len();
        let (first, length) = only.map_or((self.next, count), |partition| (partition as usize, 1));
        (first..first + length).map(move |index| index % count)
    }

    fn on_delivery_taken(&mut self, index: usize) {
        self.next = index + 1;
        // Withdraw the partition's credit before the application can settle the message. Otherwise
        // this partition would deliver again, ahead of the partitions that are waiting for credit.
        if self.turns.is_scarce() && self.turns.on_message_taken(index) {
            self.sessions[index].set_credit(0);
        }
    }

    /// Whether the application holds as many messages as its credit allows. Checked only if the
    /// partitions' credits add up to more than the consumer's. Otherwise the server enforces the
    /// limit.
    fn is_full(&self) -> bool {
        self.turns.is_scarce() && total_held(&self.loads()) >= self.turns.limit()
    }

    fn loads(&self) -> Vec<Load> {
        let now = Instant::now();
        self.sessions
            .iter()
            .map(|session| session.common.shared.load(now))
            .collect()
    }

    fn is_connected(&self) -> bool {
        self.sessions
            .iter()
            .any(|session| session.common.shared.is_connected())
    }

    fn send_credits(&mut self) {
        let credits = self.turns.credits();
        self.sessions
            .iter_mut()
            .zip(credits)
            .for_each(|(session, credit)| session.set_credit(credit));
    }
}

impl Session {
    fn poll_next(&self, cx: &mut Context<'_>) -> Next {
        let (next, dropped) = self.common.shared.poll_next(cx);
        self.common.release_dropped(dropped);
        next.map(|next| next.map(|next| next.map(|delivery| (delivery, self.common.clone()))))
    }

    fn detach(&self, deadline: Instant) -> Closing<'static> {
        let (waiter, settled) = oneshot::channel();
        let (reply, detached) = oneshot::channel();
        self.send(Command::Settled(waiter));
        self.send(Command::Detach { reply, deadline });
        let shared = self.common.shared.clone();
        let idle = async move {
            if settled.await.is_err() || shared.load(Instant::now()).held > 0 {
                std::future::pending::<()>().await;
            }
        };
        let ended = async { detached.await.unwrap_or(Err(Error::Closed("consumer"))) };
        Closing {
            ended: Box::pin(ended),
            idle: Box::pin(idle),
        }
    }

    fn set_credit(&mut self, credit: u32) {
        if std::mem::replace(&mut self.credit, credit) != credit {
            self.send(Command::Credit(credit));
        }
    }

    /// Sends a command to the session's task. If the task has ended, the caller finds out because
    /// the command's reply channel is dropped.
    fn send(&self, command: Command) {
        let _ = self.common.commands.send(command);
    }
}

fn total_held(loads: &[Load]) -> usize {
    loads.iter().map(|load| load.held).sum()
}

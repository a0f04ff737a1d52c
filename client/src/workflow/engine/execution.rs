//! Drives a [`Replay`]: reads the journal, commits records, and waits.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_proto::v1::{self, AfterRecord, JournalEntry};
use quorate_terms::failure;
use quorate_terms::workflows::{PAGE_MAX, implicit_id};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::batch::Batch;
use super::identity::{Draw, Identity, hash, uuid};
use super::operation::{Action, Ending, Event, OpId, Rejection, StepResult};
use super::plan::{Plan, Settlement, Waiting};
use super::state::{Policy, Replay};
use crate::consumer::Outcome;
use crate::core::Core;
use crate::error::{Error, Reason};
use crate::transaction::Transaction;
use crate::worker::{Handled, Job};

/// How long a run keeps its lease while waiting for a step's outcome or a deadline. If the run's
/// replay took longer than this, the replay's duration applies instead. Replays then take at most
/// half of a long run's time.
const LINGER: Duration = Duration::from_millis(100);
/// A replay that takes this long counts as slow. After a slow replay, a run that waits only for
/// signals keeps its lease for a while, to avoid replaying again.
const SLOW_REPLAY: Duration = Duration::from_millis(20);
/// After executing this long, a run suspends as soon as it waits, so that a polling run does not
/// monopolize its worker.
const TURN: Duration = Duration::from_secs(1);
/// The longest time that one journal read waits for new entries.
const POLL_MAX: Duration = Duration::from_secs(1);
/// The pause before a failed journal record commit is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long the result of a step is kept while its transaction meets backpressure. It is short,
/// because the run occupies a worker meanwhile.
const BACKPRESSURE_WAIT: Duration = Duration::from_millis(300);

/// Flags by which a worker controls the workflow runs that it executes.
#[derive(Debug, Default)]
pub struct Controls {
    /// The worker is stopping, so runs suspend as soon as their running steps have ended.
    pub is_stopping: AtomicBool,
    /// For tests: runs suspend after each record, and are then replayed.
    pub replays_always: AtomicBool,
}

/// One execution of a run, from its replay until its lease ends.
pub struct Execution {
    /// The client state, bound to the run's partition.
    core: Core,
    /// The run's leased message; `None` in a read-only replay that checks the code against the
    /// journal.
    job: Option<Job<Bytes>>,
    controls: Arc<Controls>,
    replay: Mutex<Replay>,
    progress: tokio::sync::Mutex<Progress>,
    completed: Notify,
    verdict: Mutex<Option<Handled>>,
}

/// How much of the journal this execution has loaded and written.
struct Progress {
    /// The number of the first journal entry that is not loaded.
    seen: u64,
    records: u64,
    /// A recent reading of the cluster's clock.
    clock: (Instant, u64),
    opened: Instant,
    replay_time: Option<Duration>,
    /// Whether a test wants the run to be replayed.
    replays: bool,
}

/// A journal's entries from some point up to its current end.
struct Entries {
    entries: Vec<JournalEntry>,
    last_page: v1::ShowRunResponse,
}

async fn read_journal(
    core: &Core,
    workflow: &str,
    id: &str,
    job: Option<&Job<Bytes>>,
    from: u64,
    wait: Duration,
) -> Result<Entries, Error> {
    let calls = &core.calls;
    let mut request = v1::ShowRunRequest {
        namespace: calls.namespace(),
        workflow: workflow.into(),
        id: id.into(),
        from,
        limit: PAGE_MAX,
        wait_ms: wait.as_millis() as u64,
        until_entry: true,
        position: job.map_or(0, |job| job.position),
    };
    let mut entries = Vec::new();
    loop {
        let page = pin!(calls.read_with_deadline(calls.deadline() + wait, request.clone()));
        let mut page = match job {
            Some(job) => job.await_partition(wait, page).await,
            None => page.await,
        }?;
        entries.append(&mut page.entries);
        if page.next >= page.end || page.next <= request.from {
            return Ok(Entries {
                entries,
                last_page: page,
            });
        }
        request.from = page.next;
    }
}

impl Execution {
    /// Reads the journal of a run that this worker holds.
    ///
    /// # Errors
    /// The journal cannot be read, or the run has ended.
    pub async fn open(job: Job<Bytes>, controls: Arc<Controls>) -> Result<Self, Error> {
        let core = job.partition().map_or_else(
            || job.core().clone(),
            |partition| job.core().partition(partition),
        );
        let id = match job.meta.id.as_str() {
            "" => implicit_id(job.partition().unwrap_or(0), job.position),
            id => id.into(),
        };
        let position = job.position;
        let workflow = job.queue().to_owned();
        let opened = Self::load(core, &workflow, &id, Some(job), controls).await?;
        opened.ok_or(Error::StaleLease { position })
    }

    /// Reads the journal of any run, for a replay that changes nothing. Returns `None` if the run
    /// has ended, or has restarted during the read.
    pub(crate) async fn open_for_check(
        core: Core,
        workflow: &str,
        id: &str,
    ) -> Result<Option<Self>, Error> {
        Self::load(core, workflow, id, None, Arc::default()).await
    }

    async fn load(
        core: Core,
        workflow: &str,
        id: &str,
        job: Option<Job<Bytes>>,
        controls: Arc<Controls>,
    ) -> Result<Option<Self>, Error> {
        let opened = Instant::now();
        let Entries {
            entries,
            last_page: page,
        } = match read_journal(&core, workflow, id, job.as_ref(), 0, Duration::ZERO).await {
            Err(error) if error.reason() == Some(&Reason::UnknownRun) => return Ok(None),
            found => found?,
        };
        let run = page.run.unwrap_or_default();
        if run.ended_ms != 0 {
            return Ok(None);
        }
        let settings = page.settings.unwrap_or_default();
        let policy = Policy {
            attempts: settings.max_attempts,
            backoff_ms: (settings.backoff_first_ms, settings.backoff_last_ms),
            jitter_percent: settings.jitter_percent(),
            journal_entries: page.journal_entries,
            journal_bytes: page.journal_bytes,
        };
        let partition = core.calls.bound_partition().unwrap_or(0);
        let namespace = Some(core.calls.base_namespace())
            .filter(|name| !name.is_empty())
            .unwrap_or("default");
        let identity = Identity {
            seed: hash(&[
                namespace.as_bytes(),
                workflow.as_bytes(),
                id.as_bytes(),
                &partition.to_le_bytes(),
                &run.position.to_le_bytes(),
            ]),
            workflow: workflow.into(),
            id: id.into(),
            key: run.key,
        };
        let was_interrupted = job.as_ref().is_some_and(|job| job.was_interrupted);
        let progress = Progress {
            seen: page.end,
            records: page.records,
            clock: (Instant::now(), page.now_ms),
            opened,
            replay_time: None,
            replays: false,
        };
        let replay = Replay::new(identity, policy, entries, page.now_ms, was_interrupted);
        Ok(replay.map(|replay| Self {
            core,
            job,
            controls,
            replay: Mutex::new(Replay {
                earlier_patches: page.earlier_patches,
                ..replay
            }),
            progress: progress.into(),
            completed: Notify::new(),
            verdict: Mutex::default(),
        }))
    }

    pub(crate) fn core(&self) -> &Core {
        &self.core
    }

    /// The run's input, as JSON.
    pub fn input(&self) -> Bytes {
        let input = self.replay.lock().input.clone();
        if input.is_empty() {
            "null".into()
        } else {
            input
        }
    }

    /// The run's id.
    pub fn id(&self) -> String {
        self.replay.lock().identity.id.clone()
    }

    /// The run's key; may be empty.
    pub fn key(&self) -> Bytes {
        self.replay.lock().identity.key.clone()
    }

    /// The job whose lease this execution holds; `None` in a read-only replay check.
    pub fn job(&self) -> Option<&Job<Bytes>> {
        self.job.as_ref()
    }

    /// Registers an operation that the workflow code has started. After [`Event::Undo`], it must be
    /// the requested undo.
    ///
    /// # Errors
    /// See [`Rejection`].
    pub fn issue(&self, name: &str, action: Action) -> Result<OpId, Rejection> {
        self.replay.lock().issue(name, action)
    }

    /// Ends a wait that the code no longer needs. Returns the time that was left, if it had a
    /// limit.
    pub fn withdraw(&self, op: OpId) -> Option<Duration> {
        self.replay.lock().withdraw(op)
    }

    /// Reports that a wait's signal cannot be decoded. Call it before the workflow code sees the
    /// error. If the workflow code handles the error and continues, later replays of this wait get
    /// [`Resolution::Skipped`](super::Resolution::Skipped).
    pub fn skip_signal(&self, op: OpId, reason: &str) {
        if self.job.is_some() {
            tracing::warn!("in the run {:?}, {reason}", self.id());
        }
        self.replay.lock().skip_signal(op, reason);
    }

    /// Whether the run takes the new branch of a patch.
    ///
    /// # Errors
    /// The name is invalid.
    pub fn patched(&self, name: &str) -> Result<bool, Rejection> {
        self.replay.lock().patched(name)
    }

    /// Takes the new branch of a patch unconditionally. A run that has already taken the old branch
    /// fails its replay.
    ///
    /// # Errors
    /// The name is invalid.
    pub fn deprecate_patch(&self, name: &str) -> Result<(), Rejection> {
        self.replay.lock().deprecate_patch(name)
    }

    /// The time of the last result that the workflow code received, in Unix milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.replay.lock().now_ms
    }

    /// The next random number, from 0 up to but excluding 1.
    pub fn random(&self) -> f64 {
        let bits = u128::from_le_bytes(self.replay.lock().random(Draw::Number)) as u64;
        (bits >> 11) as f64 / (1u64 << 53) as f64
    }

    /// The next random UUID.
    pub fn uuid(&self) -> String {
        uuid(self.replay.lock().random(Draw::Uuid))
    }

    /// Reports how the workflow code has ended. Only the first report counts.
    pub fn end(&self, ending: Ending) {
        self.replay.lock().end(ending);
    }

    /// Reports the result of a step that [`Event::Execute`] has started. Any thread may call it.
    pub fn complete(&self, op: OpId, result: StepResult) {
        self.replay.lock().complete(op, result);
        self.completed.notify_one();
    }

    /// How to settle the job, after [`Event::Stop`].
    pub fn verdict(&self) -> Handled {
        self.verdict
            .lock()
            .take()
            .unwrap_or_else(|| Outcome::release().into())
    }

    /// The mismatch or bug that the replay has found, without its stack trace.
    pub fn problem(&self) -> Option<String> {
        let replay = self.replay.lock();
        replay
            .broken
            .as_deref()
            .map(|problem| failure::split(problem).0.into())
    }

    /// Waits for the next event for the language layer that runs the workflow code. Call it only
    /// while the workflow code is blocked. If the future is dropped, the execution must not be used
    /// again.
    pub async fn next(&self) -> Event {
        if let Some(event) = self.replayed_event() {
            return event;
        }
        let Some(job) = &self.job else {
            self.replay.lock().check_code();
            return self.stop(None);
        };
        tokio::select! {
            biased;
            () = job.revoked() => self.stop(None),
            next = Box::pin(self.next_live(job)) => next.unwrap_or_else(|error| self.stop(Some(Self::verdict_after(&error)))),
        }
    }

    fn replayed_event(&self) -> Option<Event> {
        let mut replay = self.replay.lock();
        match replay.is_stopped {
            true => Some(Event::Stop),
            false => replay.advance(),
        }
    }

    fn stop(&self, verdict: Option<Handled>) -> Event {
        self.replay.lock().is_stopped = true;
        *self.verdict.lock() = verdict;
        Event::Stop
    }

    /// How to settle a job whose execution has met this error, or could not be opened.
    pub fn verdict_after(error: &Error) -> Handled {
        let is_lost = matches!(
            error.reason(),
            Some(Reason::StaleLease | Reason::UnknownRun)
        );
        if is_lost || is_uncertain(error) || error.is_no_leader() {
            // The commit may have been applied, so release the run: the next replay shows what was
            // recorded.
            tracing::warn!(%error, "releasing the run");
            return Outcome::release().into();
        }
        Handled::Fail(error.to_string())
    }

    async fn next_live(&self, job: &Job<Bytes>) -> Result<Event, Error> {
        let progress = &mut *self.progress.lock().await;
        let opened = progress.opened;
        let replay_time = *progress.replay_time.get_or_insert_with(|| opened.elapsed());
        let mut idle_since = None;
        loop {
            let yields = progress.replays || self.controls.is_stopping.load(Ordering::Relaxed);
            let plan = {
                let mut replay = self.replay.lock();
                replay
                    .advance()
                    .map_or_else(|| replay.plan(yields), Plan::Event)
            };
            let settlement = match plan {
                Plan::Event(event) => return Ok(event),
                Plan::Retry(problem) => return Ok(self.stop(Some(self.retry_verdict(&problem)))),
                Plan::Settle(settlement) => settlement,
                Plan::Record(batch) => {
                    self.commit_batch(job, progress, batch).await?;

                    continue;
                }
                Plan::Wait(waiting) => {
                    let since = *idle_since.get_or_insert_with(Instant::now);
                    let limit = match waiting.is_busy {
                        true => Instant::now() + POLL_MAX,
                        false if opened.elapsed() > TURN.max(10 * replay_time) => since,
                        false => since + progress.linger_time(&waiting, replay_time),
                    };
                    if Instant::now() < limit {
                        self.wait(job, progress, &waiting, limit).await?;
                        continue;
                    }
                    self.replay.lock().suspend_settlement()
                }
            };
            return Ok(self.stop(Some(
                self.build_settlement(job, progress, settlement).into(),
            )));
        }
    }

    fn retry_verdict(&self, problem: &str) -> Handled {
        let (reason, stack) = failure::split(problem);
        tracing::warn!("the run {:?} is retried: {reason}", self.id());
        Outcome::retry().because(reason).with_stack(stack).into()
    }

    /// Builds the transaction that ends the run's lease. The worker commits it.
    fn build_settlement(
        &self,
        job: &Job<Bytes>,
        progress: &Progress,
        settlement: Settlement,
    ) -> Transaction {
        let Settlement {
            then,
            entries,
            until_ms,
            text,
            value,
        } = settlement;
        let reason = failure::split(&text).0;
        match then {
            AfterRecord::Park => tracing::warn!("the run {:?} is parked: {reason}", self.id()),
            AfterRecord::Retry => tracing::warn!("the run {:?} is retried: {reason}", self.id()),
            _ => {}
        }
        let mut transaction = Transaction::new(self.core.clone());
        transaction.acks.push(job.pending_ack());
        let record = v1::RunRecord {
            then: then.into(),
            until_ms,
            text,
            value,
            ..progress.build_record(job, entries)
        };
        transaction.with_record(job, record)
    }

    /// Commits a batch to the journal, and loads its entries along with any appended before them.
    async fn commit_batch(
        &self,
        job: &Job<Bytes>,
        progress: &mut Progress,
        mut batch: Batch,
    ) -> Result<(), Error> {
        let has_transaction = batch.transaction.is_some();
        let mut transaction = batch
            .transaction
            .take()
            .map_or_else(|| Transaction::new(self.core.clone()), |it| *it);
        for (_, call, address) in &batch.messages {
            let mut message = call.message.clone();
            if let Some(context) = self.core.tracer.current().or_else(|| job.trace_context()) {
                context.put_into(&mut message.meta);
            }
            transaction = transaction.push_addressed(
                &call.queue,
                message,
                &call.content_type,
                address.clone(),
            );
        }
        let mut transaction =
            transaction.with_record(job, progress.build_record(job, batch.entries.clone()));
        let committed = loop {
            let committed = {
                let commit = pin!(commit(&mut transaction, batch.messages.is_empty()));
                job.await_partition(Duration::ZERO, commit).await
            };
            let Some(target) = committed.as_ref().err().and_then(absent_receiver) else {
                break committed;
            };
            // The commit failed because a signal's target cannot receive it. Read new journal
            // entries to learn whether this run was cancelled during the step. If the run is
            // ending, drop the signal and retry.
            self.read_new_entries(job, progress, Duration::ZERO).await?;
            if !self.replay.lock().is_ending() || !transaction.remove_signal(target) {
                break committed;
            }
            tracing::warn!("a signal is left out, because {target:?} cannot receive it");
        };
        let journaled = match committed {
            Ok(journaled) => journaled,
            Err(error) if is_final(&error) => return Err(error),
            Err(error) => {
                batch.transaction = has_transaction.then(|| Box::new(transaction));
                let is_handled = self.replay.lock().on_refused(&batch, &error);
                return if is_handled { Ok(()) } else { Err(error) };
            }
        };
        progress.records += 1;
        progress.replays |=
            journaled.replays || self.controls.replays_always.load(Ordering::Relaxed);
        progress.clock = (Instant::now(), journaled.time_ms);
        self.replay.lock().on_recorded(&batch);
        if journaled.first != progress.seen {
            return self.read_new_entries(job, progress, Duration::ZERO).await;
        }
        for entry in &mut batch.entries {
            entry.number = progress.seen;
            entry.time_ms = journaled.time_ms;
            progress.seen += 1;
        }
        self.replay.lock().load(batch.entries, journaled.time_ms);
        Ok(())
    }

    /// Loads new journal entries, waiting for one if there are none.
    async fn read_new_entries(
        &self,
        job: &Job<Bytes>,
        progress: &mut Progress,
        wait: Duration,
    ) -> Result<(), Error> {
        let Entries {
            entries,
            last_page: page,
        } = read_journal(
            &self.core,
            job.queue(),
            &self.id(),
            Some(job),
            progress.seen,
            wait,
        )
        .await?;
        let is_open = page.run.is_some_and(|run| run.ended_ms == 0);
        if !is_open || page.records != progress.records {
            return Err(Error::StaleLease {
                position: job.position,
            });
        }
        progress.seen = page.end;
        self.replay.lock().load(entries, page.now_ms);
        Ok(())
    }

    /// Waits for a step's result, an entry or the next deadline, but not beyond `limit`.
    async fn wait(
        &self,
        job: &Job<Bytes>,
        progress: &mut Progress,
        waiting: &Waiting,
        limit: Instant,
    ) -> Result<(), Error> {
        let due = waiting
            .until_ms
            .map(|until_ms| progress.instant_of(until_ms))
            .filter(|due| *due < limit);
        if due.is_some_and(|due| due <= Instant::now()) {
            // The deadline has passed by the local clock. Commit a journal record to learn the
            // cluster time, because that time advances only with new Raft entries.
            let batch = self.replay.lock().notes_batch();
            return self.commit_batch(job, progress, batch).await;
        }
        let end = due.unwrap_or(limit);
        let wait = end
            .saturating_duration_since(Instant::now())
            .clamp(Duration::from_millis(1), POLL_MAX);
        let watches = waiting.awaits_outcome || waiting.awaits_signal;
        tokio::select! {
            biased;
            () = self.completed.notified() => Ok(()),
            loaded = self.read_new_entries(job, progress, wait), if watches => loaded,
            () = sleep_until(end), if !watches => Ok(()),
        }
    }
}

impl Progress {
    fn build_record(&self, job: &Job<Bytes>, entries: Vec<JournalEntry>) -> v1::RunRecord {
        v1::RunRecord {
            workflow: job.queue().into(),
            position: job.position,
            token: job.token,
            sequence: self.records,
            entries,
            seen: self.seen,
            ..v1::RunRecord::default()
        }
    }

    /// The local instant at which the cluster's clock should reach `time_ms`; at most an hour from
    /// now.
    fn instant_of(&self, time_ms: u64) -> Instant {
        let (read_at, clock_ms) = self.clock;
        read_at + Duration::from_millis(time_ms.saturating_sub(clock_ms).clamp(1, 3_600_000))
    }

    /// How long an idle run keeps its lease.
    fn linger_time(&self, waiting: &Waiting, replay_time: Duration) -> Duration {
        let longest = replay_time.max(LINGER);
        let is_near = |until_ms| self.instant_of(until_ms) < Instant::now() + longest;
        if waiting.awaits_outcome || waiting.until_ms.is_some_and(is_near) {
            longest
        } else if waiting.awaits_signal && replay_time >= SLOW_REPLAY {
            replay_time
        } else {
            Duration::ZERO
        }
    }
}

/// Commits a record, and retries while its partition has no leader or disk space.
async fn commit(
    transaction: &mut Transaction,
    awaits_backpressure: bool,
) -> Result<v1::Journaled, Error> {
    let begun = Instant::now();
    loop {
        let error = match transaction.try_commit().await {
            Ok(done) => {
                let missing = || Error::Protocol("a record has no receipt".into());
                return done.journaled.ok_or_else(missing);
            }
            Err(error) => error,
        };
        let may_pass = error.is_no_leader()
            || error.reason() == Some(&Reason::NoSpace)
            || error.is_backpressure()
                && awaits_backpressure
                && begun.elapsed() < BACKPRESSURE_WAIT;
        if is_final(&error) || !may_pass {
            return Err(error);
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Whether this error from committing a journal record must stop the execution.
fn is_final(error: &Error) -> bool {
    is_uncertain(error) || error.reason() == Some(&Reason::StaleLease)
}

/// If the error says that a signal's target cannot receive it, returns that target: a run id or a
/// workflow name.
fn absent_receiver(error: &Error) -> Option<&str> {
    let detail = match error.reason()? {
        Reason::RunFinished | Reason::UnknownRun | Reason::JournalFull => "id",
        Reason::UnknownQueue => "queue",
        _ => return None,
    };
    error.details()?.get(detail)
}

/// Whether the request may have been applied.
fn is_uncertain(error: &Error) -> bool {
    matches!(
        error,
        Error::Unknown { .. } | Error::OutOfTime { .. } | Error::Protocol(_)
    )
}

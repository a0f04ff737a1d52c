//! Injects a plan's faults, one at a time. The leader's interceptor starts each fault when it sees
//! the triggering command, and [`Faults::end_faults`] ends the fault.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_machine::command::Op;
use quorate_machine::effect::Effect;
use quorate_machine::reply::{Refusal, Reply};
use quorate_node::shards::intercept::{Intercepted, Interceptor};
use quorate_node::shards::proposal::Answer;
use quorate_raft::NotDone;
use quorate_storage::state::State;
use quorate_testing::Nodes;
use rustix::process::Signal;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::observe::{self, Write};
use super::plan::{Fault, Kind, Plan};
use super::stage::{POLL, Sessions, Stage};
use super::timeline::{Kind as Event, Place, Timeline};

/// A fault may pause the workers and start replacements. This is how long it waits for a
/// replacement's first acknowledgement.
const TAKEOVER_MAX: Duration = Duration::from_secs(8);
/// How long replacement workers may run after their first acknowledgement, before the paused
/// workers are resumed.
const HEAD_START_MAX: Duration = Duration::from_secs(2);
/// Replacement workers count as finished after this long without an acknowledgement. The same
/// applies to resumed workers.
const IDLE: Duration = Duration::from_millis(400);
/// Maximum number of writes remembered to distinguish retries from first attempts.
const WRITES_MAX: usize = 1_000_000;

pub(super) struct Faults {
    /// The cluster and processes that faults act on. No fault begins until this is set.
    stage: OnceLock<Weak<Stage>>,
    progress: Mutex<Progress>,
    begun: Notify,
    acknowledgements: AtomicU64,
    pub timeline: Mutex<Timeline>,
}

#[derive(Default)]
struct Progress {
    /// Faults not yet injected, each with the number of times its trigger has occurred.
    waiting: Vec<(Fault, u64)>,
    injected: Vec<Fault>,
    active: Option<Active>,
    /// The leader and the consumer sessions at the time the fault began. [`Faults::end_faults`]
    /// needs them to recover from the fault.
    struck: Option<(Option<usize>, Sessions)>,
    writes: BTreeSet<(bool, u64, u64)>,
    /// Whether workflow runs are forced to replay after every write to their journal.
    replays: bool,
    /// The error of the first workflow run whose replay did not match its journal.
    mismatch: Option<String>,
}

struct Active {
    fault: Fault,
    since: Instant,
    /// The queue that a `FillQueue` fault reports as full.
    queue: String,
    /// Whether the next acknowledgement pauses the user's check command.
    holds_check: bool,
}

impl Faults {
    pub(super) fn new(plan: &Plan) -> Self {
        let progress = Progress {
            waiting: plan.0.iter().map(|fault| (fault.clone(), 0)).collect(),
            replays: plan.0.iter().any(|fault| fault.kind == Kind::Replay),
            ..Progress::default()
        };
        Self {
            stage: OnceLock::new(),
            progress: progress.into(),
            begun: Notify::new(),
            acknowledgements: AtomicU64::new(0),
            timeline: Timeline::new().into(),
        }
    }

    pub(super) fn arm(&self, stage: &Arc<Stage>) {
        let hits_workers = |kind: Kind| kind.kills_workers() || kind == Kind::PauseWorker;
        self.progress
            .lock()
            .waiting
            .retain(|(fault, _)| stage.has_workers() || !hits_workers(fault.kind));
        drop(self.stage.set(Arc::downgrade(stage)));
    }

    /// Stops injecting faults, and returns those injected so far.
    pub(super) fn disarm(&self) -> Plan {
        let mut progress = self.progress.lock();
        progress.waiting.clear();
        Plan(progress.injected.clone())
    }

    /// Whether a fault has killed the workers, and will restart them.
    pub(super) fn has_killed_workers(&self) -> bool {
        let kills = |it: &Active| it.fault.kind.kills_workers();
        self.progress.lock().active.as_ref().is_some_and(kills)
    }

    pub(super) fn is_active(&self) -> bool {
        self.progress.lock().active.is_some()
    }

    pub(super) fn mismatch(&self) -> Option<String> {
        self.progress.lock().mismatch.clone()
    }

    /// If the plan has the `Replay` fault, edits the response to a journal write so that the worker
    /// suspends the workflow run and replays it.
    fn force_replay(&self, answer: &mut Answer) {
        let mut progress = self.progress.lock();
        if let Ok(Ok(Reply::Transacted(done))) = answer
            && let Some(journaled) = &mut done.journaled
            && progress.replays
        {
            journaled.replays = true;
            if !progress.injected.contains(&Fault::replay()) {
                progress.injected.insert(0, Fault::replay());
            }
        }
    }

    fn is_dropping_responses(&self) -> bool {
        let lasts = |it: &Active| {
            it.fault.kind == Kind::LoseResponse && it.since.elapsed() < it.fault.duration
        };
        self.progress.lock().active.as_ref().is_some_and(lasts)
    }

    pub(super) fn add_timeline_note(&self, text: impl Into<String>) {
        self.timeline.lock().add(Event::Note, text, Vec::new());
    }

    /// Adds the counts in `occurred` to the trigger counts of the waiting faults. Starts a fault
    /// that is due and returns its kind, unless another fault is active.
    fn trigger(
        &self,
        occurred: &[(Kind, usize)],
        steps: &[String],
        queue: &str,
        messages: Vec<Place>,
    ) -> Option<Kind> {
        let stage = self.stage.get()?.upgrade()?;
        let fault = {
            let mut progress = self.progress.lock();
            let mut due = None;
            for (at, (fault, count)) in progress.waiting.iter_mut().enumerate() {
                let found = occurred.iter().find(|(kind, _)| *kind == fault.kind);
                let is_aimed =
                    fault.step.is_none() || steps.iter().any(|step| fault.is_aimed_at(step));
                if let Some((_, more @ 1..)) = found.filter(|_| is_aimed) {
                    *count += *more as u64;
                    due = due.or_else(|| (*count >= fault.at).then_some(at));
                }
            }
            let at = due.filter(|_| progress.active.is_none())?;
            let (fault, _) = progress.waiting.remove(at);
            progress.injected.push(fault.clone());
            progress.active = Some(Active {
                fault: fault.clone(),
                since: Instant::now(),
                queue: queue.into(),
                holds_check: false,
            });
            fault
        };
        let struck = (stage.nodes.leader(), stage.sessions());
        if let Some(text) = inject(&stage, fault.kind, struck.0) {
            self.timeline.lock().add(Event::Fault, text, messages);
        }
        self.progress.lock().struck = Some(struck);
        self.begun.notify_one();
        Some(fault.kind)
    }

    fn before_write(&self, state: &State, write: &Write) -> Option<Answer> {
        let acknowledged = write.acked_messages();
        let is_ack = !acknowledged.is_empty();
        if let Some(mismatch) = &write.mismatch {
            self.progress
                .lock()
                .mismatch
                .get_or_insert_with(|| mismatch.clone());
        }
        let (is_first_attempt, holds_check) = {
            let Progress { writes, active, .. } = &mut *self.progress.lock();
            let holds_check = active
                .as_mut()
                .is_some_and(|it| is_ack && std::mem::take(&mut it.holds_check));
            let is_new = write
                .identity
                .is_none_or(|it| writes.len() < WRITES_MAX && !writes.contains(&it));
            (is_new, holds_check)
        };
        if let Some(stage) = self
            .stage
            .get()
            .and_then(Weak::upgrade)
            .filter(|_| holds_check)
        {
            stage.signal_check(Signal::STOP);
        }
        self.acknowledgements
            .fetch_add(is_ack.into(), Ordering::Relaxed);
        // Fake a full queue only on a write's first attempt. A refusal promises that nothing was
        // stored, but a retried write may have been stored by an earlier attempt.
        let fillable = write
            .queue_to_report_full(state)
            .filter(|_| is_first_attempt);
        let occurred = [
            (Kind::KillBeforeAck, acknowledged.len()),
            (Kind::KillBeforeStep, write.steps.len()),
            (
                Kind::IsolateLeader,
                write.settles.len() + write.publish_count() + usize::from(write.run.is_some()),
            ),
            (
                Kind::FillQueue,
                fillable.map_or(0, |_| write.publish_count()),
            ),
        ];
        let begun = self.trigger(
            &occurred,
            &write.steps,
            fillable.unwrap_or_default(),
            acknowledged,
        );
        if begun.is_some_and(Kind::kills_workers) {
            return Some(Err(NotDone::Unknown));
        }
        let Progress { writes, active, .. } = &mut *self.progress.lock();
        if active
            .as_ref()
            .is_some_and(|it| it.fault.kind == Kind::FillQueue && Some(&*it.queue) == fillable)
        {
            return Some(Ok(Err(Refusal::QueueFull {
                what: "messages",
                holds: 1,
                more: 1,
                limit: 1,
            })));
        }
        writes.extend(write.identity.filter(|_| is_first_attempt));
        None
    }

    fn after_write(&self, write: &Write, mut answer: Answer) -> Answer {
        self.force_replay(&mut answer);
        let Ok(Ok(reply)) = &answer else {
            return answer;
        };
        let published = write.record(reply, &mut self.timeline.lock());
        let acknowledged = write.acked_messages();
        let is_publish = !write.batches.is_empty();
        let occurred = [
            (Kind::KillAfterAck, acknowledged.len()),
            (Kind::KillAfterStep, write.steps.len()),
            (Kind::PauseWorker, acknowledged.len()),
            (Kind::LoseResponse, write.publish_count()),
            (
                Kind::KillLeader,
                write.settles.len() + write.publish_count() + usize::from(write.run.is_some()),
            ),
        ];
        match self.trigger(
            &occurred,
            &write.steps,
            "",
            [acknowledged, published].concat(),
        ) {
            Some(Kind::PauseWorker) => answer,
            Some(_) => Err(NotDone::Unknown),
            None if is_publish && self.is_dropping_responses() => Err(NotDone::Unknown),
            None => answer,
        }
    }

    /// Waits for each fault to begin, and then ends it. Returns only if recovering from a fault
    /// fails.
    pub(super) async fn end_faults(&self, stage: &Stage) -> io::Error {
        loop {
            self.begun.notified().await;
            let begun = {
                let mut progress = self.progress.lock();
                progress
                    .active
                    .as_ref()
                    .map(|it| (it.fault.clone(), it.since))
                    .zip(progress.struck.take())
            };
            let Some(((fault, since), (leader, sessions))) = begun else {
                continue;
            };
            if let Err(error) = self.recover(stage, fault, since, leader, &sessions).await {
                return error;
            }
            self.progress.lock().active = None;
        }
    }

    async fn recover(
        &self,
        stage: &Stage,
        fault: Fault,
        since: Instant,
        leader: Option<usize>,
        sessions: &Sessions,
    ) -> io::Result<()> {
        match fault.kind {
            Kind::Replay => {}
            Kind::KillBeforeAck
            | Kind::KillAfterAck
            | Kind::KillBeforeStep
            | Kind::KillAfterStep => {
                drop(std::mem::take(&mut *stage.workers.lock()));
                stage.start_workers(false)?;
                self.add_timeline_note("workers restarted");
                sleep(fault.duration).await;
                stage.end_abandoned_sessions(sessions, since).await;
            }
            Kind::LoseResponse => {
                stage.workers_gateway.start()?;
                stage.checks_gateway.start()?;
                sleep(fault.duration).await;
                stage.end_abandoned_sessions(sessions, since).await;
            }
            Kind::PauseWorker => {
                sleep(fault.duration).await;
                self.pause_workers(stage).await?;
            }
            Kind::KillLeader => {
                sleep(fault.duration).await;
                if let Some(node) = leader {
                    stage.nodes.restart(node).await?;
                    self.add_timeline_note(format!("{} restarted", Nodes::name(node)));
                }
            }
            Kind::IsolateLeader => {
                sleep(fault.duration).await;
                stage.nodes.partition([].into());
                self.add_timeline_note("network healed");
            }
            Kind::FillQueue => {
                sleep(fault.duration).await;
                self.add_timeline_note("the queue has room again");
            }
        }
        stage.nodes.await_leader().await.map(drop)
    }

    async fn pause_workers(&self, stage: &Stage) -> io::Result<()> {
        stage.signal_workers(Signal::STOP);
        let held = stage
            .nodes
            .leaders()
            .iter()
            .flat_map(|(_, it)| observe::messages_in_progress(it.state()))
            .collect();
        self.timeline.lock().add(
            Event::Fault,
            "workers paused past their leases; replacements started",
            held,
        );
        // Reset all client connections, to avoid waiting for the paused workers' connections to
        // time out. Running clients reconnect.
        let sessions = stage.sessions();
        let since = Instant::now();
        stage.nodes.reset_clients(false);
        stage.workers_gateway.kill();
        stage.end_abandoned_sessions(&sessions, since).await;
        // Pause the user's check command at the next acknowledgement, so that the check cannot pass
        // before the paused workers have resumed.
        self.progress
            .lock()
            .active
            .iter_mut()
            .for_each(|active| active.holds_check = true);
        let count = || self.acknowledgements.load(Ordering::Relaxed);
        let mut seen = count();
        stage.start_workers(true)?;
        while count() == seen && since.elapsed() < TAKEOVER_MAX {
            sleep(POLL).await;
        }
        let taken_over = Instant::now();
        while std::mem::replace(&mut seen, count()) != seen && taken_over.elapsed() < HEAD_START_MAX
        {
            sleep(IDLE).await;
        }
        self.progress
            .lock()
            .active
            .iter_mut()
            .for_each(|active| active.holds_check = false);
        self.add_timeline_note("the paused workers resumed");
        stage.signal_workers(Signal::CONT);
        sleep(IDLE).await;
        stage.signal_check(Signal::CONT);
        Ok(())
    }
}

/// Injects the part of a fault that must happen before the triggering command continues. Returns
/// the text for the timeline.
fn inject(stage: &Stage, kind: Kind, leader: Option<usize>) -> Option<String> {
    Some(match kind {
        Kind::KillBeforeAck | Kind::KillAfterAck | Kind::KillBeforeStep | Kind::KillAfterStep => {
            stage.signal_workers(Signal::KILL);
            stage.workers_gateway.kill();
            let when = match kind {
                Kind::KillBeforeAck => "before the acknowledgement applied",
                Kind::KillAfterAck => "after the acknowledgement applied",
                Kind::KillBeforeStep => "before the step was recorded",
                _ => "after the step was recorded",
            };
            format!("workers killed just {when}")
        }
        Kind::LoseResponse => {
            stage.nodes.reset_clients(true);
            stage.workers_gateway.kill();
            stage.checks_gateway.kill();
            "response lost after the commit; connections reset".into()
        }
        Kind::PauseWorker | Kind::Replay => return None,
        Kind::KillLeader => {
            stage.nodes.kill(leader?);
            format!(
                "leader {} killed after the commit, before its response",
                Nodes::name(leader?)
            )
        }
        Kind::IsolateLeader => {
            stage.nodes.partition([leader?].into());
            format!("leader {} isolated during a write", Nodes::name(leader?))
        }
        Kind::FillQueue => "publish refused, because the queue is full".into(),
    })
}

/// The interceptor through which the nodes trigger faults.
pub(super) struct Hook(pub Arc<Faults>);

impl Interceptor for Hook {
    fn command(&self, state: &State, op: &Op) -> Intercepted {
        let Some(write) = Write::of(state, op) else {
            return Intercepted::Pass;
        };
        let faults = Arc::clone(&self.0);
        match faults.before_write(state, &write) {
            Some(answer) => Intercepted::Answer(Box::new(answer)),
            None => Intercepted::Watch(Box::new(move |answer| faults.after_write(&write, answer))),
        }
    }

    fn effects(&self, state: &State, effects: &[Effect]) {
        if observe::record_deliveries(state, effects, &self.0.timeline) {
            self.0
                .trigger(&[(Kind::PauseWorker, 1)], &[], "", Vec::new());
        }
    }
}

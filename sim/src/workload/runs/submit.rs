//! Starts, signals and cancels workflow runs. Each has its own task, so that a blocked one does not
//! delay the next.

use std::time::Duration;

use futures::future::join_all;
use quorate_client::{Client, Message, Signal, Workflow};
use tokio::time::sleep;

use super::WORKFLOW;
use super::script::{EVENT, Note, Script};
use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::flows::Book;

const TIMEOUT: Duration = Duration::from_secs(8);
const RUN_EVERY_MS: (u64, u64) = (150, 600);
const KEYS: u64 = 4;
/// How many tasks signal one workflow run.
const SIGNALS_MAX: usize = 2;
/// Signals, cancellations and repeated starts come within this time after the start.
const FOLLOW_UP_MS: u64 = 1500;

pub(in crate::workload) async fn submit(cx: &Cx, mut rng: Rng) {
    let client = cx.client.with_timeout(TIMEOUT);
    while !cx.is_stopping() {
        let submitter = Submitter {
            workflow: client.workflow_ref(WORKFLOW),
            client: client.clone(),
            book: cx.shared.book.clone(),
        };
        tokio::task::spawn_local(Box::pin(submitter.drive_one_run(rng.fork())));
        cx.think(&mut rng, RUN_EVERY_MS).await;
    }
}

struct Submitter {
    client: Client,
    workflow: Workflow<Script, usize>,
    book: Book,
}

impl Submitter {
    async fn drive_one_run(self, mut rng: Rng) {
        let key = rng.percent(60).then(|| rng.below(KEYS));
        let number = self.book.open().runs.register(key);
        let mut register_child = || self.book.open().runs.register(None);
        let script = Script::draw(&mut rng, number, Some(&mut register_child));
        self.start(&script).await;
        let count = rng.below(SIGNALS_MAX as u64 + 1) as usize;
        let signals = Vec::from_iter((0..count).map(|nth| self.signal(number, nth, rng.fork())));
        let mut delay = |percent| {
            let ms = rng.below(FOLLOW_UP_MS);
            rng.percent(percent).then(|| Duration::from_millis(ms))
        };
        let cancel_after = delay(35);
        let repeat_after = delay(30);
        let cancel = async {
            sleep(cancel_after?).await;
            let id = self.book.open().runs.record_cancel_sent(number);
            self.workflow.cancel(id).await.ok()?;
            self.book.open().runs.record_cancel_confirmed(number);
            Some(())
        };
        let repeat = async {
            sleep(2 * repeat_after?).await;
            self.start(&script).await;
            Some(())
        };
        futures::join!(join_all(signals), Box::pin(cancel), Box::pin(repeat));
    }

    async fn start(&self, script: &Script) {
        let id = self.book.open().runs.id(script.run);
        let message = Message::new(script.clone()).id(id.id).key(id.key);
        if let Ok(started) = self.workflow.start(message).await {
            self.book
                .open()
                .runs
                .record_start(script.run, started.duplicate);
        }
    }

    /// Sends a signal to a workflow run, either directly or in a transaction. A transaction may
    /// have to relay the signal. Half of the calls omit the run's key, so the run must be looked up
    /// in every partition.
    async fn signal(&self, run: usize, nth: usize, mut rng: Rng) {
        let within_ms = *rng.pick(&[1, FOLLOW_UP_MS]);
        sleep(Duration::from_millis(rng.below(within_ms))).await;
        let mut id = self.book.open().runs.id(run);
        if rng.percent(50) {
            id.key.clear();
        }
        let event = |nth: usize| Signal::from(EVENT).id(nth.to_string());
        let note = |nth| Note::Signal { run, nth };
        for _ in 0..rng.between(1, 2) {
            let (sent, is_confirmed) = if rng.percent(50) {
                let value = note(nth);
                let signal = self.workflow.signal(id.clone(), event(nth), &value);
                (vec![nth], signal.await.is_ok())
            } else {
                // Send two signals in one transaction, so that they have the same timestamp.
                let both = vec![nth, nth + SIGNALS_MAX];
                let all = both.iter().fold(self.client.transaction(), |all, nth| {
                    all.signal_run(&self.workflow, id.clone(), event(*nth), &note(*nth))
                });
                (both, all.commit().await.is_ok())
            };
            for nth in sent.into_iter().filter(|_| is_confirmed) {
                self.book.open().runs.record_signal_confirmed(run, nth);
            }
        }
    }
}

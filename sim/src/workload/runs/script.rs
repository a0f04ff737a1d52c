//! Random scripts of steps, waits and child runs. One workflow interprets the script that it gets
//! as its input.

use std::future::IntoFuture as _;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_client::{Client, Fail, LocalStep, Message, Run, RunError, Step};
use serde::{Deserialize, Serialize};

use super::{MAIL, WORKFLOW};
use crate::seed::Rng;
use crate::workload::flows::Book;

pub(super) const EVENT: &str = "ping";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Script {
    /// The workflow run's number in the checker's `Ledger`.
    pub(super) run: usize,
    pub(super) actions: Vec<Action>,
    /// Whether the run fails after its last action.
    pub(super) fails: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Action {
    /// Parallel local steps, each with an undo.
    Steps(Vec<Local>),
    /// A step that a queue's worker executes. The workflow catches its failure.
    Call {
        fails: bool,
    },
    /// A slow step that a queue's worker executes. The workflow races it against a shorter sleep,
    /// so the step may outlast its workflow run.
    SlowCall,
    Child(Box<Script>),
    Sleep {
        ms: u64,
    },
    Event {
        timeout_ms: u64,
    },
    /// A race between a sleep and an event.
    Race {
        sleep_ms: u64,
    },
    /// Tests a race that ends in a tie. The run waits for one event, and then races a second event
    /// against a sleep. The sleep ends at the first event's timestamp. The race is a tie if the
    /// second event has the same timestamp.
    Tie,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Local {
    run: usize,
    /// The step's number, which is unique in its run.
    step: usize,
    takes_ms: u64,
    fails_once: bool,
}

/// The body of every message in [`MAIL`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Note {
    /// Published by the transaction of a local step or of its undo.
    Effect {
        run: usize,
        step: usize,
        is_undo: bool,
    },
    Call {
        run: usize,
        action: usize,
        fails: bool,
        is_slow: bool,
    },
    Signal {
        run: usize,
        nth: usize,
    },
}

impl Script {
    /// Draws a script. The callback `child` registers a child run and returns its number. Without
    /// that callback, the script starts no child runs.
    pub(super) fn draw(
        rng: &mut Rng,
        run: usize,
        mut child: Option<&mut dyn FnMut() -> usize>,
    ) -> Self {
        let mut actions = Vec::new();
        for index in 0..rng.between(1, 4) as usize {
            actions.push(match (rng.below(14), &mut child) {
                (12 | 13, _) => Action::Tie,
                (0, Some(register)) => Action::Child(Box::new(Self::draw(rng, register(), None))),
                (1, _) => Action::Call {
                    fails: rng.percent(30),
                },
                (2, _) => Action::SlowCall,
                (3, _) => Action::Sleep { ms: rng.below(400) },
                (4 | 5, _) => Action::Event {
                    timeout_ms: rng.below(900),
                },
                // With a sleep of 0, the sleep ends at the same moment as the wait for the event
                // begins.
                (6 | 7, _) => Action::Race {
                    sleep_ms: *rng.pick(&[0, 0, 300]),
                },
                _ => {
                    let count = rng.between(1, 3) as usize;
                    Action::Steps(
                        (0..count)
                            .map(|nth| Local::draw(rng, run, 3 * index + nth))
                            .collect(),
                    )
                }
            });
        }
        Self {
            run,
            actions,
            fails: rng.percent(20),
        }
    }
}

impl Local {
    fn draw(rng: &mut Rng, run: usize, step: usize) -> Self {
        Self {
            run,
            step,
            takes_ms: *rng.pick(&[0, 20, 300, 900]),
            fails_once: rng.percent(15),
        }
    }
}

#[derive(Clone)]
pub(super) struct Context {
    pub(super) client: Client,
    pub(super) book: Book,
}

impl Context {
    /// The workflow's code. It reports every result that it sees to the `Ledger`, which checks that
    /// each replay sees the same results.
    pub(super) async fn execute(self, run: Run, script: Script) -> Result<usize, RunError> {
        let number = script.run;
        self.book.open().runs.record_execution(number, run.uuid());
        let result = self.interpret(&run, &script).await;
        self.book.open().runs.record_code_result(number, &result);
        result
    }

    async fn interpret(&self, run: &Run, script: &Script) -> Result<usize, RunError> {
        for (index, action) in script.actions.iter().enumerate() {
            let result = match self.perform(run, script.run, index, action).await {
                Err(RunError::EventTimeout { .. }) => Ok("timeout".into()),
                Err(RunError::StepFailed { step, .. }) => Ok(format!("{step} failed")),
                other => other,
            };
            let seen = format!("{result:?} at {:?}, then {}", run.now(), run.random());
            self.book
                .open()
                .runs
                .record_action_result(script.run, index, seen);
            result?;
        }
        match script.fails {
            true => Err(Fail::new("as scripted").into()),
            false => Ok(script.run),
        }
    }

    async fn perform(
        &self,
        run: &Run,
        number: usize,
        index: usize,
        action: &Action,
    ) -> Result<String, RunError> {
        let ms = Duration::from_millis;
        let call = |fails, is_slow| {
            let note = Note::Call {
                run: number,
                action: index,
                fails,
                is_slow,
            };
            let step = run.call(&self.client.queue::<Note>(MAIL), note);
            step.returns::<usize>()
                .into_future()
                .map(|answer| self.check_step_result(number, answer?))
        };
        let sleep = |time| {
            run.sleep(ms(time))
                .map(|slept| slept.map(|()| "slept".to_owned()))
        };
        let event = |timeout| async move {
            let signal: Note = run.event(EVENT, timeout).await?;
            self.book
                .open()
                .runs
                .record_signal_received(number, index, signal);
            Ok(format!("{signal:?}"))
        };
        match action {
            Action::Steps(steps) => {
                let steps = steps.iter().map(|local| async {
                    self.local_step(run, *local).await?;
                    self.book
                        .open()
                        .runs
                        .record_step_success(number, local.step);
                    Ok(run.now())
                });
                Ok(format!("{:?}", run.all(Vec::from_iter(steps)).await?))
            }
            Action::Call { fails } => call(*fails, false).await,
            Action::SlowCall => {
                run.any([call(false, true).boxed(), sleep(50).boxed()])
                    .await
            }
            Action::Child(script) => {
                let workflow = self.client.workflow_ref::<Script, usize>(WORKFLOW);
                let id = self
                    .book
                    .open()
                    .runs
                    .record_child_start(number, script.run)
                    .id;
                self.check_step_result(script.run, run.child(&workflow, &**script).id(id).await?)
            }
            Action::Sleep { ms } => sleep(*ms).await,
            Action::Event { timeout_ms } => event(Some(ms(*timeout_ms))).await,
            Action::Tie => {
                event(Some(ms(1500))).await?;
                let until = run.sleep_until(run.now());
                let slept = until.map(|slept| slept.map(|()| "slept".to_owned()));
                let winner = run.any([slept.boxed(), event(None).boxed()]).await?;
                // This sleep forces a replay of the workflow. The replay must pick the same winner
                // of the race.
                sleep(300).await.map(|_| winner)
            }
            Action::Race { sleep_ms } => {
                run.any([sleep(*sleep_ms).boxed(), event(None).boxed()])
                    .await
            }
        }
    }

    fn check_step_result(&self, expected: usize, found: usize) -> Result<String, RunError> {
        self.book.open().runs.check_result(expected, found);
        Ok("answered".into())
    }

    fn local_step(&self, run: &Run, local: Local) -> LocalStep<Local, ()> {
        let body = |is_undo| {
            let context = self.clone();
            move |local| context.clone().attempt(local, is_undo)
        };
        run.step("work", body(false), local).undo(body(true))
    }

    async fn attempt(self, local: Local, is_undo: bool) -> Result<(), &'static str> {
        let Local {
            run,
            step,
            takes_ms,
            fails_once,
        } = local;
        let current = Step::current().expect("a step");
        if fails_once && current.attempt() == 1 {
            return Err("as scripted");
        }
        self.book
            .open()
            .runs
            .record_attempt(run, step, is_undo, current.id());
        tokio::time::sleep(Duration::from_millis(takes_ms)).await;
        let effect = Message::new(Note::Effect { run, step, is_undo }).key(format!("s{step}"));
        current
            .on_commit(|transaction| transaction.publish(&self.client.queue::<Note>(MAIL), effect));
        Ok(())
    }
}

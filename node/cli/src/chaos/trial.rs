//! One chaos trial: starts a new cluster, and runs the setup command, the workers and the check
//! under a plan's faults.

use std::io::{self, Read as _, Seek as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_node::Components;
use quorate_testing::Nodes;
use tokio::time::{Instant, sleep, timeout};

use super::faults::{Faults, Hook};
use super::fixture::{cluster_start_failure, components};
use super::plan::Plan;
use super::stage::{POLL, Stage};
use super::timeline::{Kind, Timeline};
use super::{Args, process};
use crate::Failure;
use crate::stop::Stop;
use crate::units::format_age;

const NODES: usize = 3;
const RESTART_DELAY: Duration = Duration::from_millis(300);
const OUTPUT_BYTES_MAX: u64 = 16 << 10;
/// A shell's statuses for a command that it cannot execute or find.
const NOT_EXECUTED: [u8; 2] = [126, 127];
const NOT_FOUND: &str = "failed, because a program is missing or not executable";
/// A worker that fails this many times before the first delivery is considered broken.
const FAILED_STARTS_MAX: usize = 30;

/// The result of running the check once under a fault plan.
pub(super) struct Trial {
    /// The faults whose triggers occurred.
    pub injected: Plan,
    /// The check's exit status; `None` if it timed out.
    pub status: Option<u8>,
    pub took: Duration,
    pub timeline: Timeline,
    /// The tail of each command's output. The check's output comes first.
    pub outputs: Vec<(String, String)>,
    /// The log names of the workers that exited by themselves.
    pub exited: Vec<String>,
    /// The error of a workflow run that did not match its journal. It fails the trial.
    pub mismatch: Option<String>,
}

impl Trial {
    pub(super) fn has_failed(&self) -> bool {
        self.status != Some(0)
    }
}

struct Run<'a> {
    args: &'a Args,
    stage: Arc<Stage>,
    faults: Arc<Faults>,
    logs: &'a Path,
}

pub(super) async fn run(args: &Args, plan: &Plan, stop: &mut Stop) -> Result<Trial, Failure> {
    let workspace = process::Workspace::new().map_err(cluster_start_failure)?;
    let faults = Arc::new(Faults::new(plan));
    let began = Instant::now();
    let spared = process::list_child_pids();
    let logs = workspace.path();
    let scratch = workspace.path().join("user");
    std::fs::create_dir(&scratch).map_err(cluster_start_failure)?;
    let parts = Components {
        interceptor: Some(Arc::new(Hook(Arc::clone(&faults)))),
        ..components()
    };
    let nodes = Nodes::start(NODES, parts, workspace.path().into())
        .await
        .map_err(cluster_start_failure)?;
    let stage = Stage::new(
        nodes,
        &args.worker,
        &scratch,
        (!args.verbose).then_some(logs),
    );
    let run = Run {
        args,
        stage: Arc::new(stage.map_err(cluster_start_failure)?),
        faults,
        logs,
    };
    let mut exited = Vec::new();
    let status = tokio::select! {
        biased;
        () = stop.requested() => Err(Failure { code: 130, ..Failure::new("interrupted", "") }),
        error = run.faults.end_faults(&run.stage) => Err(Failure::new(format!("failed to end a fault: {error}"), "")),
        error = run.skip_time() => Err(Failure::new(format!("failed to skip time: {error}"), "")),
        status = run.supervise(&mut exited) => status,
    };
    let injected = run.faults.disarm();
    let timeline = run.faults.timeline.lock().clone();
    run.stage.stop().await;
    process::kill_orphans(&spared);
    let names = std::iter::once("check".into())
        .chain((1..=args.worker.len()).map(|nth| format!("worker-{nth}")));
    let outputs = names
        .map(|name| (name.clone(), run.read_output_tail(&name)))
        .collect();
    exited.sort();
    exited.dedup();
    Ok(Trial {
        injected,
        status: status?,
        took: began.elapsed(),
        timeline,
        outputs,
        exited,
        mismatch: run.faults.mismatch(),
    })
}

impl Run<'_> {
    /// With `--skip-time`, advances the clock whenever the cluster is idle. Returns only on an
    /// error.
    async fn skip_time(&self) -> io::Error {
        let Some(idle) = self.args.skip_time else {
            return std::future::pending().await;
        };
        let may_skip = || self.stage.check.lock().is_some() && !self.faults.is_active();
        loop {
            let wait = self.stage.nodes.await_idle(idle, may_skip).await;
            self.faults
                .add_timeline_note(format!("the clock skips {}", format_age(wait)));
            if let Err(error) = self.stage.nodes.advance(wait).await {
                return error;
            }
        }
    }

    async fn supervise(&self, exited: &mut Vec<String>) -> Result<Option<u8>, Failure> {
        let not_run =
            |error: io::Error| Failure::new(format!("failed to start a command: {error}"), "");
        if let Some(line) = &self.args.setup {
            let mut setup = self
                .stage
                .start("setup", &process::shell_command(line))
                .map_err(not_run)?;
            let ended = timeout(self.args.timeout, async {
                loop {
                    match setup.status() {
                        Some(status) => return status,
                        None => sleep(POLL).await,
                    }
                }
            });
            match ended.await {
                Ok(0) => {}
                Ok(status) => {
                    return Err(
                        self.command_failure("setup", &format!("exited with status {status}"))
                    );
                }
                Err(_) => {
                    return Err(self.command_failure(
                        "setup",
                        &format!("ran for over {}", format_age(self.args.timeout)),
                    ));
                }
            }
            // Processes that the setup left running, such as a database, live until the run ends.
            self.stage.setup.lock().replace(setup);
        }
        self.faults.arm(&self.stage);
        self.stage.start_workers(false).map_err(not_run)?;
        self.stage.check.lock().replace(
            self.stage
                .start("check", &self.args.check)
                .map_err(not_run)?,
        );
        let began = Instant::now();
        let mut restart_at = None;
        while began.elapsed() < self.args.timeout {
            sleep(POLL).await;
            if began.elapsed() >= self.args.timeout / 2 {
                self.faults.disarm();
            }
            if self.faults.mismatch().is_some() {
                return Ok(Some(1));
            }
            if self.reap_workers(exited)? {
                restart_at = Some(Instant::now() + RESTART_DELAY);
            }
            if restart_at.take_if(|at| *at <= Instant::now()).is_some() {
                self.stage.start_workers(false).map_err(not_run)?;
            }
            let status = self
                .stage
                .check
                .lock()
                .as_mut()
                .and_then(process::Group::status);
            match status {
                Some(status) if NOT_EXECUTED.contains(&status) => {
                    let mut failure = Failure {
                        code: status,
                        ..self.command_failure("check", NOT_FOUND)
                    };
                    if self.args.check[0].as_encoded_bytes().contains(&b' ') {
                        failure.action =
                            "give the check and its arguments as separate words, without quotes"
                                .into();
                    }
                    return Err(failure);
                }
                Some(status) => return Ok(Some(status)),
                None => {}
            }
        }
        Ok(None)
    }

    /// Removes the workers that have exited by themselves. Returns whether there were any.
    fn reap_workers(&self, exited: &mut Vec<String>) -> Result<bool, Failure> {
        let ended = Vec::from_iter(
            self.stage
                .workers
                .lock()
                .extract_if(.., |it| it.group.status().is_some()),
        );
        let mut is_any = false;
        for mut worker in ended
            .into_iter()
            .filter(|_| !self.faults.has_killed_workers())
        {
            let name = format!("worker-{}", worker.index + 1);
            let status = worker.group.status().unwrap_or(0);
            if NOT_EXECUTED.contains(&status) {
                return Err(self.command_failure(&name, NOT_FOUND));
            }
            self.faults
                .add_timeline_note(format!("{name} exited with status {status}"));
            let is_delivered = || {
                self.faults
                    .timeline
                    .lock()
                    .events
                    .iter()
                    .any(|it| it.kind == Kind::Delivered)
            };
            if status != 0
                && exited.iter().filter(|it| **it == name).count() >= FAILED_STARTS_MAX
                && !is_delivered()
            {
                return Err(
                    self.command_failure(&name, &format!("keeps exiting with status {status}"))
                );
            }
            exited.push(name);
            is_any = true;
        }
        Ok(is_any)
    }

    fn command_failure(&self, name: &str, problem: &str) -> Failure {
        let what = format!(
            "the {name} command {problem}\n{}",
            self.read_output_tail(name)
        );
        Failure::usage(
            what.trim_end(),
            "correct the command; it runs in the current directory",
        )
    }

    fn read_output_tail(&self, name: &str) -> String {
        let read = || {
            let mut file = std::fs::File::open(self.logs.join(format!("{name}.log")))?;
            let mut end = Vec::new();
            file.seek(io::SeekFrom::Start(
                file.metadata()?.len().saturating_sub(OUTPUT_BYTES_MAX),
            ))?;
            file.take(OUTPUT_BYTES_MAX)
                .read_to_end(&mut end)
                .map(|_| end)
        };
        String::from_utf8_lossy(&read().unwrap_or_default()).into_owned()
    }
}

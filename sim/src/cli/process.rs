//! Runs the simulation of each seed in a child process, with a wall-clock timeout, and collects its
//! result.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use quorate_simpoint::Bug;

use crate::interpose::real_now;
use crate::summary::{Figures, Summary, Verdict};

/// How often to poll child processes.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The settings for one child process.
#[derive(Debug, Clone, Default)]
pub(super) struct Task {
    pub(super) seed: u64,
    pub(super) seconds: u64,
    pub(super) profile: String,
    pub(super) without: Vec<usize>,
    pub(super) bug: Option<Bug>,
    pub(super) calm: bool,
    /// The parent directory of the run's simulated disks. The subdirectory's name depends only on
    /// the seed.
    pub(super) scratch: PathBuf,
    /// The file that receives the process's output.
    pub(super) output: PathBuf,
    /// The wall-clock time after which the process is killed.
    pub(super) limit: Duration,
}

impl Task {
    pub(super) fn dir(&self) -> PathBuf {
        self.scratch.join(format!("seed-{}", self.seed))
    }

    /// The command line that reproduces this run.
    pub(super) fn command_line(&self) -> String {
        match self.profile.as_str() {
            "" => format!("quorate-sim {}", self.arguments()),
            profile => format!("quorate-sim {} --profile '{profile}'", self.arguments()),
        }
    }

    /// The command-line arguments, except for the profile. The profile contains spaces, so it needs
    /// quoting.
    fn arguments(&self) -> String {
        let mut line = format!("run --seed {} --seconds {}", self.seed, self.seconds);
        if !self.without.is_empty() {
            let numbers: Vec<String> = self.without.iter().map(ToString::to_string).collect();
            line += &format!(" --without {}", numbers.join(","));
        }
        if let Some(bug) = self.bug {
            line += &format!(" --plant {}", bug.name());
        }
        if self.calm {
            line += " --calm";
        }
        line
    }

    fn command(&self) -> io::Result<Command> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(self.arguments().split(' '))
            .args(["--profile", &self.profile, "--dir"])
            .arg(self.dir());
        command.stdin(Stdio::null());
        Ok(command)
    }

    pub(super) fn start(self) -> io::Result<Running> {
        let output = File::create(&self.output)?;
        let mut command = self.command()?;
        command
            .arg("--json")
            .stdout(output.try_clone()?)
            .stderr(output);
        Ok(Running {
            child: command.spawn()?,
            started: real_now(),
            task: self,
        })
    }

    /// Starts the process with its full trace piped to the caller.
    pub(super) fn start_traced(&self) -> io::Result<Child> {
        self.command()?
            .arg("--trace")
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
    }
}

/// A running child process.
pub(super) struct Running {
    child: Child,
    started: Duration,
    task: Task,
}

impl Running {
    /// Returns the exit status if the process has ended. Kills it if it has exceeded its time
    /// limit.
    pub(super) fn poll(&mut self) -> io::Result<Option<ExitStatus>> {
        if real_now().saturating_sub(self.started) > self.task.limit {
            self.child.kill()?;
            return self.child.wait().map(Some);
        }
        self.child.try_wait()
    }

    pub(super) fn collect_result(self, status: ExitStatus) -> TaskResult {
        let output = std::fs::read_to_string(&self.task.output).unwrap_or_default();
        let _ = std::fs::remove_file(&self.task.output); // a leftover file is harmless
        let _ = std::fs::remove_dir_all(self.task.dir());
        let printed = output
            .lines()
            .rev()
            .find_map(|line| serde_json::from_str::<Summary>(line).ok());
        let summary = printed.unwrap_or_else(|| crash_summary(&self.task, status, &output));
        TaskResult {
            task: self.task,
            summary,
            output,
        }
    }
}

/// The result of a child process that has ended.
pub(super) struct TaskResult {
    pub(super) task: Task,
    pub(super) summary: Summary,
    pub(super) output: String,
}

fn crash_summary(task: &Task, status: ExitStatus, output: &str) -> Summary {
    let panic = output.lines().find(|line| line.contains("panicked at"));
    let last = panic
        .or_else(|| output.lines().last())
        .unwrap_or("no output");
    Summary {
        seed: task.seed,
        verdict: Verdict::from_exit_code(status.code()).max(Verdict::Crash),
        reason: Some(format!("{status}: {last}")),
        promise: None,
        check: Some("crash".into()),
        planted_hits: 0,
        trace: String::new(),
        data: String::new(),
        figures: Figures::default(),
    }
}

/// Runs tasks, `jobs` at a time, and passes each result to the callback `wanted` as its task ends.
/// Starts no more tasks once the callback returns `false`.
pub(super) fn run_all(
    tasks: impl Iterator<Item = Task>,
    jobs: usize,
    mut wanted: impl FnMut(TaskResult) -> bool,
) -> io::Result<()> {
    let mut tasks = tasks.fuse();
    let mut running: Vec<Running> = Vec::new();
    let mut go_on = true;
    loop {
        while go_on && running.len() < jobs.max(1) {
            let Some(task) = tasks.next() else { break };
            running.push(task.start()?);
        }
        if running.is_empty() {
            return Ok(());
        }
        #[expect(
            clippy::disallowed_methods,
            reason = "it waits for a process, outside of every simulation"
        )]
        std::thread::sleep(POLL_INTERVAL);
        let mut i = 0;
        while i < running.len() {
            match running[i].poll()? {
                Some(status) => go_on &= wanted(running.swap_remove(i).collect_result(status)),
                None => i += 1,
            }
        }
    }
}

pub(super) fn run_one(task: Task) -> io::Result<TaskResult> {
    let mut end = None;
    run_all(std::iter::once(task), 1, |concluded| {
        end = Some(concluded);
        true
    })?;
    end.ok_or_else(|| io::Error::other("the process was not started"))
}

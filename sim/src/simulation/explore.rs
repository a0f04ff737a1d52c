//! Runs a user's simulation over a range of seeds, one process per seed, and minimises the first
//! failure.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use super::Failure;
use super::record::{FAULTS, Record};
use crate::history::What;
use crate::interpose::{on_a_fresh_thread, real_now};
use crate::shrink::shrink;

/// The environment variable that gives a child process its seed.
const SEED: &str = "QUORATE_SIM_SEED";
/// The environment variable that names a child process's result file. The child writes the faults
/// that it injected, and its kind of failure, to that file.
const RESULT: &str = "QUORATE_SIM_RESULT";
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const SHOWN_LINES_MAX: usize = 100;

/// Runs `test` for each seed until one fails, with the defaults of [`Explorer`].
pub fn explore(
    seeds: Range<u64>,
    test: impl FnOnce(u64) -> Result<(), Failure> + Send,
) -> ExitCode {
    Explorer::new(seeds).run(test)
}

/// Searches seeds for a failure. Then removes the faults that the failure does not need, and prints
/// the failing run's history.
#[derive(Clone, Debug)]
pub struct Explorer {
    seeds: Range<u64>,
    timeout: Duration,
    minimises: bool,
}

/// The child process that runs one seed. Its output goes to a file, because a full pipe would block
/// the child.
struct Running {
    seed: u64,
    child: Child,
    began: Duration,
    files: TempDir,
}

struct Failed {
    seed: u64,
    output: String,
    /// Identifies the kind of failure. `None` if the process died before reporting a failure.
    kind: Option<String>,
    faults: Vec<String>,
}

impl Explorer {
    /// Creates an explorer that gives each seed five minutes and minimises the first failure.
    pub fn new(seeds: Range<u64>) -> Self {
        Self {
            seeds,
            timeout: Duration::from_secs(300),
            minimises: true,
        }
    }

    /// Sets the wall-clock time after which a seed is killed and fails. This catches code that
    /// blocks or loops without awaiting. Such code stops simulated time, so no simulated timeout
    /// would fire.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets whether a failure is minimised before it is printed.
    #[must_use]
    pub fn minimise(self, minimises: bool) -> Self {
        Self { minimises, ..self }
    }

    /// Runs `test` for each seed until one fails, and prints the lowest failing seed. Set
    /// `QUORATE_SIM_SEED` to rerun a single seed, and `QUORATE_SIM_FAULTS` to inject only some of
    /// its faults.
    ///
    /// Each seed re-executes the current binary with the same arguments, so call this at the start
    /// of `main`. The exit code is 0 if all seeds pass, 1 if one fails, and 2 if they cannot be
    /// run.
    pub fn run(self, test: impl FnOnce(u64) -> Result<(), Failure> + Send) -> ExitCode {
        let searched = match std::env::var(SEED).map(|seed| seed.parse()) {
            Ok(Ok(seed)) => run_one(seed, test),
            Ok(Err(_)) => Err(io::Error::other(format!("{SEED} is not a number"))),
            Err(_) => self.search(),
        };
        searched.unwrap_or_else(|e| {
            eprintln!("the seeds cannot be run: {e}");
            ExitCode::from(2)
        })
    }

    fn search(&self) -> io::Result<ExitCode> {
        let Some(mut failed) = self.find_failing_seed()? else {
            println!(
                "{} seeds passed",
                self.seeds.end.saturating_sub(self.seeds.start)
            );
            return Ok(ExitCode::SUCCESS);
        };
        let seed = failed.seed;
        let all = failed.faults.clone();
        let mut only = String::new();
        if self.minimises && failed.kind.is_some() && !all.is_empty() {
            println!("seed {seed} fails; minimising its {} faults", all.len());
            let kept = shrink(all.clone(), |fewer| {
                let mut running = Running::start(seed, Some(fewer))?;
                while !running.has_ended(self.timeout)? {
                    sleep_between_polls();
                }
                let same = running
                    .read_failure(self.timeout)?
                    .filter(|it| it.kind == failed.kind);
                Ok::<_, io::Error>(same.map(|same| failed = same).is_some())
            })?;
            println!("{} of {} faults are needed", kept.len(), all.len());
            only = format!(" {FAULTS}={}", kept.join(","));
        }
        let lines = Vec::from_iter(failed.output.lines());
        let (earlier, shown) = lines.split_at(lines.len().saturating_sub(SHOWN_LINES_MAX));
        if !earlier.is_empty() {
            println!("({} earlier lines are left out)", earlier.len());
        }
        let (last, history) = shown.split_last().unwrap_or((&"", &[]));
        history.iter().for_each(|line| println!("{line}"));
        println!("seed {seed} fails: {last}\nsee it again: {SEED}={seed}{only}");
        Ok(ExitCode::FAILURE)
    }

    /// The lowest seed that was seen to fail.
    fn find_failing_seed(&self) -> io::Result<Option<Failed>> {
        let jobs = std::thread::available_parallelism().map_or(1, Into::into);
        let mut seeds = self.seeds.clone();
        let mut running = Vec::new();
        let mut failed = None::<Failed>;
        loop {
            for seed in seeds.by_ref().take(if failed.is_none() {
                jobs - running.len()
            } else {
                0
            }) {
                running.push(Running::start(seed, None)?);
            }
            if running.is_empty() {
                return Ok(failed);
            }
            sleep_between_polls();
            for mut one in std::mem::take(&mut running) {
                match one.has_ended(self.timeout)? {
                    true => {
                        failed = failed
                            .into_iter()
                            .chain(one.read_failure(self.timeout)?)
                            .min_by_key(|it| it.seed)
                    }
                    false => running.push(one),
                }
            }
        }
    }
}

fn sleep_between_polls() {
    #[expect(
        clippy::disallowed_methods,
        reason = "it waits for processes, outside of every simulation"
    )]
    std::thread::sleep(POLL_INTERVAL);
}

impl Running {
    fn start(seed: u64, only: Option<&[String]>) -> io::Result<Self> {
        let files = tempfile::tempdir()?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(std::env::args_os().skip(1))
            .env(SEED, seed.to_string())
            .env_remove(FAULTS);
        command
            .env(RESULT, files.path().join("result"))
            .envs(only.map(|only| (FAULTS, only.join(","))));
        let output = File::create(files.path().join("output"))?;
        let child = command
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()?;
        Ok(Self {
            seed,
            child,
            began: real_now(),
            files,
        })
    }

    /// Whether the process has exited or exceeded its timeout.
    fn has_ended(&mut self, timeout: Duration) -> io::Result<bool> {
        Ok(self.child.try_wait()?.is_some() || real_now() - self.began > timeout)
    }

    fn read_failure(&mut self, timeout: Duration) -> io::Result<Option<Failed>> {
        let status = self.child.try_wait()?;
        if status.is_some_and(|status| status.success()) {
            return Ok(None);
        }
        let mut output =
            String::from_utf8_lossy(&fs::read(self.files.path().join("output"))?).into_owned();
        let result = fs::read_to_string(self.files.path().join("result")).unwrap_or_default();
        let (faults, kind) = result.split_once('\n').unzip();
        match status {
            None => {
                output += &format!(
                    "\nit did not end within {timeout:?} of real time; does it block or loop?"
                )
            }
            Some(status) if kind.is_none() => {
                output += &format!("\nits process ended with {status}")
            }
            Some(_) => {}
        }
        let faults = faults
            .unwrap_or_default()
            .split_terminator(',')
            .map(Into::into)
            .collect();
        Ok(Some(Failed {
            seed: self.seed,
            output,
            kind: kind.map(Into::into),
            faults,
        }))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.child.kill().and_then(|()| self.child.wait()));
    }
}

/// Runs a seed in this process. After a failure it prints the history, and then the failure.
fn run_one(
    seed: u64,
    test: impl FnOnce(u64) -> Result<(), Failure> + Send,
) -> io::Result<ExitCode> {
    let (outcome, faults) = on_a_fresh_thread(|| {
        // Treat a panic in the test, such as a failed assertion, like any other failure. The
        // panic's message has already been printed.
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| test(seed)));
        let outcome = outcome.unwrap_or_else(|panic| {
            let text = panic
                .downcast_ref::<String>()
                .map(String::as_str)
                .or_else(|| panic.downcast_ref().copied());
            Err(Failure::Panic(format!(
                "panic: {}",
                text.unwrap_or_default()
            )))
        });
        let record = Record::latest().filter(|_| outcome.is_err());
        record.iter().for_each(|record| {
            record.history.look(|events| {
                for event in events {
                    let What::Note(note) = &event.what else {
                        continue;
                    };
                    println!("{:>9.3} s  {note}", event.at.as_secs_f64());
                }
            });
        });
        (
            outcome,
            record
                .map(|record| record.injected.take())
                .unwrap_or_default(),
        )
    });
    let Err(failure) = outcome else {
        return Ok(ExitCode::SUCCESS);
    };
    println!("{}", failure.to_string().replace('\n', " "));
    let kind = match &failure {
        Failure::Program { name, .. } => format!("program {name}"),
        Failure::Promise(violation) => violation.check.into(),
        other => format!("{:?}", std::mem::discriminant(other)),
    };
    if let Some(file) = std::env::var_os(RESULT).map(PathBuf::from) {
        fs::write(file, format!("{}\n{kind}", faults.join(",")))?;
    }
    Ok(ExitCode::FAILURE)
}

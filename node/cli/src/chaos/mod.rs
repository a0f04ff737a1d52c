//! `quorate chaos`: runs a user's workers and check command while injecting faults. If the check
//! fails, looks for a smaller set of faults that still makes it fail.

mod faults;
pub(crate) mod fixture;
mod gateway;
mod observe;
mod plan;
mod process;
mod report;
mod stage;
mod suspects;
mod timeline;
mod trial;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;

use crate::Failure;
use crate::output::terminal::quoted;
use crate::output::{Format, note, print_json, print_line, warn};
use crate::stop::Stop;
use crate::units::{duration, pluralize};
use plan::{Fault, Kind, Plan};
use report::Report;
use trial::Trial;

const TIMEOUT: &str = "2m";
const REPORT_DIR: &str = "quorate-chaos";
/// Time allowed for cleanup and the report after a signal. Without this limit, a write to an output
/// that nobody reads could block the exit forever.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a reduced plan is run again, to see how reliably it fails.
const CONFIRMATIONS: u32 = 2;

/// Flags of `chaos`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  Check that a publish survives the faults of three seeds:
    quorate chaos --seeds 3 --setup 'quorate queue create jobs' \\
      -- quorate publish jobs hello
  Kill the leader during that publish:
    quorate chaos --faults kill-leader --setup 'quorate queue create jobs' \\
      -- quorate publish jobs hello

With your own programs: quorate chaos --seeds 20 --worker 'python worker.py' -- pytest

Each run has a new three-node cluster on loopback. The commands find it in QUORATE_ENDPOINT, \
QUORATE_HTTP_URL and QUORATE_AMQP_URL, and get an empty directory in QUORATE_CHAOS_DIR. The check must \
publish the work, wait until it is done, and verify the result. The exit status is the check's, or 3 if it \
timed out.
")]
pub(crate) struct Args {
    /// Shell command of a worker, which is restarted whenever it exits. Can be repeated
    #[arg(long, value_name = "COMMAND", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    worker: Vec<String>,
    /// Shell command that prepares each run, before the workers start and without faults
    #[arg(long, value_name = "COMMAND")]
    setup: Option<String>,
    /// Seed of the fault plan; with --seeds, the first seed
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Try this many seeds, until one fails
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    seeds: u32,
    /// Inject only these kinds of fault
    #[arg(long, value_name = "KIND,…", value_delimiter = ',')]
    only: Vec<Kind>,
    /// Run this plan instead of a seed's, such as kill-before-ack@3,kill-leader@1:500ms, or none.
    /// @3 means the third message that can trigger the fault; docs/chaos.md explains the durations
    #[arg(long, value_name = "PLAN", conflicts_with_all = ["seed", "seeds", "only"])]
    faults: Option<Plan>,
    /// Run each plan up to this many times, until it fails
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    repeat: u32,
    /// Report a failed seed without reducing its plan
    #[arg(long)]
    no_reduce: bool,
    /// Time limit of the check in each run. Faults begin only in its first half
    #[arg(long, value_name = "DURATION", default_value = TIMEOUT, value_parser = parse_time_limit)]
    timeout: Duration,
    /// Whenever no worker has held a message for this long, move the cluster's clock to the end of
    /// the next sleep, timeout or backoff. The check must send its signals sooner [default if
    /// given: 2s]
    #[arg(long, value_name = "IDLE", num_args = 0..=1, require_equals = true, default_missing_value = "2s", value_parser = duration)]
    skip_time: Option<Duration>,
    /// Directory for report.json and report.html, which are written after a failure
    #[arg(long, value_name = "DIR", default_value = REPORT_DIR)]
    report_dir: PathBuf,
    /// Show the commands' output as it is written, instead of keeping it for the report
    #[arg(short, long)]
    verbose: bool,
    /// Output format
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value_t = Format::Table)]
    output: Format,
    /// The check and its arguments
    #[arg(last = true, required = true, value_name = "CHECK")]
    check: Vec<OsString>,
}

fn parse_time_limit(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        limit if (1..=24 * 3600).contains(&limit.as_secs()) => Ok(limit),
        _ => Err("the time limit must be from 1s to 24h".into()),
    }
}

impl Args {
    /// The `quorate chaos` command line that reruns this plan with the same workers and check.
    fn command_for(&self, plan: &Plan, repeat: u32) -> String {
        let mut words =
            Vec::from(["quorate", "chaos", "--faults", &plan.to_string()].map(String::from));
        let mut flag = |name: &str, value: String| words.extend([name.into(), value]);
        if repeat > 1 {
            flag("--repeat", repeat.to_string());
        }
        if Ok(self.timeout) != duration(TIMEOUT) {
            flag("--timeout", format!("{}ms", self.timeout.as_millis()));
        }
        if self.report_dir.as_os_str() != REPORT_DIR {
            flag("--report-dir", self.report_dir.display().to_string());
        }
        self.setup
            .iter()
            .for_each(|line| flag("--setup", line.clone()));
        self.worker
            .iter()
            .for_each(|line| flag("--worker", line.clone()));
        words.extend(
            self.skip_time
                .map(|idle| format!("--skip-time={}ms", idle.as_millis())),
        );
        words.push("--".into());
        words.extend(
            self.check
                .iter()
                .map(|word| word.to_string_lossy().into_owned()),
        );
        Vec::from_iter(words.iter().map(|word| {
            if word.is_empty() {
                "''".into()
            } else {
                quoted(word)
            }
        }))
        .join(" ")
    }
}

struct Search {
    args: Args,
    stop: Stop,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    process::adopt_orphans().map_err(fixture::cluster_start_failure)?;
    let mut stop = Stop::with_hangup()?;
    tokio::spawn(async move {
        stop.requested().await;
        tokio::time::sleep(EXIT_TIMEOUT).await;
        std::process::exit(130);
    });
    let kinds = if args.only.is_empty() {
        Kind::DRAWN.into()
    } else {
        args.only.clone()
    };
    let mut search = Search {
        args,
        stop: Stop::with_hangup()?,
    };
    let mut runs = 0;
    let mut injected = 0;
    let Args {
        seed: first,
        seeds,
        repeat,
        output,
        ..
    } = search.args;
    let given = search.args.faults.clone();
    for seed in (first..=u64::MAX).take(seeds as usize) {
        let mut plan = given.clone().unwrap_or_else(|| Plan::draw(seed, &kinds));
        // Every other seed also injects the `Replay` fault. That fault has no effect if the test
        // has no workflow.
        if given.is_none() && search.args.only.is_empty() && seed % 2 == 1 {
            plan.0.push(Fault::replay());
        }
        let seed = given.is_none().then_some(seed);
        for _ in 0..repeat {
            let trial = search
                .run_trial(
                    &seed.map_or_else(|| "run".into(), |it| format!("seed {it}")),
                    &plan,
                )
                .await?;
            runs += 1;
            injected += trial.injected.0.len() as u64;
            if trial.has_failed() {
                return Err(search.report(seed, trial).await?);
            }
        }
    }
    if injected == 0 && given != Some(Plan::default()) {
        warn(
            "no fault was injected, so nothing was tested. Check that workers are given with --worker, that the \
             commands use QUORATE_ENDPOINT, QUORATE_HTTP_URL or QUORATE_AMQP_URL, and that the check waits for \
             the work; or try more --seeds",
        );
    }
    match output {
        Format::Json => {
            print_json(&json!({"passed": true, "runs": runs, "faults_injected": injected}))
        }
        Format::Table => print_line(&format!(
            "{} passed, with {}",
            pluralize(runs, "run"),
            pluralize(injected, "fault")
        )),
    }
}

impl Search {
    async fn run_trial(&mut self, label: &str, plan: &Plan) -> Result<Trial, Failure> {
        let trial = Box::pin(trial::run(&self.args, plan, &mut self.stop)).await?;
        let verdict =
            trial.status.map_or(
                "TIMED OUT",
                |status| if status == 0 { "passed" } else { "FAILED" },
            );
        let exited = Vec::from_iter(
            trial
                .exited
                .iter()
                .map(|name| format!("; {name} exited and was restarted")),
        );
        let timed = |plan: &Plan| plan.0.iter().filter(|it| it.kind != Kind::Replay).count();
        let skipped = match timed(plan) - timed(&trial.injected) {
            0 => String::new(),
            count => format!(" ({count} more not triggered)"),
        };
        let seconds = trial.took.as_secs_f32();
        let faults = &trial.injected;
        let exited = exited.concat();
        note(&format!(
            "{label}: {verdict} in {seconds:.1} s; faults: {faults}{skipped}{exited}"
        ));
        Ok(trial)
    }

    /// Looks for a smaller plan that fails in the same way. It tries an empty plan, then each fault
    /// alone, and then the plan with one fault left out.
    async fn reduce(&mut self, failed: &mut Trial) -> Result<(), Failure> {
        let all = failed.injected.0.clone();
        let alone = std::iter::once(Vec::new()).chain(all.iter().map(|fault| vec![fault.clone()]));
        for few in alone.filter(|few| few.len() < all.len()) {
            if self.try_smaller_plan(failed, &Plan(few)).await? {
                return Ok(());
            }
        }
        for fault in &all {
            let others = Vec::from_iter(
                failed
                    .injected
                    .0
                    .iter()
                    .filter(|other| *other != fault)
                    .cloned(),
            );
            if (2..failed.injected.0.len()).contains(&others.len()) {
                self.try_smaller_plan(failed, &Plan(others)).await?;
            }
        }
        Ok(())
    }

    async fn try_smaller_plan(&mut self, failed: &mut Trial, plan: &Plan) -> Result<bool, Failure> {
        let trial = self.run_trial("reducing", plan).await?;
        let is_same = trial.status == failed.status;
        if is_same {
            *failed = trial;
        }
        Ok(is_same)
    }

    /// Returns whether the plan fails every time, trying other durations for its last fault if
    /// necessary.
    async fn confirm_reproducible(&mut self, failed: &mut Trial) -> Result<bool, Failure> {
        let faults = failed.injected.0.clone();
        let Some((last, earlier)) = faults.split_last() else {
            return Ok(true);
        };
        'plans: for fault in std::iter::once(last.clone()).chain(last.with_other_durations()) {
            let plan = Plan([earlier, std::slice::from_ref(&fault)].concat());
            let mut latest = None;
            for _ in 0..CONFIRMATIONS + u32::from(fault != *last) {
                match self.run_trial("confirming", &plan).await? {
                    trial if trial.status == failed.status => latest = Some(trial),
                    _ => continue 'plans,
                }
            }
            if let Some(trial) = latest.filter(|trial| trial.injected == plan) {
                *failed = trial;
            }
            return Ok(true);
        }
        Ok(false)
    }

    /// Prints the report of a failed trial, writes its files, and returns the error to exit with.
    async fn report(&mut self, seed: Option<u64>, mut trial: Trial) -> Result<Failure, Failure> {
        let mut repeat = self.args.repeat;
        let mut is_reliable = false;
        if seed.is_some() && !self.args.no_reduce {
            let reducing = async {
                self.reduce(&mut trial).await?;
                self.confirm_reproducible(&mut trial).await
            };
            // If the reduction is interrupted, still report the smallest failing plan so far.
            is_reliable = reducing
                .await
                .inspect_err(|failure| warn(&failure.what))
                .unwrap_or(false);
        }
        if seed.is_some() && !trial.injected.0.is_empty() {
            repeat = if is_reliable { 10 } else { 30 };
        }
        let command = self.args.command_for(&trial.injected, repeat);
        let report = Report::new(seed, &trial, command);
        match self.args.output {
            Format::Json => print_json(&report.to_json())?,
            Format::Table => print_line(&report.render_text())?,
        }
        let action = match report.write(&self.args.report_dir) {
            Ok(path) => format!("open {} for the full timeline", path.display()),
            Err(error) => {
                format!("choose another --report-dir; the report could not be written: {error}")
            }
        };
        Ok(Failure {
            code: trial.status.unwrap_or(3),
            ..Failure::new(report.headline(), action)
        })
    }
}

//! `quorate-sim mutants`: mutation testing of the simulator. It enables deliberate bugs in Quorate
//! one at a time, and counts the seeds for which the simulator detects each. `sim/mutants.txt`
//! lists, for each bug, the simulation settings to use and the checks that should detect it.

use std::ops::Range;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use quorate_simpoint::Bug;

use super::process::{self, Task};
use super::{fail, parse_seeds};
use crate::plan::Profile;
use crate::summary::Verdict;

/// The wall-clock time after which a run counts as hung.
const LIMIT: Duration = Duration::from_secs(300);

/// Plants each deliberate bug in turn and shows in how many seeds it is caught.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The seeds that each bug is tried with
    #[arg(long, value_parser = parse_seeds, default_value = "0..20", value_name = "A..B")]
    seeds: Range<u64>,
    /// The bugs to plant; defaults to all that have a recorded profile
    #[arg(long, value_delimiter = ',', value_name = "BUGS", value_parser = super::parse_bug)]
    bugs: Vec<Bug>,
    /// Number of parallel runs; defaults to one per core
    #[arg(long)]
    jobs: Option<usize>,
    /// Simulated seconds of load before all faults are healed; defaults to the bug's recorded value
    #[arg(long)]
    seconds: Option<u64>,
    /// Tries this profile instead of the recorded one, and accepts any check
    #[arg(long)]
    profile: Option<Profile>,
    /// Stops testing each bug at the first seed that catches it
    #[arg(long)]
    first: bool,
    /// Lists the bugs and exits
    #[arg(long)]
    list: bool,
}

/// The simulation settings that detect a bug.
struct Recipe {
    /// One of these checks must fail. If empty, any check counts.
    checks: Vec<&'static str>,
    seconds: u64,
    profile: String,
}

impl Recipe {
    /// The bug's recipe in `mutants.txt`; `None` for bugs that drills or scripted tests cover.
    fn from_mutants_file(bug: Bug) -> Option<Self> {
        include_str!("../../mutants.txt").lines().find_map(|line| {
            let mut words = line.split_whitespace();
            words.next().filter(|name| *name == bug.name())?;
            let checks = words.next()?.split(',').collect();
            let seconds = words.next()?.parse().ok()?;
            Some(Self {
                checks,
                seconds,
                profile: words.fold("plain".into(), |all, word| all + " " + word),
            })
        })
    }

    fn for_bug(bug: Bug, args: &Args) -> Self {
        let random = || Self {
            checks: Vec::new(),
            seconds: 30,
            profile: String::new(),
        };
        let mut recipe = Self::from_mutants_file(bug).unwrap_or_else(random);
        if let Some(profile) = &args.profile {
            recipe.checks = Vec::new();
            recipe.profile = profile.text.clone();
        }
        Self {
            seconds: args.seconds.unwrap_or(recipe.seconds),
            ..recipe
        }
    }

    fn task(&self, seed: u64, bug: Option<Bug>, scratch: &Path) -> Task {
        Task {
            seed,
            seconds: self.seconds,
            profile: self.profile.clone(),
            bug,
            scratch: scratch.to_owned(),
            output: scratch.join(format!("out-{seed}")),
            limit: LIMIT,
            ..Task::default()
        }
    }
}

/// One planted bug's row in the results table.
#[derive(Default)]
struct Row {
    seeds: u64,
    /// How many seeds executed the planted bug.
    met: u64,
    caught: u64,
    first: Option<u64>,
    by: std::collections::BTreeMap<String, u64>,
}

pub(super) fn run(args: Args) -> ExitCode {
    if args.list {
        Bug::ALL.iter().for_each(|bug| println!("{}", bug.name()));
        return ExitCode::SUCCESS;
    }
    let recorded = Bug::ALL
        .iter()
        .copied()
        .filter(|bug| Recipe::from_mutants_file(*bug).is_some());
    let bugs = if args.bugs.is_empty() {
        recorded.collect()
    } else {
        args.bugs.clone()
    };
    println!("| bug | seeds | met | caught | first seed | by |\n|---|---|---|---|---|---|");
    let mut escaped = Vec::new();
    for bug in bugs {
        match test_bug(&args, bug) {
            Ok(row) => {
                if row.caught == 0 {
                    escaped.push(bug.name());
                }
                println!("{}", row.format_line(bug));
            }
            Err(e) => return fail(e),
        }
    }
    if escaped.is_empty() {
        return ExitCode::SUCCESS;
    }
    println!("not caught: {}", escaped.join(", "));
    ExitCode::from(Verdict::Safety.exit_code())
}

fn test_bug(args: &Args, bug: Bug) -> std::io::Result<Row> {
    let scratch = crate::scratch()?;
    let recipe = Recipe::for_bug(bug, args);
    let jobs = args
        .jobs
        .unwrap_or_else(|| std::thread::available_parallelism().map_or(1, Into::into));
    let mut row = Row::default();
    let mut failed = None;
    let tasks = args
        .seeds
        .clone()
        .map(|seed| recipe.task(seed, Some(bug), scratch.path()));
    process::run_all(tasks, jobs, |concluded| {
        let summary = concluded.summary;
        row.seeds += 1;
        row.met += u64::from(summary.planted_hits > 0 || summary.verdict == Verdict::Crash);
        if matches!(summary.verdict, Verdict::Clean | Verdict::Unjudged) {
            return row.caught == 0 || !args.first;
        }
        let mut check = summary.check.unwrap_or_else(|| "crash".into());
        if recipe.checks.is_empty() || recipe.checks.contains(&check.as_str()) {
            // A failure proves nothing unless the seed is clean without the bug.
            match process::run_one(recipe.task(summary.seed, None, scratch.path())) {
                Ok(control) if control.summary.verdict == Verdict::Clean => {
                    row.caught += 1;
                    row.first = Some(
                        row.first
                            .map_or(summary.seed, |first| first.min(summary.seed)),
                    );
                }
                Ok(_) => check = format!("seed {} is not clean without the bug", summary.seed),
                Err(e) => failed = Some(e),
            }
        } else {
            check += " (unexpected)";
        }
        *row.by.entry(check).or_default() += 1;
        failed.is_none() && (row.caught == 0 || !args.first)
    })?;
    failed.map_or(Ok(row), Err)
}

impl Row {
    fn format_line(&self, bug: Bug) -> String {
        let by: Vec<String> = self
            .by
            .iter()
            .map(|(check, times)| format!("{check} {times}"))
            .collect();
        let first = self
            .first
            .map_or_else(|| "-".into(), |seed| seed.to_string());
        format!(
            "| {} | {} | {} | {} | {first} | {} |",
            bug.name(),
            self.seeds,
            self.met,
            self.caught,
            by.join(", ")
        )
    }
}

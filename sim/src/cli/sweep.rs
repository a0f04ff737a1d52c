//! `quorate-sim sweep`: runs the simulation for a range of seeds in parallel and summarizes the
//! results.

use std::io::IsTerminal;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::process::{self, Task, TaskResult};
use super::{fail, format_counts, format_figures, parse_seeds};
use crate::interpose::real_now;
use crate::plan::Profile;
use crate::summary::{Counts, Figures, Verdict};

/// One in this many seeds runs twice, to check determinism.
const REPEAT_EVERY: u64 = 20;
/// In a sweep of at least this many seeds, every check must have examined something.
const LARGE_SWEEP_SEEDS: u64 = 20;

/// Runs many seeds, each in a process of its own.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// A range of seeds, such as 0..2000
    #[arg(long, value_parser = parse_seeds, value_name = "A..B")]
    seeds: Range<u64>,
    /// Number of parallel runs; defaults to one per core
    #[arg(long)]
    jobs: Option<usize>,
    /// Simulated seconds of load before all faults are healed
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Selects faults, clients and limits, such as 'plain faults=crash actors=bulk'
    #[arg(long, default_value = "", hide_default_value = true)]
    profile: Profile,
    /// Disable `buggify` hooks
    #[arg(long)]
    calm: bool,
    /// Timeout per run, in real seconds; a run that exceeds it counts as a crash
    #[arg(long, default_value_t = 600)]
    limit: u64,
    /// Stops at the first seed that fails
    #[arg(long)]
    first: bool,
    /// Where the reports of failed seeds go
    #[arg(long, value_name = "DIRECTORY")]
    reports: Option<PathBuf>,
    /// Prints the summary as one line of JSON
    #[arg(long)]
    json: bool,
}

/// The aggregated results of a sweep.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Totals {
    seeds: u64,
    /// Seeds whose second run was compared with the first.
    compared: u64,
    verdicts: Counts,
    /// Seeds with a conclusive result: enough was checked, or a violation was found.
    judged: u64,
    /// Checks that examined nothing in any seed.
    idle: Vec<String>,
    /// The seeds that failed, with their verdicts.
    failed: Vec<(u64, String)>,
    real_s: u64,
    figures: Figures,
}

pub(super) fn run(args: Args) -> ExitCode {
    let scratch = match crate::scratch() {
        Ok(scratch) => scratch,
        Err(e) => return fail(format!("cannot create a directory for the disks: {e}")),
    };
    if let Some(Err(e)) = args.reports.as_ref().map(std::fs::create_dir_all) {
        return fail(format!("cannot create the reports directory: {e}"));
    }
    let jobs = args
        .jobs
        .unwrap_or_else(|| std::thread::available_parallelism().map_or(1, Into::into));
    let task = |(number, seed): (usize, u64)| Task {
        seed,
        seconds: args.seconds,
        profile: args.profile.text.clone(),
        calm: args.calm,
        scratch: scratch.path().join(format!("job-{number}")),
        output: scratch.path().join(format!("out-{number}")),
        limit: Duration::from_secs(args.limit),
        ..Task::default()
    };
    let twice = |seed| {
        if seed % REPEAT_EVERY == 0 {
            vec![seed, seed]
        } else {
            vec![seed]
        }
    };
    let tasks = args.seeds.clone().flat_map(twice).enumerate().map(task);
    let started = real_now();
    let mut totals = Totals::default();
    let mut first_runs = Counts::new();
    let mut worst = Verdict::Clean;
    let ended = process::run_all(tasks, jobs, |concluded| {
        let verdict = add_run(&mut totals, &mut first_runs, &concluded);
        worst = worst.max(verdict);
        if verdict != Verdict::Clean {
            report_failure(&args, &concluded, verdict);
        }
        totals.real_s = (real_now() - started).as_secs();
        print_progress(&args, &totals);
        verdict == Verdict::Clean || !args.first
    });
    if let Err(e) = ended {
        return fail(e);
    }
    totals.idle = idle_checks(&totals);
    if !totals.idle.is_empty() {
        worst = worst.max(Verdict::Unjudged);
    }
    print_report(&args, &totals);
    ExitCode::from(worst.exit_code())
}

/// The checks that examined nothing. Always empty for small sweeps.
fn idle_checks(totals: &Totals) -> Vec<String> {
    let by_check = totals
        .figures
        .by_check
        .iter()
        .filter(|(_, count)| **count == 0);
    let idle = by_check.map(|(name, _)| name.clone());
    if totals.seeds < LARGE_SWEEP_SEEDS {
        Vec::new()
    } else {
        idle.collect()
    }
}

/// Adds a run to the totals. A seed's second run is only compared with its first.
fn add_run(totals: &mut Totals, first_runs: &mut Counts, concluded: &TaskResult) -> Verdict {
    let summary = &concluded.summary;
    let key = format!("{} {} {}", summary.seed, summary.trace, summary.data);
    if summary.seed.is_multiple_of(REPEAT_EVERY) {
        let seen: Vec<String> = first_runs
            .keys()
            .filter(|k| k.starts_with(&format!("{} ", summary.seed)))
            .cloned()
            .collect();
        *first_runs.entry(key.clone()).or_default() += 1;
        if !seen.is_empty() {
            totals.compared += 1;
            if seen.contains(&key) {
                return Verdict::Clean; // the first run was counted
            }
            totals
                .failed
                .push((summary.seed, Verdict::Nondeterminism.to_string()));
            return Verdict::Nondeterminism;
        }
    }
    totals.seeds += 1;
    totals.judged += u64::from(summary.verdict.is_judged());
    *totals
        .verdicts
        .entry(summary.verdict.to_string())
        .or_default() += 1;
    totals.figures.add(&summary.figures);
    if summary.verdict != Verdict::Clean {
        totals
            .failed
            .push((summary.seed, summary.verdict.to_string()));
    }
    summary.verdict
}

fn report_failure(args: &Args, concluded: &TaskResult, verdict: Verdict) {
    let summary = &concluded.summary;
    eprintln!(
        "\nseed {}: {verdict}: {}",
        summary.seed,
        summary
            .reason
            .as_deref()
            .unwrap_or("two runs of the seed differ")
    );
    eprintln!("  see it again: {}", concluded.task.command_line());
    if let Some(reports) = &args.reports {
        let path = reports.join(format!("seed-{}.txt", summary.seed));
        if let Err(e) = std::fs::write(&path, &concluded.output) {
            eprintln!("  {}: {e}", path.display());
        }
    }
}

fn print_progress(args: &Args, totals: &Totals) {
    if std::io::stderr().is_terminal() {
        let all = args.seeds.end - args.seeds.start;
        eprint!(
            "\r{}/{all} seeds, {} failed, {} s ",
            totals.seeds,
            totals.failed.len(),
            totals.real_s
        );
    }
}

fn print_report(args: &Args, totals: &Totals) {
    if args.json {
        match serde_json::to_string(totals) {
            Ok(json) => println!("{json}"),
            Err(e) => eprintln!("quorate-sim: {e}"),
        }
        return;
    }
    let figures = &totals.figures;
    println!(
        "{} seeds, {:.2} simulated hours in {} s; {:.1} % of them judged: {}; {} seeds run twice",
        totals.seeds,
        figures.simulated_ms as f64 / 3_600_000.0,
        totals.real_s,
        100.0 * totals.judged as f64 / totals.seeds.max(1) as f64,
        format_figures(figures),
        totals.compared,
    );
    for (what, counts) in [
        ("verdicts", &totals.verdicts),
        ("items examined by client-side checks", &figures.by_check),
        ("calls", &figures.calls),
        ("answers", &figures.answers),
        ("faults", &figures.faults),
        ("buggify hooks fired", &figures.odd),
    ] {
        println!("{what}: {}", format_counts(counts));
    }
    println!(
        "peak bytes held: {}; most rows touched by one entry: {}",
        format_counts(&figures.held),
        figures.rows_most
    );
    for name in &totals.idle {
        println!("check {name} had no input in any seed");
    }
    for (seed, verdict) in &totals.failed {
        println!("seed {seed}: {verdict}");
    }
}

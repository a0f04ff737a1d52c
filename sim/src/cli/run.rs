//! `quorate-sim run`: runs the simulation for one seed in this process and prints the result.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use quorate_simpoint::Bug;

use super::{fail, format_counts, format_figures};
use crate::plan::{Plan, Profile};
use crate::run::{self, Finished, RunOptions};
use crate::trace;

/// Runs one seed.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The seed
    #[arg(long)]
    seed: u64,
    /// Simulated seconds of load before all faults are healed
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Selects faults, clients and limits, such as 'plain faults=crash actors=bulk'
    #[arg(long, default_value = "", hide_default_value = true)]
    profile: Profile,
    /// Faults of the plan to leave out, by their numbers
    #[arg(long, value_delimiter = ',', value_name = "NUMBERS")]
    without: Vec<usize>,
    /// Plants a deliberate bug; `quorate-sim mutants --list` names them
    #[arg(long, value_name = "BUG", value_parser = super::parse_bug)]
    plant: Option<Bug>,
    /// Disable `buggify` hooks
    #[arg(long)]
    calm: bool,
    /// Prints everything that happens
    #[arg(long)]
    trace: bool,
    /// Prints every client call and response after the run
    #[arg(long)]
    history: bool,
    /// Prints the plan and exits
    #[arg(long)]
    plan: bool,
    /// Prints the summary as one line of JSON
    #[arg(long)]
    json: bool,
    /// Directory for the simulated disks; must not exist yet
    #[arg(long, value_name = "DIRECTORY")]
    dir: Option<PathBuf>,
}

/// Runs a seed with a fixed shard layout, for the deprecated drills `shards` and `partitions`.
pub(super) fn run_on_layout(layout: &str, seed: u64, plant: Option<Bug>, trace: bool) -> ExitCode {
    eprintln!("quorate-sim: this drill is deprecated; use `run --profile layout={layout}`");
    let profile = match format!("layout={layout}").parse() {
        Ok(profile) => profile,
        Err(e) => return fail(e),
    };
    run(Args {
        seed,
        seconds: 20,
        profile,
        without: Vec::new(),
        plant,
        calm: false,
        trace,
        history: false,
        plan: false,
        json: false,
        dir: None,
    })
}

pub(super) fn run(args: Args) -> ExitCode {
    // Keep the guard until the end: dropping it removes the directory.
    let (dir, _scratch) = match args.dir.clone() {
        Some(dir) => (dir, None),
        None => match crate::scratch() {
            Ok(scratch) => (
                scratch.path().join(format!("seed-{}", args.seed)),
                Some(scratch),
            ),
            Err(e) => return fail(format!("cannot create a directory for the disks: {e}")),
        },
    };
    let options = RunOptions {
        seed: args.seed,
        seconds: args.seconds,
        without: args.without.iter().copied().collect::<BTreeSet<_>>(),
        odd: !args.calm,
        whole_history: args.history,
        bug: args.plant,
        dir: dir.clone(),
    };
    if args.plan {
        println!(
            "{}",
            Plan::new(args.seed, args.seconds, &args.profile).without(&options.without)
        );
        return ExitCode::SUCCESS;
    }
    if let Err(e) = std::fs::create_dir_all(&dir) {
        return fail(format!("{}: {e}", dir.display()));
    }
    let guard = trace::start(args.trace);
    let ended = run::run_with(&options, &args.profile);
    drop(guard);
    let finished = match ended {
        Ok(finished) => finished,
        Err(e) => return fail(e),
    };
    print_report(&args, &finished);
    let _ = std::fs::remove_dir_all(&dir); // any leftovers are small and in memory
    ExitCode::from(finished.summary.verdict.exit_code())
}

fn print_report(args: &Args, finished: &Finished) {
    let summary = &finished.summary;
    if args.history || !finished.violations.is_empty() || summary.reason.is_some() {
        println!("{}", finished.plan);
        println!(
            "{}",
            if args.history {
                "the history:"
            } else {
                "history around the failure:"
            }
        );
        finished
            .excerpt
            .iter()
            .for_each(|line| println!("  {line}"));
        finished
            .violations
            .iter()
            .for_each(|violation| println!("{violation}"));
    }
    if args.json {
        match serde_json::to_string(summary) {
            Ok(json) => println!("{json}"),
            Err(e) => eprintln!("quorate-sim: {e}"),
        }
        return;
    }
    let figures = &summary.figures;
    println!(
        "seed {}: {}{}; {:.1} simulated s; judged: {}; trace {}, data {}",
        summary.seed,
        summary.verdict,
        summary
            .reason
            .as_ref()
            .map(|reason| format!(": {reason}"))
            .unwrap_or_default(),
        figures.simulated_ms as f64 / 1000.0,
        format_figures(figures),
        summary.trace,
        summary.data,
    );
    println!(
        "peak bytes held: {}; most rows touched by one entry: {}",
        format_counts(&figures.held),
        figures.rows_most
    );
    println!(
        "items examined by client-side checks: {}",
        format_counts(&figures.by_check)
    );
}

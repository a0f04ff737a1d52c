//! `quorate-sim minimise`: shrinks a failing simulation to the fewest faults and shortest time that
//! still fail.
//!
//! Each fault has its own random number generator, so removing one does not change the others.

use std::process::ExitCode;
use std::time::Duration;

use super::fail;
use quorate_simpoint::Bug;

use super::process::{self, Task, TaskResult};
use crate::plan::{Plan, Profile};
use crate::shrink::shrink;
use crate::summary::Verdict;

/// Removes faults from a failing seed while it still fails in the same way.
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
    /// Plants a deliberate bug; `quorate-sim mutants --list` names them
    #[arg(long, value_name = "BUG", value_parser = super::parse_bug)]
    plant: Option<Bug>,
}

pub(super) fn run(args: Args) -> ExitCode {
    match minimise_seed(&args) {
        Ok(code) => code,
        Err(e) => fail(e),
    }
}

struct Search {
    base: Task,
    verdict: Verdict,
    check: Option<String>,
    runs: u32,
}

fn minimise_seed(args: &Args) -> std::io::Result<ExitCode> {
    let scratch = crate::scratch()?;
    let base = Task {
        seed: args.seed,
        seconds: args.seconds,
        profile: args.profile.text.clone(),
        bug: args.plant,
        scratch: scratch.path().to_owned(),
        output: scratch.path().join("out"),
        limit: Duration::from_secs(600),
        ..Task::default()
    };
    let first = process::run_one(base.clone())?;
    if first.summary.verdict == Verdict::Clean {
        println!("seed {} is clean", args.seed);
        return Ok(ExitCode::SUCCESS);
    }
    let check = first.summary.check.clone();
    let mut search = Search {
        base,
        verdict: first.summary.verdict,
        check,
        runs: 1,
    };
    let faults = Plan::new(args.seed, args.seconds, &args.profile)
        .faults
        .len();
    let others = |kept: &[usize]| {
        (0..faults)
            .filter(|number| !kept.contains(number))
            .collect()
    };
    let kept = shrink((0..faults).collect(), |fewer| {
        search
            .run_for_same_failure(&Task {
                without: others(fewer),
                ..search.base.clone()
            })
            .map(|it| it.is_some())
    })?;
    search.base.without = others(&kept);
    if search
        .run_for_same_failure(&Task {
            calm: true,
            ..search.base.clone()
        })?
        .is_some()
    {
        search.base.calm = true;
    }
    let last = process::run_one(search.base.clone())?;
    print!("{}", last.output);
    println!(
        "{} of {faults} faults are needed ({} runs): {}",
        kept.len(),
        search.runs,
        search.base.command_line()
    );
    Ok(ExitCode::from(last.summary.verdict.exit_code()))
}

impl Search {
    /// Runs a task, and returns its result if it fails in the same way as the original run.
    fn run_for_same_failure(&mut self, task: &Task) -> std::io::Result<Option<TaskResult>> {
        self.runs += 1;
        let concluded = process::run_one(task.clone())?;
        let same =
            concluded.summary.verdict == self.verdict && concluded.summary.check == self.check;
        Ok(same.then_some(concluded))
    }
}

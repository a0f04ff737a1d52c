//! `quorate-sim drill`: runs one scripted scenario, such as a restore or an upgrade, on a simulated
//! cluster under load.

use std::process::ExitCode;

use clap::ValueEnum as _;
use clap::builder::{PossibleValue, PossibleValuesParser};
use quorate_simpoint::Bug;

use super::fail;
use crate::drills::{self, Drill};
use crate::summary::Verdict;
use crate::{interpose, trace};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The drill to run
    #[arg(value_parser = drill_name_parser())]
    drill: String,
    /// The seed
    #[arg(long)]
    seed: u64,
    /// Number of simulated days in the `year` drill
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u64).range(60..))]
    days: u64,
    /// Plants a deliberate bug; `quorate-sim mutants --list` names them
    #[arg(long, value_name = "BUG", value_parser = super::parse_bug)]
    plant: Option<Bug>,
    /// Prints everything that happens
    #[arg(long)]
    trace: bool,
}

/// Accepts the drill names, and the deprecated names `shards` and `partitions`. Those two start an
/// ordinary run with a fixed shard layout.
fn drill_name_parser() -> PossibleValuesParser {
    let drills = Drill::value_variants()
        .iter()
        .filter_map(Drill::to_possible_value);
    let aliases = ["shards", "partitions"].map(|name| PossibleValue::new(name).hide(true));
    PossibleValuesParser::new(drills.chain(aliases))
}

pub(super) fn run(args: &Args) -> ExitCode {
    let Ok(drill) = Drill::from_str(&args.drill, false) else {
        let layout = if args.drill == "shards" {
            "data-shards"
        } else {
            "partitions"
        };
        return super::run::run_on_layout(layout, args.seed, args.plant, args.trace);
    };
    let scratch = match crate::scratch() {
        Ok(scratch) => scratch,
        Err(e) => return fail(format!("cannot create a directory for the disks: {e}")),
    };
    let guard = trace::start(args.trace);
    let ended = interpose::on_a_fresh_thread(|| {
        drills::run(drill, args.seed, args.days, args.plant, scratch.path())
    });
    drop(guard);
    let (Ok(message) | Err(message)) = &ended;
    println!("{message}");
    ExitCode::from(
        if ended.is_ok() {
            Verdict::Clean
        } else {
            Verdict::Safety
        }
        .exit_code(),
    )
}

//! The `quorate-sim` command line. Each subcommand has its own file.

mod drill;
mod meta;
mod minimise;
mod mutants;
mod process;
mod run;
mod sweep;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use quorate_simpoint::Bug;

use crate::summary::{Counts, Figures};

/// Tests Quorate's guarantees by simulating a cluster, its network, disks and clients
/// deterministically from a seed.
#[derive(Debug, Parser)]
#[command(name = "quorate-sim", version)]
struct Cli {
    #[command(subcommand)]
    subcommand: Cmd,
}

#[derive(Debug, Subcommand)]
enum Cmd {
    /// Runs one seed.
    Run(run::Args),
    /// Runs many seeds, each in a process of its own.
    Sweep(sweep::Args),
    /// Checks determinism: runs seeds twice and compares their output and files byte for byte.
    Meta(meta::Args),
    /// Removes faults from a failing seed while it still fails in the same way.
    Minimise(minimise::Args),
    /// Plants each deliberate bug in turn and shows in how many seeds it is caught.
    Mutants(mutants::Args),
    /// Runs an operational procedure on a cluster under load, with power failures.
    Drill(drill::Args),
}

/// Runs the command line. Exit codes: 0 clean, 2 usage error, 10 safety violation, 11 liveness
/// violation, 12 crash, 13 nondeterminism, 14 inconclusive.
pub fn main() -> ExitCode {
    match Cli::parse().subcommand {
        Cmd::Run(args) => run::run(args),
        Cmd::Sweep(args) => sweep::run(args),
        Cmd::Drill(args) => drill::run(&args),
        Cmd::Meta(args) => meta::run(args),
        Cmd::Minimise(args) => minimise::run(args),
        Cmd::Mutants(args) => mutants::run(args),
    }
}

/// Parses a seed range such as `5..10`, or a single seed.
fn parse_seeds(text: &str) -> Result<std::ops::Range<u64>, String> {
    let number = |part: &str| {
        part.parse::<u64>()
            .map_err(|_| format!("{part:?} is not a number"))
    };
    let range = match text.split_once("..") {
        Some((from, to)) => number(from)?..number(to)?,
        None => number(text)?..number(text)? + 1,
    };
    if range.is_empty() {
        Err(format!("the seed range {text} is empty"))
    } else {
        Ok(range)
    }
}

/// Parses the name of a planted bug.
fn parse_bug(name: &str) -> Result<Bug, String> {
    Bug::from_name(name)
        .ok_or_else(|| "unknown planted bug; see `quorate-sim mutants --list`".into())
}

/// Formats how much was checked.
fn format_figures(figures: &Figures) -> String {
    let Figures {
        entries,
        writes,
        reads,
        deliveries,
        scans,
        rows,
        ..
    } = figures;
    format!(
        "{entries} entries, {writes} writes, {reads} reads, {deliveries} deliveries, {scans} scans, {rows} rows"
    )
}

/// Formats counts on one line.
fn format_counts(counts: &Counts) -> String {
    counts
        .iter()
        .map(|(name, count)| format!("{name} {count}"))
        .collect::<Vec<_>>()
        .join(", ")
}

/// Reports an error in the command itself, as opposed to a failed simulation.
fn fail(what: impl std::fmt::Display) -> ExitCode {
    eprintln!("quorate-sim: {what}");
    ExitCode::from(2)
}

#[cfg(test)]
mod tests {
    use super::parse_seeds;

    #[test]
    fn seeds_argument_parses_as_a_number_or_a_range() {
        assert_eq!(parse_seeds("7"), Ok(7..8));
        assert_eq!(parse_seeds("7..9"), Ok(7..9));
        assert!(
            parse_seeds("9..7").is_err()
                && parse_seeds("x").is_err()
                && parse_seeds("7..").is_err()
        );
    }
}

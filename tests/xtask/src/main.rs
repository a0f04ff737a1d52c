//! The project's own commands: `cargo xtask COMMAND`. Each prints the commands that it runs.

#[cfg(test)]
mod ci_cache;
mod clients;
mod full;
mod fuzz;
mod generate;
mod lint;
mod run;
mod summary;
#[cfg(test)]
mod tidy;
mod tiers;
mod tools;
mod unchanged;

use std::process::ExitCode;

const USAGE: &str = "\
usage: cargo xtask COMMAND [ARGUMENT…]

  check            formatting, source rules, unit and state-machine tests: the edit loop
  test             most product tests and short simulations; needs only Rust, a C compiler and curl
  test NAME        the Rust tests whose names contain NAME
  suites           the suites that need Python, Node.js or Helm, and the remaining tests and simulations
  full             the slow tests: chaos, drills, planted bugs, fresh seeds, fuzzers; needs root
    --resume       skips the steps that passed on this commit
    --skip STEPS   skips these steps, separated by commas
  clients          the tests of the Python and TypeScript clients, and the conformance suite
  tidy             the source rules alone
  lint             formatting, Clippy, and the linters and type checkers of the console and the clients
  verify           lint, test and suites: what CI runs, but on the working tree
  dist [PART…]     builds the release files in target/packages
  generate         writes the lists of settings and error reasons from proto/tables
  fix              formats, and applies Clippy's suggestions
  sim ARGUMENT…    the simulator: `cargo xtask sim run --seed 7`
  fuzz [SECONDS]   fuzzes each decoder for this long [default: 60]; needs a C++ compiler
  soak [SEEDS]     simulates these seeds, 30 s each [default: 0..1000]
  bench            the benchmarks of Quorate alone; half an hour
";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    std::env::set_current_dir(run::root()).expect("the root of the repository");
    let done = match args.as_slice() {
        ["check"] => tiers::check(),
        ["test"] => tiers::test(),
        ["test", parts @ ..] => tiers::run_matching_tests(parts),
        ["suites"] => tiers::run_suites(),
        ["full", args @ ..] => match full::Options::parse(args) {
            Ok(options) => full::run(&options),
            Err(problem) => {
                eprintln!("{problem}");
                return ExitCode::from(2);
            }
        },
        ["dist", parts @ ..] => clients::build_release(parts),
        ["clients"] => clients::build() && clients::test(),
        ["tidy"] => tiers::tidy(),
        ["lint"] => lint::lint(),
        ["verify"] => lint::lint() && tiers::test() & tiers::run_suites(),
        ["generate"] => generate::run(),
        ["fix"] => lint::fix(),
        ["sim", rest @ ..] => tiers::run_simulator(rest),
        ["fuzz"] => fuzz::run("60"),
        ["fuzz", seconds] => fuzz::run(seconds),
        ["soak"] => tiers::soak("0..1000"),
        ["soak", seeds] => tiers::soak(seeds),
        ["bench"] => {
            run::cargo("build --profile dist --locked", &[])
                && run::run(
                    run::command("bench/alone.sh")
                        .env("QUORATE", run::root().join("target/dist/quorate")),
                )
        }
        _ => {
            eprint!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    summary::print(done);
    if done {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

//! The simulator's integration tests. Each seed, scripted scenario and deliberately injected bug is
//! a separate test. The slow ones are marked as ignored and run in `cargo xtask full`.

mod child;
mod commands;
mod drills;
mod explore;
mod faults;
mod mutants;
mod torn;
mod workers;
mod workload;

use std::process::ExitCode;

quorate_sim::interpose!();

fn main() -> ExitCode {
    if let Some(scenario) = child::scenario() {
        let words: Vec<&str> = scenario.split(' ').collect();
        if let ["explore", case] = words[..] {
            return explore::run(case);
        }
        return child::conclude(|dir| match words[..] {
            ["workload", seed] => workload::run(seed, dir),
            ["worker", case] => workers::run(case),
            _ => faults::run(&words, dir),
        });
    }
    let tests = [
        commands::tests,
        drills::tests,
        explore::tests,
        faults::tests,
        mutants::tests,
        torn::tests,
        workers::tests,
        workload::tests,
    ];
    let tests = tests.into_iter().flat_map(|tests| tests()).collect();
    libtest_mimic::run(&libtest_mimic::Arguments::from_args(), tests).exit_code()
}

//! Runs the simulated clients against nodes that crash. With every seed, the queues must end up
//! empty with no message lost. Across all seeds, every basic API operation must succeed at least
//! once.

use std::path::Path;

use libtest_mimic::Trial;
use quorate_sim::trial;

use crate::child::{run_scenario, slow_test, test};

const OPERATIONS: [&str; 17] = [
    "ack",
    "attach",
    "close_producer",
    "create_queue",
    "delete_queue",
    "detach",
    "extend",
    "list_queues",
    "members",
    "open_producer",
    "peek",
    "publish",
    "release",
    "retry",
    "show_queue",
    "stat",
    "status",
];

pub fn tests() -> Vec<Trial> {
    let output = |seed: u64| run_scenario(&format!("workload {seed}"));
    vec![
        test(
            "workload::same_seed_gives_the_same_client_results",
            move || (0..2).for_each(|seed| assert_eq!(output(seed), output(seed))),
        ),
        slow_test(
            "workload::every_basic_operation_succeeds_within_ten_seeds",
            move || {
                let all: String = (0..10).map(output).collect();
                let missing: Vec<_> = OPERATIONS
                    .iter()
                    .filter(|op| !all.contains(&format!("done {op} ")))
                    .collect();
                assert!(missing.is_empty(), "no seed completed {missing:?}");
            },
        ),
    ]
}

pub fn run(seed: &str, dir: &Path) -> Result<String, String> {
    let seed: u64 = seed.parse().expect("a seed");
    let trial = trial::run(seed, 20, !seed.is_multiple_of(3), dir)?;
    if !trial.problems.is_empty() {
        return Err(format!("{}\n{}", trial.history, trial.problems.join("; ")));
    }
    let done = trial.done.iter().filter(|(_, count)| **count > 0);
    Ok(done.fold(trial.summary.clone(), |text, (op, count)| {
        format!("{text}\ndone {op} {count}")
    }))
}

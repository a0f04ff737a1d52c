//! Every planted bug is caught: by a drill, by a directed scenario, or here by a random seed.

use libtest_mimic::Trial;
use quorate_simpoint::Bug;

use crate::child::{listed, sim, sim_ok, slow_test, test};
use crate::drills::DRILLS;
use crate::faults::DIRECTED_BUGS;

/// The seeds that are searched when the listed one no longer catches its bug.
const SEARCH: &str = "0..400";

pub fn tests() -> Vec<Trial> {
    let mut tests = vec![test("mutants::every_bug_has_a_test", every_bug_has_a_test)];
    for line in listed(include_str!("../../mutants.txt")) {
        let [bug, seed, seconds] = line[..] else { panic!("expected bug, seed and seconds: {line:?}") };
        tests.push(slow_test(format!("mutants::{bug}"), move || is_caught(bug, seed, seconds)));
    }
    tests
}

fn every_bug_has_a_test() {
    let mut tested: Vec<&str> = listed(include_str!("../../mutants.txt")).map(|line| line[0]).collect();
    tested.extend(DRILLS.iter().flat_map(|(_, bugs)| *bugs).chain(&DIRECTED_BUGS));
    tested.extend(crate::torn::SCENARIOS.map(|(bug, _)| bug.name()));
    let missing: Vec<_> = Bug::ALL.iter().map(|bug| bug.name()).filter(|bug| !tested.contains(bug)).collect();
    assert!(missing.is_empty(), "add these to sim/mutants.txt, a drill or a directed scenario: {missing:?}");
}

fn is_caught(bug: &str, seed: &str, seconds: &str) {
    let seed: u64 = seed.parse().expect("a seed");
    let args = format!("mutants --bugs {bug} --seconds {seconds} --first --jobs 1 --seeds");
    if !sim(&format!("{args} {seed}..{}", seed + 1)).status.success() {
        println!("update sim/mutants.txt:\n{}", sim_ok(&format!("{args} {SEARCH}")));
    }
}

//! Mutation tests: the simulator must detect every deliberate bug that can be enabled in Quorate,
//! either in a scripted scenario or within 20 seeds of the random faults listed for that bug in
//! `mutants.txt`.

use libtest_mimic::Trial;
use quorate_simpoint::Bug;

use crate::child::{listed, sim_ok, slow_test, test};
use crate::drills::DRILLS;
use crate::faults::DIRECTED_BUGS;

pub fn tests() -> Vec<Trial> {
    let mut tests = vec![test(
        "mutants::every_injectable_bug_has_a_test",
        every_bug_has_a_test,
    )];
    for line in listed(include_str!("../../mutants.txt")) {
        let args = format!("mutants --bugs {} --seeds 0..20 --first --jobs 1", line[0]);
        tests.push(slow_test(
            format!("mutants::detects_injected_bug_{}", line[0]),
            move || sim_ok(&args),
        ));
    }
    tests
}

fn every_bug_has_a_test() {
    let mut tested: Vec<&str> = listed(include_str!("../../mutants.txt"))
        .map(|line| line[0])
        .collect();
    tested.extend(
        DRILLS
            .iter()
            .flat_map(|(_, bugs)| *bugs)
            .chain(&DIRECTED_BUGS),
    );
    tested.extend(crate::torn::SCENARIOS.map(|(bug, _)| bug.name()));
    let missing: Vec<_> = Bug::ALL
        .iter()
        .map(|bug| bug.name())
        .filter(|bug| !tested.contains(bug))
        .collect();
    assert!(
        missing.is_empty(),
        "add these to sim/mutants.txt, a drill or a directed scenario: {missing:?}"
    );
}

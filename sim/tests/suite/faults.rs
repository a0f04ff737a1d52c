//! Runs hand-written fault scenarios and short random ones. Each hand-written scenario must pass,
//! and must fail when a deliberate bug is switched on.

use std::path::Path;

use libtest_mimic::Trial;
use quorate_sim::disk::oracle;
use quorate_sim::faults::reuse::{Lost, Start};
use quorate_sim::faults::spared::Spared;

use crate::child::{run_scenario, test};

/// The deliberate bugs that are caught by the scenarios whose names end in `planted`.
pub const DIRECTED_BUGS: [&str; 11] = [
    "digests-not-compared",
    "stalled-leader-stays",
    "blocked-leader-stays",
    "laggard-holds-log",
    "full-follower-fed",
    "room-of-followers-ignored",
    "full-follower-hurries",
    "full-follower-preferred",
    "full-follower-forgotten",
    "continuation-ignored",
    "former-use-stays",
];

pub fn tests() -> Vec<Trial> {
    let mut names = [
        "simulated-disk-matches-a-naive-model",
        "node-can-crash-between-commit-and-response",
        "diverged leader stops",
    ]
    .map(String::from)
    .to_vec();
    for name in [
        "diverged follower stops",
        "disk leader-hangs causes-a-leader-change",
        "disk leader-blocked causes-an-immediate-leader-change",
        "disk follower-hangs keeps-the-leader-log-bounded",
        "disk follower-full keeps-its-reserved-space",
        "disk followers-full makes-the-leader-reject-writes",
        "low-follower-disk-is-not-filled during-catch-up",
        "low-follower-disk-is-not-filled when-both-followers-are-low",
        "low-follower-disk-is-not-filled by-a-new-leader",
        "lost-write-to-reused-segment-is-detected without-erase",
        "lost-write-to-reused-segment-is-detected without-summary",
    ] {
        names.extend([name.to_owned(), format!("{name} unless-a-bug-is planted")]);
    }
    names.extend((0..20).map(|seed| format!("cluster-survives-the-faults-of-seed {seed}")));
    let trial = |name: String| {
        let is_slow = name.ends_with("planted")
            || name.starts_with("cluster-survives-")
                && name != "cluster-survives-the-faults-of-seed 0";
        test(format!("faults::{name}"), move || run_scenario(&name)).with_ignored_flag(is_slow)
    };
    names.into_iter().map(trial).collect()
}

pub fn run(words: &[&str], dir: &Path) -> Result<String, String> {
    match words {
        ["simulated-disk-matches-a-naive-model"] => disks_match_the_oracle(dir),
        ["node-can-crash-between-commit-and-response"] => run_unanswered_request_scenario(dir),
        ["diverged", how @ ..] => run_divergence_scenario(how, dir),
        ["disk", how @ ..] => run_disk_fault_scenario(how, dir),
        ["low-follower-disk-is-not-filled", how @ ..] => run_low_space_follower_scenario(how, dir),
        ["lost-write-to-reused-segment-is-detected", how @ ..] => {
            run_segment_reuse_scenario(how, dir)
        }
        ["cluster-survives-the-faults-of-seed", seed] => quorate_sim::faults::smoke::run(
            seed.parse().expect("a seed"),
            20,
            &Default::default(),
            dir,
        ),
        _ => Err(format!("unknown scenario {words:?}")),
    }
}

/// Compares the simulated disk with a naive model, using real files.
fn disks_match_the_oracle(dir: &Path) -> Result<String, String> {
    quorate_sim::interpose::arm(1).expect("this program defines the symbols");
    let operations = (0..600)
        .map(|seed| oracle::against_naive(seed, dir))
        .sum::<Result<u64, _>>()?;
    oracle::failures(dir)?;
    Ok(format!("the disks agree after {operations} operations"))
}

fn run_unanswered_request_scenario(dir: &Path) -> Result<String, String> {
    let (there, gone) = quorate_sim::faults::unanswered::run(dir)?;
    match there > 0 && gone > 0 {
        true => Ok(format!(
            "of the unanswered requests, {there} created their queue and {gone} did not"
        )),
        false => Err(format!(
            "{there} queues were committed without an answer, {gone} were not committed"
        )),
    }
}

/// Runs the divergence scenario. The words in `how` say which node diverges, and whether the
/// comparison of state digests is disabled.
fn run_divergence_scenario(how: &[&str], dir: &Path) -> Result<String, String> {
    let leads = how.contains(&"leader");
    let planted = how.contains(&"planted");
    match quorate_sim::faults::divergence::run(leads, planted, dir) {
        done if !planted => done,
        Err(why) if why.contains("the diverged node stops") => {
            Ok("no node stopped while the digest check was disabled".into())
        }
        done => Err(format!(
            "expected no node to stop with the digest check disabled: {done:?}"
        )),
    }
}

/// Runs a disk fault scenario. The words in `how` name the fault, and say whether Quorate's
/// handling of it is disabled.
fn run_disk_fault_scenario(how: &[&str], dir: &Path) -> Result<String, String> {
    let ill = how
        .first()
        .and_then(|name| quorate_sim::faults::disk_faults::Ill::named(name));
    let planted = how.contains(&"planted");
    fails_if_planted(
        quorate_sim::faults::disk_faults::run(ill.ok_or("unknown disk fault")?, planted, dir),
        planted,
    )
}

/// Runs a scenario in which a follower is low on disk space. The words in `how` select the variant,
/// and may disable the protection that keeps replication from filling that disk.
fn run_low_space_follower_scenario(how: &[&str], dir: &Path) -> Result<String, String> {
    let spared = match how.first().copied() {
        Some("during-catch-up") => Spared::Behind,
        Some("when-both-followers-are-low") => Spared::Needed,
        _ => Spared::NewLeader,
    };
    let planted = how.contains(&"planted");
    fails_if_planted(
        quorate_sim::faults::spared::run(spared, planted, dir),
        planted,
    )
}

fn fails_if_planted(result: Result<String, String>, planted: bool) -> Result<String, String> {
    match result {
        done if !planted => done,
        Err(why) => Ok(format!("failed as expected with the planted bug: {why}")),
        Ok(done) => Err(format!("passed despite the planted bug: {done}")),
    }
}

/// Runs the scenario in which the first write to a reused log segment is lost. The words in `how`
/// say which other write is lost, and whether the log's detection of the loss is disabled.
fn run_segment_reuse_scenario(how: &[&str], dir: &Path) -> Result<String, String> {
    let lost = if how.contains(&"without-erase") {
        Lost::Erase
    } else {
        Lost::Summary
    };
    let planted = how.contains(&"planted");
    match (
        quorate_sim::faults::reuse::run(lost, planted, dir)?,
        planted,
    ) {
        (Start::Refused, false) => Ok("the node has found the damage".into()),
        (Start::Shorter, true) => Ok("the node started although it lost durable records".into()),
        (start, _) => Err(format!("unexpected restart outcome: {start:?}")),
    }
}

//! Tests that each scripted scenario (drill), such as a restore or an upgrade, passes normally and
//! fails when a deliberate bug is enabled in the feature that it covers.

use std::assert_matches;

use libtest_mimic::Trial;

use crate::child::{sim, sim_ok, slow_test, test, text};

pub const DRILLS: [(&str, &[&str]); 35] = [
    ("cut-off", &["cut-off-leader-keeps-streams"]),
    ("neighbours", &["request-budget-shared"]),
    (
        "amqp",
        &[
            "confirm-before-commit",
            "commit-in-parts",
            "dead-letter-stays",
        ],
    ),
    ("mqtt", &["packet-ids-unstored", "late-connect-served"]),
    ("stomp", &["confirm-before-commit", "commit-in-parts"]),
    (
        "conservation",
        &[
            "blocked-copy-dropped",
            "heir-ignored",
            "stopped-binding-skipped",
        ],
    ),
    ("jobs", &["burst-refilled-early", "cancelled-shown-as-done"]),
    (
        "catalogue",
        &[
            "serves-before-sync",
            "older-catalogue-applied",
            "revoke-returns-early",
            "shard-founded-twice",
            "deleted-on-catalogue-alone",
            "voter-removed-first",
            "zone-ignored",
            "finalize-skips-data-node",
            "ready-before-all-replicas",
        ],
    ),
    (
        "kafka",
        &[
            "fetch-past-stable",
            "append-after-resolve",
            "stale-generation-commits",
            "aborted-record-supersedes",
            "decision-during-backup",
        ],
    ),
    ("kafka-recovery", &["lost-numbers-reused"]),
    ("broken-link", &["no-detour"]),
    ("http", &["last-partition-unasked"]),
    ("members", &["demotion-deletes-data-shards"]),
    ("split", &["parcel-numbers-restart"]),
    (
        "partitioning",
        &["hold-ends-early", "tokens-restart-at-cut"],
    ),
    ("balance", &["counts-ignore-load"]),
    ("overtaking", &["overtaken-relayed-again"]),
    ("shard-loss", &["lost-numbers-reused"]),
    ("lost-definitions", &["stale-definition-adopted"]),
    (
        "restore",
        &[
            "backup-of-flushed",
            "half-restore-starts",
            "lost-numbers-reused",
        ],
    ),
    ("backups", &["last-backup-ignored"]),
    ("recover", &["lost-numbers-reused"]),
    ("founder", &["member-says-new"]),
    ("failover", &["refusal-ignored"]),
    (
        "schemas",
        &["schema-write-unconditional", "stale-rule-accepted"],
    ),
    ("forward", &["follower-never-forwards"]),
    ("revoke", &["streams-outlive-access"]),
    (
        "compact",
        &["compaction-forgets-log", "compaction-without-sync"],
    ),
    ("drain", &["drain-ignored"]),
    ("relocate", &["new-address-ignored"]),
    ("upgrade", &["raised-too-early"]),
    ("clock", &["own-clock-believed"]),
    ("snapshot", &["snapshot-begins-again"]),
    ("install", &["switch-before-rows", "switch-without-sync"]),
    ("stale", &["former-holder-resumes", "over-handed-out"]),
];

pub fn tests() -> Vec<Trial> {
    let mut tests = vec![slow_test(
        "drills::cluster_survives_60_simulated_days_of_operation",
        || sim_ok("drill year --seed 7 --days 60"),
    )];
    for (drill, bugs) in DRILLS {
        tests.push(test(format!("drills::{drill}"), move || {
            sim_ok(&format!("drill {drill} --seed 0"))
        }));
        tests.push(slow_test(
            format!("drills::{drill}_scenario_detects_injected_bugs"),
            move || assert_drill_catches(drill, bugs),
        ));
    }
    tests.push(test(
        "drills::deprecated_names_run_a_layout",
        deprecated_names_run_a_layout,
    ));
    tests
}

/// Checks that each deprecated drill name selects its layout. A bug is planted only to make each
/// run fail early, because the failure report names the layout.
fn deprecated_names_run_a_layout() {
    for (name, layout) in [
        ("shards", "layout=data-shards"),
        ("partitions", "layout=partitions"),
    ] {
        let output = sim(&format!(
            "drill {name} --seed 0 --plant nondeterministic-apply"
        ));
        assert_matches!(output.status.code(), Some(10..=12), "{}", text(&output));
        assert!(text(&output).contains(layout), "{}", text(&output));
    }
}

fn assert_drill_catches(drill: &str, bugs: &[&str]) {
    let mut uncaught = bugs.to_vec();
    // Try many seeds: some bugs need a race that only about one seed in five produces.
    for seed in 0..24 {
        let args = format!("drill {drill} --seed {seed}");
        sim_ok(&args);
        uncaught.retain(|bug| {
            matches!(
                sim(&format!("{args} --plant {bug}")).status.code(),
                Some(0 | 2)
            )
        });
        if uncaught.is_empty() {
            return;
        }
    }
    panic!("{drill} does not catch {uncaught:?}");
}

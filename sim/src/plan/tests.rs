//! Tests that generated fault schedules are reproducible, inject only faults that the cluster
//! should survive, and respect the options that the user fixed.

use std::collections::BTreeSet;

use super::{Action, CLOCK_OFF_MS_MAX, ClockFault, Fault, Kind, Plan, Profile};

#[test]
fn same_seed_gives_the_same_fault_plan() {
    for seed in 0..200 {
        let plan = Plan::from_seed(seed, 60);
        assert_eq!(plan, Plan::from_seed(seed, 60));
        assert_eq!(plan.to_string(), Plan::from_seed(seed, 60).to_string());
    }
    assert_ne!(
        Plan::from_seed(1, 60).to_string(),
        Plan::from_seed(2, 60).to_string()
    );
}

#[test]
fn fault_plan_damages_the_disks_of_at_most_a_minority_of_nodes() {
    let mut damaged_somewhere = 0;
    for seed in 0..10_000 {
        let plan = Plan::from_seed(seed, 60);
        let damaged: BTreeSet<usize> = plan
            .faults
            .iter()
            .filter_map(|s| s.fault.damaged_node())
            .collect();
        assert!(
            damaged.len() <= (plan.nodes - 1) / 2,
            "seed {seed}: {damaged:?} of {}",
            plan.nodes
        );
        assert!(
            damaged.iter().all(|node| plan.damageable.contains(node)),
            "seed {seed}"
        );
        assert!(plan.faults.iter().all(|s| s.fault.damaged_node().is_some()
            == s.fault.kind().is_ok_and(Kind::can_destroy_data)));
        damaged_somewhere += usize::from(!damaged.is_empty());
    }
    assert!(damaged_somewhere > 1000, "{damaged_somewhere}");
}

#[test]
fn omitting_a_fault_leaves_the_rest_of_the_plan_unchanged() {
    for seed in 0..300 {
        let plan = Plan::from_seed(seed, 60);
        let odd: BTreeSet<usize> = plan
            .faults
            .iter()
            .map(|s| s.number)
            .filter(|n| n % 2 == 1)
            .collect();
        let without = plan.without(&odd);
        let kept: Vec<_> = plan
            .faults
            .iter()
            .filter(|s| s.number % 2 == 0)
            .cloned()
            .collect();
        assert_eq!(without.faults, kept);
        assert_eq!(
            Plan {
                faults: plan.faults.clone(),
                ..without
            },
            plan
        );
    }
}

#[test]
fn generated_fault_plans_stay_within_their_timing_limits() {
    for seed in 0..1000 {
        let plan = Plan::from_seed(seed, 60);
        for (i, scheduled) in plan.faults.iter().enumerate() {
            assert_eq!(scheduled.number, i);
            assert!(
                scheduled.at < scheduled.until && scheduled.until < plan.duration,
                "{scheduled}"
            );
            if let Fault::Clock {
                what: ClockFault::Jump(by) | ClockFault::Strobe { by_ms: by, .. },
                ..
            } = scheduled.fault
            {
                assert!(by.unsigned_abs() <= CLOCK_OFF_MS_MAX);
            }
        }
        let raft = &plan.raft;
        assert!(
            raft.heartbeat_ms * 2 < raft.election_ms_min
                && raft.election_ms_min < raft.election_ms_max
        );
    }
}

#[test]
fn seeds_cover_all_fault_kinds_cluster_sizes_and_fault_free_runs() {
    let mut kinds = BTreeSet::new();
    let mut sizes = BTreeSet::new();
    let mut healthy = 0;
    for seed in 0..2000 {
        let plan = Plan::from_seed(seed, 60);
        kinds.extend(plan.faults.iter().filter_map(|s| s.fault.kind().ok()));
        sizes.insert(plan.nodes);
        healthy += usize::from(plan.kinds.is_empty());
    }
    assert_eq!(kinds, Kind::ALL.into_iter().collect());
    assert_eq!(sizes, BTreeSet::from([1, 3, 5, 7]));
    assert!(healthy > 50, "{healthy}");
}

#[test]
fn most_seeds_have_several_shards_and_all_actions_and_endings_occur() {
    let plans = Vec::from_iter((0..200).map(|seed| Plan::new(seed, 30, &Profile::default())));
    let sharded = Vec::from_iter(plans.iter().filter(|plan| plan.layout.is_sharded()));
    assert_eq!(sharded.len(), 120);
    assert!(sharded.iter().all(|plan| plan.damageable.len() <= 1));
    assert!(
        plans
            .iter()
            .filter(|plan| plan.layout.tight.is_some())
            .count()
            > 30
    );
    let actions = plans
        .iter()
        .flat_map(|plan| &plan.faults)
        .filter_map(|it| it.fault.kind().err());
    assert_eq!(BTreeSet::from_iter(actions), Action::ALL.into());
    assert_eq!(
        BTreeSet::from_iter(plans.iter().map(|plan| plan.layout.ending as u8)).len(),
        5
    );
}

#[test]
fn upgrades_start_from_every_format_version() {
    let plans = (0..200)
        .map(|seed| Plan::from_seed(seed, 30))
        .filter(|plan| plan.kinds.contains(&Kind::Upgrade));
    let versions: BTreeSet<u32> = plans.map(|plan| plan.first_version()).collect();
    assert_eq!(versions, (1..=quorate_machine::FORMAT_VERSION).collect());
}

#[test]
fn profile_overrides_the_randomly_chosen_faults_and_settings() {
    let profile = "plain nodes=5 faults=pause target=leader lasts-ms=400 log-kib=32"
        .parse()
        .expect("a profile");
    for seed in 0..100 {
        let plan = Plan::new(seed, 10, &profile);
        assert_eq!((plan.nodes, plan.raft.log_bytes_max), (5, 32 << 10));
        assert!(!plan.faults.is_empty());
        for scheduled in plan.faults {
            assert_eq!(scheduled.fault, Fault::Pause(super::Target::Leader));
            assert!((200..=400).contains(&(scheduled.until - scheduled.at).as_millis()));
        }
    }
}

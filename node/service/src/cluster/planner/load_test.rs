//! Tests of balancing by load, of pins, and of the proposed splits.

use proptest::collection;
use proptest::prelude::*;

use super::tests::Cluster;
use super::{NodeView, Part, ShardView};

const MIB: u64 = 1 << 20;

impl Cluster {
    /// Sets the traffic of shards 1, 2 and so on, in MiB/s. Overloaded nodes are relieved without
    /// the usual delay.
    fn set_traffic(&mut self, traffic: &[u64]) {
        for (shard, mib) in self.view.shards.values_mut().zip(traffic) {
            shard.traffic = mib * MIB;
        }
        self.view.overloaded = self.view.nodes.keys().cloned().collect();
    }

    /// The traffic of the busiest node, in MiB/s.
    fn peak_traffic(&self) -> u64 {
        let loads = self.view.node_loads(&self.layout);
        loads.iter().map(|it| it.traffic / MIB).max().unwrap()
    }

    fn plans_no_moves(&self) -> bool {
        self.view.clone().plan(self.layout.clone()).is_empty()
    }

    /// Puts these partitions into shard 0, with their traffic in MiB/s. Returns the sizes of the
    /// proposed shards.
    fn proposed_split_sizes(mut self, traffic: &[u64], shards_max: usize) -> Vec<usize> {
        let part = |(nth, mib): (usize, &u64)| Part {
            name: quorate_terms::partitions::stored(&format!("shop@{nth}")).into(),
            traffic: mib * MIB,
            ..Part::default()
        };
        let parts = Vec::from_iter(traffic.iter().enumerate().map(part));
        let first = ShardView {
            leader: "n00".into(),
            traffic: traffic.iter().sum::<u64>() * MIB,
            ..ShardView::default()
        };
        self.view.shards.insert(0, first);
        let proposals = self
            .view
            .propose_splits(self.layout, &parts, shards_max, u64::MAX);
        let names = Vec::from_iter(proposals.iter().flat_map(|it| &it.namespaces));
        assert!(names.iter().all(|name| *name != "shop"), "{names:?}");
        proposals.iter().map(|it| it.namespaces.len()).collect()
    }
}

#[test]
fn leader_of_a_hot_shard_is_freed_of_its_other_work_and_the_layout_then_stays() {
    let mut cluster = Cluster::new(6, 0, 3, 12);
    cluster.settle();
    cluster.set_traffic(&[10, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1]);
    assert_eq!(cluster.peak_traffic(), 37);
    cluster.settle();
    assert_eq!(cluster.peak_traffic(), 30);
    assert!(cluster.plans_no_moves());
}

/// Any other leader of the shard would be just as overloaded, so no move helps.
#[test]
fn shard_that_overloads_any_leader_stays_where_it_is() {
    for percent in 90..110 {
        let mut cluster = Cluster::new(3, 0, 3, 3);
        cluster.add_nodes(5, 0);
        cluster.set_traffic(&[1, 0, 3]);
        for shard in cluster.view.shards.values_mut() {
            shard.traffic = shard.traffic * percent / 100;
        }
        let moves = cluster.settle();
        assert_eq!(moves.len(), 6, "only those for even counts: {moves:?}");
    }
}

#[test]
fn pause_in_the_traffic_does_not_undo_the_relief() {
    let mut cluster = Cluster::new(6, 0, 3, 12);
    cluster.settle();
    cluster.set_traffic(&[10, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1]);
    cluster.settle();
    for shard in cluster.view.shards.values_mut() {
        shard.overload_traffic = std::mem::take(&mut shard.traffic);
    }
    assert!(cluster.plans_no_moves());
    cluster.add_nodes(2, 0);
    assert!(!cluster.plans_no_moves(), "new nodes still get their share");
}

#[test]
fn nothing_moves_for_little_traffic_or_before_a_node_is_due() {
    let mut cluster = Cluster::new(6, 0, 3, 12);
    cluster.settle();
    cluster.set_traffic(&[10, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1]);
    let due = std::mem::take(&mut cluster.view.overloaded);
    assert!(cluster.plans_no_moves());
    cluster.view.overloaded = due;
    assert!(!cluster.plans_no_moves());
    for shard in cluster.view.shards.values_mut() {
        shard.traffic /= 40;
    }
    assert!(cluster.plans_no_moves());
}

#[test]
fn full_node_gives_up_replicas_and_does_not_get_them_back() {
    let mut cluster = Cluster::new(6, 0, 3, 12);
    cluster.settle();
    let small = NodeView {
        free_bytes: 2 * MIB,
        ..cluster.view.node("n04")
    };
    cluster.set("n04", small);
    cluster.set_traffic(&[]);
    let moves = cluster.settle();
    let off = moves.iter().filter(|step| step.from == "n04").count();
    assert_eq!(off, 2, "6 of 8 MiB become 4: {moves:?}");
    assert!(moves.iter().all(|step| step.to != "n04"), "{moves:?}");
}

#[test]
fn pins_hold_against_balancing_but_not_against_repair() {
    let mut cluster = Cluster::new(3, 0, 3, 4);
    for entry in &mut cluster.layout.shards {
        entry.is_pinned = true;
        entry.pinned_leader = "n02".into();
    }
    cluster.add_nodes(3, 0);
    cluster.set_traffic(&[5; 4]);
    assert_eq!(cluster.settle(), []);
    assert!(cluster.view.shards.values().all(|it| it.leader == "n02"));
    cluster.layout.nodes[2].is_leaving = true;
    assert_eq!(cluster.settle().len(), 4);
    let mut shards = cluster.layout.shards.iter();
    assert!(shards.all(|it| it.pinned_leader.is_empty()));
}

#[test]
fn splits_are_proposed_only_where_they_help() {
    let nodes = |count| Cluster::new(count, 0, 3, 0);
    assert_eq!(nodes(6).proposed_split_sizes(&[1; 24], 24), [6, 6, 6]);
    assert_eq!(nodes(6).proposed_split_sizes(&[1; 24], 1), [12]);
    let none: [usize; 0] = [];
    assert_eq!(
        nodes(6).proposed_split_sizes(&[0; 24], 24),
        none,
        "it is idle"
    );
    assert_eq!(
        nodes(6).proposed_split_sizes(&[50, 1, 1], 24),
        none,
        "one is hot"
    );
    assert_eq!(
        nodes(1).proposed_split_sizes(&[1; 24], 4),
        none,
        "there is one node"
    );
}

#[test]
fn shard_near_its_size_limit_is_split_although_no_node_is_overloaded() {
    let parts = ["mail", "shop"].map(|name| Part {
        name: name.into(),
        bytes: 20 * MIB,
        ..Part::default()
    });
    let proposed = |bytes_max| {
        let mut cluster = Cluster::new(6, 0, 3, 0);
        cluster.view.shards.insert(0, ShardView::default());
        let view = cluster.view;
        view.propose_splits(cluster.layout, &parts, 24, bytes_max)
    };
    assert_eq!(proposed(64 * MIB).len(), 1);
    assert_eq!(proposed(128 * MIB), []);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_load_settles_and_noise_then_moves_nothing_back_and_forth(
        nodes in 3..9usize,
        zones in prop_oneof![Just(0), Just(3)],
        shards in collection::vec((0..40u64, 1..120u64), 1..14),
        noise in collection::vec(collection::vec(97..104u64, 14), 12),
    ) {
        let mut cluster = Cluster::new(3, zones, 3, shards.len() as u32);
        cluster.add_nodes(nodes - 3, zones);
        cluster.set_traffic(&[]);
        let mut changes = 0;
        for percents in noise {
            let views = cluster.view.shards.values_mut();
            for ((view, (traffic, size)), percent) in views.zip(&shards).zip(percents) {
                view.traffic = traffic * MIB * percent / 100;
                view.bytes = size * MIB;
            }
            changes += u32::from(!cluster.plans_no_moves());
            cluster.settle();
        }
        // Traffic noise may trigger a move that was just below its threshold, but each such move
        // happens only once.
        prop_assert!(changes <= 6, "{changes} of 12 rounds have changed the layout");
    }
}

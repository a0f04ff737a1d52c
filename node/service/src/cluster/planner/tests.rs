//! Tests of the planner's decisions, in a model where every move succeeds.

use std::collections::BTreeMap;

use proptest::prelude::*;
use quorate_machine::command::{Layout, NodeEntry, ShardEntry};

use super::{Cause, Move, NodeView, ShardView, View};

const HEALTHY: NodeView = NodeView {
    is_up: true,
    is_lost: false,
    can_lead: true,
    free_bytes: 1 << 30,
    is_member: false,
    lacks_kafka: false,
};

pub(super) struct Cluster {
    pub layout: Layout,
    pub view: View,
}

impl Cluster {
    pub fn new(nodes: usize, zones: usize, replicas: usize, shards: u32) -> Self {
        let mut cluster = Self {
            layout: Layout::default(),
            view: View {
                replicas,
                ..View::default()
            },
        };
        cluster.add_nodes(nodes, zones);
        for id in 1..=shards {
            let Some(nodes) = cluster.view.place(&cluster.layout) else {
                break;
            };
            cluster.view.shards.insert(
                id,
                ShardView {
                    leader: nodes[0].clone(),
                    bytes: 1 << 20,
                    ..ShardView::default()
                },
            );
            cluster.layout.shards.push(ShardEntry {
                id,
                is_active: true,
                nodes,
                ..ShardEntry::default()
            });
            cluster.layout.last_shard = id;
        }
        cluster
    }

    pub fn add_nodes(&mut self, count: usize, zones: usize) {
        for nth in (self.layout.nodes.len()..).take(count) {
            let name = format!("n{nth:02}");
            let zone = if zones == 0 {
                String::new()
            } else {
                format!("z{}", nth % zones)
            };
            self.view.nodes.insert(name.clone(), HEALTHY);
            self.layout.put_node(NodeEntry {
                name,
                zone,
                is_data_node: nth >= 3,
                ..NodeEntry::default()
            });
        }
    }

    pub fn set(&mut self, name: &str, node: NodeView) {
        self.view.nodes.insert(name.into(), node);
    }

    /// Plans until nothing is left to do, and returns the moves of replicas.
    pub fn settle(&mut self) -> Vec<Move> {
        let mut all = Vec::new();
        for _ in 0..2000 {
            let moves = self.view.start_moves(&mut self.layout);
            let mut involved: Vec<_> = moves
                .iter()
                .flat_map(|step| [&step.from, &step.to])
                .collect();
            involved.retain(|name| self.view.node(name).is_up);
            assert!(
                involved
                    .iter()
                    .all(|name| involved.iter().filter(|it| *it == name).count() == 1),
                "{moves:?}"
            );
            self.layout
                .shards
                .iter_mut()
                .for_each(|entry| self.view.complete_move(entry));
            let steps = self.view.hand_overs(&self.layout);
            for step in &steps {
                assert!(self.layout.shard(step.shard).unwrap().wants(&step.to));
                self.view
                    .shards
                    .get_mut(&step.shard)
                    .unwrap()
                    .leader
                    .clone_from(&step.to);
            }
            if moves.is_empty() && steps.is_empty() {
                return all;
            }
            all.extend(moves);
        }
        panic!("the planner does not terminate");
    }

    fn replicas_of(&self, name: &str) -> usize {
        self.layout
            .shards
            .iter()
            .filter(|entry| entry.wants(name))
            .count()
    }

    fn leaders_of(&self, name: &str) -> usize {
        self.view
            .shards
            .values()
            .filter(|shard| shard.leader == name)
            .count()
    }

    fn spread(&self, count: impl Fn(&Self, &str) -> usize) -> usize {
        let staying = self
            .layout
            .nodes
            .iter()
            .filter(|node| !node.is_leaving && self.view.node(&node.name).is_up);
        let counts: Vec<_> = staying.map(|node| count(self, &node.name)).collect();
        counts.iter().max().unwrap() - counts.iter().min().unwrap()
    }
}

#[test]
fn growing_from_three_to_six_nodes_and_back_moves_each_replica_once() {
    let mut cluster = Cluster::new(3, 0, 3, 12);
    assert_eq!(cluster.settle(), []);
    cluster.add_nodes(3, 0);
    let planned = cluster.view.clone().plan(cluster.layout.clone());
    assert_eq!(
        planned.iter().filter(|step| !step.is_leadership).count(),
        18
    );
    assert_eq!(cluster.settle().len(), 18);
    assert_eq!(
        (
            cluster.spread(Cluster::replicas_of),
            cluster.spread(Cluster::leaders_of)
        ),
        (0, 0)
    );
    cluster.layout.nodes[3..]
        .iter_mut()
        .for_each(|node| node.is_leaving = true);
    assert_eq!(cluster.settle().len(), 18);
    assert_eq!(
        ["n00", "n03"].map(|name| cluster.replicas_of(name)),
        [12, 0]
    );
}

#[test]
fn no_zone_gets_a_majority_while_half_of_the_nodes_leave() {
    let mut cluster = Cluster::new(6, 3, 3, 12);
    cluster.layout.nodes[3..]
        .iter_mut()
        .for_each(|node| node.is_leaving = true);
    let zone = |name: &String| cluster.layout.node(name).unwrap().zone.clone();
    let planned = cluster.view.clone().plan(cluster.layout.clone());
    let moves: Vec<_> = planned.iter().filter(|step| !step.is_leadership).collect();
    assert!(
        moves.len() == 18 && moves.iter().all(|step| zone(&step.from) == zone(&step.to)),
        "{moves:?}"
    );
}

#[test]
fn unresponsive_node_keeps_its_replicas_until_it_is_declared_lost() {
    let mut cluster = Cluster::new(5, 0, 3, 10);
    cluster.settle();
    cluster.set("n04", NodeView::default());
    assert_eq!(cluster.settle(), []);
    cluster.set(
        "n04",
        NodeView {
            is_lost: true,
            ..NodeView::default()
        },
    );
    cluster.layout.is_paused = true;
    assert_eq!(
        cluster.settle().len(),
        6,
        "repair goes on while balancing is paused"
    );
    assert_eq!(cluster.replicas_of("n04"), 0);
}

#[test]
fn replica_count_shrinks_for_a_leaving_node_but_not_a_lost_one_if_there_is_no_spare() {
    let mut cluster = Cluster::new(3, 0, 3, 2);
    cluster.set(
        "n02",
        NodeView {
            is_lost: true,
            ..NodeView::default()
        },
    );
    assert_eq!(cluster.settle(), []);
    cluster.layout.nodes[2].is_leaving = true;
    cluster.settle();
    assert!(
        cluster
            .layout
            .shards
            .iter()
            .all(|entry| entry.nodes.len() == 2)
    );
    cluster.add_nodes(1, 0);
    cluster.settle();
    assert_eq!(cluster.replicas_of("n03"), 2);
}

#[test]
fn replica_move_is_reversed_if_its_target_node_is_lost() {
    let mut cluster = Cluster::new(3, 0, 3, 3);
    cluster.add_nodes(1, 0);
    let [first] = &cluster.view.start_moves(&mut cluster.layout)[..] else {
        panic!("one move per node")
    };
    cluster.set(
        "n03",
        NodeView {
            is_lost: true,
            ..NodeView::default()
        },
    );
    cluster.view.start_moves(&mut cluster.layout);
    let entry = cluster.layout.shard(first.shard).unwrap();
    assert_eq!((entry.from.as_str(), &entry.to), ("n03", &first.from));
}

#[test]
fn full_node_gets_no_replicas_and_drained_node_leads_no_shards() {
    let mut cluster = Cluster::new(3, 0, 3, 9);
    cluster.add_nodes(2, 0);
    cluster.set(
        "n03",
        NodeView {
            free_bytes: 1 << 20,
            ..HEALTHY
        },
    );
    cluster.set(
        "n04",
        NodeView {
            can_lead: false,
            ..HEALTHY
        },
    );
    cluster.settle();
    assert_eq!(
        (cluster.replicas_of("n03"), cluster.leaders_of("n04")),
        (0, 0)
    );
    assert!(cluster.replicas_of("n04") >= 6);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn replica_placement_converges_to_a_balanced_layout_that_respects_zones(
        first in 3..12_usize,
        more in 0..39_usize,
        zones in prop_oneof![Just(0_usize), 3..6_usize],
        replicas in prop_oneof![Just(3_usize), Just(5)],
        shards in 1..48_u32,
        lost in proptest::option::of(0..3_usize),
    ) {
        let mut cluster = Cluster::new(first, 0, replicas, shards);
        cluster.add_nodes(more, 0);
        for (nth, node) in cluster.layout.nodes.iter_mut().enumerate().filter(|_| zones > 0) {
            node.zone = format!("z{}", nth % zones);
        }
        // Lose a node only if the cluster is large enough for every zone to keep two nodes.
        let lost = lost.filter(|_| first + more > 3 * zones.max(2)).map(|nth| format!("n{nth:02}"));
        lost.iter().for_each(|name| cluster.set(name, NodeView { is_lost: true, ..NodeView::default() }));
        cluster.settle();
        for entry in &cluster.layout.shards {
            prop_assert_eq!(entry.nodes.len(), replicas.min(first + more));
            prop_assert!(lost.iter().all(|name| !entry.wants(name)));
            let mut by_zone = BTreeMap::<_, usize>::new();
            entry.nodes.iter().for_each(|name| *by_zone.entry(&cluster.layout.node(name).unwrap().zone).or_default() += 1);
            prop_assert!(zones == 0 || by_zone.values().all(|count| 2 * count <= entry.nodes.len()), "{entry:?}");
        }
        prop_assert!(zones > 0 || cluster.spread(Cluster::replicas_of) <= 1);
    }
}

#[test]
fn under_replicated_shard_gains_replicas_before_any_is_moved_for_balance() {
    for (nodes, shards) in (2..7).flat_map(|nodes| (2..9).map(move |shards| (nodes, shards))) {
        // As after a restore: one node has the only replica of each shard.
        let mut cluster = Cluster::new(1, 0, 3, shards);
        cluster.add_nodes(nodes, 0);
        let mut sizes = vec![1; shards as usize + 1];
        for step in cluster.settle() {
            let size = &mut sizes[step.shard as usize];
            assert!(
                step.from.is_empty() || *size == 3,
                "{step:?} with {size} replicas"
            );
            *size += usize::from(step.from.is_empty());
        }
    }
}

#[test]
fn a_replica_that_cannot_move_has_a_cause() {
    let causes = |cluster: &Cluster| {
        Vec::from_iter(
            cluster
                .view
                .blocked(&cluster.layout)
                .into_values()
                .map(|it| it.cause),
        )
    };
    let mut cluster = Cluster::new(3, 0, 3, 1);
    cluster.add_nodes(1, 0);
    cluster.layout.is_paused = true;
    cluster.layout.nodes[2].is_leaving = true;
    assert_eq!(causes(&cluster), []);
    cluster.set(
        "n03",
        NodeView {
            free_bytes: 1,
            ..HEALTHY
        },
    );
    assert_eq!(causes(&cluster), [Cause::NoSpace]);
    cluster.set("n03", NodeView::default());
    assert_eq!(causes(&cluster), [Cause::Unreachable]);

    cluster.set("n03", HEALTHY);
    cluster.view.start_moves(&mut cluster.layout);
    assert_eq!(causes(&cluster), []);
    cluster.set("n03", NodeView::default());
    assert_eq!(
        causes(&cluster),
        [Cause::Unreachable],
        "the target has failed"
    );
    cluster.view.shards.clear();
    assert_eq!(causes(&cluster), [Cause::NoLeader]);
}

#[test]
fn cancelled_removal_does_not_block_that_of_a_lost_node() {
    let mut cluster = Cluster::new(3, 0, 3, 1);
    cluster.set("n02", NodeView::default());
    // The first move cannot finish, because the remaining voters have no quorum.
    for (node, is_leaving) in [(1, true), (1, false), (2, true)] {
        cluster.layout.nodes[node].is_leaving = is_leaving;
        cluster.view.start_moves(&mut cluster.layout);
    }
    assert_eq!(cluster.layout.shards[0].nodes, ["n00", "n01"]);
}

/// Three nodes with six shards, and three new nodes that have no Kafka listener.
fn grown_without_kafka() -> Cluster {
    let mut cluster = Cluster::new(3, 0, 3, 6);
    cluster.add_nodes(3, 0);
    for name in ["n03", "n04", "n05"] {
        cluster.set(
            name,
            NodeView {
                lacks_kafka: true,
                ..HEALTHY
            },
        );
    }
    cluster
}

#[test]
fn nodes_without_kafka_get_no_replicas_for_balance() {
    let mut cluster = grown_without_kafka();
    assert_eq!(cluster.settle(), []);
    assert_eq!(cluster.view.replica_options(&cluster.layout, "n00"), []);
    let mut nodes = cluster.view.place(&cluster.layout).unwrap();
    nodes.sort();
    assert_eq!(nodes, ["n00", "n01", "n02"]);
    let blocked = cluster.view.blocked(&cluster.layout);
    assert_eq!(blocked.values().next().unwrap().cause, Cause::NoKafka);

    cluster.set("n05", HEALTHY);
    let moves = cluster.settle();
    assert!(!moves.is_empty() && moves.iter().all(|step| step.to == "n05"));
}

#[test]
fn node_without_kafka_repairs_a_shard_but_gives_up_its_leadership() {
    let mut cluster = grown_without_kafka();
    cluster.set(
        "n02",
        NodeView {
            is_lost: true,
            ..NodeView::default()
        },
    );
    assert_eq!(cluster.settle().len(), 6);

    let successor = cluster.layout.shards[0].nodes.last().unwrap().clone();
    assert!(cluster.view.node(&successor).lacks_kafka);
    cluster.view.shards.get_mut(&1).unwrap().leader = successor;
    cluster.settle();
    for shard in cluster.view.shards.values() {
        assert!(!cluster.view.node(&shard.leader).lacks_kafka);
    }
}

#[test]
fn shard_whose_replicas_all_lack_kafka_gets_a_leader_with_it() {
    let mut cluster = grown_without_kafka();
    cluster.layout.is_paused = true;
    cluster.layout.shards[0].nodes = ["n03", "n04", "n05"].map(String::from).into();
    cluster.view.shards.get_mut(&1).unwrap().leader = "n03".into();
    assert_eq!(cluster.settle().len(), 1);
    let leader = cluster.view.leader(1).unwrap();
    assert!(!cluster.view.node(leader).lacks_kafka, "{leader}");
}

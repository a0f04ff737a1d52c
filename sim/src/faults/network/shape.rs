//! Computes which network links to cut for each kind of partition, such as an isolated node or a
//! one-way failure.

use super::{FaultContext, links_of_host};
use crate::plan::{Shape, Target};

type Cuts = Vec<(usize, usize)>;

fn cuts_in_both_directions(pairs: impl IntoIterator<Item = (usize, usize)>) -> Cuts {
    pairs
        .into_iter()
        .flat_map(|(a, b)| [(a, b), (b, a)])
        .collect()
}

/// Cuts both directions between each pair of nodes for which `is_cut` is true.
fn cuts_between_nodes(nodes: usize, is_cut: impl Fn(usize, usize) -> bool) -> Cuts {
    let pairs = (0..nodes).flat_map(|a| (a + 1..nodes).map(move |b| (a, b)));
    cuts_in_both_directions(pairs.filter(|(a, b)| is_cut(*a, *b)))
}

/// Leaves each node connected to its neighbours on a ring, so that each reaches a different
/// majority.
pub(super) fn ring_cuts(nodes: usize) -> Cuts {
    let reach = (nodes / 2).div_ceil(2);
    cuts_between_nodes(nodes, |a, b| (b - a).min(nodes - (b - a)) > reach)
}

/// Returns the directed links to cut, and a description.
pub(super) fn choose_cuts(shape: &Shape, site: &mut FaultContext<'_>) -> (Cuts, String) {
    let nodes = site.world.net.nodes();
    let hosts = site.world.net.hosts();
    let mut who = None;
    let mut find = |site: &mut FaultContext<'_>, whom: Target| *who.insert(site.pick_node(whom));
    let cuts = match shape {
        Shape::Halves(half) => {
            let mut cuts = cuts_between_nodes(nodes, |a, b| half.contains(&a) != half.contains(&b));
            for client in nodes..hosts {
                let side = site.rng.below(3); // 0: the client reaches both sides
                let hidden =
                    (0..nodes).filter(|node| side > 0 && half.contains(node) == (side == 1));
                cuts.extend(cuts_in_both_directions(hidden.map(|node| (client, node))));
            }
            cuts
        }
        Shape::One { whom, clients } => {
            let alone = find(site, *whom);
            let others = links_of_host(site, alone)
                .into_iter()
                .filter(|(_, other)| *clients || *other < nodes);
            cuts_in_both_directions(others)
        }
        Shape::Ring => ring_cuts(nodes),
        Shape::Bridge { bridge, half } => cuts_between_nodes(nodes, |a, b| {
            ![a, b].contains(bridge) && half.contains(&a) != half.contains(&b)
        }),
        Shape::Star(whom) => {
            let centre = find(site, *whom);
            cuts_between_nodes(nodes, |a, b| ![a, b].contains(&centre))
        }
        Shape::Mute(whom) => {
            let mute = find(site, *whom);
            links_of_host(site, mute)
        }
        Shape::Deaf(whom) => {
            let deaf = find(site, *whom);
            links_of_host(site, deaf)
                .into_iter()
                .map(|(deaf, other)| (other, deaf))
                .collect()
        }
        Shape::Clients { percent } => {
            let mut cuts = Vec::new();
            for (client, node) in (nodes..hosts).flat_map(|c| (0..nodes).map(move |n| (c, n))) {
                cuts.extend(
                    [(client, node), (node, client)]
                        .into_iter()
                        .filter(|_| site.rng.percent(*percent)),
                );
            }
            cuts
        }
    };
    let who = who.map_or_else(String::new, |node| {
        format!(" {}", site.world.net.name(node))
    });
    (cuts, format!("{shape:?}{who}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reachable_from(nodes: usize, cuts: &Cuts, a: usize) -> Vec<usize> {
        (0..nodes).filter(|b| !cuts.contains(&(a, *b))).collect()
    }

    #[test]
    fn ring_partition_gives_each_node_a_different_majority() {
        for nodes in [5, 7] {
            let cuts = ring_cuts(nodes);
            let seen: Vec<_> = (0..nodes)
                .map(|a| reachable_from(nodes, &cuts, a))
                .collect();
            assert!(seen.iter().all(|s| s.len() > nodes / 2), "{seen:?}");
            assert!(
                (0..nodes).all(|a| (0..a).all(|b| seen[a] != seen[b])),
                "{seen:?}"
            );
        }
        assert!(ring_cuts(1).is_empty() && ring_cuts(3).is_empty());
    }
}

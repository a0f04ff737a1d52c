//! Limits the size of the validator that `jsonschema` compiles, which can be far larger than the
//! schema's text.

use std::collections::{BTreeMap, BTreeSet};

use super::node::{Node, NodeId};
use crate::InvalidSchema;

/// The maximum length of a chain of nested or referenced subschemas. Dropping a validator recurses
/// along such chains, so a longer one could overflow the stack.
const CHAIN_MAX: usize = 2000;
/// The limit on compiled subschemas is this number plus four times the schema's subschema count.
/// The compiled count can be higher than the schema's, because `jsonschema` may compile one
/// subschema several times.
const COPIES_MAX: usize = 20_000;

fn children(node: &Node) -> impl Iterator<Item = NodeId> {
    node.subschemas.values().flatten().map(|(_, id)| *id)
}

/// Rejects a schema in which a chain of subschemas could be longer than `CHAIN_MAX`. To bound the
/// length, this removes all leaf subschemas, round by round. A chain has at most one subschema from
/// each round, plus the subschemas that were never removed because they lead to a cycle.
pub(super) fn check_depth(nodes: &[Node]) -> Result<(), InvalidSchema> {
    let mut parents = vec![Vec::new(); nodes.len()];
    let mut pending = vec![0_usize; nodes.len()];
    for (id, node) in nodes.iter().enumerate() {
        for child in children(node) {
            parents[child].push(id);
            pending[id] += 1;
        }
    }
    let mut leaves = Vec::from_iter((0..nodes.len()).filter(|id| pending[*id] == 0));
    let mut longest = nodes.len();
    while !leaves.is_empty() {
        longest -= leaves.len() - 1;
        let mut next = Vec::new();
        for &parent in leaves.iter().flat_map(|leaf| &parents[*leaf]) {
            pending[parent] -= 1;
            next.extend((pending[parent] == 0).then_some(parent));
        }
        leaves = next;
    }
    (longest <= CHAIN_MAX).ok_or_else(|| {
        InvalidSchema::new(format!(
            "more than {CHAIN_MAX} subschemas are nested or recursive, through `$ref`"
        ))
    })
}

/// The subschemas that share a base URI.
#[derive(Default)]
struct Resource {
    size: usize,
    next: BTreeSet<usize>,
}

/// Counts the subschemas that `jsonschema` will compile, and fails if there are too many. A
/// resource is a group of subschemas that share a base URI. The library compiles a resource once
/// for each chain of resources that leads to it. `uris` has each node's base URI.
pub(super) fn count_compiled_subschemas(
    nodes: &[Node],
    uris: impl Iterator<Item = impl Ord>,
) -> Result<usize, InvalidSchema> {
    let mut numbers = BTreeMap::new();
    let owners = Vec::from_iter(uris.map(|uri| {
        let next = numbers.len();
        *numbers.entry(uri).or_insert(next)
    }));
    let mut all = Vec::from_iter(numbers.values().map(|_| Resource::default()));
    for (node, owner) in nodes.iter().zip(&owners) {
        all[*owner].size += 1;
        all[*owner].next.extend(children(node).map(|id| owners[id]));
    }
    let limit = COPIES_MAX + 4 * nodes.len();
    let left =
        charge_resource_paths(&all, 0, &mut vec![false; all.len()], limit).ok_or_else(|| {
            InvalidSchema::new("too many paths of `$ref` lead through subschemas with an `$id`")
        })?;
    Ok(limit - left)
}

/// Subtracts each resource's size from `left`, once for every cycle-free path from resource `at` to
/// it. Returns what is left, or `None` if `left` runs out.
fn charge_resource_paths(
    all: &[Resource],
    at: usize,
    on_path: &mut [bool],
    left: usize,
) -> Option<usize> {
    let Resource { size, next } = &all[at];
    let mut left = left.checked_sub(*size)?;
    on_path[at] = true;
    for next in next {
        if !on_path[*next] {
            left = charge_resource_paths(all, *next, on_path, left)?;
        }
    }
    on_path[at] = false;
    Some(left)
}

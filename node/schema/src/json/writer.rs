//! The set of values that a writer's schema allows at one location in a JSON body.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Graph;
use super::node::{Node, NodeId, Types};

/// A superset of the values that the writer's schema allows. Ignoring one of the writer's keywords
/// only enlarges the set, and so never makes an incompatible change look compatible.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Writer<'a> {
    /// The writer's subschemas that every value in the set satisfies.
    pub(super) parts: BTreeSet<NodeId>,
    /// The unions that were already split into cases, by node and keyword. The branch chosen for
    /// this case is in `parts`.
    resolved: BTreeSet<(NodeId, &'static str)>,
    pub(super) types: Types,
    /// Narrows the set to one `enum` or `const` value: its node, and its key in [`Node::values`].
    value: Option<(NodeId, &'a str)>,
}

impl<'a> Writer<'a> {
    /// The values that satisfy all of these subschemas.
    pub(super) fn of(graph: &Graph, schemas: impl IntoIterator<Item = NodeId>) -> Self {
        let mut writer = Self {
            parts: BTreeSet::new(),
            resolved: BTreeSet::new(),
            types: Types::ALL,
            value: None,
        };
        schemas.into_iter().for_each(|id| writer.add(graph, id));
        writer
    }

    fn add(&mut self, graph: &Graph, id: NodeId) {
        if self.parts.insert(id) {
            let node = &graph.nodes[id];
            self.types = self.types & node.types;
            node.conjuncts().for_each(|id| self.add(graph, id));
        }
    }

    pub(super) fn nodes(&self, graph: &'a Graph) -> impl Iterator<Item = &'a Node> {
        self.parts.iter().map(|id| &graph.nodes[*id])
    }

    pub(super) fn narrowed_to_types(&self, types: Types) -> Self {
        Self {
            types: self.types & types,
            ..self.clone()
        }
    }

    /// The only value in the set, with its canonical text.
    pub(super) fn value(&self, graph: &'a Graph) -> Option<(&'a str, &'a Value)> {
        let (id, text) = self.value?;
        Some((text, graph.nodes[id].values.as_ref()?.get(text)?))
    }

    /// Splits the set into cases: by union branch, by `enum` value or by type. Returns `None` if
    /// the set cannot be split further, because it has one type and at most one `enum` value.
    pub(super) fn cases<'s>(
        &'s self,
        graph: &'a Graph,
    ) -> Option<Box<dyn Iterator<Item = Self> + 's>> {
        let mut unions = (self.parts.iter()).flat_map(|id| [(*id, "anyOf"), (*id, "oneOf")]);
        let is_open = |union: &(NodeId, &'static str)| {
            graph.nodes[union.0].has(union.1) && !self.resolved.contains(union)
        };
        if let Some((id, keyword)) = unions.find(is_open) {
            return Some(Box::new(graph.nodes[id].children(keyword).map(
                move |branch| {
                    let mut case = self.clone();
                    case.resolved.insert((id, keyword));
                    case.add(graph, branch);
                    case
                },
            )));
        }
        let listed =
            (self.parts.iter()).find_map(|id| Some((*id, graph.nodes[*id].values.as_ref()?)));
        if let Some((id, values)) = listed.filter(|_| self.value.is_none()) {
            return Some(Box::new(values.iter().map(move |(text, value)| {
                let mut lists = self.nodes(graph).filter_map(|node| node.values.as_ref());
                let types = match lists.all(|values| values.contains_key(text)) {
                    true => Types::of(value),
                    false => Types::NONE,
                };
                Self {
                    value: Some((id, text)),
                    ..self.narrowed_to_types(types)
                }
            })));
        }
        self.types.individual_types().nth(1)?;
        Some(Box::new(
            self.types
                .individual_types()
                .map(|one| self.narrowed_to_types(one)),
        ))
    }
}

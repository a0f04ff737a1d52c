//! Whether a reader's schema accepts every value that a writer's does.
//!
//! That is not decidable in reasonable time, so a change passes only if these rules prove it. A
//! keyword without a rule must be unchanged.

use std::collections::BTreeSet;

use serde_json::Value;

use super::keywords::Written;
use super::node::{Node, NodeId, Types};
use super::writer::Writer;
use super::{Graph, Schema};
use crate::Incompatible;
use crate::proofs::Proofs;

/// The keywords whose changes cannot be checked, so they must stay the same. Each group is compared
/// as a whole, and applies to the given JSON types.
const UNJUDGED: [(Types, &[&str]); 5] = [
    (Types::ALL, &["if", "then", "else"]),
    (Types::ARRAY, &["contains", "minContains", "maxContains"]),
    (Types::OBJECT, &["dependencies"]),
    (Types::OBJECT, &["dependentRequired"]),
    (Types::OBJECT, &["dependentSchemas"]),
];
/// How many levels of nested fields are searched for a discriminator: a field whose value tells two
/// union branches apart.
const DISCRIMINATOR_DEPTH: usize = 2;

type Verdict = Result<(), Incompatible>;

pub(crate) fn can_read(reader: &Schema, writer: &Schema) -> Verdict {
    let mut checker = Checker {
        reader: &reader.graph,
        writer: &writer.graph,
        proofs: Proofs::default(),
    };
    let verdict = checker.check(0, &Writer::of(&writer.graph, [0]));
    checker.proofs.conclude(verdict)
}

struct Checker<'a> {
    reader: &'a Graph,
    writer: &'a Graph,
    proofs: Proofs<(NodeId, Writer<'a>)>,
}

impl<'a> Checker<'a> {
    fn check(&mut self, reader: NodeId, writer: &Writer<'a>) -> Verdict {
        self.proofs.charge(1 + writer.parts.len())?;
        if writer.types == Types::NONE {
            return Ok(());
        }
        let Some(attempt) = self.proofs.begin((reader, writer.clone()))? else {
            return Ok(());
        };
        // Always accept an unchanged subschema, because `compare` cannot always prove a subschema
        // compatible with itself. For a union, test for a change before calling `compare`, which is
        // slow on large unions. For anything else, test only if `compare` fails.
        let node = &self.reader.nodes[reader];
        let is_union = node.has("anyOf") || node.has("oneOf");
        let mut verdict = Ok(());
        if !(is_union && self.is_unchanged(reader, writer)) {
            verdict = self.compare(node, reader, writer);
        }
        if verdict.is_err() && !is_union && self.is_unchanged(reader, writer) {
            verdict = Ok(());
        }
        self.proofs.end(attempt, verdict)
    }

    fn compare(&mut self, reader: &'a Node, id: NodeId, writer: &Writer<'a>) -> Verdict {
        // Check `$ref` and `allOf` before splitting the writer into cases, so that an unchanged
        // union behind a reference is recognised as a whole.
        reader
            .conjuncts()
            .try_for_each(|it| self.check(it, writer))?;
        if has_only_conjuncts(reader) {
            return Ok(());
        }
        if let Some(mut cases) = writer.cases(self.writer) {
            return cases.try_for_each(|case| self.check(id, &case));
        }
        if reader.types & writer.types == Types::NONE {
            return Err(Incompatible::new(format!(
                "the writer allows {}, and the reader does not",
                writer.types.describe()
            )));
        }
        self.check_values(reader, writer)?;
        self.check_keywords(reader, writer)?;
        self.check_union(reader, "anyOf", writer)?;
        self.check_union(reader, "oneOf", writer)?;
        if let Some(excluded) = reader.child("not")
            && !self.is_disjoint(excluded, writer, DISCRIMINATOR_DEPTH)?
        {
            self.check_unchanged(reader, &["not"], writer)?;
        }
        let mut groups =
            (UNJUDGED.iter()).filter(|(types, _)| *types & writer.types != Types::NONE);
        groups.try_for_each(|(_, group)| self.check_unchanged(reader, group, writer))
    }

    fn check_values(&self, reader: &Node, writer: &Writer<'a>) -> Verdict {
        let Some(allowed) = &reader.values else {
            return Ok(());
        };
        let written = match (writer.value(self.writer), writer.types) {
            (Some((text, _)), _) => vec![text],
            (None, Types::NULL) => vec!["null"],
            (None, Types::BOOLEAN) => vec!["false", "true"],
            (None, _) => {
                return Err(Incompatible::new(
                    "the reader allows only listed values, and the writer has no such list",
                ));
            }
        };
        match written.iter().find(|text| !allowed.contains_key(**text)) {
            Some(text) => Err(Incompatible::new(format!(
                "the writer allows {text}, and the reader does not"
            ))),
            None => Ok(()),
        }
    }

    fn check_keywords(&mut self, reader: &'a Node, writer: &Writer<'a>) -> Verdict {
        let written = Written {
            parts: writer.nodes(self.writer).collect(),
            of: writer.types,
            value: writer.value(self.writer).map(|(_, value)| value),
        };
        let nodes = written.parts.iter().chain([&reader]);
        self.proofs
            .charge(nodes.map(|it| it.required().count()).sum())?;
        written.check(reader)?;
        let unevaluated = match writer.types {
            Types::STRING => return self.check_pattern(reader, &written),
            Types::ARRAY => {
                self.check_items(reader, &written)?;
                "unevaluatedItems"
            }
            Types::OBJECT => {
                self.check_named_fields(reader, writer)?;
                self.check_other_fields(reader, &written.parts)?;
                "unevaluatedProperties"
            }
            _ => return Ok(()),
        };
        // The meaning of an `unevaluated*` keyword depends on all the other keywords, so always
        // fail here. `check` still accepts the subschema if it is entirely unchanged.
        (!reader.has(unevaluated)).ok_or_else(|| uncheckable_change_error(unevaluated))
    }

    fn check_pattern(&mut self, reader: &Node, written: &Written<'_>) -> Verdict {
        if let Some(Value::String(pattern)) = reader.assertions.get("pattern")
            && let Some(Value::String(text)) = written.value
            && self.matches_pattern(self.reader, pattern, text)?
        {
            return Ok(());
        }
        written.check_equal(reader, &["pattern"])
    }

    fn matches_pattern(
        &mut self,
        graph: &Graph,
        pattern: &str,
        text: &str,
    ) -> Result<bool, Incompatible> {
        let charge = |steps| self.proofs.charge(steps).is_ok();
        let found = (graph.patterns.get(pattern)).and_then(|it| it.is_match(text, charge));
        found.ok_or_else(Incompatible::too_costly)
    }

    fn check_items(&mut self, reader: &Node, written: &Written<'_>) -> Verdict {
        let nodes = written.parts.iter().chain([&reader]);
        let listed = nodes.map(|it| it.named("prefixItems").len()).max();
        let listed = listed.unwrap_or_default();
        let most = written.max_length("maxItems");
        for index in (0..=listed).take_while(|index| (*index as f64) < most) {
            self.proofs.charge(written.parts.len())?;
            if let Some(item) = reader.item(index) {
                let schemas = written.parts.iter().filter_map(|part| part.item(index));
                self.check(item, &Writer::of(self.writer, schemas))
                    .map_err(|error| match index == listed {
                        true => error.within('*'),
                        false => error.within(index),
                    })?;
            }
        }
        Ok(())
    }

    /// The subschemas that `node` applies to the field with this name.
    fn subschemas_for_field(
        &mut self,
        graph: &Graph,
        node: &Node,
        name: &str,
    ) -> Result<Vec<NodeId>, Incompatible> {
        self.proofs.charge(1 + name.len() / 64)?;
        let mut schemas = Vec::from_iter(node.find("properties", name));
        for (pattern, id) in node.named("patternProperties") {
            schemas.extend(self.matches_pattern(graph, pattern, name)?.then_some(id));
        }
        if schemas.is_empty() {
            schemas.extend(node.child("additionalProperties"));
        }
        Ok(schemas)
    }

    fn writer_values_for_field(
        &mut self,
        writer: &Writer<'a>,
        name: &str,
    ) -> Result<Writer<'a>, Incompatible> {
        let mut schemas = Vec::new();
        for part in writer.nodes(self.writer) {
            schemas.extend(self.subschemas_for_field(self.writer, part, name)?);
        }
        let field = Writer::of(self.writer, schemas);
        self.proofs.charge(field.parts.len())?;
        Ok(field)
    }

    fn check_named_fields(&mut self, reader: &'a Node, writer: &Writer<'a>) -> Verdict {
        let nodes = writer.nodes(self.writer).chain([reader]);
        let names = nodes.flat_map(|node| node.named("properties"));
        let names = BTreeSet::from_iter(names.map(|(name, _)| name));
        self.proofs.charge(names.len())?;
        for name in names {
            for schema in self.subschemas_for_field(self.reader, reader, name)? {
                let written = self.writer_values_for_field(writer, name)?;
                self.check(schema, &written).map_err(|error| {
                    let problem = match self.reader.nodes[schema].types {
                        _ if written.parts.is_empty() => {
                            "the reader restricts this field, and the writer may send any value in \
                             it, because it has no `\"additionalProperties\": false`"
                        }
                        Types::NONE => "the writer may send this field, and the reader forbids it",
                        _ => return error.within(name),
                    };
                    Incompatible::new(problem).within(name)
                })?;
            }
        }
        Ok(())
    }

    /// Checks the fields that neither schema lists in `properties`, and the reader's
    /// `propertyNames`.
    fn check_other_fields(&mut self, reader: &Node, parts: &[&Node]) -> Verdict {
        let graph = self.writer;
        if let Some(names) = reader.child("propertyNames") {
            let written = parts.iter().filter_map(|part| part.child("propertyNames"));
            self.check(
                names,
                &Writer::of(graph, written).narrowed_to_types(Types::STRING),
            )
            .map_err(|error| error.within("(names)"))?;
        }
        // If one of the writer's subschemas has `additionalProperties`, each unlisted field
        // satisfies either that subschema's `additionalProperties` or one of its
        // `patternProperties`.
        let limiting = parts.iter().find(|part| part.has("additionalProperties"));
        let patterns = limiting.map_or(&[][..], |part| part.named("patternProperties"));
        let additional = limiting.and_then(|part| part.child("additionalProperties"));
        for (pattern, schema) in reader.named("patternProperties") {
            let same = (parts.iter()).find_map(|part| part.find("patternProperties", pattern));
            let cases = match same {
                Some(_) => vec![same],
                None => patterns
                    .iter()
                    .map(|it| Some(it.1))
                    .chain([additional])
                    .collect(),
            };
            (cases.into_iter())
                .try_for_each(|case| self.check(*schema, &Writer::of(graph, case)))
                .map_err(|error| error.within(pattern))?;
        }
        let Some(schema) = reader.child("additionalProperties") else {
            return Ok(());
        };
        let unknown =
            (patterns.iter()).filter(|it| reader.find("patternProperties", &it.0).is_none());
        let mut cases = unknown.map(|it| Some(it.1)).chain([additional]);
        cases
            .try_for_each(|case| self.check(schema, &Writer::of(graph, case)))
            .map_err(|error| match self.reader.nodes[schema].types {
                Types::NONE => Incompatible::new(
                    "the writer may send other fields, and the reader has `\"additionalProperties\": false`",
                ),
                _ => error.within('*'),
            })
    }

    fn check_union(&mut self, reader: &Node, keyword: &str, writer: &Writer<'a>) -> Verdict {
        if !reader.has(keyword) {
            return Ok(());
        }
        let mut candidates = Vec::new();
        for branch in reader.children(keyword) {
            if !self.is_disjoint(branch, writer, DISCRIMINATOR_DEPTH)? {
                candidates.push(branch);
            }
        }
        let mut verdict = Err(Incompatible::new(format!(
            "the writer allows {} that no branch of the reader's `{keyword}` accepts",
            writer.types.describe()
        )));
        if keyword == "oneOf" && candidates.len() > 1 {
            verdict = Err(Incompatible::new(
                "the writer's value may match several branches of the reader's `oneOf`",
            ));
            candidates.clear();
        }
        for branch in candidates {
            verdict = self.check(branch, writer);
            if verdict.is_ok() {
                break;
            }
        }
        verdict.or_else(|error| {
            self.check_unchanged(reader, &[keyword], writer)
                .or(Err(error))
        })
    }

    /// Whether the reader's subschema certainly accepts none of the writer's values.
    fn is_disjoint(
        &mut self,
        id: NodeId,
        writer: &Writer<'a>,
        depth: usize,
    ) -> Result<bool, Incompatible> {
        self.proofs.charge(writer.parts.len().max(1))?;
        let graph = self.writer;
        let reader = &self.reader.nodes[id];
        if reader.types & writer.types == Types::NONE {
            return Ok(true);
        }
        if let Some(allowed) = &reader.values {
            let written = match writer.value(graph) {
                Some((text, _)) => Some(vec![text]),
                None => (writer.nodes(graph).find_map(|node| node.values.as_ref()))
                    .map(|values| values.keys().map(String::as_str).collect()),
            };
            self.proofs.charge(written.as_ref().map_or(0, Vec::len))?;
            if written.is_some_and(|all| !all.iter().any(|text| allowed.contains_key(*text))) {
                return Ok(true);
            }
        }
        for conjunct in reader.conjuncts() {
            if self.is_disjoint(conjunct, writer, depth)? {
                return Ok(true);
            }
        }
        if writer.types != Types::OBJECT || depth == 0 {
            return Ok(false);
        }
        // An object that fits both schemas must have every field that either schema requires. So
        // the schemas are disjoint if they allow no common value for one of those fields.
        for name in writer.nodes(graph).chain([reader]).flat_map(Node::required) {
            let written = self.writer_values_for_field(writer, name)?;
            for schema in self.subschemas_for_field(self.reader, reader, name)? {
                if self.is_disjoint(schema, &written, depth - 1)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Fails unless one of the writer's subschemas has the same values for `keywords` as the
    /// reader.
    fn check_unchanged(
        &mut self,
        reader: &Node,
        keywords: &[&str],
        writer: &Writer<'a>,
    ) -> Verdict {
        let Some(present) = keywords.iter().find(|keyword| reader.has(keyword)) else {
            return Ok(());
        };
        let mut parts = writer.nodes(self.writer);
        let is_same = |part: &Node| {
            keywords.iter().all(|keyword| {
                let mut pairs = Vec::new();
                reader.assertions.get(keyword) == part.assertions.get(keyword)
                    && pair_up(reader.named(keyword), part.named(keyword), &mut pairs)
                    && self.are_equal(pairs)
            })
        };
        parts
            .any(is_same)
            .ok_or_else(|| uncheckable_change_error(present))
    }

    fn is_unchanged(&mut self, reader: NodeId, writer: &Writer<'a>) -> bool {
        (writer.parts.iter()).any(|part| self.are_equal(vec![(reader, *part)]))
    }

    /// Whether, in each pair, the reader's subschema equals the writer's at every depth.
    fn are_equal(&mut self, mut pairs: Vec<(NodeId, NodeId)>) -> bool {
        let mut compared = BTreeSet::new();
        while let Some(pair) = pairs.pop() {
            let one = &self.reader.nodes[pair.0];
            let other = &self.writer.nodes[pair.1];
            let is_equal = !compared.insert(pair)
                || self.proofs.charge(comparison_steps(one)).is_ok()
                    && one.types == other.types
                    && one.values == other.values
                    && one.assertions == other.assertions
                    && one.subschemas.keys().eq(other.subschemas.keys())
                    && (one.subschemas.values().zip(other.subschemas.values()))
                        .all(|(one, other)| pair_up(one, other, &mut pairs));
            if !is_equal {
                return false;
            }
        }
        true
    }
}

fn has_only_conjuncts(node: &Node) -> bool {
    node.types == Types::ALL
        && node.values.is_none()
        && node.assertions.is_empty()
        && (node.subschemas.keys()).all(|keyword| matches!(*keyword, "$ref" | "allOf"))
}

/// The cost of comparing this subschema with another, in steps of the comparison's work limit.
fn comparison_steps(node: &Node) -> usize {
    let values = node.values.as_ref().map_or(0, |values| values.len());
    let children: usize = node.subschemas.values().map(Vec::len).sum();
    1 + (values + children + node.required().count()) / 8
}

/// Zips two lists of named subschemas into `pairs`. Returns whether the lists have the same names.
fn pair_up(
    one: &[(String, NodeId)],
    other: &[(String, NodeId)],
    pairs: &mut Vec<(NodeId, NodeId)>,
) -> bool {
    pairs.extend(one.iter().zip(other).map(|(one, other)| (one.1, other.1)));
    one.iter().map(|it| &it.0).eq(other.iter().map(|it| &it.0))
}

fn uncheckable_change_error(keyword: &str) -> Incompatible {
    Incompatible::new(format!(
        "a change that involves `{keyword}` cannot be checked"
    ))
}

//! The subschemas that a schema's root can reach, with every `$ref` resolved.

use std::collections::BTreeMap;
use std::sync::Arc;

use referencing::{Draft, Registry, Resolver};
use serde_json::{Map, Value};

use super::compiled;
use super::documents::{ROOT_URI, check_subschema};
use super::meter::Costs;
use super::node::{IN_PLACE, Node, NodeId, Types, canonical};
use super::pattern::Patterns;
use crate::InvalidSchema;
use crate::limits::DEPTH_MAX;

/// The maximum number of subschemas that apply to one JSON value. With references, that number can
/// grow exponentially.
const WIDTH_MAX: usize = 10_000;
/// How deeply the subschemas that apply to one JSON value may be nested, as through `allOf`.
const HEIGHT_MAX: usize = 32;
/// The limit on the validator's recursion, and thus on its stack use. The recursion depth is the
/// body's nesting depth times the nesting depth of the subschemas for one value.
const RECURSION_MAX: usize = 512;

const ASSERTIONS: [&str; 19] = [
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "multipleOf",
    "minLength",
    "maxLength",
    "pattern",
    "format",
    "minItems",
    "maxItems",
    "uniqueItems",
    "minContains",
    "maxContains",
    "minProperties",
    "maxProperties",
    "required",
    "dependentRequired",
    "dependencies",
];
const UNNAMED_SUBSCHEMAS: [&str; 14] = [
    "allOf",
    "anyOf",
    "oneOf",
    "not",
    "if",
    "then",
    "else",
    "prefixItems",
    "items",
    "contains",
    "unevaluatedItems",
    "additionalProperties",
    "propertyNames",
    "unevaluatedProperties",
];
const NAMED_SUBSCHEMAS: [&str; 4] = [
    "properties",
    "patternProperties",
    "dependentSchemas",
    "dependencies",
];

#[derive(Debug)]
pub(super) struct Graph {
    /// All subschemas, starting with the root.
    pub(super) nodes: Vec<Node>,
    pub(super) patterns: Arc<Patterns>,
    pub(super) costs: Costs,
    /// An upper bound on the number of subschemas that `jsonschema` compiles.
    pub(super) compiled: usize,
}

impl Graph {
    pub(super) fn of(root: &Value, registry: &Registry<'_>) -> Result<Self, InvalidSchema> {
        let uri = referencing::uri::from_str(ROOT_URI).map_err(InvalidSchema::new)?;
        let outside = Scope {
            resolver: registry.resolver(uri),
            draft: Draft::default().detect(root),
        };
        let mut builder = Builder::default();
        builder.add_inline(root, &outside)?;
        let mut nodes = Vec::new();
        while let Some((schema, scope)) = builder.found.get(nodes.len()).cloned() {
            nodes.push(builder.build_node(schema, &scope)?);
        }
        compiled::check_depth(&nodes)?;
        let uris = builder.found.iter().map(|(_, it)| it.resolver.base_uri());
        let compiled = compiled::count_compiled_subschemas(&nodes, uris)?;

        let mut patterns = Patterns::default();
        let mut extents = vec![None; nodes.len()];
        let mut costs = Costs::default();
        let mut height = 1;
        for (id, node) in nodes.iter().enumerate() {
            let extent = measure_extent(&nodes, &mut extents, id, 1)?;
            height = height.max(extent.height);
            costs.per_value = costs.per_value.max(1 + extent.width / 16);
            costs.per_error = costs.per_error.max(256 + 4 * extent.width);
            if let Some(Value::String(text)) = node.assertions.get("pattern") {
                patterns.add(text)?;
            }
            let keys = node.named("patternProperties").iter();
            let keys = keys.map(|(text, _)| Ok(patterns.add(text)?.steps_per_key_byte()));
            costs.per_key_byte = (costs.per_key_byte).max(keys.sum::<Result<_, InvalidSchema>>()?);
        }
        costs.depth_max = DEPTH_MAX.min(RECURSION_MAX / height);
        Ok(Self {
            nodes,
            patterns: Arc::new(patterns),
            costs,
            compiled,
        })
    }
}

/// The context of a subschema: how its `$ref` is resolved, and which draft defines its keywords.
#[derive(Clone)]
struct Scope<'r> {
    resolver: Resolver<'r>,
    draft: Draft,
}

#[derive(Default)]
struct Builder<'r> {
    found: Vec<(&'r Value, Scope<'r>)>,
    ids: BTreeMap<*const Value, NodeId>,
}

impl<'r> Builder<'r> {
    fn add(&mut self, schema: &'r Value, scope: Scope<'r>) -> NodeId {
        *self.ids.entry(schema).or_insert_with(|| {
            self.found.push((schema, scope));
            self.found.len() - 1
        })
    }

    fn add_inline(
        &mut self,
        schema: &'r Value,
        parent: &Scope<'r>,
    ) -> Result<NodeId, InvalidSchema> {
        let draft = parent.draft;
        let resolver = (parent.resolver)
            .in_subresource(draft.create_resource_ref(schema))
            .map_err(InvalidSchema::new)?;
        Ok(self.add(schema, Scope { resolver, draft }))
    }

    fn build_node(&mut self, schema: &'r Value, scope: &Scope<'r>) -> Result<Node, InvalidSchema> {
        let mut node = Node::default();
        if *schema != Value::Bool(false) {
            node.types = Types::ALL;
        }
        let Value::Object(keywords) = schema else {
            return Ok(node);
        };
        let draft = scope.draft;
        if draft.detect(schema) != draft {
            return Err(InvalidSchema::new(
                "a subschema names another draft than its document: make it a reference",
            ));
        }
        let get = |keyword: &str| {
            let is_known = keyword == "dependencies" || draft.is_known_keyword(keyword);
            keywords.get(keyword).filter(|_| is_known)
        };
        if let Some(keyword) = ["$dynamicRef", "$recursiveRef"]
            .iter()
            .find(|it| get(it).is_some())
        {
            return Err(InvalidSchema::new(format!(
                "`{keyword}` is not supported: use `$ref`"
            )));
        }
        if let Some(Value::String(uri)) = keywords.get("$ref") {
            let target = scope.resolver.lookup(uri).map_err(InvalidSchema::new)?;
            let (target, resolver, target_draft) = target.into_inner();
            let scope = Scope {
                resolver,
                draft: target_draft,
            };
            // Check the `$ref` target against the meta-schema. The earlier check of the whole
            // document misses a target that lies under a keyword unknown to the draft.
            if !self.ids.contains_key(&std::ptr::from_ref(target)) {
                check_subschema(target, target_draft).map_err(|it| it.in_reference(uri))?;
            }
            let id = self.add(target, scope);
            node.subschemas.insert("$ref", vec![(String::new(), id)]);
            if draft <= Draft::Draft7 {
                return Ok(node);
            }
        }
        node.types = get("type").map_or(Types::ALL, |names| types_of(names, draft));
        node.values = allowed_values(get("enum"), get("const"));
        let assertions = ASSERTIONS
            .iter()
            .filter_map(|it| Some((*it, get(it)?.clone())));
        node.assertions = assertions.collect();
        for keyword in UNNAMED_SUBSCHEMAS {
            // Before 2020-12, a list in `items` meant `prefixItems`.
            let given = match (keyword, keywords.get("items")) {
                ("prefixItems", list @ Some(Value::Array(_))) => list,
                ("items", Some(Value::Array(_))) => keywords.get("additionalItems"),
                _ => get(keyword),
            };
            let all = given.into_iter().flat_map(one_or_many);
            self.add_children(&mut node, keyword, all.map(|it| ("", it)), scope)?;
        }
        for keyword in NAMED_SUBSCHEMAS {
            let all = get(keyword)
                .and_then(Value::as_object)
                .into_iter()
                .flatten();
            let all = all.filter(|(_, it)| !it.is_array());
            self.add_children(
                &mut node,
                keyword,
                all.map(|(name, it)| (&**name, it)),
                scope,
            )?;
        }
        simplify(&mut node, keywords);
        Ok(node)
    }

    fn add_children(
        &mut self,
        node: &mut Node,
        keyword: &'static str,
        schemas: impl Iterator<Item = (&'r str, &'r Value)>,
        scope: &Scope<'r>,
    ) -> Result<(), InvalidSchema> {
        for (name, schema) in schemas {
            let child = (name.to_owned(), self.add_inline(schema, scope)?);
            node.subschemas.entry(keyword).or_default().push(child);
        }
        Ok(())
    }
}

fn one_or_many(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or_else(|| std::slice::from_ref(value), Vec::as_slice)
}

fn types_of(names: &Value, draft: Draft) -> Types {
    let each = one_or_many(names).iter().map(|name| match name.as_str() {
        Some("null") => Types::NULL,
        Some("boolean") => Types::BOOLEAN,
        Some("integer") if draft == Draft::Draft4 => Types::INTEGER,
        Some("integer") => Types::INTEGER | Types::WHOLE,
        Some("number") => Types::INTEGER | Types::WHOLE | Types::FRACTION,
        Some("string") => Types::STRING,
        Some("array") => Types::ARRAY,
        Some("object") => Types::OBJECT,
        _ => Types::NONE,
    });
    each.fold(Types::NONE, |all, one| all | one)
}

fn allowed_values(listed: Option<&Value>, only: Option<&Value>) -> Option<BTreeMap<String, Value>> {
    let values = listed
        .map(one_or_many)
        .or_else(|| only.map(std::slice::from_ref))?;
    let only = only.map(canonical);
    let values = values.iter().map(|value| (canonical(value), value.clone()));
    let values = values.filter(|(text, _)| only.as_ref().is_none_or(|only| only == text));
    Some(values.collect())
}

/// Replaces keywords with their more common equivalents.
fn simplify(node: &mut Node, keywords: &Map<String, Value>) {
    // In draft 4, `exclusiveMinimum` and `exclusiveMaximum` are booleans that modify `minimum` and
    // `maximum`. Convert them to the numeric bounds of later drafts.
    for (exclusive, inclusive) in [
        ("exclusiveMinimum", "minimum"),
        ("exclusiveMaximum", "maximum"),
    ] {
        if let Some(Value::Bool(is_exclusive)) = keywords.get(exclusive) {
            node.assertions.remove(exclusive);
            if *is_exclusive && let Some(bound) = node.assertions.remove(inclusive) {
                node.assertions.insert(exclusive, bound);
            }
        }
    }
    if IN_PLACE.iter().any(|it| node.has(it)) || node.has("contains") {
        return;
    }
    for (unevaluated, additional) in [
        ("unevaluatedProperties", "additionalProperties"),
        ("unevaluatedItems", "items"),
    ] {
        if let Some(schema) = node.subschemas.remove(unevaluated) {
            node.subschemas.entry(additional).or_insert(schema);
        }
    }
}

/// How many subschemas are evaluated for one JSON value (`width`, counting repeats), and how deeply
/// they are nested (`height`).
#[derive(Clone, Copy)]
struct Extent {
    width: usize,
    height: usize,
}

fn measure_extent(
    nodes: &[Node],
    known: &mut [Option<Extent>],
    id: NodeId,
    depth: usize,
) -> Result<Extent, InvalidSchema> {
    if depth + known[id].map_or(1, |extent| extent.height) > HEIGHT_MAX + 1 {
        return Err(InvalidSchema::new(format!(
            "`$ref`, `allOf` and similar keywords form a loop, or are nested more than \
             {HEIGHT_MAX} deep for one value"
        )));
    }
    if let Some(extent) = known[id] {
        return Ok(extent);
    }
    let node = &nodes[id];
    let mut extent = Extent {
        width: 1 + node.values.as_ref().map_or(0, |values| values.len() / 16),
        height: 1,
    };
    for child in IN_PLACE.iter().flat_map(|keyword| node.children(keyword)) {
        let child = measure_extent(nodes, known, child, depth + 1)?;
        extent.width += child.width;
        extent.height = extent.height.max(child.height + 1);
    }
    // An `unevaluated*` keyword evaluates the sibling subschemas again, to find out which fields or
    // items they cover. Count that extra work.
    if node.has("unevaluatedProperties") || node.has("unevaluatedItems") {
        extent.width *= 3;
    }
    if extent.width > WIDTH_MAX {
        return Err(InvalidSchema::new(format!(
            "more than {WIDTH_MAX} subschemas apply to one value"
        )));
    }
    known[id] = Some(extent);
    Ok(extent)
}

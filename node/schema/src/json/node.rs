//! One subschema, in a form that is the same for every draft.

use std::collections::BTreeMap;
use std::ops::{BitAnd, BitOr};

use serde_json::Value;

/// An index into [`super::Graph::nodes`].
pub(super) type NodeId = usize;

/// The keywords whose subschemas apply to the same value as their parent.
pub(super) const IN_PLACE: [&str; 10] = [
    "$ref",
    "allOf",
    "anyOf",
    "oneOf",
    "not",
    "if",
    "then",
    "else",
    "dependencies",
    "dependentSchemas",
];

#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) types: Types,
    /// The values of `enum` and `const`, by their [`canonical`] text.
    pub(super) values: Option<BTreeMap<String, Value>>,
    /// The keywords without a subschema, such as `minimum`, other than `type`, `enum` and `const`.
    pub(super) assertions: BTreeMap<&'static str, Value>,
    /// The subschemas of each keyword. Named ones are sorted, and the others have an empty name.
    pub(super) subschemas: BTreeMap<&'static str, Vec<(String, NodeId)>>,
}

impl Node {
    pub(super) fn has(&self, keyword: &str) -> bool {
        self.assertions.contains_key(keyword) || self.subschemas.contains_key(keyword)
    }

    pub(super) fn named(&self, keyword: &str) -> &[(String, NodeId)] {
        self.subschemas.get(keyword).map_or(&[], Vec::as_slice)
    }

    pub(super) fn children(&self, keyword: &str) -> impl Iterator<Item = NodeId> + use<'_> {
        self.named(keyword).iter().map(|(_, id)| *id)
    }

    pub(super) fn child(&self, keyword: &str) -> Option<NodeId> {
        self.children(keyword).next()
    }

    pub(super) fn find(&self, keyword: &str, name: &str) -> Option<NodeId> {
        let all = self.named(keyword);
        let index = all.binary_search_by(|(it, _)| it.as_str().cmp(name)).ok()?;
        Some(all[index].1)
    }

    /// The subschemas from `$ref` and `allOf`, all of which a value must also satisfy.
    pub(super) fn conjuncts(&self) -> impl Iterator<Item = NodeId> {
        self.children("$ref").chain(self.children("allOf"))
    }

    /// The subschema of an array's element.
    pub(super) fn item(&self, index: usize) -> Option<NodeId> {
        let listed = self.named("prefixItems").get(index);
        listed.map(|(_, id)| *id).or_else(|| self.child("items"))
    }

    pub(super) fn required(&self) -> impl Iterator<Item = &str> {
        let names = self.assertions.get("required").and_then(Value::as_array);
        names.into_iter().flatten().filter_map(Value::as_str)
    }
}

/// A text that is equal for values that JSON Schema considers equal, such as 1 and 1.0.
pub(super) fn canonical(value: &Value) -> String {
    match value {
        Value::Number(number) => match number.as_f64() {
            Some(float) if number.is_f64() && float.fract() == 0.0 => format!("{:.0}", float + 0.0),
            _ => number.to_string(),
        },
        Value::Array(items) => format!(
            "[{}]",
            Vec::from_iter(items.iter().map(canonical)).join(",")
        ),
        Value::Object(members) => {
            let members = (members.iter()).map(|(key, it)| format!("{key:?}:{}", canonical(it)));
            format!("{{{}}}", Vec::from_iter(members).join(","))
        }
        other => other.to_string(),
    }
}

/// A set of JSON types.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Types(u8);

impl Types {
    pub(super) const NONE: Self = Self(0);
    pub(super) const NULL: Self = Self(1);
    pub(super) const BOOLEAN: Self = Self(1 << 1);
    /// A number without a decimal point or an exponent.
    pub(super) const INTEGER: Self = Self(1 << 2);
    /// A number such as 1.0, which is an integer in every draft but the fourth.
    pub(super) const WHOLE: Self = Self(1 << 3);
    pub(super) const FRACTION: Self = Self(1 << 4);
    pub(super) const STRING: Self = Self(1 << 5);
    pub(super) const ARRAY: Self = Self(1 << 6);
    pub(super) const OBJECT: Self = Self(1 << 7);
    pub(super) const ALL: Self = Self(u8::MAX);

    /// The types that a value equal to `value` can have. For example, 1 equals 1.0.
    pub(super) fn of(value: &Value) -> Self {
        match value {
            Value::Null => Self::NULL,
            Value::Bool(_) => Self::BOOLEAN,
            Value::Number(it) if it.as_f64().is_some_and(|it| it.fract() != 0.0) => Self::FRACTION,
            Value::Number(_) => Self::INTEGER | Self::WHOLE,
            Value::String(_) => Self::STRING,
            Value::Array(_) => Self::ARRAY,
            Value::Object(_) => Self::OBJECT,
        }
    }

    /// Splits the set into its individual types.
    pub(super) fn individual_types(self) -> impl Iterator<Item = Self> {
        (0..8)
            .map(|bit| Self(1 << bit))
            .filter(move |one| self & *one != Self::NONE)
    }

    /// Names the type for an error message. The set must hold exactly one type.
    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::NULL => "null",
            Self::BOOLEAN => "a boolean",
            Self::INTEGER => "an integer",
            Self::WHOLE => "an integer with a decimal point",
            Self::FRACTION => "a fraction",
            Self::STRING => "a string",
            Self::ARRAY => "an array",
            _ => "an object",
        }
    }
}

impl BitAnd for Types {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl BitOr for Types {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

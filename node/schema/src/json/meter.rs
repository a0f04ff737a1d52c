//! A view of a JSON body that counts the validator's work.
//!
//! The validator cannot be interrupted. Instead, once the work limit is reached, this view presents
//! every value as empty. The validator then finishes quickly, and its verdict is discarded.

use std::borrow::Cow;
use std::cell::Cell;

use jsonschema::JsonType;
use jsonschema::json::{Array, Json, JsonText, JsonTextNode, Node, NodeIdentity, Object};
use jsonschema_value::LazyInstance;
use serde_json::{Number, Value};

use crate::Violation;

/// The longest path into a body that is followed while building errors. Each error stores a copy of
/// its value's path.
const ERROR_PATH_BYTES_MAX: usize = 1024;

/// How many steps of the work budget each access to a JSON body costs. The meter sees only these
/// accesses, so the costs also cover the validator's work between them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Costs {
    pub(super) per_value: usize,
    pub(super) per_key_byte: usize,
    /// The extra steps for reading a number, based on the longest number in the body.
    pub(super) per_number: usize,
    pub(super) per_error: usize,
    pub(super) depth_max: usize,
}

pub(super) struct Meter {
    costs: Costs,
    path_bytes_max: usize,
    steps_left: Cell<usize>,
    is_too_deep: Cell<bool>,
}

impl Meter {
    pub(super) fn new(costs: Costs, steps: usize) -> Self {
        Self {
            costs,
            path_bytes_max: usize::MAX,
            steps_left: Cell::new(steps),
            is_too_deep: Cell::new(false),
        }
    }

    /// Creates a meter for the second validation of an invalid body, which finds the field at
    /// fault.
    pub(super) fn for_errors(costs: Costs, steps: usize) -> Self {
        Self {
            path_bytes_max: ERROR_PATH_BYTES_MAX,
            ..Self::new(costs, steps)
        }
    }

    pub(super) fn wrap<'a>(&'a self, body: JsonTextNode<'a>) -> MeteredNode<'a> {
        MeteredNode {
            value: body,
            meter: Some(self),
            depth: 0,
            path_bytes: 0,
        }
    }

    /// Fails if the validation was cut short by the limit on work or on nesting.
    pub(super) fn finish(&self) -> Result<(), Violation> {
        match self.steps_left.get() {
            0 if self.is_too_deep.get() => Err(Violation::new(format!(
                "values are nested more than {} deep",
                self.costs.depth_max
            ))),
            0 => Err(Violation::too_costly()),
            _ => Ok(()),
        }
    }
}

/// The marker type that makes `jsonschema` read a body through [`MeteredNode`].
#[derive(Debug)]
pub(super) struct Metered;

#[derive(Clone, Copy)]
pub(super) struct MeteredNode<'a> {
    value: JsonTextNode<'a>,
    /// Absent only in [`Json::with_string_node`], which the validator does not call.
    meter: Option<&'a Meter>,
    depth: u32,
    path_bytes: u32,
}

impl<'a> MeteredNode<'a> {
    /// Deducts `steps` from the work budget, and returns whether the validation may continue.
    pub(super) fn charge(&self, steps: usize) -> bool {
        self.meter.is_none_or(|meter| {
            meter.steps_left.update(|left| left.saturating_sub(steps));
            meter.steps_left.get() > 0
        })
    }

    pub(super) fn charge_error(&self) {
        self.charge(self.meter.map_or(0, |meter| meter.costs.per_error));
    }

    fn charge_number(&self) -> bool {
        let meter = self.meter.filter(|_| self.value.is_number());
        self.charge(1 + meter.map_or(0, |meter| meter.costs.per_number))
    }

    /// Wraps an object member or array element, and charges for visiting it. `None` once a limit is
    /// exceeded.
    fn child(&self, key: &str, value: JsonTextNode<'a>) -> Option<Self> {
        let meter = self.meter?;
        let child = Self {
            value,
            meter: self.meter,
            depth: self.depth + 1,
            path_bytes: self.path_bytes + key.len() as u32,
        };
        let is_too_deep = child.depth as usize > meter.costs.depth_max;
        if is_too_deep || child.path_bytes as usize > meter.path_bytes_max {
            meter.is_too_deep.set(is_too_deep);
            self.charge(usize::MAX);
        }
        let per_key = key.len() * meter.costs.per_key_byte + key.len() / 16;
        self.charge(meter.costs.per_value + per_key)
            .then_some(child)
    }
}

impl Json for Metered {
    type Node<'a> = MeteredNode<'a>;
    type PreparedKey = String;
    type StringBuffer = <JsonText as Json>::StringBuffer;

    const KEYS_PER_LOOKUP: usize = JsonText::KEYS_PER_LOOKUP;
    const MEMBERS_PER_PROPERTY: usize = JsonText::MEMBERS_PER_PROPERTY;
    const ACYCLIC: bool = true;

    fn prepare_key(key: &str) -> String {
        key.into()
    }

    fn with_string_node<T>(
        buffer: &mut Self::StringBuffer,
        string: &str,
        check: impl FnOnce(MeteredNode<'_>) -> T,
    ) -> T {
        JsonText::with_string_node(buffer, string, |value| {
            check(MeteredNode {
                value,
                meter: None,
                depth: 0,
                path_bytes: 0,
            })
        })
    }
}

type TextObject<'a> = <JsonTextNode<'a> as Node<'a, JsonText>>::Object;
type TextArray<'a> = <JsonTextNode<'a> as Node<'a, JsonText>>::Array;

/// An object, an array or an iterator over one, with the node that it belongs to.
pub(super) struct Within<'a, T> {
    parent: MeteredNode<'a>,
    inner: T,
}

impl<'a> Node<'a, Metered> for MeteredNode<'a> {
    type Object = Within<'a, TextObject<'a>>;
    type Array = Within<'a, TextArray<'a>>;
    type Number = Number;

    fn as_object(&self) -> Option<Self::Object> {
        let inner = self.value.as_object().filter(|_| self.charge(1))?;
        let parent = *self;
        Some(Within { parent, inner })
    }

    fn as_array(&self) -> Option<Self::Array> {
        let inner = self.value.as_array().filter(|_| self.charge(1))?;
        let parent = *self;
        Some(Within { parent, inner })
    }

    fn as_string(&self) -> Option<Cow<'a, str>> {
        let text = self.charge(1).then(|| self.value.as_string())??;
        self.charge(text.len() / 16).then_some(text)
    }

    fn as_number(&self) -> Option<Number> {
        self.charge_number().then(|| self.value.as_number())?
    }

    fn as_boolean(&self) -> Option<bool> {
        self.value.as_boolean()
    }

    fn is_null(&self) -> bool {
        self.value.is_null()
    }

    fn is_number(&self) -> bool {
        self.value.is_number()
    }

    fn json_type(&self) -> JsonType {
        self.value.json_type()
    }

    fn equals_value(&self, expected: &Value) -> bool {
        match expected {
            Value::String(expected) => self.as_string().is_some_and(|text| text == *expected),
            Value::Array(_) | Value::Object(_) => {
                jsonschema::json::cmp::equal(&self.to_value(), expected)
            }
            _ => self.charge_number() && self.value.equals_value(expected),
        }
    }

    /// Copies the value and charges for the copy. `jsonschema` calls this to compare values.
    fn to_value(&self) -> Cow<'a, Value> {
        self.charge(16);
        Cow::Owned(match self.json_type() {
            JsonType::Object => (self.as_object().iter().flat_map(Object::members))
                .map(|(key, value)| (key, value.to_value().into_owned()))
                .collect(),
            JsonType::Array => (self.as_array().iter().flat_map(Array::elements))
                .map(|value| value.to_value().into_owned())
                .collect(),
            JsonType::String => self.as_string().into(),
            JsonType::Boolean => self.as_boolean().into(),
            _ => self.as_number().into(),
        })
    }

    /// `jsonschema` calls this once per error, so the error's cost is charged here. Returns null,
    /// because errors must not quote the body.
    fn lazy_value(&self) -> LazyInstance<'a> {
        self.charge_error();
        LazyInstance::Ready(Cow::Owned(Value::Null))
    }

    fn identity(&self) -> Option<NodeIdentity> {
        self.value.identity()
    }
}

impl<'a> Object<'a, Metered> for Within<'a, TextObject<'a>> {
    type Node = MeteredNode<'a>;
    type MemberName = Cow<'a, str>;
    type MembersIter = Members<'a>;

    fn len(&self) -> usize {
        self.inner.len()
    }

    fn get(&self, key: &String) -> Option<MeteredNode<'a>> {
        // A lookup is a linear scan, so charge in proportion to the number of members.
        let steps = 1 + self.len() * (1 + key.len() / 32) / 4;
        let value = self.parent.charge(steps).then(|| self.inner.get(key))??;
        self.parent.child(key, value)
    }

    fn members(&self) -> Members<'a> {
        Members(Within {
            parent: self.parent,
            inner: self.inner.members(),
        })
    }

    /// Overridden so that the work of checking keys against `propertyNames` is metered too.
    fn try_for_each_name_node<B>(
        &self,
        buffer: &mut <Metered as Json>::StringBuffer,
        mut check: impl FnMut(MeteredNode<'_>) -> std::ops::ControlFlow<B>,
    ) -> std::ops::ControlFlow<B> {
        self.members().try_for_each(|(key, _)| {
            JsonText::with_string_node(buffer, &key, |value| {
                check(MeteredNode {
                    value,
                    ..self.parent
                })
            })
        })
    }
}

pub(super) struct Members<'a>(Within<'a, <TextObject<'a> as Object<'a, JsonText>>::MembersIter>);

impl<'a> Iterator for Members<'a> {
    type Item = (Cow<'a, str>, MeteredNode<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, value) = self.0.inner.next()?;
        let value = self.0.parent.child(&key, value)?;
        Some((key, value))
    }
}

impl<'a> Array<'a, Metered> for Within<'a, TextArray<'a>> {
    type Node = MeteredNode<'a>;
    type ElementsIter = Elements<'a>;

    fn len(&self) -> usize {
        self.inner.len()
    }

    fn elements(&self) -> Elements<'a> {
        Elements(Within {
            parent: self.parent,
            inner: self.inner.elements(),
        })
    }
}

pub(super) struct Elements<'a>(Within<'a, <TextArray<'a> as Array<'a, JsonText>>::ElementsIter>);

impl<'a> Iterator for Elements<'a> {
    type Item = MeteredNode<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        let value = self.0.inner.next()?;
        self.0.parent.child("", value)
    }
}

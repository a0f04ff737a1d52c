//! Compares the keywords that have no subschemas: bounds, patterns and required fields.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use serde_json::{Number, Value};

use super::node::{Node, Types};
use crate::Incompatible;

/// The values of one JSON type that the writer may send. They satisfy every subschema in `parts`.
pub(super) struct Written<'a> {
    pub(super) parts: Vec<&'a Node>,
    pub(super) of: Types,
    /// The value, if the writer can send only this one.
    pub(super) value: Option<&'a Value>,
}

impl Written<'_> {
    /// Checks that these values satisfy the reader's keywords for their type, except `pattern`.
    pub(super) fn check(&self, reader: &Node) -> Result<(), Incompatible> {
        match self.of {
            Types::NULL | Types::BOOLEAN => Ok(()),
            Types::STRING => {
                self.check_counts(reader, "minLength", "maxLength")?;
                self.check_equal(reader, &["format"])
            }
            Types::ARRAY => {
                self.check_counts(reader, "minItems", "maxItems")?;
                match reader.assertions.get("uniqueItems") {
                    Some(Value::Bool(true)) => self.check_equal(reader, &["uniqueItems"]),
                    _ => Ok(()),
                }
            }
            Types::OBJECT => {
                self.check_counts(reader, "minProperties", "maxProperties")?;
                self.check_required(reader)
            }
            _ => {
                self.check_bound(reader, "minimum", "exclusiveMinimum", Ordering::Greater)?;
                self.check_bound(reader, "maximum", "exclusiveMaximum", Ordering::Less)?;
                self.check_multiple(reader)
            }
        }
    }

    fn keyword_values(&self, keyword: &str) -> impl Iterator<Item = &Value> {
        (self.parts.iter()).filter_map(move |part| part.assertions.get(keyword))
    }

    pub(super) fn check_equal(&self, reader: &Node, keywords: &[&str]) -> Result<(), Incompatible> {
        keywords
            .iter()
            .try_for_each(|keyword| match reader.assertions.get(keyword) {
                Some(wanted) if !self.keyword_values(keyword).any(|given| given == wanted) => {
                    Err(stricter_reader_error(keyword, wanted))
                }
                _ => Ok(()),
            })
    }

    /// The greatest length that these values can have. `keyword` is `maxLength`, `maxItems` or
    /// `maxProperties`.
    pub(super) fn max_length(&self, keyword: &str) -> f64 {
        let given = self.keyword_values(keyword).filter_map(Value::as_f64);
        given
            .chain(self.single_value_length())
            .fold(f64::INFINITY, f64::min)
    }

    fn single_value_length(&self) -> Option<f64> {
        let length = match self.value? {
            Value::String(text) => text.chars().count(),
            Value::Array(items) => items.len(),
            other => other.as_object()?.len(),
        };
        Some(length as f64)
    }

    fn check_counts(&self, reader: &Node, min: &str, max: &str) -> Result<(), Incompatible> {
        let given = self.keyword_values(min).filter_map(Value::as_f64);
        let least = given.chain(self.single_value_length()).fold(0.0, f64::max);
        if let Some(wanted) = reader.assertions.get(min)
            && wanted.as_f64() > Some(least)
        {
            return Err(stricter_reader_error(min, wanted));
        }
        match reader.assertions.get(max) {
            Some(wanted) if wanted.as_f64() < Some(self.max_length(max)) => {
                Err(stricter_reader_error(max, wanted))
            }
            _ => Ok(()),
        }
    }

    /// Checks that these values meet the reader's minimum or maximum. `inside` is how a valid value
    /// compares to that bound: `Greater` for a minimum.
    fn check_bound(
        &self,
        reader: &Node,
        inclusive: &str,
        exclusive: &str,
        inside: Ordering,
    ) -> Result<(), Incompatible> {
        for keyword in [inclusive, exclusive] {
            let Some(wanted) = reader.assertions.get(keyword) else {
                continue;
            };
            let order = |bound: &Value| compare(bound.as_number()?, wanted.as_number()?);
            let is_met = |bound: &Value, may_equal: bool| {
                order(bound).is_some_and(|order| order == inside || may_equal && order.is_eq())
            };
            let mut reached = self.keyword_values(inclusive).chain(self.value);
            if !reached.any(|bound| is_met(bound, keyword == inclusive))
                && !self
                    .keyword_values(exclusive)
                    .any(|bound| is_met(bound, true))
            {
                return Err(stricter_reader_error(keyword, wanted));
            }
        }
        Ok(())
    }

    fn check_multiple(&self, reader: &Node) -> Result<(), Incompatible> {
        let Some(divisor) = reader.assertions.get("multipleOf").and_then(Value::as_i64) else {
            return self.check_equal(reader, &["multipleOf"]);
        };
        let integer = (self.of != Types::FRACTION).then_some(1);
        let given = self.keyword_values("multipleOf").chain(self.value);
        let mut factors = given.filter_map(Value::as_i64).chain(integer);
        factors
            .any(|factor| factor.checked_rem(divisor) == Some(0))
            .ok_or_else(|| stricter_reader_error("multipleOf", &divisor.into()))
    }

    fn check_required(&self, reader: &Node) -> Result<(), Incompatible> {
        let present = BTreeSet::from_iter(self.parts.iter().flat_map(|part| part.required()));
        match reader.required().find(|name| !present.contains(name)) {
            Some(name) => Err(Incompatible::new(
                "the reader requires this field, and the writer does not",
            )
            .within(name)),
            None => Ok(()),
        }
    }
}

fn stricter_reader_error(keyword: &str, wanted: &Value) -> Incompatible {
    Incompatible::new(format!(
        "the writer does not guarantee the reader's `{keyword}` of {wanted}"
    ))
}

/// Compares two JSON numbers exactly, even integers beyond the 53 bits of a float.
fn compare(one: &Number, other: &Number) -> Option<Ordering> {
    let whole = |number: &Number| number.as_i128().or_else(|| Some(number.as_f64()? as i128));
    match one.as_f64()?.partial_cmp(&other.as_f64()?)? {
        Ordering::Equal => Some(whole(one)?.cmp(&whole(other)?)),
        unequal => Some(unequal),
    }
}

//! Checks that each field's default is a value of its type. Compatibility relies on defaults, so a
//! wrong one would fail only later, in a reader.

use serde_json::Value;

use super::{Kind, Schema, TypeId};
use crate::InvalidSchema;
use crate::limits::COMPARISON_STEPS_MAX;

pub(super) fn check(schema: &Schema) -> Result<(), InvalidSchema> {
    let mut checker = Checker {
        schema,
        steps_left: COMPARISON_STEPS_MAX,
    };
    for record in &schema.types {
        let Kind::Record(fields) = &record.kind else {
            continue;
        };
        for field in fields {
            if let Some(default) = &field.default
                && !checker.value_fits_type(default, field.of)?
            {
                return Err(InvalidSchema::new(format!(
                    "the default of the field {} in {} is not a valid {}",
                    field.name,
                    record.describe(),
                    schema.types[field.of].describe()
                )));
            }
        }
    }
    Ok(())
}

struct Checker<'a> {
    schema: &'a Schema,
    steps_left: usize,
}

impl Checker<'_> {
    fn value_fits_type(&mut self, value: &Value, id: TypeId) -> Result<bool, InvalidSchema> {
        let kind = &self.schema.types[id].kind;
        let steps = match (kind, value) {
            (Kind::Record(fields), _) => fields.len(),
            (Kind::Enum { symbols, .. }, _) => symbols.len(),
            (_, Value::String(text)) => text.len() / 16,
            _ => 0,
        };
        self.steps_left = (self.steps_left.checked_sub(1 + steps))
            .ok_or_else(|| InvalidSchema::new("the defaults are too complex to check"))?;
        Ok(match (kind, value) {
            (Kind::Null, Value::Null)
            | (Kind::Boolean, Value::Bool(_))
            | (Kind::Float | Kind::Double, Value::Number(_))
            | (Kind::Bytes | Kind::String, Value::String(_)) => true,
            // Java's Avro library writes these defaults as strings, because JSON has no such
            // numbers.
            (Kind::Float | Kind::Double, Value::String(text)) => {
                matches!(text.as_str(), "NaN" | "Infinity" | "-Infinity")
            }
            (Kind::Int, _) => value.as_i64().is_some_and(|it| i32::try_from(it).is_ok()),
            (Kind::Long, _) => value.is_i64(),
            (Kind::Fixed(size), Value::String(text)) => text.chars().count() == *size,
            (Kind::Enum { symbols, .. }, Value::String(text)) => symbols.contains(text),
            (Kind::Array(of), Value::Array(items)) => self.all_fit(items, *of)?,
            (Kind::Map(of), Value::Object(entries)) => self.all_fit(entries.values(), *of)?,
            (Kind::Union(branches), _) => {
                for branch in branches {
                    if self.value_fits_type(value, *branch)? {
                        return Ok(true);
                    }
                }
                false
            }
            (Kind::Record(fields), Value::Object(given)) => {
                for field in fields {
                    let fits = match given.get(&field.name) {
                        Some(value) => self.value_fits_type(value, field.of)?,
                        None => field.default.is_some(),
                    };
                    if !fits {
                        return Ok(false);
                    }
                }
                true
            }
            _ => false,
        })
    }

    fn all_fit<'v>(
        &mut self,
        values: impl IntoIterator<Item = &'v Value>,
        id: TypeId,
    ) -> Result<bool, InvalidSchema> {
        for value in values {
            if !self.value_fits_type(value, id)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

//! JSON Schema: parsing, compatibility checks and validation of message bodies.
//!
//! `jsonschema` validates bodies, but does not limit its work. So [`graph`] bounds the work that
//! one value can cause, and [`meter`] counts the values that the library visits.

mod compatibility;
mod compiled;
mod documents;
mod graph;
mod keywords;
mod meter;
mod node;
mod pattern;
mod writer;

use std::sync::Arc;

use jsonschema::error::ValidationErrorKind;
use jsonschema::json::{JsonText, JsonTextNode};
use jsonschema::{PatternOptions, ValidationError, Validator};
use serde_json::Value;

pub(crate) use compatibility::can_read;
use graph::Graph;
use meter::{Costs, Meter, Metered};

use crate::limits::{BODY_VALUES_MAX, validation_steps_max};
use crate::text::{Import, JsonExtent};
use crate::{InvalidSchema, Violation};

/// The work limit for finding which field makes a body invalid. It is lower than the limit for
/// validation, because building errors takes memory.
const EXPLANATION_STEPS_MAX: usize = 4_000_000;

#[derive(Debug)]
pub(crate) struct Schema {
    graph: Graph,
    validator: Validator<Metered>,
}

/// Parses a JSON Schema. Returns its canonical text and the compiled schema.
pub(crate) fn parse(text: &str, imports: &[Import<'_>]) -> Result<(String, Schema), InvalidSchema> {
    let (canonical, root) = documents::read(text)?;
    let registry = documents::build_registry(&root, imports)?;
    let graph = Graph::of(&root, &registry)?;
    let patterns = Arc::clone(&graph.patterns);
    let key_patterns = PatternOptions::fancy_regex()
        .backtrack_limit(pattern::FEW_BACKTRACKS)
        .size_limit(pattern::PROGRAM_BYTES_MAX)
        .dfa_size_limit(pattern::CACHE_BYTES_MAX);
    // Turn off the checks of `contentEncoding` and `contentMediaType`. Only drafts 6 and 7 make
    // these checks, and moving a schema to another draft must not change which bodies are valid.
    let encodings = ["base16", "base32", "base32hex", "base64", "base64url"].into_iter();
    let options = encodings.fold(jsonschema::options_for::<Metered>(), |options, name| {
        options.without_content_encoding_support(name)
    });
    let validator = options
        .without_content_media_type_support("application/json")
        .offline()
        .with_base_uri(documents::ROOT_URI)
        .with_registry(&registry)
        // Do not check `format`. A schema generated from a data model often declares a format that
        // the model's own data violates, such as `date-time` for a time without a zone.
        .should_validate_formats(false)
        .with_pattern_options(key_patterns)
        .with_keyword("pattern", move |_, text, _| patterns.keyword(text))
        .build(&root)
        .map_err(InvalidSchema::new)?;
    Ok((canonical, Schema { graph, validator }))
}

impl Schema {
    pub(crate) fn validate(&self, body: &[u8]) -> Result<(), Violation> {
        let document = JsonText::parse(check_size(body)?).map_err(not_json_error)?;
        let costs = Costs {
            per_number: longest_number(body) / 4,
            ..self.graph.costs
        };
        let meter = Meter::new(costs, validation_steps_max(body.len()));
        let is_valid = self.validator.is_valid(meter.wrap(document.root()));
        meter.finish()?;
        is_valid.ok_or_else(|| self.find_violation(document.root(), costs))
    }

    pub(crate) fn compiled_bytes(&self) -> usize {
        512 * self.graph.compiled + self.graph.patterns.memory_bytes()
    }

    fn find_violation(&self, body: JsonTextNode<'_>, costs: Costs) -> Violation {
        let meter = Meter::for_errors(costs, EXPLANATION_STEPS_MAX);
        let error = self.validator.validate(meter.wrap(body)).err();
        match error.filter(|_| meter.finish().is_ok()) {
            Some(error) => to_violation(most_specific(&error)),
            None => Violation::new("it does not match the schema, and is too complex to say where"),
        }
    }
}

pub(crate) fn decode(body: &[u8]) -> Result<Value, Violation> {
    serde_json::from_slice(check_size(body)?).map_err(not_json_error)
}

fn check_size(body: &[u8]) -> Result<&[u8], Violation> {
    if body.len() > BODY_VALUES_MAX && JsonExtent::of(body).values > BODY_VALUES_MAX {
        return Err(Violation::new(format!(
            "the body has more than {BODY_VALUES_MAX} values"
        )));
    }
    Ok(body)
}

/// The length of the body's longest run of digits outside strings, or 0 if all are short. Long
/// numbers are costly, because `jsonschema` parses a number again for each keyword.
fn longest_number(body: &[u8]) -> usize {
    let is_number = |bytes: &[u8; 32]| bytes.iter().all(u8::is_ascii_digit);
    match body.as_chunks().0.iter().any(is_number) {
        true => JsonExtent::of(body).digits,
        false => 0,
    }
}

fn not_json_error(error: serde_json::Error) -> Violation {
    Violation::new(format!("the body is not JSON: {error}"))
}

/// When no branch of a union matches, picks the error of the branch that came closest. Unions are
/// common, because schema generators write each optional field as a union with null.
fn most_specific<'a, 'i>(error: &'a ValidationError<'i>) -> &'a ValidationError<'i> {
    let (ValidationErrorKind::AnyOf { context } | ValidationErrorKind::OneOfNotValid { context }) =
        error.kind()
    else {
        return error;
    };
    let depth = |error: &ValidationError<'_>| error.instance_path().segments().count();
    let is_other_variant = |cause: &ValidationError<'_>| match cause.kind() {
        ValidationErrorKind::Type { .. } => depth(cause) == depth(error),
        ValidationErrorKind::Constant { .. } => depth(cause) <= depth(error) + 1,
        _ => false,
    };
    let mut plausible = context
        .iter()
        .filter(|causes| !causes.iter().any(is_other_variant));
    match (plausible.next().and_then(|it| it.first()), plausible.next()) {
        (Some(cause), None) => most_specific(cause),
        _ => error,
    }
}

fn to_violation(error: &ValidationError<'_>) -> Violation {
    let path = error.instance_path();
    let (field, problem) = match error.kind() {
        ValidationErrorKind::Required {
            property: Value::String(name),
        } => (path.join(name), "the field is required".to_owned()),
        ValidationErrorKind::AdditionalProperties { unexpected }
        | ValidationErrorKind::UnevaluatedProperties { unexpected }
            if !unexpected.is_empty() =>
        {
            let problem = "the schema has no such field".to_owned();
            (path.join(&unexpected[0]), problem)
        }
        _ => (path.clone(), error.masked_with("the value").to_string()),
    };
    Violation::at(field.as_str().to_owned(), problem)
}

/// Once the work budget is spent, the body's values appear empty in mid-validation. `jsonschema`
/// does not expect that, and must not panic.
#[test]
fn validation_may_be_cut_short_at_any_step() {
    let text = r##"{
        "properties": {"list": {"items": {"$ref": "#"}, "contains": {}, "uniqueItems": true}},
        "patternProperties": {"^t": {"oneOf": [{"pattern": "^(?!a)"}, {"enum": ["a", [1]]}]}},
        "propertyNames": {"maxLength": 4},
        "if": {"required": ["list"]},
        "then": {"anyOf": [{"not": {"required": ["list"]}}, {"minProperties": 2}]},
        "unevaluatedProperties": {"type": "integer", "maximum": 1}
    }"##;
    let (_, schema) = parse(text, &[]).unwrap();
    let body = br#"{"tag": "a", "list": [{"tag": "b"}, {"n": 1}, {"list": [1], "n": 2}]}"#;
    let document = JsonText::parse(body).unwrap();
    let mut cut_short = 0;
    for steps in 0..3000 {
        let meter = Meter::for_errors(schema.graph.costs, steps);
        let is_valid = schema.validator.is_valid(meter.wrap(document.root()));
        assert!(!is_valid || meter.finish().is_err());
        let error = schema.validator.validate(meter.wrap(document.root())).err();
        match meter.finish() {
            Ok(()) => assert_eq!(to_violation(&error.unwrap()).field, "/list/2/n"),
            Err(_) => cut_short += 1,
        }
    }
    assert!((100..3000).contains(&cut_short), "{cut_short}");
}

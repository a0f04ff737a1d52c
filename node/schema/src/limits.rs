//! The bounds on schemas and bodies.

pub use quorate_terms::limits::SCHEMA_BYTES_MAX;

/// The maximum size of a schema together with all schemas that it refers to.
pub const SCHEMA_TOTAL_BYTES_MAX: usize = 1 << 20;
/// The maximum number of schemas that one schema refers to, directly or indirectly.
pub const REFERENCES_MAX: usize = 100;
/// The maximum number of JSON values in the text of one Avro schema or JSON Schema.
pub const SCHEMA_VALUES_MAX: usize = 32_768;
/// The maximum nesting of objects, arrays, records and messages, in a schema's text or in a body.
pub const DEPTH_MAX: usize = 64;
/// The maximum number of values in a JSON body, or in any body that is converted to JSON. Each
/// value takes memory.
pub const BODY_VALUES_MAX: usize = 250_000;

/// The work limit for comparing two schemas. One step is about one field or keyword.
pub(crate) const COMPARISON_STEPS_MAX: usize = 2_000_000;
/// The maximum length of an error's field path, and of its description.
pub(crate) const ERROR_BYTES_MAX: usize = 500;

/// The work limit for validating a body of this size. One step is about one access to a value.
/// Ordinary schemas need less than one step per byte.
pub(crate) fn validation_steps_max(body_bytes: usize) -> usize {
    body_bytes
        .saturating_mul(64)
        .saturating_add(50_000)
        .min(32_000_000)
}

//! The bounds on schemas and bodies.

pub use quorate_terms::limits::SCHEMA_BYTES_MAX;

/// The size of a schema together with everything that it refers to.
pub const SCHEMA_TOTAL_BYTES_MAX: usize = 1 << 20;
/// The number of schemas that one refers to, directly or not.
pub const REFERENCES_MAX: usize = 100;
/// The number of JSON values in one Avro schema or JSON Schema.
pub const SCHEMA_VALUES_MAX: usize = 32_768;
/// The nesting of objects, arrays, records and messages, in a schema's text or in a body.
pub const DEPTH_MAX: usize = 64;
/// The number of values in a JSON body, which is indexed in memory, and in any body that is
/// converted to JSON.
pub const BODY_VALUES_MAX: usize = 250_000;

/// The work to compare two schemas, in steps of about one field or keyword.
pub(crate) const COMPARISON_STEPS_MAX: usize = 2_000_000;
/// The length of an error's path, and of its description.
pub(crate) const ERROR_BYTES_MAX: usize = 500;

/// The work to validate a body of this size, in steps of about one access to a value. Ordinary
/// schemas need less than one step per byte.
pub(crate) fn validation_steps_max(body_bytes: usize) -> usize {
    body_bytes
        .saturating_mul(64)
        .saturating_add(50_000)
        .min(32_000_000)
}

//! Avro schemas: parsing, compatibility checks and validation of message bodies.
//!
//! `apache-avro` only parses the text. Decoding and the compatibility check are implemented here,
//! on [`Schema`]. The library's decoder does not name the field that failed, and its compatibility
//! check does not follow references to named types.

mod compatibility;
mod defaults;
mod normalize;
mod parse;
mod read;

use serde_json::Value;

pub(crate) use compatibility::can_read;
pub(crate) use parse::parse;
pub(crate) use read::{decode, validate};

/// An index into [`Schema::types`].
type TypeId = usize;

/// A schema whose references to named types are resolved.
#[derive(Debug)]
pub(crate) struct Schema {
    types: Vec<Type>,
    root: TypeId,
}

#[derive(Debug)]
struct Type {
    kind: Kind,
    /// Set for records, enums and fixed types.
    name: Option<Name>,
    /// The precision and scale, if the type is a decimal. Other logical types are not stored,
    /// because they do not affect compatibility.
    decimal: Option<(usize, usize)>,
}

#[derive(Debug)]
enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Record(Vec<Field>),
    Enum {
        symbols: Vec<String>,
        has_default: bool,
    },
    Fixed(usize),
}

#[derive(Debug)]
struct Name {
    full: String,
    /// The type's alternative names, each qualified with its namespace.
    aliases: Vec<String>,
}

#[derive(Debug)]
struct Field {
    name: String,
    aliases: Vec<String>,
    of: TypeId,
    default: Option<Value>,
}

impl Name {
    fn unqualified(&self) -> &str {
        self.full.rsplit('.').next().unwrap_or_default()
    }
}

impl Type {
    /// The type as an error message names it.
    fn describe(&self) -> String {
        let kind = match self.kind {
            Kind::Null => "null",
            Kind::Boolean => "boolean",
            Kind::Int => "int",
            Kind::Long => "long",
            Kind::Float => "float",
            Kind::Double => "double",
            Kind::Bytes => "bytes",
            Kind::String => "string",
            Kind::Array(_) => "array",
            Kind::Map(_) => "map",
            Kind::Union(_) => "union",
            Kind::Record(_) => "record",
            Kind::Enum { .. } => "enum",
            Kind::Fixed(_) => "fixed",
        };
        match &self.name {
            Some(name) => format!("{kind} {}", name.full),
            None => kind.into(),
        }
    }
}

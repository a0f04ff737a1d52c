//! Avro, Protobuf and JSON Schema: parsing, compatibility of versions, and validation of bodies.
//!
//! Schemas and bodies are untrusted, so every function bounds its work, memory and stack by the
//! constants in [`limits`]. Nothing here reads a file or a URL. The state machine must not use this
//! crate, because an upgrade of a parser could make replicas disagree.

mod avro;
mod error;
mod json;
mod level;
pub mod limits;
mod numbers;
mod prefix;
mod proofs;
mod protobuf;
mod text;

use serde_json::Value;

pub use error::{Incompatible, InvalidSchema, Violation};
pub use level::{Conflict, Direction};
pub use prefix::Prefixed;
pub use quorate_terms::schemas::{Format, Level};

/// A schema that another one refers to.
#[derive(Clone, Copy, Debug)]
pub struct Reference<'a> {
    /// The Avro type's name, the path in Protobuf's `import`, or the URI in JSON Schema's `$ref`.
    pub name: &'a str,
    /// The schema's text.
    pub text: &'a str,
}

/// A parsed schema, with everything that it refers to.
#[derive(Debug)]
pub struct Schema {
    text: String,
    canonical: String,
    parsed: Parsed,
    memory_bytes: usize,
}

#[derive(Debug)]
enum Parsed {
    Avro(avro::Schema),
    Protobuf(protobuf::Schema),
    Json(Box<json::Schema>),
}

impl Schema {
    /// Parses a schema. `references` lists the schemas that it refers to, directly or indirectly,
    /// with dependencies first. Protobuf is accepted as source text, or as a file descriptor in
    /// Base64.
    ///
    /// # Errors
    /// The schema is malformed, lacks a reference, or exceeds a limit.
    pub fn parse(
        format: Format,
        text: &str,
        references: &[Reference<'_>],
    ) -> Result<Self, InvalidSchema> {
        let mut text = text::clean(text)?;
        if format == Format::Protobuf {
            text = protobuf::source_of(text)?;
        }
        let references = text::check_references(&text, references)?;
        let imported: usize = references.iter().map(|it| it.text.len()).sum();
        let (canonical, parsed) = match format {
            Format::Avro => {
                let (canonical, schema) = avro::parse(&text, &references)?;
                (canonical, Parsed::Avro(schema))
            }
            Format::Protobuf => {
                let (canonical, schema) = protobuf::parse(&text, &references)?;
                (canonical, Parsed::Protobuf(schema))
            }
            Format::Json => {
                let (canonical, schema) = json::parse(&text, &references)?;
                (canonical, Parsed::Json(Box::new(schema)))
            }
        };
        let compiled = match &parsed {
            Parsed::Json(schema) => schema.compiled_bytes(),
            _ => 0,
        };
        Ok(Self {
            memory_bytes: 16 * (text.len() + imported) + compiled,
            text,
            canonical,
            parsed,
        })
    }

    /// The schema's language.
    pub fn format(&self) -> Format {
        match self.parsed {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// The text to store and show: the author's, without a byte order mark and with Unix line ends.
    /// For a Protobuf file descriptor, it is the equivalent source text.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// A text that is equal for two spellings of one schema. It ignores layout, the order of JSON
    /// keys, and Protobuf's comments and custom options, but not defaults or Avro's `doc`.
    pub fn canonical(&self) -> &str {
        &self.canonical
    }

    /// An estimate of the memory that this value holds.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// For Protobuf, the name of the message that [`Self::validate`] expects.
    pub fn message_name(&self) -> Option<String> {
        match &self.parsed {
            Parsed::Protobuf(schema) => Some(schema.first_message().ok()?.full_name().into()),
            _ => None,
        }
    }

    /// For Protobuf, the file descriptor in Base64, with `name` as the file's path.
    pub fn descriptor(&self, name: &str) -> Option<String> {
        match &self.parsed {
            Parsed::Protobuf(schema) => Some(schema.descriptor(name)),
            _ => None,
        }
    }

    /// Checks that a program with this schema can read whatever one with `writer` can write.
    ///
    /// # Errors
    /// The first difference that prevents it, or that cannot be judged.
    pub fn can_read(&self, writer: &Self) -> Result<(), Incompatible> {
        match (&self.parsed, &writer.parsed) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => avro::can_read(reader, writer),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => {
                protobuf::can_read(reader, writer)
            }
            (Parsed::Json(reader), Parsed::Json(writer)) => json::can_read(reader, writer),
            _ => Err(Incompatible::new(format!(
                "the reader's format is {}, and the writer's is {}",
                self.format().name(),
                writer.format().name()
            ))),
        }
    }

    /// Validates a body that has no schema id prefix. For Protobuf, the body must be of the file's
    /// first message type.
    ///
    /// # Errors
    /// The first field that does not fit, or a limit that the body exceeds.
    pub fn validate(&self, body: &[u8]) -> Result<(), Violation> {
        match &self.parsed {
            Parsed::Avro(schema) => avro::validate(schema, body),
            Parsed::Protobuf(schema) => protobuf::validate(&schema.first_message()?, body),
            Parsed::Json(schema) => schema.validate(body),
        }
    }

    /// Validates a body in Confluent's wire format, whose prefix holds this schema's id.
    ///
    /// # Errors
    /// As [`Self::validate`].
    pub fn validate_prefixed(&self, body: Prefixed<'_>) -> Result<(), Violation> {
        match &self.parsed {
            Parsed::Protobuf(schema) => schema.find_valid_message(body.payload).map(drop),
            _ => self.validate(body.payload),
        }
    }

    /// Converts a body that has no schema id prefix to JSON, for display. Bytes become Base64.
    ///
    /// # Errors
    /// The body is malformed, or too large to show.
    pub fn decode(&self, body: &[u8]) -> Result<Value, Violation> {
        match &self.parsed {
            Parsed::Avro(schema) => avro::decode(schema, body),
            Parsed::Protobuf(schema) => protobuf::decode(schema.first_message()?, body),
            Parsed::Json(_) => json::decode(body),
        }
    }

    /// Converts a body in Confluent's wire format to JSON. Its prefix holds this schema's id.
    ///
    /// # Errors
    /// As [`Self::decode`].
    pub fn decode_prefixed(&self, body: Prefixed<'_>) -> Result<Value, Violation> {
        match &self.parsed {
            Parsed::Protobuf(schema) => {
                let (message, payload) = schema.find_valid_message(body.payload)?;
                protobuf::decode(message, payload)
            }
            _ => self.decode(body.payload),
        }
    }
}

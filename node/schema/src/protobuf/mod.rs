//! Protobuf schemas: parsing, compatibility checks and validation of message bodies.
//!
//! The reflection library trusts its input, so it must get only descriptors that the parser has
//! produced. A client's file descriptor is therefore printed as source text and compiled again.

mod builtin;
mod compatibility;
mod compile;
mod print;
mod read;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use prost_reflect::{FileDescriptor, MessageDescriptor};
use prost_types::FileDescriptorProto;

pub(crate) use compatibility::can_read;
pub(crate) use read::{decode, validate};

use crate::limits::DEPTH_MAX;
use crate::numbers::read_zigzag;
use crate::text::{self, Import};
use crate::{InvalidSchema, Violation};

#[derive(Debug)]
pub(crate) struct Schema {
    file: FileDescriptor,
}

/// Converts a Base64 file descriptor to `.proto` source text, and returns source text unchanged.
/// Source text is never valid Base64, because each statement has a semicolon or a brace.
pub(crate) fn source_of(text: String) -> Result<String, InvalidSchema> {
    let Ok(encoded) = STANDARD.decode(text.trim()) else {
        return Ok(text);
    };
    let file = FileDescriptorProto::decode(encoded.as_slice()).map_err(|_| {
        InvalidSchema::new("the schema is neither Protobuf source text nor a file descriptor")
    })?;
    if file.syntax() == "editions" {
        return Err(InvalidSchema::new(
            "editions are not supported: use the syntax proto2 or proto3",
        ));
    }
    text::clean(&print::print(&file))
}

/// Compiles `.proto` source text. Returns its canonical text and the parsed schema.
pub(crate) fn parse(text: &str, imports: &[Import<'_>]) -> Result<(String, Schema), InvalidSchema> {
    let file = compile::compile(text, imports)?;
    let canonical = print::print(file.file_descriptor_proto());
    Ok((canonical, Schema { file }))
}

impl Schema {
    pub(crate) fn descriptor(&self, name: &str) -> String {
        let file = FileDescriptorProto {
            name: Some(name.into()),
            source_code_info: None,
            ..self.file.file_descriptor_proto().clone()
        };
        STANDARD.encode(file.encode_to_vec())
    }

    pub(crate) fn first_message(&self) -> Result<MessageDescriptor, Violation> {
        let first = self.file.messages().next();
        first.ok_or_else(|| Violation::new("the schema defines no message"))
    }

    /// Finds the message type that the indexes at the start of a Confluent payload select, and
    /// validates the message that follows them.
    ///
    /// Clients disagree about the indexes: Python counts the entry types of maps, Java does not,
    /// and the library for kafkajs writes no indexes. The payload is valid if any of these
    /// interpretations is.
    pub(crate) fn find_valid_message<'a>(
        &self,
        payload: &'a [u8],
    ) -> Result<(MessageDescriptor, &'a [u8]), Violation> {
        let mut readings = Vec::new();
        if let Some((indexes, rest)) = split_indexes(payload) {
            for counts_maps in [true, false] {
                readings.extend(self.message_at(&indexes, counts_maps).map(|it| (it, rest)));
            }
            readings.dedup_by(|one, other| one.0 == other.0);
        }
        // Also try the payload as a message without Confluent's indexes. Skip that if the first
        // byte is below 8, since no field tag is that small.
        if payload.first().is_none_or(|byte| *byte >= 8) {
            readings.push((self.first_message()?, payload));
        }
        let mut first_failure = None;
        for (message, bytes) in readings {
            match validate(&message, bytes) {
                Ok(()) => return Ok((message, bytes)),
                Err(failure) => drop(first_failure.get_or_insert(failure)),
            }
        }
        Err(first_failure.unwrap_or_else(|| {
            Violation::new("the indexes after the schema id name no message of the schema")
        }))
    }

    fn message_at(&self, indexes: &[usize], counts_maps: bool) -> Option<MessageDescriptor> {
        let (first, nested) = indexes.split_first()?;
        let mut message = self.file.messages().nth(*first)?;
        for index in nested {
            let child = message
                .child_messages()
                .filter(|child| counts_maps || !child.is_map_entry())
                .nth(*index)?;
            message = child;
        }
        (!message.is_map_entry()).then_some(message)
    }
}

/// Splits off Confluent's message indexes: a count, then that many indexes. A count of 0 means the
/// file's first message.
fn split_indexes(mut payload: &[u8]) -> Option<(Vec<usize>, &[u8])> {
    let mut next = || usize::try_from(read_zigzag(&mut payload)?).ok();
    let indexes = match next()? {
        0 => vec![0],
        count @ ..=DEPTH_MAX => (0..count).map(|_| next()).collect::<Option<_>>()?,
        _ => return None,
    };
    Some((indexes, payload))
}

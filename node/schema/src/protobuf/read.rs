//! Reads Protobuf's binary encoding, to validate a body or to convert it to JSON.
//!
//! The decoder of `prost-reflect` does not name the field that failed, ignores `required`, and
//! needs many times the body's size in memory. It is therefore used only on bodies that have passed
//! [`Validator`].

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage as _, Syntax,
    Value,
};
use serde_json::Value as Json;

use crate::Violation;
use crate::limits::{BODY_VALUES_MAX, DEPTH_MAX, validation_steps_max};
use crate::numbers::float_to_json;

pub(crate) fn validate(message: &MessageDescriptor, mut body: &[u8]) -> Result<(), Violation> {
    let steps_left = validation_steps_max(body.len());
    Validator { steps_left }.validate_message(message, &mut body, None, 0)
}

pub(crate) fn decode(message: MessageDescriptor, body: &[u8]) -> Result<Json, Violation> {
    // The JSON repeats a field name, and perhaps an enum name, for each value. Allow fewer values
    // if the schema has long names, to bound memory.
    let pool = message.parent_pool();
    let fields = pool
        .all_messages()
        .filter_map(|it| it.fields().map(|it| it.name().len()).max());
    let values = pool
        .all_enums()
        .filter_map(|it| it.values().map(|it| it.name().len()).max());
    let steps_left = BODY_VALUES_MAX / (1 + fields.chain(values).max().unwrap_or(0) / 64);
    Validator { steps_left }.validate_message(&message, &mut { body }, None, 0)?;
    let message = DynamicMessage::decode(message, body).map_err(Violation::new)?;
    Ok(message_to_json(&message))
}

struct Validator {
    steps_left: usize,
}

impl Validator {
    fn charge(&mut self, steps: usize) -> Result<(), Violation> {
        self.steps_left = (self.steps_left.checked_sub(steps))
            .ok_or_else(|| Violation::new("the body has too many values"))?;
        Ok(())
    }

    /// Validates a message's fields up to the end of `bytes`, or up to the end tag of `group`.
    /// Unknown fields are valid, as in every Protobuf library.
    fn validate_message(
        &mut self,
        message: &MessageDescriptor,
        bytes: &mut &[u8],
        mut group: Option<u32>,
        depth: usize,
    ) -> Result<(), Violation> {
        if depth == DEPTH_MAX {
            return Err(Violation::too_deep());
        }
        let mut missing = BTreeSet::new();
        if message.parent_file().syntax() == Syntax::Proto2 {
            self.charge(message.fields().len() / 8)?;
            let required = message.fields().filter(FieldDescriptor::is_required);
            missing.extend(required.map(|field| field.number()));
        }
        while !bytes.is_empty() {
            let (number, wire_type) = decode_key(bytes).map_err(|_| malformed_error())?;
            if wire_type == WireType::EndGroup && group.take_if(|it| *it == number).is_some() {
                break;
            }
            match message.get_field(number) {
                Some(field) => self
                    .validate_field(&field, wire_type, bytes, depth)
                    .map_err(|error| error.within(field.name()))?,
                None => self.skip_unknown_field(number, wire_type, bytes)?,
            }
            missing.remove(&number);
        }
        match missing.first().and_then(|it| message.get_field(*it)) {
            _ if group.is_some() => Err(truncated_body_error()),
            Some(field) => Err(Violation::new("the field is required").within(field.name())),
            None => Ok(()),
        }
    }

    fn skip_unknown_field(
        &mut self,
        number: u32,
        wire_type: WireType,
        bytes: &mut &[u8],
    ) -> Result<(), Violation> {
        let before = bytes.len();
        skip_field(wire_type, number, bytes, DecodeContext::default())
            .map_err(|_| malformed_error())?;
        // Charge per byte: the unknown field may be an extension, which `prost-reflect` can decode
        // into one value per byte.
        self.charge(1 + before - bytes.len())
    }

    fn validate_field(
        &mut self,
        field: &FieldDescriptor,
        wire_type: WireType,
        bytes: &mut &[u8],
        depth: usize,
    ) -> Result<(), Violation> {
        let kind = field.kind();
        let expected = match field.is_group() {
            true => WireType::StartGroup,
            false => kind.wire_type(),
        };
        let is_packed = field.is_list()
            && wire_type == WireType::LengthDelimited
            && !matches!(expected, WireType::LengthDelimited | WireType::StartGroup);
        if is_packed {
            let mut values = read_length_delimited(bytes)?;
            while !values.is_empty() {
                self.charge(1)?;
                skip_number(expected, &mut values)?;
            }
            return Ok(());
        }
        if wire_type != expected {
            return Err(Violation::new(format!(
                "the value is not encoded as {kind:?}"
            )));
        }
        self.charge(1)?;
        match &kind {
            Kind::Message(of) if field.is_group() => {
                self.validate_message(of, bytes, Some(field.number()), depth + 1)
            }
            Kind::Message(of) => {
                self.validate_message(of, &mut read_length_delimited(bytes)?, None, depth + 1)
            }
            Kind::String => str::from_utf8(read_length_delimited(bytes)?)
                .map(drop)
                .map_err(|_| Violation::new("the string is not UTF-8")),
            Kind::Bytes => read_length_delimited(bytes).map(drop),
            _ => skip_number(expected, bytes),
        }
    }
}

fn skip_number(wire_type: WireType, bytes: &mut &[u8]) -> Result<(), Violation> {
    skip_field(wire_type, 1, bytes, DecodeContext::default()).map_err(|_| truncated_body_error())
}

fn read_length_delimited<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], Violation> {
    let length = decode_varint(bytes).ok();
    length
        .and_then(|length| bytes.split_off(..usize::try_from(length).ok()?))
        .ok_or_else(truncated_body_error)
}

fn malformed_error() -> Violation {
    Violation::new("the bytes are not a Protobuf message")
}

fn truncated_body_error() -> Violation {
    Violation::new("the message ends before this value does")
}

fn message_to_json(message: &DynamicMessage) -> Json {
    if message.descriptor().full_name() == "google.protobuf.Timestamp"
        && let Ok(time) = message.transcode_to::<prost_types::Timestamp>()
    {
        return time.to_string().into();
    }
    let fields = message
        .fields()
        .map(|(field, value)| (field.name().to_owned(), to_json(value, &field.kind())));
    fields.collect()
}

fn to_json(value: &Value, kind: &Kind) -> Json {
    match value {
        Value::Bool(value) => (*value).into(),
        Value::I32(value) => (*value).into(),
        Value::I64(value) => (*value).into(),
        Value::U32(value) => (*value).into(),
        Value::U64(value) => (*value).into(),
        Value::F32(value) => float_to_json(value),
        Value::F64(value) => float_to_json(value),
        Value::String(value) => value.as_str().into(),
        Value::Bytes(value) => STANDARD.encode(value).into(),
        Value::EnumNumber(number) => kind
            .as_enum()
            .and_then(|of| of.get_value(*number))
            .map_or_else(|| (*number).into(), |value| value.name().into()),
        Value::Message(message) => message_to_json(message),
        Value::List(values) => values.iter().map(|value| to_json(value, kind)).collect(),
        Value::Map(entries) => {
            let field = kind.as_message().and_then(|entry| entry.get_field(2));
            let kind = field.map_or(Kind::Bytes, |field| field.kind());
            let entries = entries
                .iter()
                .map(|(key, value)| (key_to_string(key), to_json(value, &kind)));
            entries.collect()
        }
    }
}

fn key_to_string(key: &MapKey) -> String {
    match key {
        MapKey::String(key) => key.clone(),
        other => to_json(&other.clone().into(), &Kind::Bytes).to_string(),
    }
}

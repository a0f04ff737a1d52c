//! Whether one Protobuf file can read the messages of another.
//!
//! Fields are identified by number, so they may be added, removed and renamed.

use std::collections::{BTreeMap, BTreeSet};

use prost::encoding::WireType;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor};

use super::Schema;
use crate::Incompatible;
use crate::limits::COMPARISON_STEPS_MAX;

/// A reader's message type, and the writer's that it must read.
type Pair = (MessageDescriptor, MessageDescriptor);

pub(crate) fn can_read(reader: &Schema, writer: &Schema) -> Result<(), Incompatible> {
    let reader = &reader.file;
    let writer = &writer.file;
    if reader.package_name() != writer.package_name() {
        return Err(Incompatible::new(format!(
            "the reader's package is {:?}, and the writer's is {:?}",
            reader.package_name(),
            writer.package_name()
        )));
    }
    let mut pending: Vec<Pair> = Vec::new();
    let written = writer.parent_pool().all_messages();
    for written in written.filter(|it| it.parent_file() == *writer && !it.is_map_entry()) {
        let name = written.full_name();
        let read = (reader.parent_pool().get_message_by_name(name))
            .ok_or_else(|| Incompatible::new("the reader lacks this message").within(name))?;
        pending.push((read, written));
    }
    pending.reverse();

    // Imported types are compared too, since two versions can refer to different ones.
    let mut compared = BTreeSet::new();
    let mut steps = 0;
    while let Some((read, written)) = pending.pop() {
        if !compared.insert([&read, &written].map(|it| it.full_name().to_owned())) {
            continue;
        }
        steps += read.fields().len() + written.fields().len();
        if steps > COMPARISON_STEPS_MAX {
            return Err(Incompatible::too_costly());
        }
        check_fields(&read, &written, &mut pending)
            .and_then(|()| check_oneofs(&read, &written))
            .map_err(|error| error.within(read.full_name()))?;
    }
    Ok(())
}

fn check_fields(
    reader: &MessageDescriptor,
    writer: &MessageDescriptor,
    pending: &mut Vec<Pair>,
) -> Result<(), Incompatible> {
    for read in reader.fields() {
        let written = writer.get_field(read.number());
        if (writer.get_extension(read.number())).is_some_and(|it| it.kind() != read.kind()) {
            let problem = "the writer has an extension of another type with this number";
            return Err(Incompatible::new(problem).within(read.name()));
        }
        let verdict = match &written {
            _ if read.is_required() && !written.as_ref().is_some_and(|it| it.is_required()) => Err(
                Incompatible::new("the reader requires this field, and the writer does not"),
            ),
            Some(written) => check_type(&read, written, pending),
            None => Ok(()),
        };
        verdict.map_err(|error| error.within(read.name()))?;
    }
    for written in writer.fields() {
        if reader.get_field(written.number()).is_some() {
            continue;
        }
        let problem = if written.is_required() {
            "the reader lacks this required field"
        } else if oneof_of(&written)
            .is_some_and(|oneof| reader_keeps_field_in_oneof(reader, &oneof))
        {
            "the reader's oneof lacks this field, so it would seem unset"
        } else {
            continue;
        };
        return Err(Incompatible::new(problem).within(written.name()));
    }
    Ok(())
}

fn check_type(
    read: &FieldDescriptor,
    written: &FieldDescriptor,
    pending: &mut Vec<Pair>,
) -> Result<(), Incompatible> {
    let is_readable = match (read.kind(), written.kind()) {
        (Kind::Message(reader), Kind::Message(writer)) => {
            // Two map entry types match even if their names differ. An entry type is named after
            // its map field, and fields may be renamed.
            let is_same = reader.full_name() == writer.full_name()
                || reader.is_map_entry() && writer.is_map_entry();
            pending.push((reader, writer));
            is_same && read.is_group() == written.is_group()
        }
        // A `bytes` field can read a `string`. The reverse fails for bytes that are not UTF-8.
        (Kind::Bytes, Kind::String) => true,
        (reader, writer) => encoding_of(&reader) == encoding_of(&writer),
    };
    if !is_readable {
        return Err(Incompatible::new(format!(
            "the reader's {:?} cannot read the writer's {:?}",
            read.kind(),
            written.kind()
        )));
    }
    // In proto2, an unknown enum value leaves its field unset, which is an error if it is required.
    if let (Kind::Enum(known), Kind::Enum(all)) = (read.kind(), written.kind())
        && read.is_required()
        && let Some(lost) = (all.values()).find(|it| known.get_value(it.number()).is_none())
    {
        return Err(Incompatible::new(format!(
            "the reader requires this field, and its enum lacks {}",
            lost.name()
        )));
    }
    let may_be_packed =
        written.is_list() && written.kind().wire_type() != WireType::LengthDelimited;
    if may_be_packed && !read.is_list() {
        return Err(Incompatible::new(
            "the writer repeats this number, and the reader expects one",
        ));
    }
    Ok(())
}

/// Maps the types that share a wire encoding to one representative, so that they compare equal.
fn encoding_of(kind: &Kind) -> Kind {
    match kind {
        Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int32,
        Kind::Sint64 => Kind::Sint32,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        other => other.clone(),
    }
}

/// Checks that the writer cannot set two fields that belong to one oneof in the reader. The reader
/// would keep only the last of them.
fn check_oneofs(
    reader: &MessageDescriptor,
    writer: &MessageDescriptor,
) -> Result<(), Incompatible> {
    let mut sources = BTreeMap::new();
    for read in reader.fields() {
        let Some((oneof, written)) = oneof_of(&read).zip(writer.get_field(read.number())) else {
            continue;
        };
        // `source` is the name of the writer's oneof, or the field's own name if the field is in no
        // oneof. The two kinds of name cannot collide, because a message's fields and oneofs share
        // one namespace.
        let source = oneof_of(&written).map_or_else(|| written.name().into(), name_of);
        if *sources
            .entry(name_of(oneof))
            .or_insert_with(|| source.clone())
            != source
        {
            return Err(Incompatible::new(
                "the writer can set this field together with another of the reader's oneof",
            )
            .within(read.name()));
        }
    }
    Ok(())
}

fn name_of(oneof: OneofDescriptor) -> String {
    oneof.name().into()
}

/// The field's declared oneof. Ignores the synthetic one that wraps a proto3 `optional` field.
fn oneof_of(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|it| !it.is_synthetic())
}

fn reader_keeps_field_in_oneof(reader: &MessageDescriptor, written: &OneofDescriptor) -> bool {
    written
        .fields()
        .filter_map(|field| reader.get_field(field.number()))
        .any(|field| oneof_of(&field).is_some())
}

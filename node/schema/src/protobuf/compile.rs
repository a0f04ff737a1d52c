//! Compiles `.proto` source text, and rejects input that would make `prost-reflect` panic or run
//! for too long.

use prost_reflect::{DescriptorPool, FileDescriptor, Kind, MessageDescriptor};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    UninterpretedOption,
};

use super::builtin;
use crate::InvalidSchema;
use crate::text::Import;

/// The file name given to the schema being compiled. It cannot collide with an import, whose path
/// must be relative.
const ROOT: &str = "/schema.proto";
/// The maximum length of a declaration's fully qualified name. Each declaration stores its full
/// name, so a long package name would multiply the schema's size.
const NAME_BYTES_MAX: usize = 512;

pub(super) fn compile(text: &str, imports: &[Import<'_>]) -> Result<FileDescriptor, InvalidSchema> {
    let mut pool = DescriptorPool::new();
    for Import { name, text } in imports {
        if well_known_file(name).is_none() {
            super::source_of(text.clone())
                .and_then(|source| add_source(&mut pool, name, &source))
                .map_err(|error| error.in_reference(name))?;
        }
    }
    add_source(&mut pool, ROOT, text)?;
    pool.all_messages()
        .filter(MessageDescriptor::is_map_entry)
        .try_for_each(|entry| check_map_entry(&entry))?;
    pool.get_file_by_name(ROOT)
        .ok_or_else(|| InvalidSchema::new("the schema was not compiled"))
}

fn well_known_file(path: &str) -> Option<FileDescriptorProto> {
    let file = DescriptorPool::global().get_file_by_name(path)?;
    Some(file.file_descriptor_proto().clone())
}

fn add_source(pool: &mut DescriptorPool, path: &str, source: &str) -> Result<(), InvalidSchema> {
    let mut file = protox_parse::parse(path, source).map_err(|error| {
        let start = error.span().map_or(0, |span| span.start);
        let (before, rest) = source.split_at_checked(start).unwrap_or_default();
        let line = Some(before.matches('\n').count());
        match error.to_string().as_str() {
            // The parser misreports an invalid import path as an invalid group name.
            "invalid group name" if rest.starts_with(['"', '\'']) => {
                error_at_line(line, "an import's path must be relative, and without `..`")
            }
            problem => error_at_line(line, problem),
        }
    })?;
    sanitize_file(&mut file)?;
    add_file(pool, file)
}

fn add_file(pool: &mut DescriptorPool, file: FileDescriptorProto) -> Result<(), InvalidSchema> {
    for path in &file.dependency {
        if pool.get_file_by_name(path).is_some() {
            continue;
        }
        if let Some(file) = well_known_file(path) {
            add_file(pool, file)?;
        } else if let Some(source) = builtin::source(path) {
            add_source(pool, path, &source)?;
        } else {
            return Err(InvalidSchema::new(format!(
                "the import {path:?} is not built in: register it, and name it as a reference"
            )));
        }
    }
    pool.add_file_descriptor_proto(file)
        .map_err(|error| error_at_line(error.line(), error))
}

fn error_at_line(index: Option<usize>, error: impl std::fmt::Display) -> InvalidSchema {
    match index {
        Some(index) => InvalidSchema::new(format!("line {}: {error}", index + 1)),
        None => InvalidSchema::new(error),
    }
}

/// Drops all options except standard ones with plain values. `prost-reflect` would parse other
/// values with unlimited recursion. The dropped options do not affect the encoding.
macro_rules! drop_custom_options {
    ($declaration:expr) => {
        if let Some(options) = &mut $declaration.options {
            options.uninterpreted_option.retain(is_standard);
        }
        $declaration
            .options
            .take_if(|options| *options == Default::default());
    };
}

fn is_standard(option: &UninterpretedOption) -> bool {
    matches!(&option.name[..], [part] if !part.is_extension) && option.aggregate_value.is_none()
}

fn sanitize_file(file: &mut FileDescriptorProto) -> Result<(), InvalidSchema> {
    drop_custom_options!(file);
    let scope = check_and_qualify_name("", file.package())?;
    for service in &mut file.service {
        check_and_qualify_name(&scope, service.name())?;
        drop_custom_options!(service);
        for method in &mut service.method {
            drop_custom_options!(method);
        }
    }
    sanitize_types(&scope, &mut file.message_type, &mut file.enum_type)?;
    sanitize_fields(&scope, &mut file.extension)
}

fn sanitize_types(
    scope: &str,
    messages: &mut [DescriptorProto],
    enums: &mut [EnumDescriptorProto],
) -> Result<(), InvalidSchema> {
    for declaration in enums {
        check_and_qualify_name(scope, declaration.name())?;
        drop_custom_options!(declaration);
        for value in &mut declaration.value {
            check_and_qualify_name(scope, value.name())?;
            drop_custom_options!(value);
        }
    }
    for message in messages {
        let scope = check_and_qualify_name(scope, message.name())?;
        drop_custom_options!(message);
        for oneof in &mut message.oneof_decl {
            drop_custom_options!(oneof);
        }
        for range in &mut message.extension_range {
            range.options = None;
        }
        sanitize_fields(&scope, &mut message.field)?;
        sanitize_fields(&scope, &mut message.extension)?;
        sanitize_types(&scope, &mut message.nested_type, &mut message.enum_type)?;
    }
    Ok(())
}

fn sanitize_fields(scope: &str, fields: &mut [FieldDescriptorProto]) -> Result<(), InvalidSchema> {
    for field in fields {
        check_and_qualify_name(scope, field.name())?;
        drop_custom_options!(field);
    }
    Ok(())
}

/// Checks a declaration's name, and returns its full name.
fn check_and_qualify_name(scope: &str, name: &str) -> Result<String, InvalidSchema> {
    let full = match scope {
        "" => name.to_owned(),
        _ => format!("{scope}.{name}"),
    };
    if full.len() > NAME_BYTES_MAX {
        return Err(InvalidSchema::new(format!(
            "a name with its package may have {NAME_BYTES_MAX} bytes: {full}"
        )));
    }
    // Forbid redefining a built-in options type: `prost-reflect` would use the new definition to
    // interpret all options.
    if scope == "google.protobuf" && name.ends_with("Options") {
        return Err(InvalidSchema::new(format!("{full} is built in")));
    }
    Ok(full)
}

/// Checks that a map's entry type has a valid key and value. Confluent's clients declare these
/// types explicitly, so they can be malformed.
fn check_map_entry(entry: &MessageDescriptor) -> Result<(), InvalidSchema> {
    let is_key = |kind| {
        !matches!(
            kind,
            Kind::Float | Kind::Double | Kind::Bytes | Kind::Message(_) | Kind::Enum(_)
        )
    };
    let is_plain = |field: prost_reflect::FieldDescriptor| {
        !field.is_list() && !field.is_map() && !field.is_group()
    };
    let is_valid = entry.get_field(1).is_some_and(|key| is_key(key.kind()))
        && entry.get_field(2).is_some()
        && entry.fields().len() == 2
        && entry.fields().all(is_plain);
    is_valid.ok_or_else(|| {
        InvalidSchema::new(format!(
            "{} has the option map_entry, so it must have only a key and a value",
            entry.full_name()
        ))
    })
}

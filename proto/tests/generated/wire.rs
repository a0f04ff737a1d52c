//! Renders the wire schema for `descriptors.txt`, with one line per RPC, field and enum value.

use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet};

/// Renders the schema as sorted lines, since the order of messages in a file means nothing on the
/// wire.
pub fn text(descriptors: &FileDescriptorSet) -> String {
    let mut lines = Vec::new();
    for file in &descriptors.file {
        let package = file.package();
        for service in &file.service {
            for method in &service.method {
                let takes = method.input_type();
                let gives = method.output_type();
                let stream = |is: bool| if is { "stream " } else { "" };
                lines.push(format!(
                    "call {package}.{}/{} {}{takes} -> {}{gives}",
                    service.name(),
                    method.name(),
                    stream(method.client_streaming()),
                    stream(method.server_streaming()),
                ));
            }
        }
        file.message_type
            .iter()
            .for_each(|message| render_message(package, message, &mut lines));
        file.enum_type
            .iter()
            .for_each(|values| render_enum(package, values, &mut lines));
    }
    lines.sort();
    lines.into_iter().map(|line| line + "\n").collect()
}

fn render_message(within: &str, message: &DescriptorProto, lines: &mut Vec<String>) {
    let name = format!("{within}.{}", message.name());
    // Map entries are nested messages, so they need no special handling.
    for field in &message.field {
        lines.push(format!(
            "field {name} {:>4} {}",
            field.number(),
            render_field(field)
        ));
    }
    for range in &message.reserved_range {
        lines.push(format!(
            "reserved {name} {}..{}",
            range.start(),
            range.end()
        ));
    }
    message
        .nested_type
        .iter()
        .for_each(|nested| render_message(&name, nested, lines));
    message
        .enum_type
        .iter()
        .for_each(|values| render_enum(&name, values, lines));
}

fn render_field(field: &FieldDescriptorProto) -> String {
    let kind = match field.r#type() {
        Type::Message | Type::Enum => field.type_name().to_owned(),
        plain => plain
            .as_str_name()
            .trim_start_matches("TYPE_")
            .to_lowercase(),
    };
    let label = if field.label() == Label::Repeated {
        "repeated "
    } else {
        ""
    };
    let presence = if field.proto3_optional() {
        "optional "
    } else {
        ""
    };
    let choice = if field.oneof_index.is_some() && !field.proto3_optional() {
        "oneof "
    } else {
        ""
    };
    format!("{} {label}{presence}{choice}{kind}", field.name())
}

fn render_enum(within: &str, values: &EnumDescriptorProto, lines: &mut Vec<String>) {
    for value in &values.value {
        lines.push(format!(
            "value {within}.{} {:>4} {}",
            values.name(),
            value.number(),
            value.name()
        ));
    }
}

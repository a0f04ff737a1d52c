//! Prints a file descriptor as source text. The descriptor may be malformed.

use std::fmt::Display;

use prost_reflect::{Kind, ReflectMessage, Value};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    ServiceDescriptorProto,
};

const FIELD_NUMBER_MAX: i32 = 536_870_911;

pub(super) fn print(file: &FileDescriptorProto) -> String {
    let mut printer = Printer {
        text: String::new(),
        depth: 0,
        is_proto3: file.syntax() == "proto3",
    };
    let syntax = if printer.is_proto3 { 3 } else { 2 };
    printer.print_line(format_args!("syntax = \"proto{syntax}\";"));
    if !file.package().is_empty() {
        printer.print_line(format_args!("package {};", file.package()));
    }
    let mut is_public = vec![false; file.dependency.len()];
    for index in &file.public_dependency {
        if let Some(is_public) = is_public.get_mut(*index as usize) {
            *is_public = true;
        }
    }
    for (path, is_public) in file.dependency.iter().zip(is_public) {
        let public = if is_public { "public " } else { "" };
        printer.print_line(format_args!("import {public}{};", quote(path)));
    }
    printer.print_options(&file.options);
    let mut nested = &file.message_type[..];
    printer.print_extensions(&file.extension, &mut nested);
    nested.iter().for_each(|it| printer.print_message(it));
    file.enum_type.iter().for_each(|it| printer.print_enum(it));
    file.service.iter().for_each(|it| printer.print_service(it));
    printer.text
}

struct Printer {
    text: String,
    depth: usize,
    is_proto3: bool,
}

impl Printer {
    fn print_line(&mut self, line: impl Display) {
        self.text += &format!("{:indent$}{line}\n", "", indent = 2 * self.depth);
    }

    fn print_block(&mut self, head: impl Display, body: impl FnOnce(&mut Self)) {
        if self.depth == 0 {
            self.text.push('\n');
        }
        self.print_line(format_args!("{head} {{"));
        self.depth += 1;
        body(self);
        self.depth -= 1;
        self.print_line('}');
    }

    fn print_options(&mut self, options: &Option<impl ReflectMessage>) {
        for option in option_assignments(options) {
            self.print_line(format_args!("option {option};"));
        }
    }

    fn print_message(&mut self, message: &DescriptorProto) {
        self.print_block(format_args!("message {}", message.name()), |printer| {
            printer.print_message_body(message);
        });
    }

    fn print_message_body(&mut self, message: &DescriptorProto) {
        self.print_options(&message.options);
        let mut nested = &message.nested_type[..];
        let oneof_of = |field: &FieldDescriptorProto| {
            let index = field.oneof_index.filter(|_| !field.proto3_optional())?;
            message.oneof_decl.get(index as usize).map(|it| (index, it))
        };
        let share_oneof = |one: &_, other: &_| {
            (oneof_of(one).zip(oneof_of(other))).is_some_and(|(one, other)| one.0 == other.0)
        };
        for fields in message.field.chunk_by(share_oneof) {
            self.print_preceding_types(fields, &mut nested);
            match oneof_of(&fields[0]) {
                Some((_, oneof)) => {
                    self.print_block(format_args!("oneof {}", oneof.name()), |printer| {
                        for field in fields {
                            printer.print_field(field, "", &mut nested);
                        }
                    })
                }
                None => self.print_field(&fields[0], self.label(&fields[0]), &mut nested),
            }
        }
        self.print_extensions(&message.extension, &mut nested);
        nested.iter().for_each(|it| self.print_message(it));
        message.enum_type.iter().for_each(|it| self.print_enum(it));
        for it in &message.extension_range {
            self.print_range("extensions", it.start(), it.end().saturating_sub(1));
        }
        for it in &message.reserved_range {
            self.print_range("reserved", it.start(), it.end().saturating_sub(1));
        }
        self.print_reserved_names(&message.reserved_name);
    }

    /// A map or group field implicitly declares a nested type. If `fields` has such a field, prints
    /// the types in `nested` that come before that field's type. Nested types must keep their
    /// order, because a message body identifies its type by index.
    fn print_preceding_types(
        &mut self,
        fields: &[FieldDescriptorProto],
        nested: &mut &[DescriptorProto],
    ) {
        let position = fields
            .iter()
            .find_map(|field| nested.iter().position(|it| field_declares_type(field, it)));
        let earlier = nested.split_off(..position.unwrap_or(0));
        earlier
            .into_iter()
            .flatten()
            .for_each(|it| self.print_message(it));
    }

    fn print_extensions(
        &mut self,
        extensions: &[FieldDescriptorProto],
        nested: &mut &[DescriptorProto],
    ) {
        for fields in extensions.chunk_by(|one, other| one.extendee == other.extendee) {
            self.print_preceding_types(fields, nested);
            self.print_block(format_args!("extend {}", fields[0].extendee()), |printer| {
                for field in fields {
                    printer.print_field(field, printer.label(field), nested);
                }
            });
        }
    }

    fn label(&self, field: &FieldDescriptorProto) -> &'static str {
        match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if self.is_proto3 && !field.proto3_optional() => "",
            Label::Optional => "optional ",
        }
    }

    fn print_field(
        &mut self,
        field: &FieldDescriptorProto,
        label: &str,
        nested: &mut &[DescriptorProto],
    ) {
        let name = field.name();
        let tail = format!(
            "= {}{}",
            field.number(),
            format_bracketed(field_options(field))
        );
        let is_declaration = nested
            .first()
            .is_some_and(|it| field_declares_type(field, it));
        match is_declaration.then(|| nested.split_off_first()).flatten() {
            Some(group) if field.r#type() == Type::Group => self.print_block(
                format_args!("{label}group {} {tail}", group.name()),
                |printer| printer.print_message_body(group),
            ),
            Some(entry) => {
                let types = Vec::from_iter(entry.field.iter().map(type_name));
                self.print_line(format_args!("map<{}> {name} {tail};", types.join(", ")));
            }
            None => self.print_line(format_args!("{label}{} {name} {tail};", type_name(field))),
        }
    }

    fn print_enum(&mut self, of: &EnumDescriptorProto) {
        self.print_block(format_args!("enum {}", of.name()), |printer| {
            printer.print_options(&of.options);
            for value in &of.value {
                let options = format_bracketed(option_assignments(&value.options));
                printer.print_line(format_args!(
                    "{} = {}{options};",
                    value.name(),
                    value.number()
                ));
            }
            for it in &of.reserved_range {
                printer.print_line(format_args!("reserved {} to {};", it.start(), it.end()));
            }
            printer.print_reserved_names(&of.reserved_name);
        });
    }

    fn print_range(&mut self, keyword: &str, first: i32, last: i32) {
        match last {
            FIELD_NUMBER_MAX.. => self.print_line(format_args!("{keyword} {first} to max;")),
            _ if first == last => self.print_line(format_args!("{keyword} {first};")),
            _ => self.print_line(format_args!("{keyword} {first} to {last};")),
        }
    }

    fn print_reserved_names(&mut self, names: &[String]) {
        for name in names {
            self.print_line(format_args!("reserved {};", quote(name)));
        }
    }

    fn print_service(&mut self, service: &ServiceDescriptorProto) {
        let stream = |is_stream| if is_stream { "stream " } else { "" };
        self.print_block(format_args!("service {}", service.name()), |printer| {
            printer.print_options(&service.options);
            for method in &service.method {
                let head = format!(
                    "rpc {}({}{}) returns ({}{})",
                    method.name(),
                    stream(method.client_streaming()),
                    method.input_type(),
                    stream(method.server_streaming()),
                    method.output_type()
                );
                printer.print_block(head, |printer| printer.print_options(&method.options));
            }
        });
    }
}

/// Whether the field is a map or a group, and `message` is the type that it declares.
fn field_declares_type(field: &FieldDescriptorProto, message: &DescriptorProto) -> bool {
    let is_entry = message.options.as_ref().is_some_and(|it| it.map_entry());
    (field.r#type() == Type::Group || is_entry && field.label() == Label::Repeated)
        && field.type_name().rsplit('.').next() == Some(message.name())
}

fn type_name(field: &FieldDescriptorProto) -> String {
    match field.type_name() {
        "" => field.r#type().as_str_name()["TYPE_".len()..].to_lowercase(),
        name => name.into(),
    }
}

fn field_options(field: &FieldDescriptorProto) -> Vec<String> {
    let mut options = option_assignments(&field.options);
    if let Some(default) = &field.default_value {
        options.push(match field.r#type() {
            Type::String => format!("default = {}", quote(default)),
            // A descriptor stores a `bytes` default already escaped, so only add the quotes.
            Type::Bytes => format!("default = \"{default}\""),
            _ => format!("default = {default}"),
        });
    }
    if let Some(name) = &field.json_name
        && *name != default_json_name(field.name())
    {
        options.push(format!("json_name = {}", quote(name)));
    }
    options
}

fn default_json_name(name: &str) -> String {
    let mut words = name.split('_');
    let mut joined = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        joined.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        joined.extend(letters);
    }
    joined
}

/// The standard options that are set, each as `name = value`.
fn option_assignments(options: &Option<impl ReflectMessage>) -> Vec<String> {
    let Some(options) = options.as_ref().map(ReflectMessage::transcode_to_dynamic) else {
        return Vec::new();
    };
    let assignments = options.fields().filter_map(|(field, value)| {
        let value = match (value, field.kind()) {
            (Value::Bool(value), _) => value.to_string(),
            (Value::String(value), _) => quote(value),
            (Value::EnumNumber(number), Kind::Enum(of)) => of.get_value(*number)?.name().into(),
            _ => return None,
        };
        Some(format!("{} = {value}", field.name()))
    });
    assignments.collect()
}

fn format_bracketed(options: Vec<String>) -> String {
    match options.is_empty() {
        true => String::new(),
        false => format!(" [{}]", options.join(", ")),
    }
}

fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            '\0'..' ' => quoted += &format!("\\{:03o}", u32::from(character)),
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}

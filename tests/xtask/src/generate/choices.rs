//! Generates the lists of values for enumerated settings.

use std::collections::BTreeSet;

use super::tables::{Choice, Value};
use super::text::{join, kebab, rust_doc};

pub fn render(list: &str, choices: &[Choice]) -> Option<String> {
    match list {
        "labels-en" => Some(labels(choices, |value| &value.en)),
        "labels-ru" => Some(labels(choices, |value| &value.ru)),
        _ => choices
            .iter()
            .map(|it| Some(render_row(list, it)? + "\n"))
            .collect(),
    }
}

/// Emits one label per value name, since settings can share a value such as `none`.
fn labels(choices: &[Choice], label: fn(&Value) -> &String) -> String {
    let line = |it: &Value| format!("'choice.{}': '{}',\n", kebab(&it.name), label(it));
    let values = choices.iter().flat_map(|choice| &choice.values);
    BTreeSet::from_iter(values.map(line)).into_iter().collect()
}

fn render_row(list: &str, choice: &Choice) -> Option<String> {
    let Choice { name, values, .. } = choice;
    let rust = choice.rust();
    let variants = join(values, ", ", Value::variant);
    Some(match list {
        "client" => client_enum(choice),
        "binding" => format!("choices!({rust}: {variants});"),
        "grpc" => {
            let known = join(values, ", ", |it| kebab(&it.name));
            format!("choice!({name}: {variants}; {known:?});")
        }
        "http" => {
            let meanings = join(values, " ", |it| {
                format!("`{}`: {}", kebab(&it.name), it.doc)
            });
            let doc = rust_doc(&format!("{} {meanings}", choice.doc));
            let variant = |it: &Value| match it.name.contains('_') {
                true => format!("#[serde(alias = {:?})] {}", it.name, it.variant()),
                false => it.variant(),
            };
            block(&format!(
                "{doc}\n{name} {{ {} }}",
                join(values, ", ", variant)
            ))
        }
        "cli" => {
            let variant = |it: &Value| {
                let doc = rust_doc(&it.doc);
                format!("{doc}\n{} = {:?},", it.variant(), kebab(&it.name))
            };
            block(&format!(
                "{name}Arg for {rust}:\n{}",
                join(values, "\n", variant)
            ))
        }
        "definitions" => {
            let variants = join(choice.default_first(), ", ", Value::variant);
            format!("word!({rust}: {variants});")
        }
        "console" => {
            let quote = |it: &Value| format!("'{}'", kebab(&it.name));
            format!("{name}: [{}],", join(choice.default_first(), ", ", quote))
        }
        _ => return None,
    })
}

fn block(body: &str) -> String {
    format!("choice! {{\n    {}\n}}", body.replace('\n', "\n    "))
}

fn client_enum(choice: &Choice) -> String {
    let Choice { name, values, .. } = choice;
    let doc = rust_doc(&choice.doc);
    let variant = |it: &Value| {
        let is_default = it.name == choice.default;
        let default = if is_default { "#[default]\n" } else { "" };
        format!("{}\n{default}{},", rust_doc(&it.doc), it.variant())
    };
    format!(
        "{doc}
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum {name} {{
{}
}}
wire_numbers!({name}: {});",
        join(values, "\n", variant),
        join(values, ", ", Value::variant)
    )
}

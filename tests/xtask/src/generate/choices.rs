//! Generates the lists of values for enumerated settings.

use std::collections::BTreeSet;

use super::tables::{Choice, Value};
use super::text::{join, rust_doc, to_kebab_case};

pub fn render(list: &str, choices: &[Choice]) -> Option<String> {
    match list {
        "labels-en" => Some(render_labels(choices, |value| &value.en)),
        "labels-ru" => Some(render_labels(choices, |value| &value.ru)),
        _ => choices
            .iter()
            .map(|it| Some(render_row(list, it)? + "\n"))
            .collect(),
    }
}

/// Emits one label per value name, since settings can share a value such as `none`.
fn render_labels(choices: &[Choice], label: fn(&Value) -> &String) -> String {
    let line = |it: &Value| format!("'choice.{}': '{}',\n", to_kebab_case(&it.name), label(it));
    let values = choices.iter().flat_map(|choice| &choice.values);
    BTreeSet::from_iter(values.map(line)).into_iter().collect()
}

fn render_row(list: &str, choice: &Choice) -> Option<String> {
    let Choice { name, values, .. } = choice;
    let rust = choice.rust_enum_name();
    let variants = join(values, ", ", Value::variant_name);
    Some(match list {
        "client" => client_enum(choice),
        "binding" => format!("choices!({rust}: {variants});"),
        "grpc" => {
            let known = join(values, ", ", |it| to_kebab_case(&it.name));
            format!("choice!({name}: {variants}; {known:?});")
        }
        "http" => {
            let meanings = join(values, " ", |it| {
                format!("`{}`: {}", to_kebab_case(&it.name), it.doc)
            });
            let doc = rust_doc(&format!("{} {meanings}", choice.doc));
            let variant = |it: &Value| match it.name.contains('_') {
                true => format!("#[serde(alias = {:?})] {}", it.name, it.variant_name()),
                false => it.variant_name(),
            };
            wrap_in_choice_macro(&format!(
                "{doc}\n{name} {{ {} }}",
                join(values, ", ", variant)
            ))
        }
        "cli" => {
            let variant = |it: &Value| {
                let doc = rust_doc(&it.doc);
                format!(
                    "{doc}\n{} = {:?},",
                    it.variant_name(),
                    to_kebab_case(&it.name)
                )
            };
            wrap_in_choice_macro(&format!(
                "{name}Arg for {rust}:\n{}",
                join(values, "\n", variant)
            ))
        }
        "definitions" => {
            let variants = join(choice.default_first(), ", ", Value::variant_name);
            format!("word!({rust}: {variants});")
        }
        "console" => {
            let quote = |it: &Value| format!("'{}'", to_kebab_case(&it.name));
            format!("{name}: [{}],", join(choice.default_first(), ", ", quote))
        }
        _ => return None,
    })
}

fn wrap_in_choice_macro(body: &str) -> String {
    format!("choice! {{\n    {}\n}}", body.replace('\n', "\n    "))
}

fn client_enum(choice: &Choice) -> String {
    let Choice { name, values, .. } = choice;
    let doc = rust_doc(&choice.doc);
    let variant = |it: &Value| {
        let is_default = it.name == choice.default;
        let default = if is_default { "#[default]\n" } else { "" };
        format!("{}\n{default}{},", rust_doc(&it.doc), it.variant_name())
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
        join(values, ", ", Value::variant_name)
    )
}

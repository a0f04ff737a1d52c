//! Generates the code for a setting in the Python and TypeScript clients and the console.

use super::tables::{Kind, Setting, Tables};
use super::text::{join, python_doc, to_camel_case, typescript_doc};

pub fn render(list: &str, setting: &Setting, tables: &Tables) -> Option<String> {
    let Setting { name, kind, .. } = setting;
    let values = |choice, quote: char, separator| {
        let values = &tables.choice(choice).values;
        join(values, separator, |it| format!("{quote}{}{quote}", it.name))
    };
    let label = |text: &String| format!("'setting.{}': '{text}',", setting.wire_name());
    Some(match list {
        "python" => {
            let value = match kind {
                Kind::Duration => "Duration",
                Kind::Size | Kind::Count | Kind::Count32 | Kind::Percent => "int",
                Kind::Flag => "bool",
                Kind::Text => "str",
                Kind::Choice(choice) => &format!("Literal[{}]", values(choice, '"', ", ")),
            };
            let doc = python_doc(&tables.describe_with_default(setting, |it| it.name.clone()));
            format!("{name}: {value} | None\n{doc}")
        }
        "typescript" => {
            let value = match kind {
                Kind::Flag => "boolean",
                Kind::Text => "string",
                Kind::Choice(choice) => &values(choice, '\'', " | "),
                _ => "number",
            };
            let doc = typescript_doc(
                &tables.describe_with_default(setting, |it| to_camel_case(&it.name)),
            );
            format!("{doc}\n{}?: {value};", to_camel_case(name))
        }
        "typescript-checks" => {
            let check = match kind {
                Kind::Duration => "millis",
                Kind::Size | Kind::Count => "count",
                Kind::Count32 => "u32",
                Kind::Percent => "check.integer(0, 100)",
                Kind::Flag => "boolean",
                Kind::Text => "string",
                Kind::Choice(choice) => &format!("oneOf({})", values(choice, '\'', ", ")),
            };
            format!("{}: {check},", to_camel_case(name))
        }
        "console-values" if *kind != Kind::Flag => console_field(setting),
        "console-flags" if *kind == Kind::Flag => console_field(setting),
        "console-values" | "console-flags" => String::new(),
        "labels-en" => label(setting.en.as_ref()?),
        "labels-ru" => label(setting.ru.as_ref()?),
        _ => return None,
    })
}

fn console_field(setting: &Setting) -> String {
    let kind = match &setting.kind {
        Kind::Duration => "'duration'",
        Kind::Size => "'size'",
        Kind::Count | Kind::Count32 | Kind::Percent => "'count'",
        Kind::Flag => "'flag'",
        Kind::Text => "'text'",
        Kind::Choice(choice) => &format!("CHOICES.{choice}"),
    };
    let needs = match &setting.needs[..] {
        [] => String::new(),
        all => format!(", needs: [{}]", join(all, ", ", |it| format!("'{it}'"))),
    };
    let name = setting.wire_name();
    let option = setting.flag_name();
    format!("{{ name: '{name}', kind: {kind}, option: '{option}'{needs} }},")
}

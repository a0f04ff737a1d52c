//! Generates the CLI code for a queue setting: its flags, output and key in definition files.

use super::tables::{Kind, Setting, Tables};
use super::text::rust_doc;

pub fn render(list: &str, setting: &Setting, tables: &Tables) -> Option<String> {
    let name = &setting.name;
    let field = setting.flag_name().replace('-', "_");
    let assign = |value: String| format!("spec.{name} = {value};");
    Some(match (list, &setting.kind) {
        ("create-flags", _) => render_clap_field(setting, tables, true),
        ("update-flags", _) => render_clap_field(setting, tables, false),
        ("create-spec", kind) => assign(match kind {
            Kind::Duration => format!("self.{field}.filter(is_set)"),
            Kind::Flag => format!("self.{field}.then_some(true)"),
            Kind::Choice(_) => format!("self.{field}.map(Into::into)"),
            _ => format!("self.{field}"),
        }),
        ("update-spec", kind) => assign(match kind {
            Kind::Choice(_) => format!("self.{field}.map(Into::into).or(spec.{name})"),
            _ => format!("self.{field}.or(spec.{name}).filter(is_set)"),
        }),
        ("shown", kind) => {
            let value = format!("spec.{name}.unwrap_or_default()");
            let value = match kind {
                Kind::Duration => format!("units::ms({value})"),
                Kind::Choice(choice) => format!("choices::{choice}Arg::name({value})"),
                _ => value,
            };
            format!("({:?}, {value}.into()),", setting.wire_name())
        }
        _ => return render_definition_code(list, setting, &field),
    })
}

fn render_clap_field(setting: &Setting, tables: &Tables, is_create: bool) -> String {
    let doc = tables.describe(setting, |it| format!("--{}", it.flag_name()));
    let doc = doc.trim_end_matches('.');
    let doc = rust_doc(&match (&setting.default, &setting.kind) {
        (Some(default), kind) if is_create => {
            let hint = match kind {
                Kind::Duration => &format!(". 0 means {default}"),
                Kind::Count => "; at least 1",
                Kind::Size => "; for example 64MiB",
                _ => "",
            };
            format!("{doc}{hint} [default: {default}].")
        }
        (None, _) | (_, Kind::Choice(_) | Kind::Flag) => format!("{doc}."),
        (Some(default), _) => format!("{doc}. 0 means {default}."),
    });
    let field = setting.flag_name().replace('-', "_");
    let mut value = setting.rust_type("Duration").to_owned();
    let parser = match &setting.kind {
        Kind::Flag if is_create => return format!("{doc}\n#[arg(long)]\n{field}: bool,"),
        Kind::Flag => r#"value_name = "BOOL""#,
        Kind::Duration => r#"value_name = "DURATION", value_parser = units::duration"#,
        Kind::Size => r#"value_name = "SIZE", value_parser = units::size"#,
        Kind::Count if is_create => {
            r#"value_name = "N", value_parser = clap::value_parser!(u64).range(1..)"#
        }
        Kind::Count | Kind::Count32 | Kind::Percent => r#"value_name = "N""#,
        Kind::Text => panic!("a queue's stored settings are `Copy`, so they cannot be text"),
        Kind::Choice(choice) => {
            value = format!("choices::{choice}Arg");
            "value_enum"
        }
    };
    format!("{doc}\n#[arg(long, {parser})]\n{field}: Option<{value}>,")
}

fn render_definition_code(list: &str, setting: &Setting, field: &str) -> Option<String> {
    let name = &setting.name;
    let given = format!("spec.{name}.unwrap_or_default()");
    let [value, from_spec, to_spec] = match &setting.kind {
        Kind::Duration => [
            "Option<Span>".into(),
            format!("spec.{name}.map(Span)"),
            format!("self.{field}.and_then(|span| non_default(span.0))"),
        ],
        Kind::Size => [
            "Size".into(),
            format!("Size({given})"),
            format!("non_default(self.{field}.0)"),
        ],
        Kind::Choice(choice) if setting.original => [
            format!("values::{choice}"),
            format!("{given}.try_into()?"),
            format!("non_default(self.{field}).map(Into::into)"),
        ],
        Kind::Choice(choice) => [
            format!("Option<values::{choice}>"),
            format!("non_default({given}.try_into()?)"),
            format!("self.{field}.and_then(non_default).map(Into::into)"),
        ],
        _ => [
            setting.rust_type("").into(),
            given,
            format!("non_default(self.{field})"),
        ],
    };
    match list {
        "definition-fields" => Some(format!("{field}: {value},")),
        "definition-from-spec" => Some(format!("{field}: {from_spec},")),
        "definition-to-spec" => Some(format!("spec.{name} = {to_spec};")),
        _ => None,
    }
}

//! Generates the code for a setting in the Rust client, the binding and the server.
//!
//! On the wire and in the state machine, zero means unset for enumerated settings and those marked
//! `original`. Other settings are an `Option`, so an update can tell "keep" from "reset".

use super::tables::{Kind, Setting, Tables};
use super::text::rust_doc;

pub fn render(list: &str, setting: &Setting, tables: &Tables) -> Option<String> {
    client_code(list, setting, tables)
        .or_else(|| binding_code(list, setting))
        .or_else(|| server_code(list, setting, tables))
}

fn client_code(list: &str, setting: &Setting, tables: &Tables) -> Option<String> {
    let name = &setting.name;
    let wire = setting.wire_name();
    let value = setting.rust_type("Duration");
    Some(match (list, &setting.kind, setting.original) {
        ("spec-fields", ..) => {
            let doc = rust_doc(&tables.describe_with_default(setting, |it| it.name.clone()));
            format!("{doc}\npub {name}: Option<{value}>,")
        }
        ("spec-builders", ..) => format!(
            "/// Sets [`{name}`](field@Self::{name}).
#[must_use]
pub fn {name}(mut self, value: {value}) -> Self {{ self.{name} = Some(value); self }}\n"
        ),
        ("spec-to-wire", kind, original) => {
            let given = match (kind, original) {
                (Kind::Choice(_), _) => format!("self.{name}.map_or(0, {value}::to_wire)"),
                (Kind::Duration, true) => format!("millis({name:?}, self.{name})?"),
                (Kind::Flag, true) => format!("self.{name}.unwrap_or_default()"),
                (_, true) => format!("at_least_one({name:?}, self.{name})?"),
                (Kind::Duration, false) => {
                    format!("self.{name}.map(|it| millis({name:?}, nonzero(it))).transpose()?")
                }
                (_, false) => format!("self.{name}"),
            };
            format!("{wire}: {given},")
        }
        ("spec-from-wire", kind, original) => {
            let read = match (kind, original) {
                (Kind::Choice(_), _) => format!("nonzero(wire.{wire}).map({value}::from_wire)"),
                (Kind::Duration, true) => format!("nonzero_duration(wire.{wire})"),
                (_, true) => format!("nonzero(wire.{wire})"),
                (Kind::Duration, false) => format!("wire.{wire}.and_then(nonzero_duration)"),
                (_, false) => format!("wire.{wire}.and_then(nonzero)"),
            };
            format!("{name}: {read},")
        }
        ("spec-changes", ..) => format!("{name}: if_changed(self.{name}, current.{name}),"),
        ("spec-ignored", ..) => {
            format!("check_applied({name:?}, self.{name}, stored.{name})?;")
        }
        _ => return None,
    })
}

fn binding_code(list: &str, setting: &Setting) -> Option<String> {
    let name = &setting.name;
    let wire = setting.wire_name();
    Some(match (list, &setting.kind) {
        ("binding-fields", _) => format!("{wire}: Option<{}>,", setting.rust_type("Millis")),
        ("binding-in", Kind::Duration) => format!("spec.{name} = duration(self.{wire});"),
        ("binding-in", Kind::Choice(_)) => format!("spec.{name} = self.{wire}.map(Into::into);"),
        ("binding-in", _) => format!("spec.{name} = self.{wire};"),
        ("binding-out", kind) => {
            let convert = match kind {
                Kind::Duration => ".map(ms)",
                Kind::Choice(_) => ".map(snake_case)",
                Kind::Flag if setting.original => ".unwrap_or_default()",
                _ => "",
            };
            match setting.original {
                true => format!("all[{wire:?}] = spec.{name}{convert}.into();"),
                false => format!(
                    "if let Some(value) = spec.{name}.filter(is_not_default){convert} \
                     {{ all[{wire:?}] = value.into(); }}"
                ),
            }
        }
        _ => return None,
    })
}

fn server_code(list: &str, setting: &Setting, tables: &Tables) -> Option<String> {
    let wire = setting.wire_name();
    let value = setting.rust_type("u64");
    let converted = match (list, &setting.kind, setting.original) {
        ("wire-names", ..) => return Some(format!("{wire},")),
        ("http-fields" | "http-kept-fields", ..) => {
            let mut doc = tables.describe_with_default(setting, Setting::wire_name);
            if list == "http-kept-fields" {
                doc += " An update that leaves it out keeps it.";
            }
            let skip = r#"#[serde(skip_serializing_if = "Option::is_none")]"#;
            let doc = rust_doc(&doc);
            return Some(format!("{doc}\n{skip}\n{wire}: Option<{value}>,"));
        }
        ("grpc-in", Kind::Choice(_), _) => {
            format!("command::{value}::from_wire({wire:?}, settings.{wire})?")
        }
        ("grpc-out", Kind::Choice(_), _) => format!("settings.{wire}().to_wire()"),
        ("grpc-in" | "grpc-out", ..) => format!("settings.{wire}"),
        ("http-in", Kind::Choice(_), _) => format!("{value}::number(self.{wire})"),
        ("http-in", _, true) => format!("self.{wire}.unwrap_or_default()"),
        ("http-in", _, false) => format!("self.{wire}"),
        ("http-out", Kind::Choice(_), _) => format!("{value}::of(stored.{wire}())"),
        ("http-out", Kind::Flag, true) => format!("Some(stored.{wire})"),
        ("http-out", _, true) => format!("unless_default(stored.{wire})"),
        ("http-out", _, false) => format!("stored.{wire}.and_then(unless_default)"),
        _ => return None,
    };
    Some(format!("{wire}: {converted},"))
}

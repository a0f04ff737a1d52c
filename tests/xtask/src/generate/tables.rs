//! The row types of the tables in `proto/tables/`. The fields are documented in those files.

use serde::Deserialize;

use super::text::{to_kebab_case, to_pascal_case};
use crate::run::root;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tables {
    pub reason: Vec<Reason>,
    pub queue: Vec<Setting>,
    pub subscription: Vec<Setting>,
    pub choice: Vec<Choice>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reason {
    pub code: String,
    pub doc: String,
    pub action: String,
    #[serde(default)]
    pub retry: bool,
    pub grpc: String,
    pub http: String,
    #[serde(default)]
    pub skip: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Setting {
    pub name: String,
    pub kind: Kind,
    doc: String,
    pub default: Option<String>,
    #[serde(default)]
    pub needs: Vec<String>,
    flag: Option<String>,
    pub en: Option<String>,
    pub ru: Option<String>,
    #[serde(default)]
    pub original: bool,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Duration,
    Size,
    Count,
    Count32,
    Percent,
    Flag,
    Text,
    #[serde(untagged)]
    Choice(String),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Choice {
    pub name: String,
    rust: Option<String>,
    pub doc: String,
    pub default: String,
    pub values: Vec<Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Value {
    pub name: String,
    pub doc: String,
    pub en: String,
    pub ru: String,
}

impl Tables {
    pub fn read() -> Self {
        let read = |path| std::fs::read_to_string(root().join(path)).expect(path);
        let text = ["proto/tables/settings.toml", "proto/tables/reasons.toml"].map(read);
        toml::from_str(&text.join("\n")).unwrap_or_else(|e| panic!("proto/tables: {e}"))
    }

    pub fn choice(&self, name: &str) -> &Choice {
        let found = self.choice.iter().find(|choice| choice.name == name);
        found.unwrap_or_else(|| panic!("proto/tables: unknown kind {name:?}"))
    }

    /// A setting's description, with the settings it mentions spelled as in the target interface.
    pub fn describe(&self, setting: &Setting, spell: fn(&Setting) -> String) -> String {
        let all = self.queue.iter().chain(&self.subscription);
        all.fold(setting.doc.clone(), |doc, other| {
            doc.replace(&format!("`{}`", other.name), &format!("`{}`", spell(other)))
        })
    }

    /// Like [`Self::describe`], followed by the default.
    pub fn describe_with_default(
        &self,
        setting: &Setting,
        spell: fn(&Setting) -> String,
    ) -> String {
        let doc = self.describe(setting, spell);
        match &setting.default {
            Some(default) => format!("{doc} Default: {default}."),
            None => doc,
        }
    }
}

impl Setting {
    /// The name in protobuf, JSON and the state machine.
    pub fn wire_name(&self) -> String {
        match self.kind {
            Kind::Duration => format!("{}_ms", self.name),
            _ => self.name.clone(),
        }
    }

    pub fn flag_name(&self) -> String {
        to_kebab_case(self.flag.as_ref().unwrap_or(&self.name))
    }

    /// The setting's Rust type. `duration` is the type to use for durations.
    pub fn rust_type<'a>(&'a self, duration: &'a str) -> &'a str {
        match &self.kind {
            Kind::Duration => duration,
            Kind::Size | Kind::Count => "u64",
            Kind::Count32 | Kind::Percent => "u32",
            Kind::Flag => "bool",
            Kind::Text => "String",
            Kind::Choice(name) => name,
        }
    }
}

impl Choice {
    /// The name of the Rust client's enum.
    pub fn rust_enum_name(&self) -> &str {
        self.rust.as_ref().unwrap_or(&self.name)
    }

    /// The values, starting at the default.
    pub fn default_first(&self) -> Vec<&Value> {
        let mut values = Vec::from_iter(&self.values);
        let default = values.iter().position(|value| value.name == self.default);
        values.rotate_left(default.expect("the default is one of the values"));
        values
    }
}

impl Value {
    pub fn variant_name(&self) -> String {
        to_pascal_case(&self.name)
    }
}

//! The verbs by name: a new one is missed where it is not thought of.

use std::collections::BTreeSet;

use quorate_machine::command::Op;

/// The part of the source that declares an enum or a message.
fn declared(of: &str) -> String {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/command/mod.rs");
    let source = std::fs::read_to_string(path).expect("the commands");
    let (_, rest) = source.split_once(of).expect("it is declared there");
    let (inside, _) = rest.split_once("\n}").expect("it ends");
    inside.to_owned()
}

/// Every verb that there is, as the source declares it.
pub fn all() -> BTreeSet<String> {
    let inside = declared("pub enum Verb {");
    let variants = inside.lines().map(str::trim).filter(|line| line.starts_with(char::is_uppercase));
    variants.map(|line| line.split('(').next().expect("a name").to_owned()).collect()
}

/// The tags of the verbs, and those that a command reads: prost drops what is not in its list without a word.
pub fn tags() -> (Vec<u32>, Vec<u32>) {
    let number = |text: &str| text.trim().parse::<u32>().expect("a tag");
    let inside = declared("pub enum Verb {");
    let lines = inside.lines().filter_map(|line| line.trim().strip_prefix("#[prost(message, tag = \""));
    let declared_tags = lines.map(|rest| number(rest.split('"').next().expect("a tag"))).collect();
    let command = declared("pub struct Command {");
    let (_, listed) = command.split_once("tags = \"").expect("the list");
    let listed = listed.split('"').next().expect("it ends");
    (declared_tags, listed.split(',').map(number).collect())
}

/// What a verb is called.
pub fn name(op: &Op) -> String {
    format!("{op:?}").split('(').next().expect("a name").to_owned()
}

/// Fails if a verb is not among these.
#[track_caller]
pub fn assert_every(there: impl IntoIterator<Item = Op>, what_to_do: &str) {
    let there: BTreeSet<String> = there.into_iter().map(|op| name(&op)).collect();
    let missing: Vec<String> = all().difference(&there).cloned().collect();
    assert!(missing.is_empty(), "{what_to_do}: {missing:?}");
}

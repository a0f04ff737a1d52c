//! Pins the fields, operations and enum values of each format version. Nothing may be added to a
//! released version, because an older release would silently drop the addition.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_machine::FORMAT_VERSION;
use quorate_machine::command::Op;

fn crate_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// Extracts a line for every prost field in `source`, with its type and attribute, and for every
/// enum value.
fn extract_fields(source: &str) -> BTreeSet<String> {
    let mut of = String::new();
    let mut attribute = None::<String>;
    let mut found = BTreeSet::new();
    for line in source
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with("//"))
    {
        let declared = line.strip_suffix(" {").and_then(|line| {
            ["pub struct ", "pub enum ", "pub(crate) struct "]
                .iter()
                .find_map(|start| line.strip_prefix(start))
        });
        if let Some(name) = declared {
            of = name.to_owned();
            attribute = None; // a type's attribute belongs to no field
        } else if line.starts_with("#[prost(")
            || attribute.as_ref().is_some_and(|text| !text.ends_with(")]"))
        {
            let text = attribute.take().unwrap_or_default() + line;
            attribute = Some(text);
        } else if let Some(attribute) = attribute.take() {
            found.insert(format!("{of} {attribute} {line}"));
        } else if line
            .split_once(" = ")
            .is_some_and(|(_, value)| value.trim_end_matches(',').parse::<i32>().is_ok())
        {
            found.insert(format!("{of} {line}"));
        }
    }
    found
}

/// The protobuf fields that are generated from the table of operations, and so do not appear in the
/// source.
fn operation_fields() -> Vec<String> {
    let tags: Vec<String> = Op::ALL.iter().map(|(tag, _)| tag.to_string()).collect();
    let list = format!(
        "Command #[prost(oneof = \"Op\",tags = \"{}\")] pub op: Option<Op>,",
        tags.join(", ")
    );
    let each = Op::ALL
        .iter()
        .map(|(tag, name)| format!("Op #[prost(message, tag = \"{tag}\")] {name}({name}),"));
    each.chain([list]).collect()
}

/// Maps current Rust names to the names that the golden file was released with. Renaming is
/// allowed, because names are not part of the stored format.
fn with_released_names(field: &str) -> String {
    const RELEASED: [(&str, &str); 6] = [
        ("tombstones", "formers"),
        ("Op", "Verb"),
        ("op", "verb"),
        ("Actor", "By"),
        ("RecordAudit", "Note"),
        ("Tombstone", "Former"),
    ];
    let released = |part: &str| {
        let word = part.trim_end_matches(|c: char| !c.is_alphanumeric());
        let old = RELEASED
            .iter()
            .find(|(new, _)| *new == word)
            .map_or(word, |(_, old)| old);
        format!("{old}{}", &part[word.len()..])
    };
    field
        .split_inclusive(|c: char| !c.is_alphanumeric() && c != '_')
        .map(released)
        .collect()
}

#[test]
fn fields_of_each_format_version_match_the_recorded_list() {
    let folders = ["src/command", "src/tables"]
        .map(|path| std::fs::read_dir(crate_path(path)).expect("a folder"));
    let mut files: Vec<PathBuf> = folders
        .into_iter()
        .flatten()
        .map(|e| e.expect("a file").path())
        .collect();
    files.retain(|path| path.is_file());
    files.extend(["src/catalogue.rs", "src/reply.rs", "src/message.rs"].map(crate_path));
    let found: BTreeSet<String> = files
        .iter()
        .flat_map(|file| extract_fields(&std::fs::read_to_string(file).expect("a source file")))
        .filter(|field| !field.contains('$')) // the macro's placeholders
        .chain(operation_fields())
        .map(|field| with_released_names(&field))
        .collect();
    let written: String = found.iter().map(|field| format!("{field}\n")).collect();
    let kept = crate::common::golden(&format!("v{FORMAT_VERSION}.fields"), &written);
    for version in 1..FORMAT_VERSION {
        let earlier = crate::common::golden(&format!("v{version}.fields"), "");
        // Ignore the `oneof` line, because its list of tags grows with each new operation. Every
        // operation is also checked on a line of its own.
        let is_gone = |field: &&str| !found.contains(*field) && !field.contains("oneof = \"Verb\"");
        let gone: Vec<&str> = earlier.lines().filter(is_gone).collect();
        assert!(gone.is_empty(), "version {version} has these: {gone:#?}");
    }
    assert_eq!(
        written, kept,
        "left: what there is; right: what version {FORMAT_VERSION} has. Once that version was released, what is new needs the next one"
    );
}

#[test]
fn source_scanner_finds_protobuf_fields_and_enum_values() {
    let source = "pub struct A {\n    /// Says.\n    #[prost(uint32, tag = \"1\")]\n    pub b: u32,\n}\npub enum C {\n    D = 1,\n}\n";
    let found: Vec<String> = extract_fields(source).into_iter().collect();
    assert_eq!(
        found,
        ["A #[prost(uint32, tag = \"1\")] pub b: u32,", "C D = 1,"]
    );
}

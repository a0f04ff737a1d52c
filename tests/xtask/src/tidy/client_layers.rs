//! Rules for the client crate: its public API exposes no wire types, and no module imports from a
//! higher layer.

use super::sources::{Source, assert_none, sources};

/// The client's modules, lowest layer first. Each may import only from those before it.
const LAYERS: [&str; 53] = [
    "random",
    "reason",
    "error",
    "json",
    "codec",
    "inbox",
    "silence",
    "backoff",
    "message",
    "trace",
    "credentials",
    "redirects",
    "connect",
    "tls",
    "status",
    "router",
    "routes",
    "calls",
    "partitioned",
    "select",
    "settings",
    "answers",
    "session",
    "core",
    "kv",
    "message_status",
    "runs",
    "backup",
    "cluster",
    "users",
    "namespaces",
    "subscriptions",
    "reader",
    "schemas",
    "queues",
    "topology",
    "producer",
    "consumer",
    "transaction",
    "copying",
    "moving",
    "worker",
    "queue",
    "mqtt",
    "schedules",
    "request",
    "joins",
    "workflow",
    "postgres",
    "client",
    "by_id",
    "compat",
    "lib",
];
/// The path prefixes by which the client refers to protobuf and gRPC types.
const WIRE: [&str; 3] = ["v1::", "quorate_proto", "tonic::"];

fn client_sources(sources: &[Source]) -> impl Iterator<Item = (&str, &Source)> {
    sources
        .iter()
        .filter(|source| !source.path.ends_with("_test.rs"))
        .filter_map(|source| {
            let below = source.path.strip_prefix("client/src/")?;
            Some((below.split(['/', '.']).next().unwrap_or_default(), source))
        })
}

/// Finds a module's references to modules that are not below it in `layers`.
fn upward_imports(module: &str, source: &Source, layers: &[&str]) -> Vec<String> {
    let Some(layer) = layers.iter().position(|known| *known == module) else {
        return vec![format!(
            "{}: give {module} its place among the layers",
            source.path
        )];
    };
    let mut broken = Vec::new();
    for (number, line) in source.code_lines() {
        let named = line.split("crate::").skip(1).map(|rest| {
            rest.split(|c: char| !c.is_alphanumeric() && c != '_')
                .next()
                .unwrap_or_default()
        });
        let above = named.filter(|name| *name != module && !layers[..layer].contains(name));
        broken.extend(above.map(|name| format!("{}:{number}: {name:?}", source.path)));
    }
    broken
}

#[test]
fn client_modules_do_not_import_higher_layers() {
    let sources = sources();
    let broken: Vec<String> = client_sources(&sources)
        .flat_map(|(module, source)| upward_imports(module, source, &LAYERS))
        .collect();
    assert_none(
        &broken,
        "no cycle in the client: handles hold the core, and only the facade (client.rs, queue.rs) makes them",
    );
}

/// The externally visible declarations in a file, each with its first line number and its text.
fn public_declarations(text: &str) -> Vec<(usize, String)> {
    let lines: Vec<&str> = text
        .lines()
        .map(|line| line.split("//").next().unwrap_or_default().trim_end())
        .collect();
    let mut found = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let item = line.trim_start();
        let starts = |words: &[&str]| words.iter().any(|word| item.starts_with(word));
        let ends: &[char] = match item {
            _ if starts(&["pub enum", "pub trait"]) => &['}'],
            _ if starts(&["pub fn", "pub async fn", "pub const fn", "impl"]) => &['{'],
            _ if starts(&["pub use"]) => &[';'],
            _ if starts(&["pub "]) => &[';', ',', '{'],
            _ => continue,
        };
        let indent = line.len() - item.len();
        let is_end = |line: &&&str| match ends {
            ['}'] => line.starts_with('}') && indent == 0,
            ends => line.ends_with(ends) || line.ends_with('}'),
        };
        let length = lines[index..]
            .iter()
            .position(|line| is_end(&line))
            .map_or(1, |end| end + 1);
        found.push((index + 1, lines[index..index + length].join(" ")));
    }
    found
}

fn wire_type_leaks(path: &str, text: &str) -> Vec<String> {
    let names_wire = |(_, item): &(usize, String)| WIRE.iter().any(|word| item.contains(word));
    let found = public_declarations(text).into_iter().filter(names_wire);
    found
        .map(|(line, item)| format!("{path}:{line}: {}", item.trim()))
        .collect()
}

#[test]
fn client_api_exposes_no_wire_types() {
    let sources = sources();
    // `compat` is exempt: it keeps released names that expose wire types.
    let broken: Vec<String> = client_sources(&sources)
        .filter(|(module, _)| *module != "compat")
        .flat_map(|(_, source)| wire_type_leaks(&source.path, source.non_test_text()))
        .collect();
    assert_none(
        &broken,
        "a field of a .proto file that is renamed must break nobody's program: give the client a type of its own \
         (client/src/answers/, settings/), with a `from_wire` that is not public",
    );
}

#[test]
fn client_layer_rules_detect_violations() {
    let sources = sources();
    let (module, source) = client_sources(&sources)
        .find(|(module, _)| *module == "client")
        .expect("the facade");
    assert!(
        !upward_imports(module, source, &["client"]).is_empty(),
        "a module that knows less is seen"
    );
    for leak in [
        "pub async fn stat(\n    &self,\n    name: &str,\n) -> Result<v1::StatResponse, Error> {",
        "pub struct Peek {\n    pub state: Option<v1::MessageState>,\n}",
        "pub enum End {\n    Bad(tonic::Status),\n}",
        "impl From<v1::Queue> for Queue {",
        "pub use quorate_proto::v1 as wire;",
    ] {
        assert_eq!(wire_type_leaks("x.rs", leak).len(), 1, "{leak}");
    }
    for none in [
        "pub(crate) fn to_wire(self) -> v1::Start {",
        "struct Own {\n    wire: v1::Queue,\n}",
        "fn f() -> v1::X {",
    ] {
        assert!(wire_type_leaks("x.rs", none).is_empty(), "{none}");
    }
}

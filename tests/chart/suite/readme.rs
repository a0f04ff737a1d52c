//! Checks the chart's versions and the README's values table. The table is generated from comments.

use std::fmt::Write as _;
use std::fs;

use chart::{Object, root};
use serde_json::Value;

const BEGIN: &str =
    "<!-- Made from values.yaml: QUORATE_GOLDEN=write cargo test -p quorate-chart-tests -->\n";
const END: &str = "<!-- End of the table. -->\n";
const VALUES_LINES_MAX: usize = 350;

fn read_chart_file(name: &str) -> String {
    fs::read_to_string(root().join("helm/quorate").join(name)).expect(name)
}

/// The path, default and comment of each value whose comment begins with `# --`.
fn documented_values(text: &str) -> Vec<(String, String, String)> {
    let defaults = Object::read_all(text).expect("values").remove(0);
    let mut path: Vec<&str> = Vec::new();
    let mut comment = String::new();
    let mut found = Vec::new();
    for line in text.lines() {
        let depth = (line.len() - line.trim_start().len()) / 2;
        let line = line.trim_start();
        if let Some(begins) = line.strip_prefix("# -- ") {
            comment = begins.into();
        } else if let Some(continues) = line.strip_prefix("# ") {
            if !comment.is_empty() {
                comment = format!("{comment} {continues}");
            }
        } else if let Some((key, _)) = line.split_once(':') {
            path.truncate(depth);
            path.push(key);
            if !comment.is_empty() {
                let default = defaults.at(&format!("/{}", path.join("/")));
                found.push((
                    path.join("."),
                    default.to_string(),
                    std::mem::take(&mut comment),
                ));
            }
        } else {
            comment.clear();
        }
    }
    found
}

fn render_values_table(text: &str) -> String {
    let mut table = "\n| value | default | description |\n|---|---|---|\n".to_owned();
    for (path, default, comment) in documented_values(text) {
        writeln!(
            table,
            "| `{path}` | `{default}` | {} |",
            comment.replace('|', "\\|")
        )
        .expect("a text");
    }
    table + "\n"
}

#[test]
fn the_table_of_values_is_up_to_date() {
    let readme = read_chart_file("README.md");
    let (before, rest) = readme
        .split_once(BEGIN)
        .expect("the beginning of the table");
    let (found, after) = rest.split_once(END).expect("the end of the table");
    let wanted = render_values_table(&read_chart_file("values.yaml"));
    if std::env::var("QUORATE_GOLDEN").as_deref() == Ok("write") {
        let text = [before, BEGIN, &wanted, END, after].concat();
        fs::write(root().join("helm/quorate/README.md"), text).expect("the page");
        return;
    }
    assert_eq!(
        found, wanted,
        "write it with QUORATE_GOLDEN=write cargo test -p quorate-chart-tests"
    );
}

/// Collects the paths of all leaf values.
fn collect_leaf_paths(value: &Value, path: &str, found: &mut Vec<String>) {
    match value.as_object().filter(|map| !map.is_empty()) {
        Some(map) => map
            .iter()
            .for_each(|(key, value)| collect_leaf_paths(value, &format!("{path}.{key}"), found)),
        None => found.push(path.trim_start_matches('.').into()),
    }
}

#[test]
fn every_value_is_documented_and_in_the_schema() {
    let text = read_chart_file("values.yaml");
    assert!(text.lines().count() <= VALUES_LINES_MAX);
    let values = Object::read_all(&text).expect("values").remove(0);
    let documented: Vec<String> = documented_values(&text)
        .into_iter()
        .map(|(path, ..)| path)
        .collect();
    let schema =
        Object(serde_json::from_str(&read_chart_file("values.schema.json")).expect("JSON"));
    let mut all = Vec::new();
    collect_leaf_paths(&values.0, "", &mut all);
    assert!(all.len() > 50, "the values are found: {all:?}");
    for path in all {
        let above = |one: &String| path == *one || path.starts_with(&format!("{one}."));
        assert!(
            documented.iter().any(above),
            "{path} needs a comment that begins with `# --`"
        );
        let (first, rest) = path.split_once('.').unwrap_or((&path, ""));
        let place = schema.at(&format!("/properties/{first}"));
        let below = rest.split('.').next().unwrap_or_default();
        let is_free = below.is_empty() || place["additionalProperties"] != false;
        let known = is_free || !place["properties"][below].is_null();
        assert!(
            place.is_object() && known,
            "{path} is not in values.schema.json"
        );
    }
}

#[test]
fn chart_installs_the_current_app_version() {
    let chart = Object::read_all(&read_chart_file("Chart.yaml"))
        .expect("the chart")
        .remove(0);
    assert_eq!(chart.text("/appVersion"), env!("CARGO_PKG_VERSION"));
}

#[test]
fn values_table_is_generated_from_comments() {
    let text =
        "# No part of it\n\n# -- First,\n# and more\na: 1\nb:\n  # -- In `b`\n  c: [x]\n  d: 2\n";
    let row =
        |path: &str, default: &str, comment: &str| (path.into(), default.into(), comment.into());
    assert_eq!(
        documented_values(text),
        [
            row("a", "1", "First, and more"),
            row("b.c", "[\"x\"]", "In `b`")
        ]
    );
}

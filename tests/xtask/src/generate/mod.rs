//! Generates the source code that lists settings and error reasons. It fills marked regions of
//! source files from the tables in `proto/tables/`.
//!
//! A region lies between the comments `generated: LIST [TABLE [FIRST..LAST]]` and `end generated`.
//! The range selects rows by name, includes both ends, and may omit either.

mod choices;
mod cli;
mod reasons;
mod rust;
mod scripts;
mod tables;
mod text;

use std::fs;

use crate::run::{cargo, root};
use tables::Tables;

const FILES: &[&str] = &[
    "client/binding/src/settings.rs",
    "client/python/src/quorate/errors.py",
    "client/python/src/quorate/options.py",
    "client/src/reason.rs",
    "client/src/settings/choices.rs",
    "client/src/settings/spec.rs",
    "client/typescript/src/errors.ts",
    "client/typescript/src/settings.ts",
    "node/cli/src/choices.rs",
    "node/cli/src/definitions/queue.rs",
    "node/cli/src/definitions/values.rs",
    "node/cli/src/queue/flags.rs",
    "node/console/src/i18n/en/queues.ts",
    "node/console/src/i18n/ru/queues.ts",
    "node/console/src/screens/settings/fields.ts",
    "node/protocols/http/src/json/settings.rs",
    "node/protocols/http/src/problem.rs",
    "node/machine/src/ops/partitioned/lost_definitions.rs",
    "node/machine/src/read/differences.rs",
    "node/protocols/grpc/src/settings.rs",
    "node/protocols/grpc/src/status.rs",
    "node/service/src/error/reason.rs",
];

pub fn run() -> bool {
    for (path, text) in outdated_files(&Tables::read()) {
        println!("writing {path}");
        fs::write(root().join(path), text).expect(path);
    }
    cargo("fmt --all", &[])
}

/// The files that do not match the tables, each with its new text.
fn outdated_files(tables: &Tables) -> Vec<(&'static str, String)> {
    let refill = |path: &&'static str| {
        let old = fs::read_to_string(root().join(path)).expect(path);
        let new = fill_regions(tables, &old).unwrap_or_else(|problem| panic!("{path}: {problem}"));
        (without_layout(&new) != without_layout(&old)).then_some((*path, new))
    };
    FILES.iter().filter_map(refill).collect()
}

/// Strips characters that a formatter may add or remove, so the comparison needs no formatter.
fn without_layout(text: &str) -> String {
    text.replace(|c: char| c.is_whitespace() || ",{}".contains(c), "")
}

fn fill_regions(tables: &Tables, text: &str) -> Result<String, String> {
    let comment = |line: &str| line.trim_start_matches([' ', '/', '#']).to_owned();
    let mut filled = Vec::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        filled.push(line.to_owned());
        if let Some(region) = comment(line).strip_prefix("generated: ") {
            let indent = &line[..line.len() - line.trim_start().len()];
            let body = render(tables, region).ok_or_else(|| format!("cannot fill {region:?}"))?;
            let indented = |line| format!("{indent}{line}").trim_end().to_owned();
            filled.extend(body.lines().map(indented));
            let end = lines.find(|line| comment(line) == "end generated");
            filled.push(end.ok_or_else(|| format!("{region:?} has no end"))?.into());
        }
    }
    Ok(filled.join("\n") + "\n")
}

fn render(tables: &Tables, region: &str) -> Option<String> {
    let mut words = region.split(' ');
    let list = words.next()?;
    let table = words.next();
    let range = words.next().unwrap_or("..");
    let settings = match table {
        None => return reasons::render(list, &tables.reason),
        Some("choice") => {
            return choices::render(list, select(&tables.choice, range, |it| &it.name)?);
        }
        Some("queue") => &tables.queue,
        Some("subscription") => &tables.subscription,
        Some(_) => return None,
    };
    let row = |setting| {
        let writers = [rust::render, cli::render, scripts::render];
        let row = writers.iter().find_map(|it| it(list, setting, tables))?;
        Some(if row.is_empty() { row } else { row + "\n" })
    };
    let selected = select(settings, range, |it| &it.name)?;
    selected.iter().map(row).collect()
}

fn select<'a, T>(rows: &'a [T], range: &str, name: fn(&T) -> &String) -> Option<&'a [T]> {
    let index = |wanted: &str, default| match wanted {
        "" => Some(default),
        _ => rows.iter().position(|row| name(row) == wanted),
    };
    let (first, last) = range.split_once("..")?;
    rows.get(index(first, 0)?..=index(last, rows.len() - 1)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outdated_paths(tables: &Tables) -> Vec<&'static str> {
        outdated_files(tables)
            .into_iter()
            .map(|(path, _)| path)
            .collect()
    }

    #[test]
    fn generated_lists_are_current() {
        let paths = outdated_paths(&Tables::read());
        assert!(paths.is_empty(), "run `cargo xtask generate`: {paths:?}");
    }

    #[test]
    fn new_rows_reach_every_file() {
        let mut tables = Tables::read();
        let new: Tables = toml::from_str(
            r#"
            reason = [{ code = "NEW", doc = "", action = "", grpc = "Aborted", http = "GONE" }]
            queue = [{ name = "colour", kind = "Colour", doc = "", en = "Colour", ru = "Цвет" }]
            subscription = []
            [[choice]]
            name = "Colour"
            doc = ""
            default = "red"
            values = [{ name = "red", en = "red", ru = "красный", doc = "" }]
            "#,
        )
        .expect("valid tables");
        tables.reason.extend(new.reason);
        tables.queue.extend(new.queue);
        tables.choice.extend(new.choice);
        assert_eq!(outdated_paths(&tables), FILES);
    }

    #[test]
    fn malformed_region_is_an_error() {
        for text in [
            "// generated: grpc-codes",
            "// generated: typo\n// end generated",
            "// generated: wire-names queue typo..\n// end generated",
        ] {
            assert!(fill_regions(&Tables::read(), text).is_err(), "{text}");
        }
    }
}

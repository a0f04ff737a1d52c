//! Rules on the size and layout of the code that rustfmt does not enforce.

use syn::visit::{self, Visit};
use syn::{Expr, Local, Pat};

use super::sources::{assert_none, sources};

const FILE_LINES_MAX: usize = 800;
const FUNCTION_LINES_MAX: usize = 100;
const COMMENT_COLUMNS_MAX: usize = 100;
/// The limit for lines that cannot be wrapped: code blocks, tables and trailing comments.
const UNWRAPPABLE_COLUMNS_MAX: usize = 110;

#[test]
fn files_stay_small() {
    let long = sources()
        .into_iter()
        .map(|s| (s.text.lines().count(), s.path));
    let long = long
        .filter(|(lines, _)| *lines >= FILE_LINES_MAX)
        .map(|(lines, path)| format!("{path}: {lines} lines"));
    assert_none(
        &long.collect::<Vec<_>>(),
        "split it by responsibility: a file has fewer than 800 lines",
    );
}

/// The numbers of the lines with a comment that is too wide.
fn wide_comments(text: &str) -> Vec<usize> {
    let mut is_in_block = false;
    let mut wide = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let limit = match line.trim_start().strip_prefix("//") {
            Some(comment) => {
                let comment = comment.trim_start_matches(['/', '!', ' ']);
                is_in_block ^= comment.starts_with("```");
                if is_in_block || comment.starts_with('|') {
                    UNWRAPPABLE_COLUMNS_MAX
                } else {
                    COMMENT_COLUMNS_MAX
                }
            }
            None if line.contains(" // ") => UNWRAPPABLE_COLUMNS_MAX,
            None => continue,
        };
        if line.chars().count() > limit {
            wide.push(number);
        }
    }
    wide
}

/// rustfmt does not wrap comments.
#[test]
fn comment_lines_are_at_most_100_columns() {
    let mut wide = Vec::new();
    for source in sources() {
        for number in wide_comments(&source.text) {
            wide.push(format!("{}:{number}", source.path));
        }
    }
    assert_none(&wide, "wrap it: a comment line has at most 100 columns");
}

#[test]
fn functions_stay_small() {
    let mut long = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test()) {
        for (name, line, length) in functions(source.non_test_text()) {
            if length > FUNCTION_LINES_MAX {
                long.push(format!("{}:{line}: {name} has {length} lines", source.path));
            }
        }
    }
    assert_none(&long, "split it: a function has at most 100 lines");
}

/// The name, first line and length of every function with a body. Relies on rustfmt, which puts the
/// closing brace at the indentation of the function's first line.
fn functions(text: &str) -> Vec<(String, usize, usize)> {
    let lines: Vec<&str> = text.lines().collect();
    let mut found = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let Some(name) = function_name(line) else {
            continue;
        };
        let indent = &line[..line.len() - line.trim_start().len()];
        let ends = |l: &&str| {
            l.strip_prefix(indent).is_some_and(|rest| {
                rest.starts_with('}') || rest.starts_with(')') && rest.ends_with(';')
            })
        };
        let one_line = line.ends_with(';') || line.ends_with('}');
        let length = if one_line {
            1
        } else {
            lines[index..]
                .iter()
                .position(ends)
                .map_or(1, |end| end + 1)
        };
        found.push((name.to_owned(), index + 1, length));
    }
    found
}

fn function_name(line: &str) -> Option<&str> {
    let (before, after) = line.split_once("fn ")?;
    let words = [
        "pub",
        "pub(crate)",
        "pub(super)",
        "const",
        "async",
        "unsafe",
        "extern",
        "\"C\"",
    ];
    let is_function = before.split_whitespace().all(|word| words.contains(&word));
    is_function.then(|| after.split(['(', '<']).next().unwrap_or_default())
}

/// Collects the patterns of statements like `let (a, b) = (x, y);`.
#[derive(Default)]
struct PairedLets(Vec<String>);

impl Visit<'_> for PairedLets {
    fn visit_local(&mut self, local: &Local) {
        let pattern = match &local.pat {
            Pat::Type(typed) => &*typed.pat,
            other => other,
        };
        // `let ... else` is allowed, because its tuple pattern is a single condition.
        if let Pat::Tuple(_) = pattern
            && let Some(init) = &local.init
            && matches!(*init.expr, Expr::Tuple(_))
            && init.diverge.is_none()
        {
            self.0.push(quote::quote!(#pattern).to_string());
        }
        visit::visit_local(self, local);
    }
}

fn paired_lets(text: &str) -> Vec<String> {
    let mut found = PairedLets::default();
    found.visit_file(&syn::parse_file(text).expect("valid Rust"));
    found.0
}

#[test]
fn let_statements_are_not_paired() {
    let mut paired = Vec::new();
    for source in sources()
        .iter()
        .filter(|source| source.text.contains("let ("))
    {
        for pattern in paired_lets(&source.text) {
            paired.push(format!("{}: let {pattern}", source.path));
        }
    }
    assert_none(&paired, "give each value its own `let`");
}

#[test]
fn layout_rules_detect_violations() {
    let long = format!(
        "fn long() {{\n{}}}\n",
        "    x();\n".repeat(FUNCTION_LINES_MAX)
    );
    assert_eq!(
        functions(&long),
        [("long".to_owned(), 1, FUNCTION_LINES_MAX + 2)]
    );
    let short = "    pub async fn a(\n        b: u8,\n    ) -> u8 {\n        b\n    }\n    fn c();\n    fn d() {}\n";
    let lengths: Vec<usize> = functions(short)
        .into_iter()
        .map(|(_, _, length)| length)
        .collect();
    assert_eq!(lengths, [5, 1, 1]);
    let wide = format!("/// {}\n", "x".repeat(COMMENT_COLUMNS_MAX));
    assert_eq!(
        wide_comments(&format!("/// ```\n{wide}/// ```\n{wide}")),
        [4]
    );
    assert_eq!(paired_lets("fn f() { let (a, b) = (1, 2); }"), ["(a , b)"]);
    let allowed = "fn f() { let (a, b) = g(); let (Some(c), 1) = (a, b) else { return }; }";
    assert!(paired_lets(allowed).is_empty());
}

//! Reads the Rust sources for the rules.

use std::fs;
use std::path::Path;

use crate::run::root;

/// A source file: its path relative to the repository root, and its text.
pub struct Source {
    pub path: String,
    pub text: String,
}

impl Source {
    /// The text without test-only code. By convention, the `tests` module is last in its file.
    pub fn non_test_text(&self) -> &str {
        match self.text.find("#[cfg(test)]\nmod tests {") {
            Some(end) => &self.text[..end],
            None => &self.text,
        }
    }

    pub fn is_test(&self) -> bool {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        let in_tests = self.path.split('/').any(|part| part == "tests");
        in_tests || name == "tests.rs" || name.ends_with("_test.rs") || name.ends_with("_tests.rs")
    }

    /// Numbered lines of non-test code. Comments are excluded, so they do not count as uses.
    pub fn code_lines(&self) -> impl Iterator<Item = (usize, &str)> {
        let lines = self
            .non_test_text()
            .lines()
            .enumerate()
            .map(|(index, line)| (index + 1, line));
        lines.map(|(number, line)| (number, line.split("//").next().unwrap_or_default()))
    }
}

/// Every Rust file of the workspace.
pub fn sources() -> Vec<Source> {
    let root = root();
    let mut found = Vec::new();
    for member in ["proto", "node", "client", "sim", "tests"] {
        collect_sources(root, &root.join(member), &mut found);
    }
    assert!(found.len() > 100, "the sources are found: {}", found.len());
    found.sort_by(|a, b| a.path.cmp(&b.path));
    found
}

fn collect_sources(root: &Path, dir: &Path, found: &mut Vec<Source>) {
    let Ok(entries) = fs::read_dir(dir) else {
        return;
    };
    for entry in entries {
        let path = entry.expect("an entry").path();
        if path.is_dir()
            && !["target", "node_modules", "proto/generated"]
                .iter()
                .any(|name| path.ends_with(name))
        {
            collect_sources(root, &path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).expect("a source file");
            let path = path
                .strip_prefix(root)
                .expect("below the root")
                .to_string_lossy()
                .into_owned();
            found.push(Source { path, text });
        }
    }
}

/// Panics if `broken` is not empty, listing each violation and how to fix it.
#[track_caller]
pub fn assert_none(broken: &[String], what_to_do: &str) {
    assert!(broken.is_empty(), "{what_to_do}\n  {}", broken.join("\n  "));
}

/// Finds the lines of non-test code that contain one of `words`. Skips files under the paths in
/// `allowed`.
pub fn find_uses(words: &[&str], allowed: &[&str]) -> Vec<String> {
    let mut places = Vec::new();
    for source in sources().iter().filter(|s| !s.is_test()) {
        if allowed.iter().any(|path| source.path.starts_with(path)) {
            continue;
        }
        for (number, line) in source
            .code_lines()
            .filter(|(_, line)| words.iter().any(|word| has_word(line, word)))
        {
            places.push(format!("{}:{number}: {}", source.path, line.trim()));
        }
    }
    places
}

/// Whether `word` occurs in `line`, other than as the suffix of a longer identifier.
pub fn has_word(line: &str, word: &str) -> bool {
    let part_of_name = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word)
        .any(|(at, _)| !line[..at].ends_with(part_of_name))
}

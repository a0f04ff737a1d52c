//! Extracts code blocks from Markdown pages and runs the commands in them.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use super::{Command, QUORATE, s};

/// A fenced code block.
pub struct Fenced {
    /// The line number of the opening fence.
    pub line: usize,
    /// The language tag, such as `sh`.
    pub language: String,
    /// The lines inside.
    pub lines: Vec<String>,
}

/// A block of commands and its expected output.
pub struct Block {
    /// The line number of the opening fence.
    pub line: usize,
    /// The commands, one per line.
    pub commands: String,
    /// The expected output lines.
    pub prints: Vec<String>,
}

/// All fenced blocks of a page, in order.
pub fn fenced_blocks(page: &str) -> Vec<Fenced> {
    let mut found: Vec<Fenced> = Vec::new();
    let mut inside = false;
    for (number, line) in page.lines().enumerate() {
        match (inside, line.trim_end().strip_prefix("```")) {
            (false, Some(language)) => {
                found.push(Fenced {
                    line: number + 1,
                    language: language.to_owned(),
                    lines: Vec::new(),
                });
                inside = true;
            }
            (true, Some(_)) => inside = false,
            (true, None) => found
                .last_mut()
                .expect("the block was begun")
                .lines
                .push(line.to_owned()),
            (false, None) => {}
        }
    }
    found
}

/// The `sh` blocks with the `text` blocks that follow them.
pub fn command_blocks(page: &str) -> Vec<Block> {
    let mut found: Vec<Block> = Vec::new();
    for Fenced {
        line,
        language,
        lines,
    } in fenced_blocks(page)
    {
        match language.as_str() {
            "sh" => found.push(Block {
                line,
                commands: lines.join("\n"),
                prints: Vec::new(),
            }),
            "text" => found
                .last_mut()
                .expect("commands come first")
                .prints
                .extend(lines),
            _ => {}
        }
    }
    found
}

/// Creates a directory for `PATH` under `scratch`, with a `quorate` symlink to the binary under
/// test.
pub fn create_bin_dir(scratch: &Path) -> PathBuf {
    let bin = scratch.join("bin");
    fs::create_dir_all(&bin).expect("a directory for the command");
    symlink(QUORATE, bin.join("quorate")).expect("a link to the command");
    bin
}

impl Block {
    /// Runs the commands. Returns a description of the mismatch if the output differs from the
    /// page.
    pub fn run(&self, page: &str, endpoints: &str, bin: &Path) -> Option<String> {
        let path = format!(
            "{}:{}",
            bin.display(),
            std::env::var("PATH").unwrap_or_default()
        );
        let ran = Command::of("sh", endpoints, &["-e", "-c", &self.commands])
            .env("PATH", Path::new(&path))
            .timeout(s(120))
            .run()
            .ok();
        let printed: Vec<&str> = ran.stdout.lines().collect();
        let same = printed.len() == self.prints.len()
            && printed
                .iter()
                .zip(&self.prints)
                .all(|(line, written)| matches_documented(line, written));
        (!same).then(|| {
            format!(
                "{page}, the commands from line {} on print\n{}\nand not\n{}",
                self.line,
                printed.join("\n"),
                self.prints.join("\n")
            )
        })
    }
}

/// Whether an output line matches the documented one, in which `…` is a wildcard.
fn matches_documented(line: &str, written: &str) -> bool {
    let mut rest = line.trim_end();
    let mut parts = written.trim_end().split('…');
    let first = parts.next().unwrap_or_default().trim_end_matches(' ');
    let Some(after) = rest.strip_prefix(first) else {
        return false;
    };
    rest = after;
    let mut parts: Vec<&str> = parts.map(str::trim).collect();
    let Some(last) = parts.pop() else {
        return rest.trim().is_empty();
    };
    for part in parts {
        match rest.find(part) {
            Some(at) => rest = &rest[at + part.len()..],
            None => return false,
        }
    }
    rest.ends_with(last)
}

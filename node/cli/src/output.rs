//! Writes tables, text and JSON lines, and masks terminal control characters in them.

use std::borrow::Cow;
use std::io::{IsTerminal as _, Write as _};

use serde_json::Value;

use super::Failure;
use super::table::Table;

/// How a command answers on standard output.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// Human-readable text.
    Table,
    /// One JSON object per line.
    Json,
}

/// Whether standard output may carry colours and move the cursor: a terminal, and nobody objects.
pub(super) fn coloured() -> bool {
    std::io::stdout().is_terminal() && !is_plain()
}

/// The same for standard error.
pub(super) fn errors_are_coloured() -> bool {
    std::io::stderr().is_terminal() && !is_plain()
}

/// Whether the user objects to colours (no-color.org), or the terminal knows none.
pub(super) fn is_plain() -> bool {
    let objects = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    objects || std::env::var_os("TERM").is_some_and(|term| term == "dumb")
}

/// Says on standard error what the user should know though the command goes on.
pub(super) fn warn(what: &str) {
    let (on, off) = if errors_are_coloured() { ("\x1b[1;33m", "\x1b[0m") } else { ("", "") };
    // If it cannot be said there is nobody to say that to.
    let _ = writeln!(std::io::stderr().lock(), "{on}warning:{off} {what}");
}

/// Whether a character changes what a terminal does, or the direction in which it writes what follows.
fn controls(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// What may be shown to people: whoever wrote it does not control their terminal.
pub(super) fn masked(text: &str) -> Cow<'_, str> {
    let controls = |c: char| controls(c) && !matches!(c, '\n' | '\t');
    if text.contains(controls) { text.replace(controls, "·").into() } else { text.into() }
}

/// How many characters a line of standard output has room for.
pub(super) fn columns() -> usize {
    let stdout = std::io::stdout();
    if !stdout.is_terminal() {
        return usize::MAX;
    }
    match rustix::termios::tcgetwinsize(stdout) {
        Ok(size) if size.ws_col > 0 => size.ws_col.into(),
        _ => usize::MAX,
    }
}

/// One line of JSON. What could control a terminal is escaped, which changes no value.
pub(super) fn json_line(value: &Value) -> String {
    let text = value.to_string();
    if !text.contains(controls) {
        return text;
    }
    let escaped = |c: char| if controls(c) { format!("\\u{:04x}", u32::from(c)) } else { c.into() };
    text.chars().map(escaped).collect()
}

/// Writes a table, or a list of names and values.
pub(super) fn print_table(table: &Table) -> Result<(), Failure> {
    print_bytes_line(table.text(columns()).as_bytes())
}

/// Writes one object on one line.
pub(super) fn print_json(value: &Value) -> Result<(), Failure> {
    print_bytes_line(json_line(value).as_bytes())
}

/// Writes a line.
pub(super) fn print_line(line: &str) -> Result<(), Failure> {
    print_bytes_line(masked(line).as_bytes())
}

/// Writes bytes as a line. A reader that went away is no error: it has what it wanted.
pub(super) fn print_bytes_line(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(bytes).and_then(|()| stdout.write_all(b"\n"));
    match written.and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(unwritable(&error)),
        _ => Ok(()),
    }
}

/// Standard output does not take what was written.
pub(super) fn unwritable(error: &std::io::Error) -> Failure {
    Failure::new(
        format!("failed to write to standard output: {error}"),
        "check the disk or the program reading it",
    )
}

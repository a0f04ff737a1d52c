//! Writes tables, text and JSON lines, and masks terminal control characters in them.

pub(crate) mod frame;
pub(crate) mod json;
pub(crate) mod table;
pub(crate) mod terminal;

use std::io::Write as _;

use serde_json::Value;

use super::Failure;
use table::Table;
use terminal::{is_control_char, is_stderr_coloured, masked, terminal_width};

/// The format of a command's output.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// Human-readable text.
    Table,
    /// One JSON object per line.
    Json,
}

/// Prints a warning to standard error.
pub(super) fn warn(what: &str) {
    let (on, off) = if is_stderr_coloured() {
        ("\x1b[1;33m", "\x1b[0m")
    } else {
        ("", "")
    };
    // A failed write to standard error cannot be reported anywhere.
    let _ = writeln!(
        std::io::stderr().lock(),
        "{on}warning:{off} {}",
        masked(what)
    );
}

/// Formats one line of JSON. Terminal control characters are escaped, which does not change the
/// values.
pub(super) fn json_line(value: &Value) -> String {
    let text = value.to_string();
    if !text.contains(is_control_char) {
        return text;
    }
    let escaped = |c: char| {
        if is_control_char(c) {
            format!("\\u{:04x}", u32::from(c))
        } else {
            c.into()
        }
    };
    text.chars().map(escaped).collect()
}

/// Writes a table, or a list of names and values.
pub(super) fn print_table(table: &Table) -> Result<(), Failure> {
    print_bytes_line(table.render(terminal_width()).as_bytes())
}

/// Writes one object on one line.
pub(super) fn print_json(value: &Value) -> Result<(), Failure> {
    print_bytes_line(json_line(value).as_bytes())
}

/// Reports a successful change to the item `name`.
pub(super) fn print_done(name: &str, what: &str, format: Format) -> Result<(), Failure> {
    match format {
        Format::Json => print_json(&serde_json::json!({ "name": name })),
        Format::Table => print_line(&format!("{name} {what}")),
    }
}

/// Writes a line.
pub(super) fn print_line(line: &str) -> Result<(), Failure> {
    print_bytes_line(masked(line).as_bytes())
}

/// Writes raw bytes and a newline. A broken pipe is not an error: the reader has all it wanted.
pub(super) fn print_bytes_line(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    let written = stdout
        .write_all(bytes)
        .and_then(|()| stdout.write_all(b"\n"));
    match written.and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(stdout_failure(&error)),
        _ => Ok(()),
    }
}

/// The failure for a write error on standard output.
pub(super) fn stdout_failure(error: &std::io::Error) -> Failure {
    Failure::new(
        format!("failed to write to standard output: {error}"),
        "check the disk or the program reading it",
    )
}

/// Notes on standard error that a list was truncated.
pub(super) fn note_truncated(shown: u64) {
    let _ = writeln!(
        std::io::stderr().lock(),
        "note: only the first {shown} are listed; raise --count for more"
    );
}

/// Prints a hint on standard error.
pub(super) fn note(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}"); // standard error may be closed
}

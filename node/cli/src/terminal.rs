//! Terminal capabilities, and masking of text that could control a terminal.

use std::borrow::Cow;
use std::io::IsTerminal as _;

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

/// Whether a character changes what a terminal does, or the direction in which it writes what follows.
pub(super) fn controls(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// What may be shown to people: whoever wrote it does not control their terminal.
pub(super) fn masked(text: &str) -> Cow<'_, str> {
    let controls = |c: char| controls(c) && !matches!(c, '\n' | '\t');
    if text.contains(controls) {
        text.replace(controls, "·").into()
    } else {
        text.into()
    }
}

/// A name as one word of a suggested shell command.
pub(super) fn quoted(name: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-/:@".contains(c);
    if name.chars().all(is_plain) {
        name.into()
    } else {
        format!("'{}'", name.replace('\'', r"'\''")).into()
    }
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

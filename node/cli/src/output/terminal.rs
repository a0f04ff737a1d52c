//! Terminal capabilities, and masking of text that could control a terminal.

use std::borrow::Cow;
use std::io::IsTerminal as _;

/// Whether standard output may use colours and cursor movement: it is a terminal, and colours are
/// not disabled.
pub(crate) fn is_stdout_coloured() -> bool {
    std::io::stdout().is_terminal() && !is_plain()
}

/// Whether standard error may use colours.
pub(crate) fn is_stderr_coloured() -> bool {
    std::io::stderr().is_terminal() && !is_plain()
}

/// Whether colours are disabled by `NO_COLOR` (no-color.org) or a dumb terminal.
pub(crate) fn is_plain() -> bool {
    let objects = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    objects || std::env::var_os("TERM").is_some_and(|term| term == "dumb")
}

/// Whether a character is a control character or changes the text direction.
pub(crate) fn is_control_char(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Masks control characters except newline and tab, so that untrusted text cannot control the
/// terminal.
pub(crate) fn masked(text: &str) -> Cow<'_, str> {
    let is_masked = |c: char| is_control_char(c) && !matches!(c, '\n' | '\t');
    if text.contains(is_masked) {
        text.replace(is_masked, "·").into()
    } else {
        text.into()
    }
}

/// Quotes a name, if necessary, for use in a suggested shell command.
pub(crate) fn quoted(name: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-/:@".contains(c);
    if name.chars().all(is_plain) {
        name.into()
    } else {
        format!("'{}'", name.replace('\'', r"'\''")).into()
    }
}

/// The terminal's width; `usize::MAX` if it is unknown or standard output is not a terminal.
pub(crate) fn terminal_width() -> usize {
    let stdout = std::io::stdout();
    if !stdout.is_terminal() {
        return usize::MAX;
    }
    match rustix::termios::tcgetwinsize(stdout) {
        Ok(size) if size.ws_col > 0 => size.ws_col.into(),
        _ => usize::MAX,
    }
}

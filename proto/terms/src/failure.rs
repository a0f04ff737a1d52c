//! The description of a failure: its reason, optionally followed by a NUL and a stack trace.

use crate::limits::{REASON_BYTES_MAX, STACK_BYTES_MAX};

const SEPARATOR: char = '\0';

/// Joins a reason and a stack trace, which is cut to its limit.
pub fn join(reason: &str, stack: &str) -> String {
    let reason = reason.replace(SEPARATOR, " ");
    let stack = cut(stack, STACK_BYTES_MAX);
    if stack.is_empty() {
        reason
    } else {
        format!("{reason}{SEPARATOR}{stack}")
    }
}

/// The reason and the stack trace.
pub fn split(failure: &str) -> (&str, &str) {
    failure.split_once(SEPARATOR).unwrap_or((failure, ""))
}

/// Cuts a reason to its limit.
pub fn cut_reason(reason: &str) -> &str {
    cut(reason, REASON_BYTES_MAX)
}

fn cut(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}

/// Normalizes a reason so that similar failures compare equal: each quoted text and each word with
/// a digit, such as an order number, becomes `…`. The error type before the first colon and HTTP
/// status codes stay.
pub fn kind_of(reason: &str) -> String {
    let start = reason
        .find(": ")
        .filter(|end| !reason[..*end].contains(' '))
        .unwrap_or(0);
    let mut kind = reason[..start].to_owned();
    let mut rest = &reason[start..];
    let is_word = |c: char| c.is_alphanumeric() || "-_@".contains(c);
    while let Some(first) = rest.chars().next() {
        let opens = "\"'`".contains(first) && !kind.ends_with(char::is_alphanumeric);
        let (length, varies) = match rest[first.len_utf8()..].find(first).filter(|_| opens) {
            Some(inner) => (inner + 2, true),
            None if is_word(first) => {
                let word = rest.split(|c| !is_word(c)).next().unwrap_or(rest);
                let is_status = ["HTTP ", "status ", "status code "]
                    .iter()
                    .any(|it| kind.ends_with(it));
                (
                    word.len(),
                    !is_status && word.contains(|c: char| c.is_ascii_digit() || c == '@'),
                )
            }
            None => (first.len_utf8(), false),
        };
        kind.push_str(if varies { "…" } else { &rest[..length] });
        rest = &rest[length..];
    }
    kind
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_reason_and_stack_trace_stay_separate_when_encoded_together() {
        let joined = join("a\0b", &"é".repeat(STACK_BYTES_MAX));
        assert_eq!(split(&joined), ("a b", &*"é".repeat(STACK_BYTES_MAX / 2)));
        assert_eq!(split(&join("a", "")), ("a", ""));
    }

    #[test]
    fn failure_reasons_are_normalized_by_masking_ids_and_quoted_values() {
        for (reason, kind) in [
            (
                "ValueError: order 1042 isn't paid",
                "ValueError: order … isn't paid",
            ),
            (
                "S3Error: no key \"a b\" for ann@example.org",
                "S3Error: no key … for ….org",
            ),
            (
                "HTTP 503 for 6f1c2d7e-0b1a-4c6e-9d3f-5a8b7c6d5e4f: 'Müller'",
                "HTTP 503 for …: …",
            ),
        ] {
            assert_eq!(kind_of(reason), kind);
        }
    }
}

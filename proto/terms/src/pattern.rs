//! Subject patterns: dot-separated tokens, where `*` matches any one token and a final `>` matches
//! one or more.

use crate::limits::SUBJECT_BYTES_MAX;

/// Checks a pattern's syntax, and describes any problem. An empty pattern is valid, and means no
/// condition.
pub fn check(pattern: &str) -> Result<(), String> {
    if pattern.len() > SUBJECT_BYTES_MAX {
        return Err(format!(
            "a pattern can have at most {SUBJECT_BYTES_MAX} bytes, got {}",
            pattern.len()
        ));
    }
    if pattern.is_empty() {
        return Ok(());
    }
    let mut tokens = pattern.split('.').peekable();
    while let Some(token) = tokens.next() {
        if token.is_empty() {
            return Err(format!("{pattern:?} has an empty token"));
        }
        if token.len() > 1 && token.contains(['*', '>']) {
            return Err(format!(
                "invalid pattern {pattern:?}: a wildcard must be a whole token between dots"
            ));
        }
        if token == ">" && tokens.peek().is_some() {
            return Err(format!(
                "invalid pattern {pattern:?}: > must be the last token"
            ));
        }
    }
    Ok(())
}

/// Checks a subject's syntax, and describes any problem. An empty subject is valid, and means no
/// subject.
pub fn check_subject(subject: &str) -> Result<(), String> {
    if !subject.is_empty() && subject.split('.').any(str::is_empty) {
        return Err(format!("{subject:?} has an empty token"));
    }
    match subject.contains(['*', '>']) {
        true => Err(format!(
            "{subject:?} contains a wildcard, which is allowed only in patterns"
        )),
        false => Ok(()),
    }
}

/// Whether a subject matches a pattern that is not empty.
pub fn matches(pattern: &str, subject: &str) -> bool {
    if subject.is_empty() {
        return false; // no token at all
    }
    let mut pattern = pattern.split('.');
    let mut subject = subject.split('.');
    loop {
        match (pattern.next(), subject.next()) {
            (Some(">"), Some(_)) | (None, None) => return true,
            (Some("*"), Some(_)) => {}
            (Some(wanted), Some(token)) if wanted == token => {}
            _ => return false,
        }
    }
}

/// Whether `pattern` matches every subject that `other` matches. Neither may be empty.
pub fn covers(pattern: &str, other: &str) -> bool {
    let mut pattern = pattern.split('.');
    let mut other = other.split('.');
    loop {
        match (pattern.next(), other.next()) {
            (Some(">"), Some(_)) | (None, None) => return true,
            (_, Some(">")) => return false,
            (Some("*"), Some(_)) => {}
            (Some(wanted), Some(token)) if wanted == token => {}
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subject_with_an_empty_segment_or_a_wildcard_is_invalid() {
        for fine in ["", "orders", "orders.eu.created", "ä b"] {
            assert_eq!(check_subject(fine), Ok(()));
        }
        for wrong in [".", "a..b", ".a", "a.", "a.*.b", "a.>", "a*"] {
            assert!(check_subject(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn patterns_match_as_documented() {
        let cases = [
            ("orders.*.created", "orders.eu.created", true),
            ("orders.*.created", "orders.eu.de.created", false),
            ("orders.>", "orders.eu.created", true),
            ("orders.>", "orders", false),
            (">", "orders", true),
            ("*", "orders.eu", false),
            ("orders", "orders", true),
            ("orders", "order", false),
            ("*", "", false),
            (">", "", false),
        ];
        for (pattern, subject, expected) in cases {
            assert_eq!(matches(pattern, subject), expected, "{pattern} {subject}");
        }
    }

    #[test]
    fn pattern_covers_another_pattern_only_if_it_matches_a_superset_of_subjects() {
        let cases = [
            (">", "a.>", true),
            ("a.>", "a.>", true),
            ("a.>", "a.*.b", true),
            ("a.>", "a", false),
            ("a.*", "a.>", false),
            ("a.*", "a.*", true),
            ("a.*", "a.b", true),
            ("a.b", "a.*", false),
            ("*", ">", false),
            ("a.b", "a.b", true),
        ];
        for (pattern, other, expected) in cases {
            assert_eq!(covers(pattern, other), expected, "{pattern} {other}");
        }
    }

    #[test]
    fn invalid_patterns_are_rejected() {
        for bad in ["a..b", ".", "a.>.b", "a*", "a.b>", ">>"] {
            assert!(check(bad).is_err(), "{bad}");
        }
        for good in ["", "a", "*", ">", "a.*.b.>"] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
    }
}

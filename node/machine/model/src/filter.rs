//! Validates and evaluates subscription filters in the reference model.

use quorate_machine::command::Filter;
use quorate_machine::message::Message;

fn split_tokens(text: &str) -> Vec<&str> {
    if text.is_empty() {
        Vec::new()
    } else {
        text.split('.').collect()
    }
}

/// Whether a subject pattern is well formed.
pub(crate) fn is_pattern(pattern: &str) -> bool {
    let tokens = split_tokens(pattern);
    let is_token = |at: usize| match tokens[at] {
        "" => false,
        "*" => true,
        ">" => at + 1 == tokens.len(),
        token => !token.contains(['*', '>']),
    };
    (0..tokens.len()).all(is_token)
}

fn matches(pattern: &[&str], subject: &[&str]) -> bool {
    match (pattern, subject) {
        ([], []) => true,
        ([">"], [_, ..]) => true,
        (["*", pattern @ ..], [_, subject @ ..]) => matches(pattern, subject),
        ([wanted, pattern @ ..], [token, subject @ ..]) => {
            wanted == token && matches(pattern, subject)
        }
        _ => false,
    }
}

/// Whether a route's pattern matches a subject.
pub(crate) fn matches_route(pattern: &str, subject: &str) -> bool {
    matches(&split_tokens(pattern), &split_tokens(subject))
}

/// Whether a message meets every condition.
pub(crate) fn matches_filter(filter: Option<&Filter>, message: &Message) -> bool {
    let Some(filter) = filter else { return true };
    let subject = filter.subject.is_empty()
        || matches(
            &split_tokens(&filter.subject),
            &split_tokens(&message.subject),
        );
    subject
        && filter
            .headers
            .iter()
            .all(|wanted| message.headers.contains(wanted))
}

#[cfg(test)]
mod tests {
    use quorate_machine::message::Header;

    use super::*;

    fn header(name: &str, value: &'static str) -> Header {
        Header {
            name: name.into(),
            value: value.into(),
        }
    }

    #[test]
    fn pattern_matches_the_expected_subjects() {
        let cases = [
            ("a.*.c", "a.b.c", true),
            ("a.*.c", "a.b.b.c", false),
            ("a.*", "a", false),
            ("a.>", "a.b.c", true),
            ("a.>", "a", false),
            (">", "a", true),
            (">", "", false),
            ("*", "", false),
            ("*", "a.b", false),
            ("a.b", "a.b", true),
            ("a.b", "a", false),
            ("", "a", true),
            ("", "", true),
        ];
        for (pattern, subject, expected) in cases {
            let filter = Filter {
                subject: pattern.into(),
                headers: Vec::new(),
            };
            let message = Message {
                subject: subject.into(),
                ..Message::default()
            };
            assert_eq!(
                matches_filter(Some(&filter), &message),
                expected,
                "{pattern} {subject}"
            );
        }
    }

    #[test]
    fn subject_pattern_rejects_misplaced_wildcards_and_empty_segments() {
        for good in ["", "a", "*", ">", "a.*.b.>"] {
            assert!(is_pattern(good), "{good}");
        }
        for bad in [".", "a..b", "a.", ">.a", "a*", "a.b>", "**"] {
            assert!(!is_pattern(bad), "{bad}");
        }
    }

    #[test]
    fn filter_requires_all_headers_to_match() {
        let filter = Filter {
            subject: String::new(),
            headers: vec![header("a", "1"), header("b", "2")],
        };
        let message = |headers| Message {
            headers,
            ..Message::default()
        };
        assert!(matches_filter(
            Some(&filter),
            &message(vec![header("b", "2"), header("a", "0"), header("a", "1")])
        ));
        assert!(!matches_filter(
            Some(&filter),
            &message(vec![header("a", "1"), header("b", "1")])
        ));
        assert!(!matches_filter(
            Some(&filter),
            &message(vec![header("a", "1")])
        ));
    }
}

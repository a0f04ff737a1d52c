//! Fuzzes subject patterns: if one pattern covers another, it must match all the same subjects.

#![no_main]

use quorate_terms::pattern::{check, covers, matches};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    let mut parts = text.splitn(3, '\n');
    let (Some(one), Some(other), Some(subject)) = (parts.next(), parts.next(), parts.next()) else {
        return;
    };
    if check(one).is_ok() && check(other).is_ok() && covers(one, other) && matches(other, subject) {
        assert!(
            matches(one, subject),
            "{one:?} covers {other:?}, and does not match {subject:?}"
        );
    }
});

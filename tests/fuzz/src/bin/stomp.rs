//! Fuzzes the parsing of STOMP commands and headers.

#![no_main]

use quorate_stomp::frame::{HeadParser, Version, Writer};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    for version in [Version::V10, Version::V11, Version::V12] {
        let Ok(Some(head)) = HeadParser::default().parse(data, version) else {
            continue;
        };
        let mut out = Vec::new();
        let mut frame = Writer::new(&mut out, Version::V12, "SEND");
        for (name, value) in &head.headers {
            frame.header(name, value);
        }
        frame.end();
        let again = HeadParser::default().parse(&out, Version::V12);
        assert_eq!(
            again.ok().flatten().map(|it| it.headers),
            Some(head.headers)
        );
    }
});

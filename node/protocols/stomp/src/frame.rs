//! Parses the command and headers of a frame, and writes frames.

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::Error;
use crate::limits::{HEAD_BYTES_MAX, HEADERS_MAX, ID_BYTES_MAX};

/// A version of the protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// Has no escapes in headers. All versions write `CONNECT` and `CONNECTED` this way.
    #[default]
    V10,
    /// Adds escapes, heartbeats and `NACK`.
    V11,
    /// Adds the escape for a carriage return, and the `ack` header of messages.
    V12,
}

impl Version {
    /// The latest version in an `accept-version` header.
    pub(crate) fn negotiate(accepted: &str) -> Option<Self> {
        let is_accepted = |it: &Self| accepted.split(',').any(|name| name.trim() == it.name());
        [Self::V12, Self::V11, Self::V10]
            .into_iter()
            .find(is_accepted)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::V10 => "1.0",
            Self::V11 => "1.1",
            Self::V12 => "1.2",
        }
    }
}

/// A frame without its body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// Such as `SEND`.
    pub command: String,
    /// The headers. If one is repeated, only its first value is kept.
    pub headers: BTreeMap<String, String>,
    /// The size on the wire.
    pub bytes: usize,
}

/// Parses a frame's head as it arrives. Remembers how far it has searched for the end of the head,
/// so that it scans each byte only once.
#[derive(Default)]
pub struct HeadParser {
    scanned: usize,
}

impl HeadParser {
    /// Parses the head at the start of `input`, which must begin with its command. After `None`,
    /// call it again with more input.
    ///
    /// # Errors
    /// The head is malformed or too large.
    pub fn parse(&mut self, input: &[u8], version: Version) -> Result<Option<Head>, Error> {
        for at in self.scanned..input.len().min(HEAD_BYTES_MAX) {
            let text = &input[..=at];
            if input[at] == 0 {
                return Err(malformed("an empty line must follow the headers"));
            }
            if text.ends_with(b"\n\n") || text.ends_with(b"\n\r\n") {
                self.scanned = 0;
                return parse_head(text, version).map(Some);
            }
        }
        self.scanned = input.len();
        match input.len() < HEAD_BYTES_MAX {
            true => Ok(None),
            false => Err(too_large(format!(
                "a frame's headers may have {HEAD_BYTES_MAX} bytes"
            ))),
        }
    }
}

fn parse_head(text: &[u8], version: Version) -> Result<Head, Error> {
    let bytes = text.len();
    let text = str::from_utf8(text).map_err(|_| malformed("the headers are not UTF-8"))?;
    let mut lines = text.lines().take_while(|line| !line.is_empty());
    let command = lines.next().unwrap_or_default().to_owned();
    let mut headers = BTreeMap::new();
    for (index, line) in lines.enumerate() {
        if index == HEADERS_MAX {
            return Err(too_large(format!("a frame may have {HEADERS_MAX} headers")));
        }
        let (name, value) = (line.split_once(':'))
            .ok_or_else(|| malformed(format!("the header {line:.64} has no colon")))?;
        let value = unescape(value, version)?;
        headers.entry(unescape(name, version)?).or_insert(value);
    }
    Ok(Head {
        command,
        headers,
        bytes,
    })
}

fn unescape(text: &str, version: Version) -> Result<String, Error> {
    if version == Version::V10 || !text.contains('\\') {
        return Ok(text.into());
    }
    let mut plain = String::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(one) = rest.next() {
        plain.push(match (one == '\\').then(|| rest.next()) {
            None => one,
            Some(Some('\\')) => '\\',
            Some(Some('c')) => ':',
            Some(Some('n')) => '\n',
            Some(Some('r')) => '\r',
            Some(_) => return Err(malformed(format!("{text:.64} has an undefined escape"))),
        });
    }
    Ok(plain)
}

pub(crate) fn malformed(detail: impl Into<String>) -> Error {
    Error::new("Malformed frame", detail)
}

pub(crate) fn too_large(detail: impl Into<String>) -> Error {
    Error::new("Frame too large", detail)
}

impl Head {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(String::as_str)
    }

    pub(crate) fn require(&self, name: &str) -> Result<&str, Error> {
        self.get(name).ok_or_else(|| Error::missing(name))
    }

    /// Reads a header that holds an id. The length is limited, because the connection keeps ids in
    /// memory.
    pub(crate) fn id(&self, name: &str) -> Result<Option<&str>, Error> {
        match self.get(name) {
            Some(id) if id.len() > ID_BYTES_MAX => Err(Error::invalid(
                name,
                &format!("at most {ID_BYTES_MAX} bytes"),
            )),
            id => Ok(id),
        }
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, Error> {
        let parsed = self.get(name).map(|text| text.trim().parse());
        parsed
            .transpose()
            .map_err(|_| Error::invalid(name, "a whole number in range"))
    }

    /// Reads a boolean header, ignoring case because Python's clients write `True`.
    pub(crate) fn flag(&self, name: &str) -> Result<Option<bool>, Error> {
        let parsed = self
            .get(name)
            .map(|text| text.trim().to_ascii_lowercase().parse());
        parsed
            .transpose()
            .map_err(|_| Error::invalid(name, "true or false"))
    }
}

/// Appends one frame to a buffer.
pub struct Writer<'a> {
    out: &'a mut Vec<u8>,
    version: Version,
}

impl<'a> Writer<'a> {
    /// Starts a frame.
    pub fn new(out: &'a mut Vec<u8>, version: Version, command: &str) -> Self {
        out.extend(command.as_bytes());
        out.push(b'\n');
        Self { out, version }
    }

    /// Adds a header. No version can represent a NUL, so it becomes U+FFFD. A value that is not
    /// UTF-8 is left out.
    pub fn header(&mut self, name: &str, value: impl AsRef<[u8]>) {
        if str::from_utf8(value.as_ref()).is_err() {
            return;
        }
        self.put_escaped(name.as_bytes(), true);
        self.out.push(b':');
        self.put_escaped(value.as_ref(), false);
        self.out.push(b'\n');
    }

    /// Writes a header name or value with escapes. STOMP 1.0 defines no escapes, but even in that
    /// version, any newline and any colon in a name is escaped, because it would break the header.
    fn put_escaped(&mut self, text: &[u8], is_name: bool) {
        let has_escapes = self.version > Version::V10;
        for byte in text {
            self.out.extend_from_slice(match byte {
                0 => "\u{fffd}".as_bytes(),
                b'\n' => br"\n",
                b'\r' if self.version == Version::V12 => br"\r",
                b':' if has_escapes || is_name => br"\c",
                b'\\' if has_escapes => br"\\",
                other => std::slice::from_ref(other),
            });
        }
    }

    /// Ends the frame with a body, and its `content-length`.
    pub fn body(mut self, body: &[u8]) {
        self.header("content-length", body.len().to_string());
        self.out.push(b'\n');
        self.out.extend_from_slice(body);
        self.out.push(0);
    }

    /// Ends a frame that cannot have a body.
    pub fn end(self) {
        self.out.extend(b"\n\0");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &[u8], version: Version) -> Result<Head, Error> {
        let mut parser = HeadParser::default();
        let mut prefixes = (1..=text.len()).map(|end| parser.parse(&text[..end], version));
        prefixes
            .find_map(Result::transpose)
            .expect("the head is complete")
    }

    #[test]
    fn headers_survive_each_version_that_has_escapes() {
        let odd = "a:b\\n\nü\r";
        let mut out = Vec::new();
        let mut frame = Writer::new(&mut out, Version::V12, "SEND");
        frame.header(odd, odd);
        frame.header(odd, "second");
        frame.end();
        let head = parse(&out, Version::V12).unwrap();
        assert_eq!(head.headers, [(odd.into(), odd.into())].into());
        assert_eq!(head.bytes, out.len() - 1);
    }

    #[test]
    fn version_1_0_takes_backslashes_literally_and_cannot_be_injected() {
        let head = parse(b"SEND\r\npath:c:\\temp\r\n\r\n", Version::V10).unwrap();
        assert_eq!(head.get("path"), Some("c:\\temp"));

        let mut out = Vec::new();
        let mut frame = Writer::new(&mut out, Version::V10, "MESSAGE");
        frame.header("ack:1", "x\nack:2\0");
        frame.end();
        assert_eq!(parse(&out, Version::V10).unwrap().get("ack"), None);
    }

    #[test]
    fn malformed_and_oversized_heads_are_refused() {
        let long = [b"SEND\na:".as_slice(), &[b'x'; HEAD_BYTES_MAX]].concat();
        let many = format!("SEND\n{}\n", "a:b\n".repeat(HEADERS_MAX + 1));
        for (text, cause) in [
            (b"SEND\na:\\t\n\n".as_slice(), "undefined escape"),
            (b"SEND\na\n\n", "no colon"),
            (b"SEND\na:b\n\0", "an empty line"),
            (b"SEND\na:\xff\n\n", "not UTF-8"),
            (&long, "65536 bytes"),
            (many.as_bytes(), "1024 headers"),
        ] {
            let error = parse(text, Version::V12).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}

//! Decodes text files, with or without a byte order mark, with LF or CRLF line ends.
//!
//! Every text file that the product reads goes through here. A file then either decodes like plain
//! UTF-8 with LF line ends, or gives an error that names the cause.

use std::io::Read;
use std::{fmt, io};

const UTF8_BOM: &[u8] = b"\xEF\xBB\xBF";

/// The reason why an input is not usable text. Its text, such as "it is encoded as UTF-16", is
/// meant to follow the input's name.
#[derive(Debug)]
#[non_exhaustive]
pub enum Error {
    /// It is UTF-16 or UTF-32.
    Utf16,
    /// It has bytes that are not UTF-8.
    NotUtf8 {
        /// The line of the first such byte, from 1.
        line: usize,
    },
    /// It exceeds the limit of its reader.
    TooLarge {
        /// The limit.
        bytes_max: u64,
    },
    /// Reading failed.
    Io(io::Error),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Utf16 => f.write_str("it is encoded as UTF-16; save it as UTF-8"),
            Self::NotUtf8 { line } => write!(f, "line {line} is not valid UTF-8; save it as UTF-8"),
            Self::TooLarge { bytes_max } => {
                write!(f, "it is larger than the limit of {bytes_max} bytes")
            }
            Self::Io(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for Error {}

/// Removes a UTF-8 byte order mark from the start of an input.
///
/// # Errors
/// The input starts with the byte order mark of UTF-16, or with two ASCII characters in that
/// encoding.
pub fn without_bom(start: &[u8]) -> Result<&[u8], Error> {
    match start {
        [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] => Err(Error::Utf16),
        [b'\t'..=b'~', 0, b'\t'..=b'~', 0, ..] | [0, b'\t'..=b'~', 0, b'\t'..=b'~', ..] => {
            Err(Error::Utf16)
        }
        _ => Ok(start.strip_prefix(UTF8_BOM).unwrap_or(start)),
    }
}

/// Removes the LF or CRLF at the end of a line.
pub fn without_line_end(line: &[u8]) -> &[u8] {
    line.strip_suffix(b"\n")
        .map_or(line, |line| line.strip_suffix(b"\r").unwrap_or(line))
}

/// A whole input as text, without a byte order mark and with LF line ends.
///
/// # Errors
/// It is not UTF-8.
pub fn decode(bytes: &[u8]) -> Result<String, Error> {
    let bytes = without_bom(bytes)?;
    let text = std::str::from_utf8(bytes).map_err(|error| Error::NotUtf8 {
        line: 1 + bytes[..error.valid_up_to()]
            .iter()
            .filter(|byte| **byte == b'\n')
            .count(),
    })?;
    Ok(text.replace("\r\n", "\n"))
}

/// Reads and [decodes](decode) an input. It reads no further than the limit.
///
/// # Errors
/// Reading failed, or the input is too large or not UTF-8.
pub fn read(input: impl Read, bytes_max: u64) -> Result<String, Error> {
    let mut bytes = Vec::new();
    input
        .take(bytes_max.saturating_add(1))
        .read_to_end(&mut bytes)
        .map_err(Error::Io)?;
    if bytes.len() as u64 > bytes_max {
        return Err(Error::TooLarge { bytes_max });
    }
    decode(&bytes)
}

/// The first line that is not blank, without its line end.
pub fn first_line(text: &str) -> Option<&str> {
    text.lines().find(|line| !line.trim().is_empty())
}

/// Masks the user name and password of a URL. Other text is unchanged.
pub fn without_password(text: &str) -> String {
    match text
        .split_once("://")
        .and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once('@')?)))
    {
        // Leave `s3://` URLs unchanged. They never hold credentials, but an object key may contain
        // `@`.
        Some((scheme, (_, rest))) if scheme != "s3" => format!("{scheme}://***@{rest}"),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn windows_text_file_reads_like_a_unix_one() {
        assert_eq!(
            decode("\u{feff}ä\r\nb\rc\r\n".as_bytes()).unwrap(),
            "ä\nb\rc\n"
        );
        assert_eq!(without_line_end(b"a\r\n"), b"a");
        assert_eq!(without_line_end(b"a\r"), b"a\r");
        assert_eq!(first_line("\n \nsecret \nmore"), Some("secret "));
    }

    #[test]
    fn decoding_non_utf8_text_fails_with_an_error_that_names_the_encoding() {
        for utf16 in [&b"\xFF\xFEa\0"[..], b"\xFE\xFF\0a", b"a\0b\0", b"\0a\0b"] {
            assert_matches!(decode(utf16), Err(Error::Utf16), "{utf16:?}");
        }
        assert_matches!(decode(b"a\nb\xE4\n"), Err(Error::NotUtf8 { line: 2 }));
    }

    #[test]
    fn an_endless_input_is_rejected_at_the_limit() {
        assert_matches!(
            read(io::repeat(b'x'), 10),
            Err(Error::TooLarge { bytes_max: 10 })
        );
        assert_eq!(read(&b"0123456789"[..], 10).unwrap(), "0123456789");
    }
}

//! Reads message bodies from an argument, a file or standard input.

use std::path::Path;

use bytes::{Bytes, BytesMut};
use quorate_terms::limits::BODY_BYTES_MAX;
use quorate_terms::text;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, BufReader};

use crate::Failure;

/// Size of the read buffer.
const BUFFER_BYTES: usize = 1024 * 1024;
/// Maximum length of a JSON line. Each body byte may be escaped as six characters, and other fields
/// need space too.
const OBJECT_BYTES_MAX: usize = 6 * BODY_BYTES_MAX + 1024 * 1024;

/// The format of an input file.
#[derive(clap::ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Form {
    /// One message per line, without the newline.
    #[default]
    Lines,
    /// The whole file is one message; it may be binary.
    Whole,
    /// One JSON object per line, as printed by `receive -o json`.
    Jsonl,
}

/// The bytes of one message from the input.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Line {
    /// The line number, counted from 1.
    pub(crate) number: u64,
    pub(crate) body: Bytes,
}

/// A source of message bodies.
pub(crate) struct Input {
    reader: Box<dyn AsyncBufRead + Send + Unpin>,
    /// The source's name, for error messages.
    name: String,
    /// The incomplete next line, kept here to make reading cancel safe.
    partial: BytesMut,
    lines: u64,
    form: Form,
    skips_blank_lines: bool,
}

impl Input {
    /// Opens `body`, `file` or standard input. `body` is always one message, regardless of `form`.
    pub(crate) async fn open(
        body: Option<&str>,
        file: Option<&Path>,
        form: Form,
    ) -> Result<Self, Failure> {
        let reader: Box<dyn AsyncBufRead + Send + Unpin> = match (body, file) {
            (Some(body), _) => Box::new(std::io::Cursor::new(body.as_bytes().to_vec())),
            (None, Some(path)) if path != Path::new("-") => {
                let file = tokio::fs::File::open(path).await.map_err(|error| {
                    Failure::new(
                        format!("failed to read {}: {error}", path.display()),
                        "check the path given to --file",
                    )
                })?;
                Box::new(BufReader::with_capacity(BUFFER_BYTES, file))
            }
            _ => Box::new(BufReader::with_capacity(BUFFER_BYTES, tokio::io::stdin())),
        };
        let name = match file {
            Some(path) if path != Path::new("-") => path.display().to_string(),
            _ => "standard input".to_owned(),
        };
        let form = if body.is_some() { Form::Whole } else { form };
        Ok(Self {
            reader,
            name,
            partial: BytesMut::new(),
            lines: 0,
            form,
            skips_blank_lines: form == Form::Jsonl,
        })
    }

    /// The next message; `None` at the end. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Line>, Failure> {
        while let Some(mut line) = self.next_raw().await? {
            if self.form == Form::Whole {
                return Ok(Some(line));
            }
            let body = text::without_line_end(&line.body);
            let body = if line.number == 1 {
                text::without_bom(body)
            } else {
                Ok(body)
            }
            .map_err(|why| {
                let action = "convert the file, or publish it as one message with --format whole";
                Failure::new(format!("failed to read {}: {why}", self.name), action)
            })?;
            line.body = line.body.slice_ref(body);
            if !(self.skips_blank_lines && line.body.trim_ascii().is_empty()) {
                return Ok(Some(line));
            }
        }
        Ok(None)
    }

    /// Skips blank lines from now on, because each line must be JSON.
    pub(crate) fn expect_json(&mut self) {
        self.skips_blank_lines = true;
    }

    /// The next line, including its terminator.
    async fn next_raw(&mut self) -> Result<Option<Line>, Failure> {
        loop {
            let chunk = self.reader.fill_buf().await.map_err(|error| {
                let place = match self.form {
                    Form::Whole => String::new(),
                    _ => format!(" after line {}", self.lines),
                };
                let what = format!("failed to read {}{place}: {error}", self.name);
                Failure::new(what, "check the path given to --file")
            })?;
            let whole = self.form == Form::Whole;
            if chunk.is_empty() {
                let last = !self.partial.is_empty() || (whole && self.lines == 0);
                return Ok(last.then(|| self.take_line()));
            }
            let end = if whole {
                None
            } else {
                chunk.iter().position(|byte| *byte == b'\n')
            };
            let taken = end.unwrap_or(chunk.len());
            // Reject an oversized message here instead of sending it.
            let limit = if self.form == Form::Jsonl {
                OBJECT_BYTES_MAX
            } else {
                BODY_BYTES_MAX
            };
            if self.partial.len() + taken > limit {
                let place = if whole {
                    self.name.clone()
                } else {
                    format!("line {}", self.lines + 1)
                };
                return Err(Failure::new(
                    format!("{place} exceeds the maximum body size of 16 MiB"),
                    "put the payload in an object store and publish a reference to it",
                ));
            }
            let taken = taken + usize::from(end.is_some());
            self.partial.extend_from_slice(&chunk[..taken]);
            self.reader.consume(taken);
            if end.is_some() {
                return Ok(Some(self.take_line()));
            }
        }
    }

    fn take_line(&mut self) -> Line {
        self.lines += 1;
        Line {
            number: self.lines,
            body: self.partial.split().freeze(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read_lines(bytes: &'static [u8], capacity: usize) -> Vec<Bytes> {
        let reader = Box::new(BufReader::with_capacity(capacity, bytes));
        let mut input = Input {
            reader,
            name: String::new(),
            partial: BytesMut::new(),
            lines: 0,
            form: Form::Lines,
            skips_blank_lines: false,
        };
        let mut lines = Vec::new();
        while let Some(line) = input.next().await.unwrap() {
            assert_eq!(line.number, lines.len() as u64 + 1);
            lines.push(line.body);
        }
        lines
    }

    #[tokio::test]
    async fn lines_are_read_as_bytes_without_terminators() {
        for capacity in [1, 2, 3, 64] {
            assert_eq!(
                read_lines(b"a\n\n\xff\r\nlast", capacity).await,
                [&b"a"[..], b"", b"\xff", b"last"]
            );
            assert_eq!(
                read_lines(b"\xef\xbb\xbfa\r\nb\rc\r\n", capacity).await,
                [&b"a"[..], b"b\rc"]
            );
            assert_eq!(read_lines(b"a\n", capacity).await, [&b"a"[..]]);
            assert!(read_lines(b"", capacity).await.is_empty());
        }
    }

    #[tokio::test]
    async fn body_argument_is_one_message_even_if_empty_or_multiline() {
        for body in ["a\nb", ""] {
            let mut input = Input::open(Some(body), None, Form::Lines).await.unwrap();
            assert_eq!(input.next().await.unwrap().unwrap().body, body);
            assert_eq!(input.next().await, Ok(None));
        }
    }
}

//! Buffers the output of a command, or of one `--watch` refresh, before writing it to standard
//! output.

use std::io::Write as _;

use serde_json::Value;

use super::table::Table;
use super::terminal::{masked, terminal_width};
use super::{Format, json_line, stdout_failure};
use crate::Failure;

/// Buffer size at which a streaming frame is written out.
const CHUNK_BYTES: usize = 64 * 1024;

/// Buffers a command's output, to write it in one piece.
pub(crate) struct Frame {
    pub(crate) format: Format,
    buffer: Vec<u8>,
    /// Whether output is written in chunks as it accumulates, so that a long list uses little
    /// memory.
    is_streaming: bool,
}

impl Frame {
    /// An output buffer for a command without `--watch`. It is written in chunks as it fills.
    pub(crate) fn streaming(format: Format) -> Self {
        Self {
            format,
            buffer: Vec::new(),
            is_streaming: true,
        }
    }

    /// An output buffer for one `--watch` refresh. It is written only when complete.
    pub(crate) fn buffered(format: Format) -> Self {
        Self {
            is_streaming: false,
            ..Self::streaming(format)
        }
    }

    /// Appends one or more lines of text, with control characters masked.
    pub(crate) fn line(&mut self, line: &str) -> Result<(), Failure> {
        self.bytes(masked(line).as_bytes())
    }

    /// Appends raw bytes and a newline.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.buffer.extend_from_slice(bytes);
        self.buffer.push(b'\n');
        if self.is_streaming && self.buffer.len() >= CHUNK_BYTES {
            self.write()
        } else {
            Ok(())
        }
    }

    /// Appends a JSON value as one line.
    pub(crate) fn json(&mut self, value: &Value) -> Result<(), Failure> {
        self.bytes(json_line(value).as_bytes())
    }

    /// Appends a table, fitted to the terminal's width.
    pub(crate) fn table(&mut self, table: &Table) -> Result<(), Failure> {
        self.bytes(table.render(terminal_width()).as_bytes())
    }

    /// The buffered output that has not been written yet.
    pub(crate) fn buffer(&self) -> &[u8] {
        &self.buffer
    }

    /// Writes the buffer. A broken pipe is not an error: the reader has all it wanted.
    pub(crate) fn write(&mut self) -> Result<(), Failure> {
        let mut stdout = std::io::stdout().lock();
        let written = stdout.write_all(&self.buffer).and_then(|()| stdout.flush());
        self.buffer.clear();
        match written {
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
                Err(stdout_failure(&error))
            }
            _ => Ok(()),
        }
    }
}

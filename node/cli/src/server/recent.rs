//! Supplies this process's settings and recent log lines to debug bundles, with credentials
//! redacted.

use std::collections::VecDeque;
use std::io;
use std::sync::{Mutex, PoisonError};

use quorate_node::service::process::Process;

/// Bytes of recent log output to keep.
const LOG_BYTES_MAX: usize = 1 << 20;

/// The recent log output of the whole process.
static LOG: Mutex<VecDeque<u8>> = Mutex::new(VecDeque::new());

/// A log writer that keeps the most recent lines in memory, for debug bundles.
pub(super) struct Lines;

impl io::Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut log = LOG.lock().unwrap_or_else(PoisonError::into_inner);
        if line.len() <= LOG_BYTES_MAX {
            while log.len() + line.len() > LOG_BYTES_MAX {
                while log.pop_front().is_some_and(|byte| byte != b'\n') {}
            }
            log.extend(line);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The source of settings and log lines for debug bundles.
pub(super) struct Recent {
    pub(super) settings: String,
}

impl Process for Recent {
    fn settings(&self) -> String {
        without_credentials(&self.settings)
    }

    fn log(&self) -> String {
        let log = Vec::from(LOG.lock().unwrap_or_else(PoisonError::into_inner).clone());
        without_credentials(&String::from_utf8_lossy(&log))
    }
}

/// Redacts the user info and query of URLs. Only URLs can hold a secret: the other settings name a
/// secret's file instead.
fn without_credentials(text: &str) -> String {
    let mut clean = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("://") {
        let end = after
            .find(|c: char| c.is_whitespace() || c == '"')
            .unwrap_or(after.len());
        let url = &after[..end];
        let from = url.rfind('@').unwrap_or(0);
        let to = url.find('?').map_or(end, |at| at + 1);
        let hidden = |is_hidden| if is_hidden { "***" } else { "" };
        clean.extend([
            before,
            "://",
            hidden(from > 0),
            url.get(from..to).unwrap_or(""),
            hidden(to < end),
        ]);
        rest = &after[end..];
    }
    clean + rest
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn url_credentials_and_queries_are_redacted() {
        for (text, clean) in [
            ("a@b? s3://b/c\n", "a@b? s3://b/c\n"),
            (
                "x = \"https://u:p@w@h/p?k=s\" http://t@h",
                "x = \"https://***@h/p?***\" http://***@h",
            ),
            ("http://u:p?w@h ä", "http://****** ä"),
        ] {
            assert_eq!(without_credentials(text), clean);
        }
    }

    #[test]
    fn oldest_log_lines_are_evicted_whole() {
        for number in 0..3000 {
            Lines
                .write_all(format!("{number:999}\n").as_bytes())
                .expect("memory");
        }
        let log = Recent {
            settings: String::new(),
        }
        .log();
        assert!(log.len() == LOG_BYTES_MAX / 1000 * 1000 && log.ends_with("2999\n"));
    }
}

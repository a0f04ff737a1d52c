//! `--watch`: repeats a query at an interval and refreshes its output.

use std::io::{ErrorKind, IsTerminal as _, Write as _};
use std::time::Duration;

use quorate_client::Client;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::time::Instant;

use crate::Failure;
use crate::clock::now_ms;
use crate::options::Options;
use crate::output::frame::Frame;
use crate::output::terminal::is_stdout_coloured;
use crate::output::{Format, stdout_failure};
use crate::partition::{OfQueue, Part};
use crate::stop::Stop;
use crate::units::{duration, rfc3339};

/// The timeout of the requests in one `--watch` refresh, unless the refresh interval is longer. It
/// is long enough for an election, yet shows an outage promptly.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);
/// How often to check whether standard output is still being read.
const READER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The terminal's height if it reports none.
const ROWS: usize = 24;

/// The `--watch` option.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(crate) struct Watch {
    /// Refresh at this interval, 100ms to 1h, until Ctrl-C [default: 1s].
    #[arg(
        long,
        value_name = "INTERVAL",
        num_args = 0..=1,
        default_missing_value = "1s",
        value_parser = parse_interval,
        help_heading = "Connection and output"
    )]
    watch: Option<Duration>,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = duration(text)
        .map_err(|problem| format!("{problem} (put names before --watch, or write --watch=1s)"))?;
    if (Duration::from_millis(100)..=Duration::from_secs(3600)).contains(&interval) {
        Ok(interval)
    } else {
        Err(format!("{text} is out of range: 100ms to 1h"))
    }
}

impl Watch {
    pub(crate) fn is_on(self) -> bool {
        self.watch.is_some()
    }

    /// A client whose timeout suits the refresh interval.
    pub(crate) fn client(self, options: &Options) -> Result<Client, Failure> {
        match self.watch {
            Some(interval) => options.client_with_max_timeout(interval.max(REFRESH_TIMEOUT)),
            None => options.client(),
        }
    }

    /// A client for queries in the namespace. See [`Options::connect`].
    pub(crate) async fn connect(self, options: &Options) -> Result<Client, Failure> {
        if self.is_on() {
            self.client(options)
        } else {
            options.connect().await
        }
    }

    /// Prints the output of `render`, once or at each interval. A watch ends on Ctrl-C, when its
    /// output is closed, or on a permanent error. Losing the leader does not end it.
    pub(crate) async fn show(
        self,
        options: &Options,
        mut render: impl AsyncFnMut(&mut Frame) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let Some(interval) = self.watch else {
            let mut frame = Frame::streaming(options.output);
            render(&mut frame).await?;
            return frame.write();
        };
        let mut stop = Stop::listen()?;
        let mut screen = Screen::new(options.output, interval);
        loop {
            let next = Instant::now() + interval;
            let mut frame = Frame::buffered(options.output);
            let rendered = tokio::select! {
                biased;
                () = stop.requested() => return Ok(()),
                rendered = render(&mut frame) => rendered,
            };
            let failed = match rendered {
                Err(failure) if !failure.is_transient() => return Err(failure),
                rendered => rendered.err(),
            };
            if !screen.show(&frame, failed.as_ref())? {
                return Ok(());
            }
            while Instant::now() < next {
                tokio::select! {
                    biased;
                    () = stop.requested() => return Ok(()),
                    () = tokio::time::sleep_until(next.min(Instant::now() + READER_CHECK_INTERVAL)) => {}
                }
                if reader_is_gone() {
                    return Ok(());
                }
            }
        }
    }
}

/// The arguments of commands that show a subscription, once or with `--watch`.
#[derive(clap::Args)]
pub(crate) struct Watched {
    /// The queue.
    pub(crate) queue: String,
    /// The subscription.
    #[arg(long, value_name = "NAME", default_value = "default")]
    pub(crate) sub: String,
    #[command(flatten)]
    part: OfQueue,
    #[command(flatten)]
    pub(crate) watch: Watch,
    #[command(flatten)]
    options: Options,
}

impl Watched {
    /// A client for queries in the namespace; see [`Watch::connect`].
    pub(crate) async fn connect(&self) -> Result<Client, Failure> {
        self.watch.connect(&self.options).await
    }

    /// The partitions to query. Their number can grow during a watch.
    pub(crate) async fn partitions_to_query(&self, client: &Client) -> Result<Vec<Part>, Failure> {
        self.part
            .select_partitions(client, &self.queue, false)
            .await
    }

    /// Prints the output of `render`, once or at each interval; see [`Watch::show`].
    pub(crate) async fn show(
        &self,
        render: impl AsyncFnMut(&mut Frame) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.watch.show(&self.options, render).await
    }
}

/// Writes a watch's frames to standard output.
struct Screen {
    format: Format,
    title: String,
    /// Whether each frame replaces the previous one, as on a terminal.
    redraws: bool,
    frames: u64,
}

impl Screen {
    fn new(format: Format, interval: Duration) -> Self {
        let words: Vec<String> = std::env::args().skip(1).collect();
        let title = format!(
            "every {}: quorate {}",
            humantime::format_duration(interval),
            words.join(" ")
        );
        Self {
            format,
            title,
            redraws: format == Format::Table && is_stdout_coloured(),
            frames: 0,
        }
    }

    /// Writes a frame in one piece. Returns false if the output was closed.
    fn show(&mut self, frame: &Frame, failed: Option<&Failure>) -> Result<bool, Failure> {
        let mut text = Vec::new();
        match self.format {
            Format::Json => {
                text.extend_from_slice(frame.buffer());
                if let Some(failure) = failed {
                    let _ = failure.report(self.format); // the watch continues
                }
            }
            Format::Table => {
                let head = format!("{}  {}\n\n", rfc3339(now_ms()), self.title);
                text.extend_from_slice(head.as_bytes());
                match failed {
                    Some(failure) => {
                        text.extend_from_slice(failure.to_text(self.redraws).as_bytes())
                    }
                    None => text.extend_from_slice(frame.buffer()),
                }
            }
        }
        if self.redraws {
            text = as_redraw(&text, terminal_rows(), self.frames == 0);
        } else if self.format == Format::Table {
            text.push(b'\n');
        }
        self.frames += 1;
        let mut stdout = std::io::stdout().lock();
        match stdout.write_all(&text).and_then(|()| stdout.flush()) {
            Ok(()) => Ok(!reader_is_gone()),
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
            Err(error) => Err(stdout_failure(&error)),
        }
    }
}

/// Adds the escape codes that draw a frame over the previous one, and clips the text to the
/// terminal. To avoid flicker, the new text overwrites the old, and only the remainder is cleared.
fn as_redraw(text: &[u8], rows: usize, first: bool) -> Vec<u8> {
    let lines: Vec<&[u8]> = text
        .strip_suffix(b"\n")
        .unwrap_or(text)
        .split(|byte| *byte == b'\n')
        .collect();
    // Leave the last row free for the cursor.
    let max_lines = rows.saturating_sub(1).max(1);
    let shown = if lines.len() > max_lines {
        max_lines - 1
    } else {
        lines.len()
    };
    let mut out = Vec::with_capacity(text.len() + 16 * lines.len());
    out.extend_from_slice(if first {
        b"\x1b[2J\x1b[H\x1b[?7l"
    } else {
        b"\x1b[H\x1b[?7l"
    });
    for line in &lines[..shown] {
        out.extend_from_slice(line);
        out.extend_from_slice(b"\x1b[K\n");
    }
    if shown < lines.len() {
        out.extend_from_slice(format!("… {} more lines\x1b[K\n", lines.len() - shown).as_bytes());
    }
    out.extend_from_slice(b"\x1b[J\x1b[?7h");
    out
}

fn terminal_rows() -> usize {
    match rustix::termios::tcgetwinsize(std::io::stdout()) {
        Ok(size) if size.ws_row > 0 => size.ws_row.into(),
        _ => ROWS,
    }
}

/// Whether standard output is a pipe that nobody reads, or a terminal that is gone.
fn reader_is_gone() -> bool {
    let stdout = std::io::stdout();
    let wanted = if stdout.is_terminal() {
        PollFlags::HUP
    } else {
        PollFlags::ERR
    };
    let mut asked = [PollFd::new(&stdout, PollFlags::empty())];
    let now = Timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    poll(&mut asked, Some(&now)).is_ok() && asked[0].revents().intersects(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_interval_is_range_checked() {
        assert_eq!(parse_interval("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(parse_interval("1h"), Ok(Duration::from_secs(3600)));
        for bad in ["99ms", "0", "61m", "orders"] {
            assert!(parse_interval(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn redraw_clips_to_the_screen_and_clears_old_output() {
        let text = String::from_utf8(as_redraw(b"a\nb\nc\n", 24, true)).unwrap();
        assert_eq!(
            text,
            "\x1b[2J\x1b[H\x1b[?7la\x1b[K\nb\x1b[K\nc\x1b[K\n\x1b[J\x1b[?7h"
        );
        let text = String::from_utf8(as_redraw(b"a\nb\nc\n", 3, false)).unwrap();
        assert_eq!(
            text,
            "\x1b[H\x1b[?7la\x1b[K\n… 2 more lines\x1b[K\n\x1b[J\x1b[?7h"
        );
    }
}

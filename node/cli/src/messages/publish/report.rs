//! Reports how many lines of the input were published, and which were not.

use quorate_client::{Error, Reason, Receipt};
use serde_json::json;

use crate::Failure;
use crate::output::{Format, print_json, print_line};
use crate::partition::{partition_suffix, with_partition};

/// The partitions that the published messages were sent to.
#[derive(Clone, Copy, Default, PartialEq)]
enum Target {
    #[default]
    Unpartitioned,
    Partition(u32),
    /// Several partitions, or unknown ones.
    Spread,
}

/// Counts receipts and remembers the first failure.
#[derive(Default)]
pub(super) struct Report {
    /// Whether the input is a single message rather than lines.
    pub(super) whole: bool,
    /// Messages with a receipt.
    pub(super) published: u64,
    duplicates: u64,
    target: Target,
    /// A message was passed on to another partition, so its position is unknown.
    has_relayed: bool,
    first_position: u64,
    last_position: u64,
    /// The highest line number up to which every line has its receipt.
    complete_to: u64,
    /// First line without a receipt, and why.
    pub(super) failed: Option<(u64, Error)>,
    /// First line whose outcome is unknown.
    unknown_from: Option<u64>,
    /// Whether the line `unknown_from` is committed but not yet relayed to its partition.
    is_in_transit: bool,
    pub(super) seconds: f64,
}

impl Report {
    /// Creates a report for a single message if `whole`, otherwise for one message per line.
    pub(super) fn of(whole: bool) -> Self {
        Self {
            whole,
            ..Self::default()
        }
    }

    /// Records which partition a message was sent to. `partitions` is the queue's partition count.
    pub(super) fn record_target(&mut self, partitions: u32, partition: Option<u32>) {
        self.target = match (self.target, partition) {
            _ if partitions == 0 => Target::Unpartitioned,
            (Target::Unpartitioned, Some(number)) => Target::Partition(number),
            (Target::Partition(before), Some(number)) if before == number => self.target,
            _ => Target::Spread,
        };
    }

    /// Records the partition that stored a single message. A message without a key may have been
    /// redirected there from a full partition.
    pub(super) fn record_stored_partition(&mut self, partition: Option<u32>) {
        if let (Target::Partition(_), Some(number)) =
            (self.target, partition.filter(|_| self.whole))
        {
            self.target = Target::Partition(number);
        }
    }

    pub(super) fn record_receipt(&mut self, line: u64, receipt: Receipt) {
        self.has_relayed |= receipt.position == 0;
        self.published += 1;
        self.duplicates += u64::from(receipt.duplicate);
        self.first_position = match self.first_position {
            0 => receipt.position,
            first => first.min(receipt.position),
        };
        self.last_position = self.last_position.max(receipt.position);
        // Do not advance `complete_to` past a failed line. The failure may be recorded before the
        // receipts of earlier lines arrive.
        if self.failed.as_ref().is_none_or(|(first, _)| line < *first) {
            self.complete_to = line;
        }
    }

    pub(super) fn record_failure_after_send(&mut self, line: u64, error: Error) {
        if self.unknown_from.is_none() && matches!(error, Error::Unknown { .. }) {
            self.unknown_from = Some(line);
            self.is_in_transit = error.reason() == Some(&Reason::InTransit);
        }
        self.record_failure(line, error);
    }

    pub(super) fn record_failure(&mut self, line: u64, error: Error) {
        // Results arrive in line order, but a later line may have failed to send first. Keep the
        // earliest failure.
        if self.failed.as_ref().is_none_or(|(first, _)| line < *first) {
            self.failed = Some((line, error));
        }
    }

    /// Prints what was stored, and returns the result of the run.
    pub(super) fn end(self, ended: Result<(), Failure>, format: Format) -> Result<(), Failure> {
        self.print(format)?;
        if self.whole {
            // A single message needs no line numbers.
            return self.failed.map_or(ended, |(_, error)| Err(error.into()));
        }
        let progress = self.progress_text();
        match (self.failed, ended) {
            (None, Ok(())) => Ok(()),
            (None, Err(failure)) => Err(Failure {
                what: format!("{}; {progress}", failure.what),
                ..failure
            }),
            (Some((line, error)), _) => {
                let failure = Failure::from(error);
                let what = format!("line {line}: {}; {progress}", failure.what);
                Err(Failure { what, ..failure })
            }
        }
    }

    fn print(&self, format: Format) -> Result<(), Failure> {
        let partition = match self.target {
            Target::Partition(number) if !self.has_relayed => Some(number),
            _ => None,
        };
        let has_positions = self.target != Target::Spread && !self.has_relayed;
        let (first, last) = if has_positions {
            (self.first_position, self.last_position)
        } else {
            (0, 0)
        };
        if format == Format::Json {
            let object = json!({
                "published": self.published,
                "duplicates": self.duplicates,
                "first_position": first,
                "last_position": last,
                "seconds": (self.seconds * 1000.0).round() / 1000.0,
            });
            return print_json(&with_partition(partition, object));
        }
        let positions = match self.published {
            _ if !has_positions => String::new(),
            1 => format!(" at position {first}"),
            _ => format!(" at positions {first} to {last}"),
        };
        let place = positions + &partition_suffix(partition);
        match (self.published, self.duplicates) {
            (0, _) => Ok(()),
            (1, 0) => print_line(&format!("stored{place}")),
            (1, _) => print_line(&format!("duplicate: already stored{place}")),
            (n, 0) => print_line(&format!("{n} messages stored{place}")),
            (n, known) => print_line(&format!(
                "{n} messages stored{place}, {known} of them already stored earlier"
            )),
        }
    }

    fn progress_text(&self) -> String {
        if self.published == 0 && self.unknown_from.is_none() {
            return "nothing was stored".into();
        }
        let mut text = match self.published {
            1 => "1 message was confirmed".to_owned(),
            n => format!("{n} messages were confirmed"),
        };
        if self.complete_to > 0 {
            text.push_str(&format!(", including all lines up to {}", self.complete_to));
        }
        match self.unknown_from {
            Some(line) if self.is_in_transit => text.push_str(&format!(
                "; line {line} is in transit, and later lines are not confirmed"
            )),
            Some(line) => text.push_str(&format!("; the outcome is unknown from line {line} on")),
            None => text.push_str("; nothing else was stored"),
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn publish_error_reports_which_input_lines_were_confirmed_and_which_are_in_doubt() {
        let mut report = Report::default();
        report.record_receipt(
            1,
            Receipt {
                position: 7,
                duplicate: false,
            },
        );
        let no_leader = Error::NoLeader {
            waited: Duration::from_secs(30),
            answers: Vec::new(),
        };
        report.record_failure(9, no_leader.clone());
        report.record_receipt(
            2,
            Receipt {
                position: 8,
                duplicate: true,
            },
        );
        report.record_failure_after_send(
            3,
            Error::Unknown {
                cause: Box::new(no_leader.clone()),
            },
        );
        report.record_failure(4, no_leader);
        let failure = report.end(Ok(()), Format::Table).unwrap_err();
        assert_eq!(failure.code, 4);
        assert!(failure.what.starts_with("line 3: "), "{}", failure.what);
        assert!(
            failure
                .what
                .contains("2 messages were confirmed, including all lines up to 2"),
            "{}",
            failure.what
        );
        assert!(
            failure
                .what
                .contains("the outcome is unknown from line 3 on"),
            "{}",
            failure.what
        );
    }
}

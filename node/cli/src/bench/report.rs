//! Prints benchmark results: throughput, latency percentiles and the outcome of verification.

use quorate_load::{Outcome, Percentiles};
use serde_json::{Value, json};

use super::Work;
use crate::Failure;
use crate::output::table::{Cell, pass_fail_cell, table};
use crate::output::{Format, print_json, print_table};

/// The results of one benchmark run.
pub(super) struct Report {
    work: Work,
    size: usize,
    seconds: f64,
    /// Messages acknowledged during the measurement, or confirmed if there are no consumers.
    messages: u64,
    pub(super) errors: u64,
    error: Option<String>,
    confirm: Percentiles,
    end_to_end: Percentiles,
    /// Commit latency, for the transaction workload.
    pub(super) commit: Percentiles,
    /// Whether the received messages passed verification. Without consumers, whether the queues
    /// hold the expected number of messages.
    pub(super) verified: bool,
}

impl Report {
    pub(super) fn new(work: Work, size: usize, seconds: f64, outcome: Outcome) -> Self {
        let Outcome {
            published,
            received,
            findings,
        } = outcome;
        Self {
            work,
            size,
            seconds,
            messages: if work == Work::Publish {
                published.messages
            } else {
                received.messages
            },
            errors: published.errors + received.errors,
            confirm: published.percentiles().unwrap_or_default(),
            end_to_end: received.percentiles().unwrap_or_default(),
            commit: Percentiles::default(),
            verified: work != Work::Publish
                && findings.exactly_once_in_order(received.failed_settles),
            error: published.error.or(received.error),
        }
    }

    pub(super) fn print(&self, format: Format) -> Result<(), Failure> {
        match format {
            Format::Json => print_json(&self.to_json()),
            Format::Table => self.print_text(),
        }
    }

    /// Fails if the run had errors or violated a delivery guarantee.
    pub(super) fn check_passed(&self) -> Result<(), Failure> {
        if let Some(error) = &self.error {
            return Err(Failure::new(
                format!("{} errors; the first was: {error}", self.errors),
                "check the cluster with `quorate cluster status`",
            ));
        }
        if !self.verified {
            return Err(Failure::new(
                "verification failed: messages are missing, duplicated or out of order",
                "keep the data directories and report a bug",
            ));
        }
        Ok(())
    }

    fn workload_name(&self) -> &'static str {
        match self.work {
            Work::Publish => "publish",
            Work::Receive(_) => "receive",
            Work::Pipeline => "pipeline",
            Work::Transact(_) => "transact",
        }
    }

    /// Returns messages per second and megabytes per second.
    fn rates(&self) -> (f64, f64) {
        let per_second = self.messages as f64 / self.seconds;
        (per_second, per_second * self.size as f64 / 1e6)
    }

    fn to_json(&self) -> Value {
        let (messages, megabytes) = self.rates();
        let mut object = json!({
            "work": self.workload_name(),
            "messages": self.messages,
            "seconds": (self.seconds * 1000.0).round() / 1000.0,
            "msgs_per_second": messages.round(),
            "mb_per_second": (megabytes * 100.0).round() / 100.0,
            "errors": self.errors,
            "verified": self.verified,
        });
        // Omit confirmation latencies for the receive workload. Its backlog is published before the
        // measurement begins.
        if !matches!(self.work, Work::Receive(_)) {
            object["confirm_us"] = percentiles_json(self.confirm);
        }
        if matches!(self.work, Work::Pipeline | Work::Transact(_)) {
            object["end_to_end_us"] = percentiles_json(self.end_to_end);
        }
        if matches!(self.work, Work::Transact(_)) {
            object["commit_us"] = percentiles_json(self.commit);
        }
        object
    }

    fn print_text(&self) -> Result<(), Failure> {
        let (messages, megabytes) = self.rates();
        let mut out = table(&["WORK", "MESSAGES", "MSGS/S", "MB/S", "ERRORS", "VERIFIED"]);
        let cells = [
            self.workload_name().to_owned(),
            self.messages.to_string(),
            format!("{messages:.0}"),
            format!("{megabytes:.1}"),
            self.errors.to_string(),
        ];
        let mut row: Vec<_> = cells.into_iter().map(Cell::from).collect();
        row.push(pass_fail_cell(
            if self.verified { "yes" } else { "NO" },
            self.verified,
        ));
        out.add_row(row);
        print_table(&out)?;
        let mut times = table(&["LATENCY", "P50", "P99", "P99.9", "MAX"]);
        let mut add = |name: &str, of: Percentiles| {
            let cells =
                [of.p50, of.p99, of.p999, of.max].map(|us| format!("{:.2} ms", us as f64 / 1000.0));
            times.add_row([&[name.to_owned()], &cells[..]].concat());
        };
        match self.work {
            Work::Receive(_) => return Ok(()),
            Work::Publish => add("confirm", self.confirm),
            Work::Pipeline => {
                add("confirm", self.confirm);
                add("end to end", self.end_to_end);
            }
            Work::Transact(_) => {
                add("confirm", self.confirm);
                add("end to end", self.end_to_end);
                add("transaction", self.commit);
            }
        }
        print_table(&times)
    }
}

fn percentiles_json(of: Percentiles) -> Value {
    json!({ "p50": of.p50, "p99": of.p99, "p999": of.p999, "max": of.max })
}

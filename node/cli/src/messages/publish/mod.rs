//! `quorate publish`: publishes one message, or a stream of messages from a file.

pub(crate) mod input;
mod object;
mod report;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::FutureExt as _;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use quorate_client::{Error, Message, Meta, Pending, Producer, Raw};
use tokio::time::Instant;

use crate::Failure;
use crate::failure::outage::Needs;
use crate::options::Options;
use crate::output::terminal::is_plain;
use crate::output::warn;
use crate::partition::{self, OfQueue};
use crate::stop::Stop;
use crate::units::{duration, parse_header, parse_lifetime, parse_time};
use input::{Form, Input, Line};
use report::Report;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Publish one message:
    quorate publish orders '{\"id\":1,\"item\":\"book\"}'
  Publish with a key, a deduplication id and a delay of one day:
    quorate publish orders 'pay' --key anna --id pay-1 --delay 1d
  Publish one message per line, taking the key from a JSON field:
    quorate publish orders --file orders.jsonl --key-field /customer
  Pipe messages from one queue to another, keeping keys, ids and headers:
    quorate receive orders --wait 1s -o json | \\
      quorate publish payments --file - --format jsonl
")]
pub(crate) struct Args {
    /// The queue.
    queue: String,
    /// Message body. Use --file instead to publish several messages.
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    body: Option<String>,
    /// Read messages from a file; - reads standard input. Stops at the first rejected line; no
    /// later line is stored.
    #[arg(long, value_name = "PATH|-")]
    file: Option<std::path::PathBuf>,
    /// Format of the file. A jsonl object needs body or body_base64, and may have key, id, headers,
    /// subject, delay or at, ttl and priority. Options supply the defaults for omitted fields.
    #[arg(long, value_enum, default_value_t, conflicts_with = "body")]
    format: Form,
    /// Message key, at most 1 KiB; with --file, it applies to every message.
    #[arg(long, conflicts_with = "key_field")]
    key: Option<String>,
    /// Take the key from this field of the JSON body.
    #[arg(long, value_name = "/JSON/POINTER", value_parser = parse_json_pointer)]
    key_field: Option<String>,
    /// Deduplication id, at most 256 bytes. While the message is in the queue, another with the
    /// same id is not stored.
    #[arg(long, conflicts_with = "id_field")]
    id: Option<String>,
    /// Take the id from this field of the JSON body.
    #[arg(long, value_name = "/JSON/POINTER", value_parser = parse_json_pointer)]
    id_field: Option<String>,
    /// Message header; may be repeated.
    #[arg(long, value_name = "K=V", value_parser = parse_header)]
    header: Vec<(String, String)>,
    /// Message subject, such as orders.eu.created.
    #[arg(long)]
    subject: Option<String>,
    /// Delay delivery by this long after publishing [default: no delay].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    delay: Option<Duration>,
    /// Delay delivery until this time, such as 2026-12-24T18:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "delay")]
    at: Option<SystemTime>,
    /// Expire the message this long after it becomes due, unless a consumer holds it at that time
    /// [default: the queue's TTL].
    #[arg(long, value_name = "DURATION", value_parser = parse_lifetime)]
    ttl: Option<Duration>,
    /// Priority, from 0 to 127 (highest). Requires a queue with priorities enabled.
    #[arg(long, value_name = "0-127", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=127))]
    priority: u8,
    /// Store the messages in this partition, counted from 0 [default: chosen by the key, or else
    /// the id].
    #[arg(long, value_name = "K", value_parser = partition::number_parser())]
    partition: Option<u32>,
    /// Maximum number of unconfirmed messages in flight.
    #[arg(long, value_name = "N", default_value_t = 1024)]
    window: u32,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let is_one = args.file.is_none() || args.format == Form::Whole;
    check_options(&args, is_one)?;
    let mut input = Input::open(args.body.as_deref(), args.file.as_deref(), args.format).await?;
    if args.key_field.is_some() || args.id_field.is_some() {
        input.expect_json();
    }
    let mut stop = Stop::listen()?;
    let needs = if is_one {
        Needs::Namespace
    } else {
        Needs::Partition(args.partition.unwrap_or(0))
    };
    let client = args.options.connect_to(needs).await?;
    let part = OfQueue {
        partition: args.partition,
    }
    .bind(&client, &args.queue)
    .await?;
    let queue = part.client.raw_queue(&args.queue);
    // `end_with_refusal` stops the producer at the first rejected message. It also sends all
    // messages through one partition, which relays them to the others. A relayed message's position
    // is not reported. So turn the option off for a single message, in order to print its position.
    let producer = queue
        .producer()
        .window(args.window)
        .end_with_refusal(!is_one)
        .open()
        .await?;
    let started = Instant::now();
    let bar = new_progress_bar(!is_one);
    let mut run = Run {
        args: &args,
        pending: VecDeque::new(),
        report: Report::of(is_one),
        bar,
    };
    let ended = run.send_all(&producer, input, &mut stop).await;
    run.await_remaining().await;
    run.bar.finish_and_clear();
    run.report.seconds = started.elapsed().as_secs_f64();
    if let Err(error) = producer.close().await
        && run.report.failed.is_none()
    {
        // Only warn: every message has its receipt, and the unclosed session expires by itself.
        warn(&format!("failed to close the producer session: {error}"));
    }
    run.report.end(ended, args.options.output)
}

/// Checks the option combinations that clap cannot.
fn check_options(args: &Args, is_one: bool) -> Result<(), Failure> {
    if args.id.is_some() && !is_one {
        return Err(Failure::usage(
            "--id applies to one message, but --file may contain several",
            "take the ids from fields with --id-field or --format jsonl, or send the file as one message with --format whole",
        ));
    }
    if args.format == Form::Jsonl && (args.key_field.is_some() || args.id_field.is_some()) {
        return Err(Failure::usage(
            "--key-field and --id-field cannot be used with --format jsonl, whose objects have their own \
             \"key\" and \"id\" fields",
            "omit these options, or omit --format if each line is a message body",
        ));
    }
    Ok(())
}

/// The state of one `quorate publish` invocation.
struct Run<'a> {
    args: &'a Args,
    /// Line numbers and pending receipts, in input order.
    pending: VecDeque<(u64, Pending)>,
    report: Report,
    bar: ProgressBar,
}

impl Run<'_> {
    /// Sends until the input ends, a message fails, or a signal asks to stop.
    async fn send_all(
        &mut self,
        producer: &Producer<Bytes, Raw>,
        mut input: Input,
        stop: &mut Stop,
    ) -> Result<(), Failure> {
        loop {
            let line = tokio::select! {
                biased;
                () = stop.requested() => return Err(Failure::new("interrupted", "")),
                failed = self.collect_receipts() => match failed {
                    true => return Ok(()),
                    false => continue,
                },
                line = input.next() => line?,
            };
            let Some(line) = line else { return Ok(()) };
            let number = line.number;
            let mut message = self.build_message(line)?;
            if let Some(partition) = self.args.partition {
                message = message.partition(partition);
            }
            tokio::select! {
                biased;
                () = stop.requested() => return Err(Failure::new("interrupted", "")),
                sent = producer.send(message) => match sent {
                    Ok(pending) => {
                        // Multi-line input is sent through partition 0, and the queue may gain
                        // partitions meanwhile. A message may then be stored in another partition
                        // than the client library predicted. Trust the prediction only if it is
                        // partition 0, or if the input is a single message.
                        let chosen = pending.partition().filter(|it| *it == 0 || self.report.whole);
                        self.report
                            .record_target(producer.partitions(), self.args.partition.or(chosen));
                        self.pending.push_back((number, pending));
                    }
                    Err(error) => {
                        self.report.record_failure(number, error);
                        return Ok(());
                    }
                },
            }
        }
    }

    /// Waits for the oldest receipt, then records all that are ready. Returns whether any line has
    /// failed. Waits forever if none is pending. Cancel safe.
    async fn collect_receipts(&mut self) -> bool {
        let Some((number, pending)) = self.pending.front_mut() else {
            return std::future::pending().await;
        };
        let number = *number;
        let first = poll_fn(|cx| Pin::new(&mut *pending).poll_unpin(cx)).await;
        self.report.record_stored_partition(pending.partition());
        self.pending.pop_front();
        self.record_result(number, first);
        while let Some((number, pending)) = self.pending.front_mut() {
            let Some(result) = pending.now_or_never() else {
                break;
            };
            let number = *number;
            self.pending.pop_front();
            self.record_result(number, result);
        }
        self.report.failed.is_some()
    }

    async fn await_remaining(&mut self) {
        while !self.pending.is_empty() {
            self.collect_receipts().await;
        }
    }

    fn record_result(&mut self, number: u64, result: Result<quorate_client::Receipt, Error>) {
        match result {
            Ok(receipt) => self.report.record_receipt(number, receipt),
            Err(error) => self.report.record_failure_after_send(number, error),
        }
        self.bar.set_position(self.report.published);
    }

    fn build_message(&self, line: Line) -> Result<Message<Bytes>, Failure> {
        let args = self.args;
        let mut meta = Meta {
            id: args.id.clone().unwrap_or_default(),
            key: args.key.clone().unwrap_or_default().into(),
            subject: args.subject.clone().unwrap_or_default(),
            headers: args
                .header
                .iter()
                .map(|(name, value)| (name.clone(), value.clone().into()))
                .collect(),
            delay: args.delay.filter(|delay| !delay.is_zero()),
            deliver_at: args.at,
            ttl: args.ttl,
            priority: args.priority,
        };
        if args.format == Form::Jsonl {
            return object::parse_message(&line.body, meta).map_err(|problem| {
                let what = format!("line {}: {problem}", line.number);
                Failure::new(
                    what,
                    "correct the line; `quorate receive -o json` shows the format",
                )
            });
        }
        if args.key_field.is_some() || args.id_field.is_some() {
            let value: serde_json::Value = serde_json::from_slice(&line.body).map_err(|error| {
                Failure::new(
                    format!("line {} is not valid JSON: {error}", line.number),
                    "correct the line, or omit --key-field and --id-field",
                )
            })?;
            if let Some(pointer) = &args.key_field {
                meta.key = extract_field(&value, pointer, line.number)?.into();
            }
            if let Some(pointer) = &args.id_field {
                meta.id = extract_field(&value, pointer, line.number)?;
            }
        }
        Ok(Message {
            value: line.body,
            meta,
        })
    }
}

fn extract_field(value: &serde_json::Value, pointer: &str, line: u64) -> Result<String, Failure> {
    match value.pointer(pointer) {
        Some(serde_json::Value::String(text)) => Ok(text.clone()),
        // Reject floating-point numbers, because rounding could give two different numbers the same
        // key or id.
        Some(serde_json::Value::Number(number)) if number.is_f64() => Err(Failure::new(
            format!("line {line} has a number at {pointer} that is not a 64-bit integer"),
            "write it as a string",
        )),
        Some(scalar @ (serde_json::Value::Number(_) | serde_json::Value::Bool(_))) => {
            Ok(scalar.to_string())
        }
        _ => Err(Failure::new(
            format!("line {line} has no string, number or boolean at {pointer}"),
            "correct the line or the pointer",
        )),
    }
}

fn new_progress_bar(lines: bool) -> ProgressBar {
    // A progress bar redraws constantly, which is noise in a log or a screen reader.
    if !lines || is_plain() {
        return ProgressBar::hidden();
    }
    // Draws nothing unless standard error is a terminal.
    let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
    let style =
        ProgressStyle::with_template("{spinner} {human_pos} messages stored, {per_sec}, {elapsed}");
    if let Ok(style) = style {
        bar.with_style(style)
    } else {
        bar
    }
}

fn parse_json_pointer(text: &str) -> Result<String, String> {
    if text.starts_with('/') {
        Ok(text.into())
    } else {
        Err("a JSON pointer must start with /".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_selected_by_json_pointer() {
        let long = serde_json::from_str(r#"[18446744073709551615, 18446744073709551617, 0.1]"#)
            .expect("JSON");
        assert_eq!(
            extract_field(&long, "/0", 1),
            Ok("18446744073709551615".into())
        );
        assert!(extract_field(&long, "/1", 1).is_err() && extract_field(&long, "/2", 1).is_err());
        let value = serde_json::json!({"a": {"b": "x"}, "n": 7, "o": {}});
        assert_eq!(extract_field(&value, "/a/b", 1), Ok("x".into()));
        assert_eq!(extract_field(&value, "/n", 1), Ok("7".into()));
        assert!(
            extract_field(&value, "/o", 1).is_err()
                && extract_field(&value, "/missing", 1).is_err()
        );
        assert!(
            parse_json_pointer("a").is_err()
                && parse_header("=x").is_err()
                && parse_header("x").is_err()
        );
        assert_eq!(parse_header("a=b=c"), Ok(("a".into(), "b=c".into())));
    }
}

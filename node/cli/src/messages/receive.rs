//! `quorate receive`: prints messages, then acknowledges them.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorate_client::{Client, Consumer, Delivery, Error, FailedSettle, Outcome, Raw};
use quorate_terms::limits::CREDIT_MAX;
use serde_json::Value;
use tokio::io::{AsyncWriteExt as _, Stdout};

use crate::Failure;
use crate::failure::outage::Needs;
use crate::options::Options;
use crate::output::json::{message_to_json, printable};
use crate::output::{Format, stdout_failure, warn};
use crate::partition::{OfQueue, position_text, warn_if_partitions_unresponsive, with_partition};
use crate::stop::Stop;
use crate::units::{duration, size};

/// The maximum size of the output for one batch of messages. A batch is written, flushed and
/// acknowledged as a whole. This much fits in a pipe's buffer, even if the reader is slow.
const BATCH_BYTES: usize = 64 * 1024;

/// How often a partitioned queue is checked for partitions that are down.
const PARTITION_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// How many times per lease duration to check whether leases need extending.
const CHECKS_PER_LEASE: u32 = 8;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Receive one message; it is acknowledged once it is printed:
    quorate receive orders --count 1
  Report a failure, so that the message is redelivered in ten seconds:
    quorate receive orders --count 1 --retry 10s --reason 'no connection'
  Print message bodies until Ctrl-C:
    quorate receive orders --follow --body
  Receive from another subscription, as JSON:
    quorate receive orders --sub billing --wait 500ms -o json

Each line has three tab-separated columns: position, key (empty if the message
has none) and body. Use -o json to also get the id, headers and attempt number.
In a partitioned queue the first column is PARTITION:POSITION.
")]
pub(crate) struct Args {
    /// The queue.
    queue: String,
    /// The subscription.
    #[arg(long, value_name = "NAME", default_value = "default")]
    sub: String,
    /// Stop after this many messages; exits with 3 if they do not arrive in time [default: no
    /// limit].
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Keep waiting when the queue is empty.
    #[arg(long, conflicts_with = "wait")]
    follow: bool,
    /// Stop after this long without a message.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration)]
    wait: Duration,
    /// Maximum number of unacknowledged messages (prefetch), 1 to 65536.
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=i64::from(CREDIT_MAX)))]
    credit: u32,
    /// Stop receiving while the unacknowledged messages total this many bytes, at most 4GiB.
    #[arg(long, value_name = "SIZE", default_value = "64MiB", value_parser = size)]
    credit_bytes: u64,
    /// Do not acknowledge; requeue the messages on exit.
    #[arg(long, group = "outcome")]
    no_ack: bool,
    /// Report each message as failed instead of acknowledging it; it is redelivered after this
    /// delay [default: the subscription's backoff].
    #[arg(long, value_name = "AFTER", num_args = 0..=1, default_missing_value = "0", value_parser = duration, group = "outcome")]
    retry: Option<Duration>,
    /// Postpone each message by this long instead of acknowledging it. This does not count as a
    /// failed attempt.
    #[arg(long, value_name = "DURATION", value_parser = duration, group = "outcome")]
    snooze: Option<Duration>,
    /// Park (dead-letter) each message instead of acknowledging it.
    #[arg(long, group = "outcome")]
    park: bool,
    /// Send this reply to each request (see `quorate request`) while acknowledging it. Valid JSON
    /// is sent as JSON, anything else as a JSON string.
    #[arg(long, value_name = "ANSWER", value_parser = json_or_text, group = "outcome")]
    reply: Option<Value>,
    /// Failure reason to record with retried or parked messages.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true, conflicts_with_all = ["snooze", "reply"])]
    reason: String,
    /// Print only the message bodies, one per line.
    #[arg(long)]
    body: bool,
    #[command(flatten)]
    part: OfQueue,
    #[command(flatten)]
    options: Options,
}

/// Parses JSON, falling back to a string.
fn json_or_text(text: &str) -> Result<Value, Infallible> {
    Ok(serde_json::from_str(text).unwrap_or_else(|_| text.into()))
}

/// Why receiving ended.
enum End {
    /// `--count` is reached, a signal came, or standard output was closed.
    Done,
    Waited,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let mut stop = Stop::listen()?;
    // Credit beyond `--count` would lease messages that are never printed.
    let wanted = u32::try_from(args.count.unwrap_or(u64::MAX))
        .unwrap_or(u32::MAX)
        .max(1);
    let client = args
        .options
        .connect_to(Needs::Partition(args.part.partition.unwrap_or(0)))
        .await?;
    let attaching = async {
        let queue = args
            .part
            .bind(&client, &args.queue)
            .await?
            .client
            .raw_queue(&args.queue);
        let consumer = queue
            .consumer()
            .subscription(&args.sub)
            .credit(args.credit.min(wanted));
        Ok::<_, Failure>(consumer.credit_bytes(args.credit_bytes).attach().await?)
    };
    let consumer = tokio::select! {
        biased;
        () = stop.requested() => return Ok(()),
        attached = attaching => attached?,
    };
    let mut run = Run {
        args: &args,
        client,
        consumer,
        stdout: tokio::io::stdout(),
        received: 0,
        held: Vec::new(),
        bad_acks: 0,
    };
    // Warn periodically about partitions that are down. The consumer skips them, so they would
    // otherwise look empty.
    let client = run.client.clone();
    let partitions = run.consumer.partitions();
    let mut missing = Vec::new();
    let monitor = async {
        if partitions == 0 {
            std::future::pending::<()>().await;
        }
        loop {
            warn_if_partitions_unresponsive(&client, &args.queue, partitions, &mut missing).await;
            tokio::time::sleep(PARTITION_CHECK_INTERVAL).await;
        }
    };
    let ended = tokio::select! {
        biased;
        ended = run.receive(&mut stop) => ended,
        ended = monitor => ended,
    };
    let has_waited = matches!(ended, Ok(End::Waited));
    let ended = run.end(ended).await;
    if has_waited && partitions > 0 {
        warn_if_partitions_unresponsive(&client, &args.queue, partitions, &mut missing).await;
    }
    ended
}

struct Run<'a> {
    args: &'a Args,
    client: Client,
    consumer: Consumer<Bytes, Raw>,
    stdout: Stdout,
    received: u64,
    /// With `--no-ack`, the deliveries to hold until exit.
    held: Vec<Delivery<Bytes>>,
    bad_acks: u64,
}

impl Run<'_> {
    async fn receive(&mut self, stop: &mut Stop) -> Result<End, Failure> {
        let mut batch = Vec::new();
        let mut out = Vec::new();
        while self.args.count.is_none_or(|count| self.received < count) {
            let wait = if self.args.follow {
                Duration::MAX
            } else {
                self.args.wait
            };
            let lease = self.consumer.lease();
            let held = [&self.held[..]];
            let first = tokio::select! {
                biased;
                () = stop.requested() => return Ok(End::Done),
                never = extend_leases(lease, &held, None) => match never {},
                next = tokio::time::timeout(wait, self.consumer.next()) => match next {
                    Ok(Some(next)) => next,
                    Ok(None) => return Err(Failure::new("the consumer's session has ended", "")),
                    Err(_) => return Ok(End::Waited),
                },
            };
            match first {
                Ok(delivery) => self.collect_batch(delivery, &mut batch, &mut out),
                Err(error) if self.args.follow && error.retryable() => {
                    warn(&format!("{error}; retrying"));
                    continue;
                }
                Err(error) => return Err(Error::from(error).into()),
            }
            let held = [&self.held[..], &batch];
            let written = tokio::select! {
                biased;
                // On a stop signal, leave the batch unacknowledged, since it was not written in
                // full.
                () = stop.requested() => return Ok(End::Done),
                never = extend_leases(lease, &held, Some(&self.consumer)) => match never {},
                written = write_and_flush(&mut self.stdout, &out) => written,
            };
            match written {
                Ok(()) => self.settle(&mut batch).await,
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(End::Done),
                Err(error) => return Err(stdout_failure(&error)),
            }
        }
        Ok(End::Done)
    }

    /// Collects and formats the available deliveries, up to one batch.
    fn collect_batch(
        &mut self,
        first: Delivery<Bytes>,
        batch: &mut Vec<Delivery<Bytes>>,
        out: &mut Vec<u8>,
    ) {
        out.clear();
        let mut next = Some(first);
        while let Some(delivery) = next.take() {
            self.format_delivery(&delivery, out);
            batch.push(delivery);
            self.received += 1;
            let more = self.args.count.is_none_or(|count| self.received < count);
            if more && out.len() < BATCH_BYTES {
                // An error queued behind the deliveries is returned by the next call to `next`.
                next = self.consumer.try_next().and_then(Result::ok);
            }
        }
    }

    /// Settles the deliveries that were written and flushed, with the requested outcome.
    async fn settle(&mut self, batch: &mut Vec<Delivery<Bytes>>) {
        if self.args.no_ack {
            self.held.append(batch);
            return;
        }
        // Lower the credit first, or settling would free credit for messages beyond `--count`.
        if let Some(count) = self.args.count {
            let left = u32::try_from(count - self.received).unwrap_or(u32::MAX);
            if left < self.args.credit {
                self.consumer.set_credit(left);
            }
        }
        for delivery in batch.drain(..) {
            if let Some(answer) = &self.args.reply {
                let position = delivery.position;
                let token = delivery.token;
                let answered = self
                    .client
                    .transaction()
                    .reply(&delivery, answer)
                    .commit()
                    .await;
                if let Err(error) = answered {
                    self.report_failed_settles(&[FailedSettle {
                        position,
                        token,
                        error,
                    }]);
                }
                continue;
            }
            delivery.settle_later(self.outcome());
        }
        let failures = self.consumer.failures();
        self.report_failed_settles(&failures);
    }

    fn outcome(&self) -> Outcome {
        let reason = || self.args.reason.clone();
        match (self.args.retry, self.args.snooze) {
            (Some(after), _) => Outcome::Retry {
                after: Some(after).filter(|after| !after.is_zero()),
                reason: reason(),
            },
            (None, Some(after)) => Outcome::snooze(after),
            (None, None) if self.args.park => Outcome::park(reason()),
            (None, None) => Outcome::Ack,
        }
    }

    fn report_failed_settles(&mut self, failures: &[FailedSettle]) {
        // A failed settle does not name its partition.
        let place = if self.consumer.partitions() > 0 {
            " of one partition"
        } else {
            ""
        };
        for failure in failures {
            eprintln!(
                "error: message {}{place} was printed but could not be settled: {}",
                failure.position, failure.error
            );
        }
        self.bad_acks += failures.len() as u64;
    }

    fn format_delivery(&self, delivery: &Delivery<Bytes>, out: &mut Vec<u8>) {
        if self.args.body {
            out.extend_from_slice(&delivery.value);
        } else if self.args.options.output == Format::Json {
            out.extend_from_slice(to_json(delivery).to_string().as_bytes());
        } else {
            let key = printable(&delivery.meta.key, usize::MAX);
            let body = printable(&delivery.value, usize::MAX);
            let position = position_text(delivery.partition(), delivery.position);
            out.extend_from_slice(format!("{position}\t{key}\t{body}").as_bytes());
        }
        out.push(b'\n');
    }

    /// Waits for the acknowledgements, releases the remaining messages, and returns the command's
    /// result.
    async fn end(mut self, ended: Result<End, Failure>) -> Result<(), Failure> {
        let connected = self.consumer.is_connected();
        match self.consumer.settled().await {
            Ok(failures) => self.report_failed_settles(&failures),
            Err(Error::Closed(_)) => {} // the error that closed the consumer is reported below
            Err(error) => return Err(error.into()),
        }
        if let Err(error) = self.consumer.detach().await
            && connected
        {
            warn(&format!(
                "failed to close the session: {error}; its leases will expire"
            ));
        }
        let end = ended?;
        if self.bad_acks > 0 {
            return Err(Failure::new(
                format!(
                    "{} of {} messages were printed but not settled",
                    self.bad_acks, self.received
                ),
                "expect these messages to be delivered again",
            ));
        }
        match (end, self.args.count) {
            (End::Waited, _) if !connected => Err(Failure {
                code: 4,
                ..Failure::new(
                    "lost the connection to the leader and could not reconnect",
                    "try again",
                )
            }),
            (End::Waited, Some(count)) => Err(Failure::timeout(
                format!(
                    "timed out after receiving {} of {count} messages",
                    self.received
                ),
                format!(
                    "allow more time with --wait, or run `quorate explain {}` to see why",
                    crate::output::terminal::quoted(&self.args.queue)
                ),
            )),
            _ => Ok(()),
        }
    }
}

/// Keeps extending the leases of the `held` deliveries, and of the deliveries buffered in the
/// consumer `waiting`. Runs until the future is dropped.
async fn extend_leases(
    lease: Duration,
    held: &[&[Delivery<Bytes>]],
    waiting: Option<&Consumer<Bytes, Raw>>,
) -> Infallible {
    loop {
        tokio::time::sleep(lease / CHECKS_PER_LEASE).await;
        if let Some(consumer) = waiting {
            consumer.extend_untaken();
        }
        let due = held
            .iter()
            .copied()
            .flatten()
            .filter(|delivery| delivery.lease_left() < lease / 2);
        // Ignore lost leases, since the message is printed either way.
        drop(join_all(due.map(|delivery| delivery.extend(None))).await);
    }
}

async fn write_and_flush(stdout: &mut Stdout, out: &[u8]) -> std::io::Result<()> {
    stdout.write_all(out).await?;
    stdout.flush().await
}

fn to_json(delivery: &Delivery<Bytes>) -> Value {
    let Delivery {
        position,
        published_at_ms,
        meta,
        value,
        ..
    } = delivery;
    let mut object = message_to_json(*position, *published_at_ms, meta, value);
    object.insert("attempt".into(), delivery.attempt.into());
    object.insert("token".into(), delivery.token.into());
    with_partition(delivery.partition(), Value::Object(object))
}

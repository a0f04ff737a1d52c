//! `quorate trace`: prints the recorded history of a message.

use quorate_client::MessageEvent;
use serde_json::json;

use crate::Failure;
use crate::options::Options;
use crate::output::table::table;
use crate::output::{Format, print_json, print_line, print_table};
use crate::partition::{OfQueue, with_partition};
use crate::units::rfc3339;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Enable tracing on a queue, with 64 MiB of history:
    quorate queue create orders --trace 64MiB
  Show the publish, deliveries and outcome of message 17:
    quorate trace orders 17
")]
pub(crate) struct Args {
    /// The queue.
    queue: String,
    /// Position of the message.
    position: u64,
    #[command(flatten)]
    part: OfQueue,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let part = args
        .part
        .bind(&args.options.connect().await?, &args.queue)
        .await?;
    let events = part
        .client
        .queues()
        .trace(&args.queue, args.position)
        .await?;
    if args.options.output == Format::Json {
        return events.iter().try_for_each(|one| {
            let MessageEvent {
                time_ms,
                event,
                subscription,
                consumer,
                token,
                attempt,
                name,
                user,
                reason,
            } = one;
            print_json(&with_partition(
                part.number,
                json!({
                    "at": rfc3339(*time_ms),
                    "event": event,
                    "subscription": subscription,
                    "consumer": consumer,
                    "token": token,
                    "attempt": attempt,
                    "name": name,
                    "user": user,
                    "reason": reason,
                }),
            ))
        });
    }
    if events.is_empty() {
        return print_line("no trace events are stored for this message");
    }
    let mut out = table(&[
        "AT",
        "EVENT",
        "SUBSCRIPTION",
        "ATTEMPT",
        "TOKEN",
        "NAME",
        "USER",
        "REASON",
    ]);
    let or_none = |number: u64| {
        if number == 0 {
            String::new()
        } else {
            number.to_string()
        }
    };
    for one in events {
        let attempt = or_none(one.attempt.into());
        let token = or_none(one.token);
        let at = rfc3339(one.time_ms);
        let reason = if one.event.contains("forward") {
            reword_forward_failure(&one.reason)
        } else {
            one.reason
        };
        out.add_row([
            at,
            one.event,
            one.subscription,
            attempt,
            token,
            one.name,
            one.user,
            reason,
        ]);
    }
    print_table(&out)
}

/// Rewords the stored reason of a failed forward for the table. JSON output keeps the stored text.
fn reword_forward_failure(reason: &str) -> String {
    reason
        .replace(
            "it has no room",
            "the target queue is full or a limit was reached",
        )
        .replace(
            "too many wait to be forwarded",
            "too many messages are waiting to be forwarded",
        )
        .replace(
            "it came from there",
            "forwarding would loop or pass through too many queues",
        )
        .replace(
            "it does not take such messages",
            "the target queue rejected the message as invalid",
        )
}

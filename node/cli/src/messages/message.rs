//! `quorate message status|cancel`: shows, waits for and cancels a message by its id.

use std::time::Duration;

use quorate_client::{Client, Finish, MessageState, MessageStatus};
use serde_json::{Map, Value, json};

use crate::Failure;
use crate::options::Options;
use crate::output::json::{printable, put_bytes};
use crate::output::{Format, print_json, print_line};
use crate::partition::{OfQueue, Part, call_each, partition_suffix, with_partition};
use crate::units::{duration, rfc3339};

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Show a message's state, failures, progress and result.
    #[command(after_help = "\
Examples:
  Show what happened to a message:
    quorate message status orders remind-8
  Keep statuses, so that finished messages are known too:
    quorate queue update orders --keep-status 7d
    quorate message status orders remind-8 -o json
")]
    Status {
        #[command(flatten)]
        named: Named,
        /// The subscription.
        #[arg(long, value_name = "NAME", default_value = "default")]
        sub: String,
        /// Wait this long until the message is finished or parked; requires the option
        /// --keep-status. Exits with 0 only if it was acknowledged, and with 3 if the time runs
        /// out.
        #[arg(long, value_name = "DURATION", value_parser = duration)]
        wait: Option<Duration>,
    },
    /// Cancel a message in every subscription that has not finished with it, even while it is being
    /// handled.
    #[command(after_help = "\
Examples:
  Cancel a message:
    quorate message cancel orders remind-8
  Publish a message with an id, cancel it, and print JSON:
    quorate publish orders hello --id order-9
    quorate message cancel orders order-9 -o json
")]
    Cancel(Named),
}

#[derive(clap::Args)]
pub(crate) struct Named {
    /// The queue.
    queue: String,
    /// The id with which the message was published.
    id: String,
    #[command(flatten)]
    part: OfQueue,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Status {
            named:
                Named {
                    queue,
                    id,
                    part,
                    options,
                },
            sub,
            wait,
        } => {
            let client = options.connect().await?;
            let parts = part.select_partitions(&client, &queue, false).await?;
            let client = if let [only] = &parts[..] {
                &only.client
            } else {
                &client
            };
            let found = client
                .raw_queue(&queue)
                .wait_in(&sub, &id, wait.unwrap_or_default())
                .await?;
            let action =
                "check the id; finished messages are known only for the time of --keep-status";
            let status = found.ok_or_else(|| {
                unknown_message(format!("no status is known for the id {id:?}"), action, &id)
            })?;
            let partition = partition_of(&status, &parts, [&queue, &sub, &id]).await;
            match options.output {
                Format::Json => print_json(&with_partition(partition, to_json(&status)))?,
                Format::Table => status_lines(&status, partition)
                    .iter()
                    .try_for_each(|line| print_line(line))?,
            }
            match (wait, status.state) {
                (None, _) => Ok(()),
                _ if status.outcome == Some(Finish::Acknowledged) => Ok(()),
                (_, MessageState::Done | MessageState::Parked) => {
                    Err(Failure::new("the message was not acknowledged", ""))
                }
                _ => Err(Failure::timeout(
                    "the message is not finished yet",
                    "wait longer, or run `quorate explain`",
                )),
            }
        }
        Cmd::Cancel(Named {
            queue,
            id,
            part,
            options,
        }) => {
            if !part
                .bind(&options.connect().await?, &queue)
                .await?
                .client
                .raw_queue(&queue)
                .cancel(&id)
                .await?
            {
                let action = "check the id; `quorate message status` shows whether it has finished";
                return Err(unknown_message(
                    format!("no unfinished message has the id {id:?}"),
                    action,
                    &id,
                ));
            }
            match options.output {
                Format::Json => print_json(&json!({ "queue": queue, "id": id, "cancelled": true })),
                Format::Table => print_line(&format!("cancelled {id} of {queue}")),
            }
        }
    }
}

/// Finds the partition that holds the message that `status` describes.
async fn partition_of(
    status: &MessageStatus,
    parts: &[Part],
    [queue, sub, id]: [&str; 3],
) -> Option<u32> {
    if let [only] = parts {
        return only.number;
    }
    let ask = async |client: &Client| {
        client
            .raw_queue(queue)
            .wait_in(sub, id, Duration::ZERO)
            .await
    };
    let identity = |of: &MessageStatus| (of.position, of.published_at_ms);
    let mut answers = parts.iter().zip(call_each(parts, ask).await);
    answers
        .find(|(_, found)| matches!(found, Ok(Some(found)) if identity(found) == identity(status)))?
        .0
        .number
}

fn unknown_message(what: String, action: &str, id: &str) -> Failure {
    Failure::new(what, action).with_reason("UNKNOWN_MESSAGE", "id", id)
}

fn variant_name(variant: impl std::fmt::Debug) -> String {
    format!("{variant:?}").to_lowercase()
}

fn to_json(status: &MessageStatus) -> Value {
    let failures = status.failures.iter();
    let failures = failures.map(
        |it| json!({ "at": rfc3339(it.failed_at_ms), "attempt": it.attempt, "reason": it.reason }),
    );
    let mut object = Map::new();
    for (name, value) in [
        ("position", status.position.into()),
        ("state", variant_name(status.state).into()),
        ("attempt", status.attempt.into()),
        ("published_at", rfc3339(status.published_at_ms).into()),
        ("due_at", status.due_at_ms.map(rfc3339).into()),
        ("outcome", status.outcome.map(variant_name).into()),
        ("finished_at", status.finished_at_ms.map(rfc3339).into()),
        ("failures", failures.collect::<Value>()),
        ("consumer", status.consumer.clone().into()),
        ("stack", status.stack.clone().into()),
    ] {
        object.insert(name.into(), value);
    }
    put_bytes(&mut object, "progress", &status.progress);
    put_bytes(&mut object, "result", &status.result);
    Value::Object(object)
}

fn status_lines(status: &MessageStatus, partition: Option<u32>) -> Vec<String> {
    let text = |bytes: &[u8]| printable(bytes, usize::MAX);
    let state = status
        .outcome
        .map_or_else(|| variant_name(status.state), variant_name);
    let facts = [
        ("state", state),
        (
            "position",
            format!("{}{}", status.position, partition_suffix(partition)),
        ),
        ("attempt", status.attempt.to_string()),
        ("published", rfc3339(status.published_at_ms)),
        (
            "finished",
            status.finished_at_ms.map(rfc3339).unwrap_or_default(),
        ),
        ("until", status.due_at_ms.map(rfc3339).unwrap_or_default()),
        ("consumer", text(status.consumer.as_bytes())),
        ("progress", text(&status.progress)),
        ("result", text(&status.result)),
    ];
    let facts = facts.into_iter().filter(|(_, value)| !value.is_empty());
    let failures = status.failures.iter().map(|it| {
        format!(
            "attempt {} failed at {}: {}",
            it.attempt,
            rfc3339(it.failed_at_ms),
            text(it.reason.as_bytes())
        )
    });
    let stack = status
        .stack
        .lines()
        .map(|line| format!("  {}", text(line.as_bytes())));
    facts
        .map(|(name, value)| format!("{name:<10} {value}"))
        .chain(failures)
        .chain(stack)
        .collect()
}

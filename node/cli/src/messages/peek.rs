//! `quorate peek`: lists messages and their delivery state without leasing them.

use quorate_client::{MessageFailure, MessageState, Peek, PeekedMessage, Selector};
use quorate_terms::limits::PAGE_MAX;
use serde_json::{Value, json};

use super::decode::Decoder;
use crate::Failure;
use crate::options::Options;
use crate::output::frame::Frame;
use crate::output::json::{message_to_json, printable};
use crate::output::table::table;
use crate::output::{Format, note_truncated, print_json, print_table};
use crate::partition::{OfQueue, Part, with_partition};
use crate::units::rfc3339;

/// Characters of a body that a table shows.
const BODY_CHARS: usize = 60;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Show the oldest unacknowledged messages:
    quorate peek orders
  Show five messages, starting at a position:
    quorate peek orders --from 3 --count 5
  Show another subscription's parked messages with their failure history:
    quorate peek orders --sub billing --state parked -o json

A partitioned queue is listed one partition after another.
")]
pub(crate) struct Args {
    /// The queue.
    queue: String,
    /// The subscription.
    #[arg(long, value_name = "NAME", default_value = "default")]
    sub: String,
    /// Position to start at [default: the oldest message].
    #[arg(
        long,
        value_name = "POSITION",
        default_value_t = 0,
        hide_default_value = true
    )]
    from: u64,
    /// Maximum number of messages to show.
    #[arg(long, value_name = "N", default_value_t = 20)]
    count: u64,
    /// Only messages in this state [default: every state except done].
    #[arg(long, value_enum)]
    state: Option<State>,
    #[command(flatten)]
    part: OfQueue,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::ValueEnum, Clone, Copy)]
enum State {
    Ready,
    Leased,
    Delayed,
    Retrying,
    Parked,
    Done,
}

/// Lists parked messages.
pub(crate) async fn list_parked(
    parts: &[Part],
    queue: &str,
    sub: &str,
    which: &Selector,
    count: u64,
    frame: &mut Frame,
) -> Result<(), Failure> {
    let mut out = table(&["POSITION", "ATTEMPT", "PUBLISHED", "KEY", "BODY", "REASON"])
        .partitioned(parts)
        .optional_columns(&["PUBLISHED", "ATTEMPT", "KEY"]);
    let listed = for_each_parked(parts, queue, sub, which, count, |part, peeked| {
        if frame.format == Format::Json {
            return frame.json(&with_partition(part.number, to_json(peeked, None)));
        }
        let [position, _, _, attempt, published, key, body] = table_row(peeked, None);
        let reason = match peeked.failures.last() {
            _ if peeked.with_key => "parked with its key".to_owned(),
            failure => failure.map_or_else(String::new, |failure| failure.reason.clone()),
        };
        out.add_row_in(part, [position, attempt, published, key, body, reason]);
        Ok(())
    });
    let has_more = listed.await?;
    if frame.format == Format::Table {
        frame.table(&out)?;
    }
    if has_more {
        note_truncated(count);
    }
    Ok(())
}

/// Counts parked messages. If `alone` is set, skips each message that is parked only because an
/// earlier message with the same key is parked.
pub(crate) async fn count_parked(
    parts: &[Part],
    queue: &str,
    sub: &str,
    which: &Selector,
    alone: bool,
) -> Result<u64, Failure> {
    let mut found = 0;
    let count = |_: &Part, peeked: &PeekedMessage| {
        found += u64::from(!alone || !peeked.with_key);
        Ok(())
    };
    for_each_parked(parts, queue, sub, which, u64::MAX, count).await?;
    Ok(found)
}

/// Calls `each` for up to `count` parked messages. Returns whether there are more.
async fn for_each_parked(
    parts: &[Part],
    queue: &str,
    sub: &str,
    which: &Selector,
    count: u64,
    mut each: impl FnMut(&Part, &PeekedMessage) -> Result<(), Failure>,
) -> Result<bool, Failure> {
    let mut found = 0;
    for part in parts {
        let queues = part.client.queues();
        let mut next = Some(0);
        while let Some(from) = next {
            let page = queues
                .parked(queue, sub, which, from)
                .await
                .map_err(|why| part.to_failure(why))?;
            for peeked in &page.messages {
                if found == count {
                    return Ok(true);
                }
                found += 1;
                each(part, peeked)?;
            }
            next = (page.next_position != 0).then_some(page.next_position);
        }
    }
    Ok(false)
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let parts = args
        .part
        .select_partitions(&args.options.connect().await?, &args.queue, args.from != 0)
        .await?;
    let mut left = args.count;
    let mut out = table(&[
        "POSITION",
        "STATE",
        "CONSUMER",
        "ATTEMPT",
        "PUBLISHED",
        "KEY",
        "BODY",
    ])
    .partitioned(&parts)
    .optional_columns(&["PUBLISHED", "CONSUMER", "KEY"]);
    let mut has_more = false;
    for part in &parts {
        let mut what = Peek {
            subscription: args.sub.clone(),
            from_position: args.from,
            count: 0,
            state: args.state.map(State::to_message_state),
        };
        while !has_more {
            // Request one extra message to detect whether there are more.
            what.count = u32::try_from(left.saturating_add(1))
                .unwrap_or(PAGE_MAX)
                .min(PAGE_MAX);
            let mut page = part
                .client
                .queues()
                .peek(&args.queue, &what)
                .await
                .map_err(|why| part.to_failure(why))?;
            has_more = page.messages.len() as u64 > left;
            page.messages
                .truncate(usize::try_from(left).unwrap_or(usize::MAX));
            left -= page.messages.len() as u64;
            let bodies = Vec::from_iter(page.messages.iter().map(|it| it.body.clone()));
            let decoded = Decoder::new(part, &args.queue).decode(bodies).await;
            for (peeked, decoded) in page.messages.iter().zip(decoded) {
                let decoded = decoded.as_deref();
                match args.options.output {
                    Format::Json => {
                        print_json(&with_partition(part.number, to_json(peeked, decoded)))?
                    }
                    Format::Table => out.add_row_in(part, table_row(peeked, decoded)),
                }
            }
            if page.next_position <= what.from_position {
                break; // the end of the partition
            }
            what.from_position = page.next_position;
        }
    }
    if args.options.output == Format::Table {
        print_table(&out)?;
    }
    if has_more {
        note_truncated(args.count);
    }
    Ok(())
}

fn table_row(peeked: &PeekedMessage, decoded: Option<&str>) -> [String; 7] {
    [
        peeked.position.to_string(),
        state_name(peeked.state).to_owned(),
        if peeked.consumer.is_empty() {
            "-".into()
        } else {
            peeked.consumer.clone()
        },
        peeked.attempt.to_string(),
        rfc3339(peeked.published_at_ms),
        printable(&peeked.meta.key, 24),
        printable(decoded.map_or(&peeked.body, str::as_bytes), BODY_CHARS),
    ]
}

fn to_json(peeked: &PeekedMessage, decoded: Option<&str>) -> Value {
    let mut object = message_to_json(
        peeked.position,
        peeked.published_at_ms,
        &peeked.meta,
        &peeked.body,
    );
    if let Some(Ok(value)) = decoded.map(serde_json::from_str) {
        object.insert("decoded".into(), value);
    }
    object.insert("state".into(), state_name(peeked.state).into());
    if peeked.with_key {
        object.insert("with_key".into(), true.into());
    }
    object.insert("attempt".into(), peeked.attempt.into());
    if let Some(token) = peeked.token {
        object.insert("token".into(), token.into());
    }
    if !peeked.consumer.is_empty() {
        object.insert("consumer".into(), peeked.consumer.clone().into());
    }
    if let Some(due_at_ms) = peeked.due_at_ms {
        object.insert("due_at".into(), rfc3339(due_at_ms).into());
        if peeked.state == MessageState::Delayed {
            object.insert("at".into(), rfc3339(due_at_ms).into());
        }
    }
    if !peeked.failures.is_empty() {
        let failure = |failure: &MessageFailure| {
            json!({
                "at": rfc3339(failure.failed_at_ms),
                "attempt": failure.attempt,
                "reason": failure.reason,
            })
        };
        object.insert(
            "failures".into(),
            peeked.failures.iter().map(failure).collect(),
        );
    }
    Value::Object(object)
}

impl State {
    fn to_message_state(self) -> MessageState {
        match self {
            State::Ready => MessageState::Ready,
            State::Leased => MessageState::Leased,
            State::Delayed => MessageState::Delayed,
            State::Retrying => MessageState::Retrying,
            State::Parked => MessageState::Parked,
            State::Done => MessageState::Done,
        }
    }
}

fn state_name(state: MessageState) -> &'static str {
    match state {
        MessageState::Ready => "ready",
        MessageState::Leased => "leased",
        MessageState::Delayed => "delayed",
        MessageState::Retrying => "retrying",
        MessageState::Parked => "parked",
        MessageState::Done => "done",
        _ => "unknown",
    }
}

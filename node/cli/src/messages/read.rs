//! `quorate read`: reads a queue's stored messages like a log, without leasing them.

use std::ops::Range;
use std::time::{Duration, UNIX_EPOCH};

use crate::units::{ms, rfc3339};

use quorate_client::{Start, StoredMessage};
use serde_json::{Value, json};

use super::decode::Decoder;
use super::excerpt::Excerpt;
use crate::Failure;
use crate::options::Options;
use crate::output::json::{message_to_json, printable};
use crate::output::{Format, print_bytes_line, print_json, print_line, warn};
use crate::partition::{OfQueue, Part, partition_suffix, position_text, with_partition};
use crate::stop::Stop;
use crate::units::{Last, parse_start};

/// Pause before `--follow` looks for the queue again.
const RETRY_AFTER: Duration = Duration::from_millis(100);

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Read all stored messages, including retained acknowledged ones:
    quorate read orders
  Read ten messages, starting at a position:
    quorate read orders --from 3 --count 10
  Print the bodies of new messages until Ctrl-C:
    quorate read orders --from latest --follow --body
  Read the last hour of one key, as JSON:
    quorate read orders --since 1h --key anna -o json

Each line has three tab-separated columns: position, key (empty if the message
has none) and body. In a partitioned queue the first is PARTITION:POSITION, and
partitions are read one after another, or side by side with --follow.
")]
pub(crate) struct Args {
    /// The queue.
    queue: String,
    /// Start at the oldest stored message, after the newest, at a position, at a time, or a
    /// duration ago.
    #[arg(
        long,
        value_name = "earliest|latest|POSITION|TIME|1h",
        default_value = "earliest",
        value_parser = parse_start,
        conflicts_with = "since"
    )]
    from: Start,
    #[command(flatten)]
    excerpt: Excerpt,
    /// Only messages with this id. Several can match, because an id can be reused once its message
    /// is done.
    #[arg(long)]
    id: Option<String>,
    /// Stop after this many messages [default: at the last message].
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Keep waiting for new messages at the end of the queue.
    #[arg(long, conflicts_with = "to")]
    follow: bool,
    /// Print only the message bodies, one per line.
    #[arg(long)]
    body: bool,
    /// Print Avro and Protobuf bodies as JSON. This takes a request for each message.
    #[arg(long)]
    decode: bool,
    #[command(flatten)]
    part: OfQueue,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let mut stop = Stop::listen()?;
    if args.count == Some(0) {
        return Ok(());
    }
    let start = args.excerpt.since.map_or(args.from, Start::Time);
    if let (Start::Position(first), Some(Last::Position(last))) = (start, args.excerpt.to)
        && first > last
    {
        let what = format!("--to {last} is before --from {first}, so the range is empty");
        return Err(Failure::usage(what, "pass the lower position to --from"));
    }
    tokio::select! {
        biased;
        () = stop.requested() => Ok(()),
        ended = read_all(&args, start) => ended,
    }
}

async fn read_all(args: &Args, start: Start) -> Result<(), Failure> {
    let client = if args.follow {
        args.options.client()?
    } else {
        args.options.connect().await?
    };
    let has_position = matches!(start, Start::Position(_)) || args.excerpt.ends_at_position();
    let parts = loop {
        if args.follow && !has_position && args.part.partition.is_none() {
            // A single reader follows all partitions, including partitions that are added later.
            break vec![Part::new(&client, None)];
        }
        match args
            .part
            .select_partitions(&client, &args.queue, has_position)
            .await
        {
            Err(failure) if args.follow && failure.is_transient() => {
                warn(&format!("{}; retrying", failure.what))
            }
            parts => break parts?,
        }
        tokio::time::sleep(RETRY_AFTER).await;
    };
    let mut left = args.count.unwrap_or(u64::MAX);
    for part in &parts {
        print_partition(args, part, start, &mut left).await?;
    }
    Ok(())
}

/// Prints up to `left` messages of one partition, and decrements `left` for each.
async fn print_partition(
    args: &Args,
    part: &Part,
    start: Start,
    left: &mut u64,
) -> Result<(), Failure> {
    // The node does not filter by key or id. With either filter, read without a limit and count the
    // matches here.
    let picks = args.excerpt.key.is_some() || args.id.is_some();
    let count = if picks || args.count.is_none() {
        0
    } else {
        *left
    };
    let mut reader = part
        .client
        .queues()
        .read(&args.queue, start, count, args.follow);
    let mut decoder = args.decode.then(|| Decoder::new(part, &args.queue));
    while *left > 0 {
        let next = reader.next().await;
        let partition = part.number.or_else(|| reader.partition());
        let note_gap = |gap: &Range<u64>| {
            args.excerpt
                .clip(gap)
                .iter()
                .for_each(|gap| note_missing(partition, gap))
        };
        match next {
            None => {
                reader.missing().for_each(|gap| note_gap(&gap));
                break;
            }
            Some(Ok(mut stored)) => {
                stored.missing.iter().for_each(note_gap);
                if args.excerpt.is_past_end(&stored) {
                    break;
                }
                if args.excerpt.matches_key(&stored)
                    && args.id.as_ref().is_none_or(|id| stored.meta.id == *id)
                {
                    if let Some(decoder) = &mut decoder
                        && let Some(Some(text)) =
                            decoder.decode(vec![stored.body.clone()]).await.pop()
                    {
                        stored.body = text.into();
                    }
                    print_message(args, partition, &stored)?;
                    *left -= 1;
                }
                if args.excerpt.ends_with(&stored) {
                    break;
                }
                // Yield so that signals are handled, since reading buffered messages never waits.
                tokio::task::consume_budget().await;
            }
            Some(Err(error)) if args.follow && error.retryable() => {
                warn(&format!(
                    "{error}{}; retrying",
                    partition_suffix(part.number)
                ));
            }
            Some(Err(error)) => return Err(part.to_failure(error)),
        }
    }
    Ok(())
}

pub(crate) fn note_missing(partition: Option<u32>, missing: &Range<u64>) {
    let first = missing.start;
    let last = missing.end - 1;
    let place = partition_suffix(partition);
    match last - first {
        0 => eprintln!("note: position {first}{place} is no longer stored"),
        _ => eprintln!("note: positions {first} to {last}{place} are no longer stored"),
    }
}

fn print_message(
    args: &Args,
    partition: Option<u32>,
    stored: &StoredMessage,
) -> Result<(), Failure> {
    if args.body {
        return print_bytes_line(&stored.body);
    }
    if args.options.output == Format::Json {
        return print_json(&with_partition(partition, to_json(stored)));
    }
    let key = printable(&stored.meta.key, usize::MAX);
    let position = position_text(partition, stored.position);
    print_line(&format!(
        "{position}\t{key}\t{}",
        printable(&stored.body, usize::MAX)
    ))
}

fn to_json(stored: &StoredMessage) -> Value {
    let mut object = message_to_json(
        stored.position,
        stored.published_at_ms,
        &stored.meta,
        &stored.body,
    );
    let published = UNIX_EPOCH + Duration::from_millis(stored.published_at_ms);
    if let Some(due) = stored
        .meta
        .delay
        .map(|delay| published + delay)
        .or(stored.meta.deliver_at)
    {
        object.insert(
            "at".into(),
            rfc3339(due.duration_since(UNIX_EPOCH).map_or(0, ms)).into(),
        );
    }
    if !stored.missing.is_empty() {
        let range = |range: &Range<u64>| json!({ "first": range.start, "last": range.end - 1 });
        object.insert("missing".into(), stored.missing.iter().map(range).collect());
    }
    Value::Object(object)
}

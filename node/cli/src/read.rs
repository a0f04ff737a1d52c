//! `quorate read`: reads a queue's stored messages like a log, without leasing them.

use std::ops::Range;
use std::time::{Duration, UNIX_EPOCH};

use crate::units::{ms, rfc3339};

use quorate_client::{Start, StoredMessage};
use serde_json::{Value, json};

use super::Failure;
use super::excerpt::Excerpt;
use super::json::{message, printable};
use super::options::Options;
use super::output::{Format, print_bytes_line, print_json, print_line, warn};
use super::stop::Stop;
use super::units::{Last, start};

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
has none) and body.
")]
pub(super) struct Args {
    /// The queue.
    queue: String,
    /// Start at the oldest stored message, after the newest, at a position, at a time, or a duration ago.
    #[arg(
        long,
        value_name = "earliest|latest|POSITION|TIME|1h",
        default_value = "earliest",
        value_parser = start,
        conflicts_with = "since"
    )]
    from: Start,
    #[command(flatten)]
    excerpt: Excerpt,
    /// Only messages with this id. Several can match, because an id can be reused once its message is done.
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
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let mut stop = Stop::listen()?;
    let mut left = args.count.unwrap_or(u64::MAX);
    if left == 0 {
        return Ok(());
    }
    let start = args.excerpt.since.map_or(args.from, Start::Time);
    if let (Start::Position(first), Some(Last::Position(last))) = (start, args.excerpt.to)
        && first > last
    {
        let what = format!("--to {last} is before --from {first}, so the range is empty");
        return Err(Failure::usage(what, "pass the lower position to --from"));
    }
    // The node counts what it sends, and knows nothing of keys and ids.
    let picks = args.excerpt.key.is_some() || args.id.is_some();
    let count = args.count.filter(|_| !picks).unwrap_or(0);
    let mut reader = args.options.client()?.queues().read(&args.queue, start, count, args.follow);
    while left > 0 {
        let next = tokio::select! {
            biased;
            () = stop.asked() => return Ok(()),
            next = reader.next() => next,
        };
        match next {
            None => {
                reader
                    .missing()
                    .filter_map(|range| args.excerpt.part_of(&range))
                    .for_each(|range| note(&range));
                return Ok(());
            }
            Some(Ok(stored)) => {
                stored
                    .missing
                    .iter()
                    .filter_map(|range| args.excerpt.part_of(range))
                    .for_each(|range| note(&range));
                if args.excerpt.is_over_at(&stored) {
                    return Ok(());
                }
                if args.excerpt.takes(&stored) && args.id.as_ref().is_none_or(|id| stored.meta.id == *id) {
                    show(&args, &stored)?;
                    left -= 1;
                }
                if args.excerpt.ends_with(&stored) {
                    return Ok(());
                }
            }
            Some(Err(error)) if args.follow && error.retryable() => {
                warn(&format!("{error}; retrying"));
            }
            Some(Err(error)) => return Err(error.into()),
        }
    }
    Ok(())
}

pub(super) fn note(missing: &Range<u64>) {
    match missing.end - missing.start {
        1 => eprintln!("note: position {} is no longer stored", missing.start),
        _ => eprintln!("note: positions {} to {} are no longer stored", missing.start, missing.end - 1),
    }
}

fn show(args: &Args, stored: &StoredMessage) -> Result<(), Failure> {
    if args.body {
        return print_bytes_line(&stored.body);
    }
    if args.options.output == Format::Json {
        return print_json(&to_json(stored));
    }
    let key = printable(&stored.meta.key, usize::MAX);
    print_line(&format!("{}\t{key}\t{}", stored.position, printable(&stored.body, usize::MAX)))
}

fn to_json(stored: &StoredMessage) -> Value {
    let mut object = message(stored.position, stored.published_at_ms, &stored.meta, &stored.body);
    let published = UNIX_EPOCH + Duration::from_millis(stored.published_at_ms);
    if let Some(due) = stored.meta.delay.map(|delay| published + delay).or(stored.meta.deliver_at) {
        object.insert("at".into(), rfc3339(due.duration_since(UNIX_EPOCH).map_or(0, ms)).into());
    }
    if !stored.missing.is_empty() {
        let range = |range: &Range<u64>| json!({ "first": range.start, "last": range.end - 1 });
        object.insert("missing".into(), stored.missing.iter().map(range).collect());
    }
    Value::Object(object)
}

//! `quorate copy`: copies a queue's stored messages to another queue, each exactly once.

use std::sync::Arc;

use quorate_client::{Copied, Error, Reason};
use quorate_terms::limits::KV_KEY_BYTES_MAX;
use serde_json::json;

use super::excerpt::Excerpt;
use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};
use crate::partition::OfQueue;
use crate::stop::Stop;
use crate::units::pluralize;

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Copy all stored messages, including retained acknowledged ones:
    quorate copy orders payments
  Copy the last hour of one key, at 100 messages per second:
    quorate copy orders shipping --since 1h --key anna --rate 100

A copy keeps the key, id, headers, subject, priority and delivery time of the
original. Its TTL restarts. A message is skipped if the target queue already
has one with the same id. Cancelled and expired messages are copied too, while
the source still stores them.

Running the command again resumes after the last copied message, even after a
crash. Progress is stored in the key-value store under copy/FROM/TO, or
copy/FROM/TO/KEY with --key. Delete that key to copy everything again.
A partitioned queue is copied one partition after another. That key, which is in
partition 0, holds the progress of each.
")]
pub(crate) struct Args {
    /// Source queue; its messages are not removed.
    #[arg(value_name = "FROM")]
    queue: String,
    /// Target queue.
    #[arg(value_name = "TO")]
    target: String,
    #[command(flatten)]
    excerpt: Excerpt,
    /// Rate limit in messages per second [default: no limit].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Key in the key-value store that records progress, 1 to 200 bytes [default: copy/FROM/TO, or
    /// copy/FROM/TO/KEY with --key].
    #[arg(long, value_name = "KEY")]
    progress: Option<String>,
    #[command(flatten)]
    part: OfQueue,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    if args.queue == args.target {
        return Err(Failure::usage(
            "a queue cannot be copied into itself",
            "specify a different target queue",
        ));
    }
    let mut stop = Stop::listen()?;
    let client = args.options.connect().await?;
    let progress_key = progress_key(&args)?;
    let parts = tokio::select! {
        biased;
        () = stop.requested() => return Err(Failure::new("interrupted", "run the command again")),
        parts = args.part.select_partitions(&client, &args.queue, args.excerpt.ends_at_position()) => parts?,
    };
    if client
        .queues()
        .details(&args.queue)
        .await
        .is_ok_and(|source| source.is_topic)
    {
        eprintln!(
            "note: copies of Kafka records get new timestamps, and null values become empty ones"
        );
    }
    let client = if let [only] = &parts[..] {
        &only.client
    } else {
        &client
    };
    let mut copying = client
        .copy(&args.queue, &args.target)
        .progress_key(progress_key);
    if let Some(since) = args.excerpt.since {
        copying = copying.since(since);
    }
    if let Some(rate) = args.rate {
        copying = copying.rate(rate);
    }
    let excerpt = Arc::new(args.excerpt);
    let takes = Arc::clone(&excerpt);
    let ends = Arc::clone(&excerpt);
    let mut is_noted = false;
    copying = copying.filter(move |stored| {
        let meta = &stored.meta;
        if (meta.delay.is_some() || meta.deliver_at.is_some() || meta.ttl.is_some()) && !is_noted {
            eprintln!("note: cancelled and expired messages are copied too, and TTLs restart");
            is_noted = true;
        }
        takes.matches_key(stored)
    });
    copying = copying.take_while(move |stored| !ends.is_past_end(stored));
    let ended = match copying.run_until(stop.requested()).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(Failure::new("interrupted", "")),
        Err(error) => Err(copy_failure(error)),
    };
    let mut gaps = copying.missed().iter().filter_map(|gap| excerpt.clip(gap));
    if let [only] = &parts[..] {
        gaps.for_each(|gap| crate::messages::read::note_missing(only.number, &gap));
    } else if gaps.next().is_some() {
        eprintln!("note: some messages are no longer stored; `quorate read` lists their positions");
    }
    let mut copied = copying.copied();
    if parts.iter().any(|part| part.number.is_some()) {
        // Clear the positions: summed over several partitions, they identify no message.
        copied.position = 0;
        copied.position_before = 0;
    }
    match ended {
        Err(failure) if copied == Copied::default() => return Err(failure),
        _ => report(copied, args.options.output)?,
    }
    ended.map_err(|failure| {
        let after = match copied.position {
            0 => String::new(),
            position => format!("; the next run resumes after position {position}"),
        };
        let what = format!(
            "{}; {} copied{after}",
            failure.what,
            pluralize(copied.messages, "message")
        );
        let action = match failure.action.as_str() {
            "" => "run the command again".to_owned(),
            action => format!("{action}; then run the command again"),
        };
        Failure {
            what,
            action,
            ..failure
        }
    })
}

fn copy_failure(error: Error) -> Failure {
    match error.reason() {
        Some(Reason::PreconditionFailed) => Failure {
            action: "wait for it to finish".into(),
            ..Failure::from(error).about("another run of this copy is in progress")
        },
        _ => error.into(),
    }
}

fn progress_key(args: &Args) -> Result<String, Failure> {
    let of_key = args
        .excerpt
        .key
        .as_ref()
        .map_or_else(String::new, |key| format!("/{key}"));
    let key = args
        .progress
        .clone()
        .unwrap_or_else(|| format!("copy/{}/{}{of_key}", args.queue, args.target));
    if key.len() > KV_KEY_BYTES_MAX {
        let what = format!(
            "the progress key would be {} bytes long; the limit is 200",
            key.len()
        );
        return Err(Failure::usage(what, "choose a shorter one with --progress"));
    }
    Ok(key)
}

fn report(copied: Copied, output: Format) -> Result<(), Failure> {
    if output == Format::Json {
        return print_json(&json!({
            "copied": copied.messages,
            "duplicates": copied.duplicates,
            "position": copied.position,
        }));
    }
    let mut line = format!("{} copied", pluralize(copied.messages, "message"));
    if copied.duplicates > 0 {
        line.push_str(&format!(
            ", {} skipped as duplicates by id",
            copied.duplicates
        ));
    }
    if copied.position_before > 0 {
        line.push_str(&format!(
            "; resumed after position {}, where an earlier run ended",
            copied.position_before
        ));
    }
    print_line(&line)
}

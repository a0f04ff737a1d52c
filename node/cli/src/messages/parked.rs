//! `quorate parked list|redrive|discard|move`: manages parked (dead-lettered) messages.

use std::path::PathBuf;

use bytes::Bytes;
use quorate_client::{Client, Filter, Selector};
use serde_json::json;

use super::peek;
use super::publish::input::{Form, Input};
use crate::Failure;
use crate::monitor::watch::Watch;
use crate::options::Options;
use crate::output::frame::Frame;
use crate::output::{Format, print_json, print_line};
use crate::partition::{OfQueue, Part, call_each, partition_suffix, with_partition};
use crate::units::pluralize;

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// List parked messages and why they failed.
    List(List),
    /// Requeue parked messages at their original positions, as if they had never failed.
    #[command(after_help = "\
Examples:
  Count the messages without redriving them:
    quorate parked redrive orders --dry-run
  Redrive one key, then everything at 100 messages per second:
    quorate parked redrive orders --where key=anna
    quorate parked redrive orders --rate 100
")]
    Redrive(Unpark),
    /// Discard parked messages.
    #[command(after_help = "\
Examples:
  Count the matching messages without discarding them:
    quorate parked discard orders --where position=1..9 --dry-run
  Discard messages with a given header from another subscription:
    quorate parked discard orders --sub billing --where header.tier=gold
")]
    Discard(Unpark),
    /// Atomically move parked messages to another queue.
    #[command(after_help = "\
Examples:
  Replace a message's body and move it to the end of its own queue:
    quorate parked move orders orders --where position=1 --body 'order 1a'
  Move all parked messages to a dead-letter queue:
    quorate parked move orders dead

A moved message keeps its key, subject and headers. Added headers record its
origin and why it failed, as with --forward. Delivery resumes for the messages
it was blocking, including those parked only because they share its key; these
are not moved.
")]
    Move(Move),
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  List the parked messages and their failure reasons:
    quorate parked list orders
  Filter by key and subject:
    quorate parked list orders --where key=anna --where 'subject=orders.>'
  Watch the list:
    quorate parked list orders --watch
")]
pub(crate) struct List {
    /// The queue.
    queue: String,
    /// The subscription.
    #[arg(long, value_name = "NAME", default_value = "default")]
    sub: String,
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    part: OfQueue,
    /// Maximum number of messages to list.
    #[arg(long, value_name = "N", default_value_t = 20)]
    count: u64,
    #[command(flatten)]
    watch: Watch,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
pub(crate) struct Unpark {
    /// The queue.
    queue: String,
    /// The subscription.
    #[arg(long, value_name = "NAME", default_value = "default")]
    sub: String,
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    part: OfQueue,
    /// Rate limit in messages per second; the cluster continues the job in the background.
    /// Partitions share it, with at least 1 each [default: no limit].
    #[arg(long, value_name = "N")]
    rate: Option<u32>,
    /// Only count the matching messages.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
pub(crate) struct Move {
    /// The queue.
    queue: String,
    /// Target queue.
    #[arg(value_name = "TO")]
    target: String,
    /// The subscription in which they are parked.
    #[arg(long, value_name = "NAME", default_value = "default")]
    sub: String,
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    part: OfQueue,
    /// Replace the message body. Requires selecting a single message with --where position=P.
    #[arg(long, value_name = "BODY", conflicts_with = "file")]
    body: Option<String>,
    /// Like --body, but read from a file; - reads standard input.
    #[arg(long, value_name = "PATH")]
    file: Option<PathBuf>,
    /// Only count the matching messages.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    options: Options,
}

/// Selects parked messages.
#[derive(clap::Args)]
pub(crate) struct Which {
    /// Only messages that match key=K, subject=PATTERN, header.NAME=VALUE, position=P or
    /// position=P..Q. If repeated, all conditions must match; key, subject and position may each be
    /// given once.
    #[arg(long = "where", value_name = "FIELD=VALUE", value_parser = parse_condition)]
    conditions: Vec<Condition>,
}

#[derive(Clone, Debug, PartialEq)]
enum Condition {
    Key(String),
    Subject(String),
    Header(String, String),
    Positions(u64, u64),
}

fn parse_condition(text: &str) -> Result<Condition, String> {
    let bad = || {
        format!(
            "{text:?} is not one of key=K, subject=PATTERN, header.NAME=VALUE, position=P, position=P..Q"
        )
    };
    let (field, value) = text.split_once('=').ok_or_else(bad)?;
    match (field, field.strip_prefix("header.")) {
        ("key", _) => Ok(Condition::Key(value.into())),
        ("subject", _) if value.is_empty() => Err("the subject pattern is empty".into()),
        ("subject", _) => Ok(Condition::Subject(value.into())),
        ("position", _) => {
            let (from, to) = value.split_once("..").unwrap_or((value, value));
            let number = |text: &str| text.parse::<u64>().ok().filter(|position| *position > 0);
            Ok(Condition::Positions(
                number(from).ok_or_else(bad)?,
                number(to).ok_or_else(bad)?,
            ))
        }
        (_, Some(name)) if !name.is_empty() => Ok(Condition::Header(name.into(), value.into())),
        _ => Err(bad()),
    }
}

impl Which {
    /// The partitions to search. Positions are per partition, so a position condition requires
    /// `--partition`.
    async fn partitions_to_search(
        &self,
        part: OfQueue,
        client: &Client,
        queue: &str,
    ) -> Result<Vec<Part>, Failure> {
        let has_position = self
            .conditions
            .iter()
            .any(|one| matches!(one, Condition::Positions(..)));
        part.select_partitions(client, queue, has_position).await
    }

    fn selector(&self) -> Result<Selector, Failure> {
        let mut selector = Selector::default();
        let mut filter = Filter::default();
        let mut seen = Vec::new();
        for condition in &self.conditions {
            let (field, is_single) = match condition.clone() {
                Condition::Key(key) => {
                    selector.key = Some(Bytes::from(key));
                    ("key", true)
                }
                Condition::Subject(subject) => {
                    filter.subject = subject;
                    ("subject", true)
                }
                Condition::Header(name, value) => {
                    filter.headers.push((name, value.into()));
                    ("header", false)
                }
                Condition::Positions(from, to) => {
                    selector.from_position = from;
                    selector.to_position = to;
                    ("position", true)
                }
            };
            // Reject two conditions on the same field. A selector holds only one per field, and
            // dropping either would select too many messages.
            if is_single
                && seen
                    .iter()
                    .any(|(other, earlier)| *other == field && *earlier != condition)
            {
                return Err(Failure::usage(
                    format!("--where has two conditions on {field}"),
                    "give one of them",
                ));
            }
            seen.push((field, condition));
        }
        selector.filter = (filter != Filter::default()).then_some(filter);
        Ok(selector)
    }
}

pub(crate) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::List(args) => {
            let selector = args.which.selector()?;
            let client = args.watch.connect(&args.options).await?;
            let render = async |frame: &mut Frame| {
                let parts = args
                    .which
                    .partitions_to_search(args.part, &client, &args.queue)
                    .await?;
                peek::list_parked(&parts, &args.queue, &args.sub, &selector, args.count, frame)
                    .await
            };
            args.watch.show(&args.options, render).await
        }
        Cmd::Redrive(args) => redrive_or_discard(args, true).await,
        Cmd::Discard(args) => redrive_or_discard(args, false).await,
        Cmd::Move(args) => move_messages(args).await,
    }
}

async fn move_messages(args: Move) -> Result<(), Failure> {
    let selector = args.which.selector()?;
    let client = args.options.connect().await?;
    let one = match args.which.conditions[..] {
        [Condition::Positions(from, to)] if from == to => Some(from),
        _ => None,
    };
    let is_corrected = args.body.is_some() || args.file.is_some();
    if is_corrected && one.is_none() {
        return Err(Failure::usage(
            "a replacement body applies to only one message",
            "select it with --where position=P and no other condition",
        ));
    }
    if !is_corrected && args.queue == args.target {
        let action = "specify another queue, supply a new body, or use `quorate parked redrive`";
        return Err(Failure::usage(
            "the message would be republished unchanged to the same queue",
            action,
        ));
    }
    let parts = args
        .which
        .partitions_to_search(args.part, &client, &args.queue)
        .await?;
    if args.dry_run {
        let found = peek::count_parked(&parts, &args.queue, &args.sub, &selector, true).await?;
        return print_dry_run("moved", found, args.options.output);
    }
    let client = if let [only] = &parts[..] {
        &only.client
    } else {
        &client
    };
    let mut moving = client
        .move_parked(&args.queue, &args.target)
        .subscription(&args.sub)
        .which(selector);
    if let (true, Some(position)) = (is_corrected, one) {
        let mut input =
            Input::open(args.body.as_deref(), args.file.as_deref(), Form::Whole).await?;
        let body = input
            .next()
            .await?
            .map(|line| line.body)
            .unwrap_or_default();
        moving = moving.corrected(position, body);
    }
    let done = moving.run().await;
    let moved = pluralize(moving.moved(), "message");
    match (done, one) {
        (Err(error), _) if moving.moved() == 0 => Err(error.into()),
        (Err(error), _) => {
            Err(Failure::from(error).about(&format!("{moved} moved before the failure")))
        }
        (Ok(()), Some(position)) if moving.moved() == 0 => {
            let what = format!("the message at position {position} is not parked");
            Err(Failure::new(
                what,
                format!(
                    "see `quorate parked list {}`",
                    crate::output::terminal::quoted(&args.queue)
                ),
            ))
        }
        (Ok(()), _) => match args.options.output {
            Format::Json => print_json(&json!({ "messages": moving.moved() })),
            Format::Table => print_line(&format!("{moved} moved to {}", args.target)),
        },
    }
}

fn print_dry_run(past: &str, found: u64, output: Format) -> Result<(), Failure> {
    match output {
        Format::Json => print_json(&json!({ "would_be": past, "messages": found })),
        Format::Table => print_line(&format!("{} would be {past}", pluralize(found, "message"))),
    }
}

async fn redrive_or_discard(args: Unpark, redrive: bool) -> Result<(), Failure> {
    let selector = args.which.selector()?;
    let past = if redrive { "redriven" } else { "discarded" };
    let parts = args
        .which
        .partitions_to_search(args.part, &args.options.connect().await?, &args.queue)
        .await?;
    if args.dry_run {
        let found = peek::count_parked(&parts, &args.queue, &args.sub, &selector, false).await?;
        return print_dry_run(past, found, args.options.output);
    }
    let rate = args
        .rate
        .filter(|rate| *rate > 0)
        .map_or(0, |rate| (rate / parts.len() as u32).max(1));
    let ask = async |client: &Client| match redrive {
        true => {
            client
                .subscriptions(&args.queue)
                .redrive(&args.sub, &selector, rate)
                .await
        }
        false => {
            client
                .subscriptions(&args.queue)
                .discard(&args.sub, &selector, rate)
                .await
        }
    };
    let mut messages = 0;
    let mut jobs = Vec::new();
    let mut failed = None;
    for (part, answer) in parts.iter().zip(call_each(&parts, ask).await) {
        match answer {
            Ok(answer) => {
                messages += answer.messages;
                jobs.extend(answer.job.map(|job| (part.number, job)));
            }
            Err(failure) => failed = failed.or(Some(failure)),
        }
    }
    let rest = match jobs[..] {
        [] => String::new(),
        [(number, job)] => format!(
            "; job {job}{} continues with the rest in the background",
            partition_suffix(number)
        ),
        _ => format!(
            "; {} jobs continue with the rest in the background",
            jobs.len()
        ),
    };
    let done = format!("{} {past}{rest}", pluralize(messages, "message"));
    match (failed, args.options.output, jobs.first()) {
        (Some(failure), _, None) if messages == 0 => Err(failure),
        (Some(failure), ..) => Err(failure.about(&format!("{done}, but not everywhere"))),
        (None, Format::Json, None) => print_json(&json!({ "messages": messages })),
        (None, Format::Json, Some((number, job))) => print_json(&with_partition(
            *number,
            json!({ "messages": messages, "job": job }),
        )),
        (None, Format::Table, _) => print_line(&done),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflicting_filter_conditions_are_rejected() {
        let of = |texts: [&str; 2]| Which {
            conditions: texts.map(|text| parse_condition(text).unwrap()).into(),
        };
        assert!(parse_condition("subject=").is_err());
        for texts in [
            ["key=a", "key=b"],
            ["subject=a", "subject=>"],
            ["position=1..2", "position=2..3"],
        ] {
            assert_eq!(of(texts).selector().unwrap_err().code, 2, "{texts:?}");
        }
        for texts in [
            ["key=a", "key=a"],
            ["key=a", "subject=b"],
            ["header.a=1", "header.b=2"],
        ] {
            assert!(of(texts).selector().is_ok(), "{texts:?}");
        }
    }

    #[test]
    fn parses_filter_conditions() {
        assert_eq!(parse_condition("key=a=b"), Ok(Condition::Key("a=b".into())));
        assert_eq!(
            parse_condition("position=7"),
            Ok(Condition::Positions(7, 7))
        );
        assert_eq!(
            parse_condition("position=7..9"),
            Ok(Condition::Positions(7, 9))
        );
        assert_eq!(
            parse_condition("header.tenant=x"),
            Ok(Condition::Header("tenant".into(), "x".into()))
        );
        for bad in ["key", "position=0", "position=a", "header.=x", "body=x", ""] {
            assert!(parse_condition(bad).is_err(), "{bad}");
        }
    }
}

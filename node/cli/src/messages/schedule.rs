//! `quorate schedule create|list|delete`: publishes recurring messages on a cron schedule.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_client::{Cron, Message, Schedule};
use serde_json::{Map, Value};

use crate::Failure;
use crate::monitor::watch::Watch;
use crate::options::Options;
use crate::output::frame::Frame;
use crate::output::json::{printable, put_bytes};
use crate::output::table::table;
use crate::output::{Format, print_json, print_line, warn};
use crate::units::parse_header;
use crate::units::rfc3339;

/// Longest body that a table shows, in characters.
const BODY_CHARS: usize = 40;

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Create or replace a schedule, which publishes a message exactly once at each scheduled time.
    Create(Create),
    /// List the schedules and their next run times.
    List(List),
    /// Delete a schedule. Messages that it already published are kept.
    Delete(Delete),
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Publish every midnight, Tokyo time:
    quorate schedule create nightly orders report --cron @daily --tz Asia/Tokyo
  Publish on weekdays, skipping runs missed while the cluster was down:
    quorate schedule create day orders go --cron '0 8 * * 1-5' --skip-missed
  Publish every ten seconds:
    quorate schedule create poll orders poll --cron '*/10 * * * * *'
")]
pub(crate) struct Create {
    /// Name of the schedule.
    name: String,
    /// Queue to publish to.
    queue: String,
    /// Message body, at most 60 KiB.
    body: String,
    /// Cron expression: minute, hour, day of month, month, day of week, with an optional leading
    /// seconds field.
    #[arg(long, value_name = "EXPRESSION")]
    cron: String,
    /// Time zone of the cron expression, such as Europe/Berlin.
    #[arg(long, value_name = "ZONE", default_value = "UTC")]
    tz: String,
    /// Skip a run that is more than a minute late because there was no leader or no space [default:
    /// publish one message for all missed runs].
    #[arg(long)]
    skip_missed: bool,
    /// Message key.
    #[arg(long)]
    key: Option<String>,
    /// Message header; may be repeated.
    #[arg(long, value_name = "K=V", value_parser = parse_header)]
    header: Vec<(String, String)>,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  List the schedules:
    quorate schedule list
  Print JSON:
    quorate schedule list -o json
")]
pub(crate) struct List {
    #[command(flatten)]
    watch: Watch,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Delete a schedule:
    quorate schedule delete nightly
  Deleting a schedule that does not exist also succeeds:
    quorate schedule delete hourly -o json
")]
pub(crate) struct Delete {
    /// Name of the schedule.
    name: String,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Create(args) => create(args).await,
        Cmd::List(args) => {
            let schedules = args.watch.connect(&args.options).await?.schedules();
            let render = async |frame: &mut Frame| {
                print_schedules(
                    &schedules.list().await?,
                    &schedules.problems().await?,
                    frame,
                )
            };
            args.watch.show(&args.options, render).await
        }
        Cmd::Delete(args) => {
            args.options
                .connect()
                .await?
                .schedules()
                .delete(&args.name)
                .await?;
            match args.options.output {
                Format::Json => print_json(&serde_json::json!({ "name": args.name })),
                Format::Table => print_line(&format!("deleted {}", args.name)),
            }
        }
    }
}

async fn create(args: Create) -> Result<(), Failure> {
    let client = args.options.connect().await?;
    let mut cron = Cron::new(args.cron).time_zone(args.tz);
    cron.skip_missed = args.skip_missed;
    let mut message = Message::new(Bytes::from(args.body)).key(args.key.unwrap_or_default());
    for (name, value) in args.header {
        message = message.header(name, value);
    }
    let queue = client.raw_queue(&args.queue);
    let put = client
        .schedules()
        .put(&args.name, &cron, &queue, message)
        .await?;
    // The schedule is stored, so a failed lookup must not fail the command.
    let problem = client
        .schedules()
        .problems()
        .await
        .unwrap_or_default()
        .remove(&put.name);
    problem
        .iter()
        .for_each(|problem| warn(&format!("{} cannot publish: {problem}", put.name)));
    match args.options.output {
        Format::Json => print_json(&to_json(&put, problem.as_ref())),
        Format::Table => print_line(&format!(
            "{} publishes to {} next at {}",
            put.name,
            put.queue,
            time_text(put.next)
        )),
    }
}

fn print_schedules(
    schedules: &[Schedule],
    problems: &BTreeMap<String, String>,
    frame: &mut Frame,
) -> Result<(), Failure> {
    if frame.format == Format::Json {
        return schedules
            .iter()
            .try_for_each(|schedule| frame.json(&to_json(schedule, problems.get(&schedule.name))));
    }
    let mut out = table(&["NAME", "QUEUE", "CRON", "TIME ZONE", "NEXT", "LAST", "BODY"]);
    for schedule in schedules {
        out.add_row([
            schedule.name.clone(),
            schedule.queue.clone(),
            schedule.cron.expression.clone(),
            schedule.cron.time_zone.clone(),
            time_text(schedule.next),
            time_text(schedule.last),
            printable(&schedule.message.value, BODY_CHARS),
        ]);
    }
    frame.table(&out)?;
    problems
        .iter()
        .try_for_each(|(name, problem)| frame.line(&format!("{name} cannot publish: {problem}")))
}

fn time_text(time: Option<SystemTime>) -> String {
    let ms = time
        .and_then(|time| time.duration_since(UNIX_EPOCH).ok())
        .map(|since| since.as_millis());
    ms.map_or_else(
        || "-".into(),
        |ms| rfc3339(u64::try_from(ms).unwrap_or(u64::MAX)),
    )
}

fn to_json(schedule: &Schedule, problem: Option<&String>) -> Value {
    let Schedule {
        name,
        cron,
        queue,
        message,
        next,
        last,
    } = schedule;
    let mut object = Map::new();
    object.insert("name".into(), name.as_str().into());
    object.insert("queue".into(), queue.as_str().into());
    object.insert("cron".into(), cron.expression.as_str().into());
    object.insert("time_zone".into(), cron.time_zone.as_str().into());
    object.insert("skip_missed".into(), cron.skip_missed.into());
    object.insert("next_at".into(), next.map(|_| time_text(*next)).into());
    object.insert("last_at".into(), last.map(|_| time_text(*last)).into());
    put_bytes(&mut object, "key", &message.meta.key);
    put_bytes(&mut object, "body", &message.value);
    object.extend(problem.map(|problem| ("problem".into(), problem.as_str().into())));
    Value::Object(object)
}

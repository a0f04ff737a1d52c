//! `quorate workflow show`: a run, what blocks it, and its timeline.

use std::time::Duration;

use futures::future::join_all;
use quorate_client::{Client, MessageState, RunDetails, RunInfo, RunState, TimelineEntry};
use serde_json::{Map, Value, json};

use super::{Named, Untyped};
use crate::Failure;
use crate::monitor::watch::Watch;
use crate::options::Options;
use crate::output::Format;
use crate::output::frame::Frame;
use crate::output::json::{printable, put_bytes};
use crate::output::table::table;
use crate::units::{format_age, ms, rfc3339};

/// The longest value that the table shows, in characters.
const VALUE_CHARS: usize = 60;
/// The maximum number of unfinished steps per run that are checked for obstacles.
const LOOKUPS_MAX: usize = 8;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  See why a run does not finish:
    quorate workflow show checkout o-7
  Print all values and stack traces:
    quorate workflow show checkout o-7 -o json
")]
pub(crate) struct Args {
    #[command(flatten)]
    named: Named,
    #[command(flatten)]
    watch: Watch,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.watch.connect(&args.options).await?;
    let name = &args.named.name;
    let workflow: Untyped = client.workflow_ref(name);
    let render = async |frame: &mut Frame| {
        let found = workflow.show(args.named.run_id()).await?;
        let obstacles = find_obstacles(&client, &found).await;
        match frame.format {
            Format::Json => frame.json(&details_json(name, &found, &obstacles)),
            Format::Table => print(name, &found, &obstacles, frame),
        }
    };
    args.watch.show(&args.options, render).await
}

/// Describes what blocks a workflow run: an earlier run with the same key, a missing worker or a
/// stuck step. The run's own waits do not count.
async fn find_obstacles(client: &Client, found: &RunDetails) -> Vec<String> {
    let mut all = Vec::new();
    if found.run.state.is_finished() {
        return all;
    }
    all.extend(
        found
            .behind
            .as_ref()
            .map(|id| format!("the earlier run {id} holds its key")),
    );
    all.extend((found.workers == 0).then(|| "the workflow has no worker".to_owned()));
    let client = client.with_timeout(LOOKUP_TIMEOUT);
    let calls = found.open_calls().into_iter().take(LOOKUPS_MAX);
    all.extend(
        join_all(calls.map(|call| obstacle_of(&client, call)))
            .await
            .into_iter()
            .flatten(),
    );
    all
}

/// What blocks a step, if anything. Also `None` if the caller may not look at the step's queue.
async fn obstacle_of(client: &Client, call: &TimelineEntry) -> Option<String> {
    let step = call.name.as_ref()?;
    let queue = call.queue.as_ref()?;
    let id = call.id.as_ref()?;
    let status = client.raw_queue(queue).status(id).await.ok()??;
    let failure = status
        .failures
        .last()
        .map_or(String::new(), |it| format!(": {}", it.reason));
    match status.state {
        MessageState::Parked => Some(format!("{step} is parked in {queue} as {id}{failure}")),
        MessageState::Retrying if status.attempt > 1 => Some(format!(
            "{step} has failed in {queue} and is retried{failure}"
        )),
        MessageState::Ready if client.queues().stat(queue, "").await.ok()?.consumers == 0 => {
            Some(format!("{step} is ready in {queue}, which has no consumer"))
        }
        _ => None,
    }
}

fn print(
    name: &str,
    found: &RunDetails,
    obstacles: &[String],
    frame: &mut Frame,
) -> Result<(), Failure> {
    let run = &found.run;
    let is_cancelling =
        run.cancel_requested && run.state != RunState::Cancelled && !run.state.is_finished();
    let facts = [
        ("run", Some(format!("{name} {}", run.id))),
        (
            "key",
            Some(printable(&run.key, VALUE_CHARS)).filter(|key| !key.is_empty()),
        ),
        (
            "partition",
            run.partition.map(|partition| partition.to_string()),
        ),
        (
            "state",
            Some(format!(
                "{}{}",
                run.state,
                if is_cancelling {
                    ", being cancelled"
                } else {
                    ""
                }
            )),
        ),
        ("worker", run.worker.clone()),
        ("waiting for", run.waiting_for.clone()),
        ("until", run.wakes_at_ms.map(rfc3339)),
        (
            "result",
            found
                .result
                .as_ref()
                .map(|json| printable(json, 4 * VALUE_CHARS)),
        ),
        ("error", run.error.clone()),
        (
            "unread",
            (run.unread > 0).then(|| crate::units::pluralize(run.unread, "signal")),
        ),
    ];
    let blocked = obstacles
        .iter()
        .map(|obstacle| ("blocked", Some(obstacle.clone())));
    for (label, text) in facts.into_iter().chain(blocked) {
        if let Some(text) = text {
            frame.line(&format!("{label:<13}{}", text.replace('\n', " ")))?;
        }
    }
    frame.line("")?;
    let mut out = table(&["#", "TIME", "WHAT", "NAME", "DETAILS"]);
    for entry in &found.timeline {
        out.add_row([
            entry.number.to_string(),
            rfc3339(entry.at_ms),
            entry.kind.as_str().replace('_', " "),
            entry.name.clone().unwrap_or_default(),
            summarize_entry(entry),
        ]);
    }
    frame.table(&out)
}

fn summarize_entry(entry: &TimelineEntry) -> String {
    let short = |text: &[u8]| printable(text, VALUE_CHARS);
    let parts = [
        entry
            .argument
            .as_ref()
            .map(|argument| format!("({})", short(argument.as_bytes()))),
        entry.queue.as_ref().map(|queue| format!("to {queue}")),
        entry
            .attempt
            .filter(|it| *it > 1 || entry.error.is_some())
            .map(|it| format!("attempt {it}")),
        entry.value.as_deref().map(short),
        entry.error.clone(),
        entry
            .duration
            .map(|duration| format!("wait {}", format_age(duration))),
        entry.is_unread.then(|| "unread".into()),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(" ")
}

/// Converts a value from a run's journal to JSON. A value that is not valid JSON becomes a string.
pub(super) fn json_value(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into())
}

pub(super) fn run_json(workflow: &str, run: &RunInfo) -> Map<String, Value> {
    let mut object = Map::new();
    object.insert("workflow".into(), workflow.into());
    object.insert("id".into(), run.id.as_str().into());
    put_bytes(&mut object, "key", &run.key);
    object.extend(
        run.partition
            .map(|partition| ("partition".into(), partition.into())),
    );
    let rest = [
        ("state", json!(run.state.as_str())),
        ("started_at", json!(rfc3339(run.started_at_ms))),
        ("ended_at", json!(run.ended_at_ms.map(rfc3339))),
        ("waiting_for", json!(run.waiting_for)),
        ("wakes_at", json!(run.wakes_at_ms.map(rfc3339))),
        ("error", json!(run.error)),
        ("worker", json!(run.worker)),
        ("unread", json!(run.unread)),
        ("cancel_requested", json!(run.cancel_requested)),
    ];
    object.extend(rest.map(|(name, value)| (name.to_owned(), value)));
    object
}

fn details_json(workflow: &str, found: &RunDetails, obstacles: &[String]) -> Value {
    let mut object = Value::Object(run_json(workflow, &found.run));
    object["result"] = found.result.as_deref().map(json_value).into();
    object["stack"] = json!(found.stack);
    object["behind"] = json!(found.behind);
    object["blocked"] = json!(obstacles);
    object["timeline"] = found.timeline.iter().map(entry_json).collect();
    object
}

fn entry_json(entry: &TimelineEntry) -> Value {
    let all = [
        ("number", Some(entry.number.into())),
        ("at", Some(rfc3339(entry.at_ms).into())),
        ("kind", Some(entry.kind.as_str().into())),
        ("name", entry.name.clone().map(Value::from)),
        ("value", entry.value.as_deref().map(json_value)),
        ("argument", entry.argument.clone().map(Value::from)),
        ("error", entry.error.clone().map(Value::from)),
        ("stack", entry.stack.clone().map(Value::from)),
        ("attempt", entry.attempt.map(Value::from)),
        (
            "duration_ms",
            entry.duration.map(|duration| ms(duration).into()),
        ),
        ("queue", entry.queue.clone().map(Value::from)),
        ("id", entry.id.clone().map(Value::from)),
        ("unread", entry.is_unread.then_some(Value::Bool(true))),
    ];
    all.into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect()
}

//! `quorate workflow list`: lists workflows, or their runs.

use quorate_client::{Client, RunPage, RunState};
use quorate_terms::workflows::PAGE_MAX;
use serde_json::{Map, Value};

use super::Untyped;
use super::show::run_json;
use crate::Failure;
use crate::monitor::watch::Watch;
use crate::options::Options;
use crate::output::frame::Frame;
use crate::output::json::printable;
use crate::output::table::table;
use crate::output::{Format, note_truncated, warn};
use crate::units::rfc3339;

/// The longest key and status that a table shows, in characters.
const KEY_CHARS: usize = 24;
const STATUS_CHARS: usize = 60;

#[derive(clap::Args)]
#[command(after_help = "\
Unfinished runs come first, from the oldest. Failed, cancelled and completed ones follow, from the latest.

Examples:
  Count the runs of every workflow:
    quorate workflow list
  List the runs that need an operator:
    quorate workflow list checkout --state parked -o json
")]
pub(crate) struct Args {
    /// The workflow whose runs to list. Without it, list workflows, or with --state all their runs.
    name: Option<String>,
    /// Only runs that are queued, running, waiting, parked, completed, failed or cancelled.
    #[arg(long)]
    state: Option<RunState>,
    /// List at most this many runs of a workflow.
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,
    #[command(flatten)]
    watch: Watch,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.watch.connect(&args.options).await?;
    let render = async |frame: &mut Frame| match (&args.name, args.state) {
        (Some(name), _) => print_runs(&client, std::slice::from_ref(name), &args, frame).await,
        (None, Some(_)) => print_runs(&client, &workflow_names(&client).await?, &args, frame).await,
        (None, None) => print_workflows(&client, frame).await,
    };
    args.watch.show(&args.options, render).await
}

async fn workflow_names(client: &Client) -> Result<Vec<String>, Failure> {
    let queues = client.queues().list_details().await?.into_iter();
    Ok(queues
        .filter(|it| it.spec.workflow == Some(true))
        .map(|it| it.queue.name)
        .collect())
}

async fn fetch_page(
    workflow: &Untyped,
    state: Option<RunState>,
    after: &str,
    limit: u32,
) -> Result<RunPage, Failure> {
    let (page, unavailable) = workflow.list_available(state, after, limit).await?;
    for (partition, error) in unavailable {
        warn(&format!(
            "partition {partition} of {} is left out: {error}",
            workflow.name()
        ));
    }
    Ok(page)
}

async fn print_workflows(client: &Client, frame: &mut Frame) -> Result<(), Failure> {
    let mut out = table(&[
        "WORKFLOW",
        "QUEUED",
        "RUNNING",
        "WAITING",
        "PARKED",
        "FAILED",
        "CANCELLED",
        "COMPLETED",
    ]);
    for name in workflow_names(client).await? {
        let workflow: Untyped = client.workflow_ref(&name);
        let counts = fetch_page(&workflow, Some(RunState::Cancelled), "", 1)
            .await?
            .counts;
        if frame.format == Format::Json {
            let mut object = Map::from_iter([("workflow".to_owned(), name.as_str().into())]);
            object.extend(
                counts
                    .iter()
                    .map(|(state, count)| (state.to_string(), (*count).into())),
            );
            frame.json(&Value::Object(object))?;
        }
        out.add_row(
            [name]
                .into_iter()
                .chain(counts.iter().map(|(_, count)| count.to_string())),
        );
    }
    match frame.format {
        Format::Table => frame.table(&out),
        Format::Json => Ok(()),
    }
}

async fn print_runs(
    client: &Client,
    names: &[String],
    args: &Args,
    frame: &mut Frame,
) -> Result<(), Failure> {
    let mut out = table(&["WORKFLOW", "ID", "KEY", "STATE", "STARTED", "STATUS"])
        .optional_columns(&["STARTED", "KEY"]);
    for name in names {
        let workflow: Untyped = client.workflow_ref(name);
        let mut left = args.count;
        let mut after = Some(String::new());
        while let Some(cursor) = after.as_ref().filter(|_| left > 0) {
            let page = fetch_page(
                &workflow,
                args.state,
                cursor,
                left.min(PAGE_MAX.into()) as u32,
            )
            .await?;
            left -= page.runs.len() as u64;
            after = page.next;
            for run in page.runs {
                if frame.format == Format::Json {
                    frame.json(&Value::Object(run_json(name, &run)))?;
                    continue;
                }
                let status = run
                    .error
                    .or(run.waiting_for)
                    .or(run.worker)
                    .unwrap_or_default();
                out.add_row([
                    name.clone(),
                    run.id,
                    printable(&run.key, KEY_CHARS),
                    run.state.to_string(),
                    rfc3339(run.started_at_ms),
                    printable(status.as_bytes(), STATUS_CHARS),
                ]);
            }
        }
        if after.is_some() {
            note_truncated(args.count);
        }
    }
    match frame.format {
        Format::Table => frame.table(&out),
        Format::Json => Ok(()),
    }
}

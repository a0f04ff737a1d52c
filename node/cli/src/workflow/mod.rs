//! `quorate workflow`: creates workflows, and starts, signals, resumes and cancels their runs.

mod create;
mod list;
mod show;

use std::io::Read as _;
use std::time::Duration;

use quorate_client::{Message, Reason, RunId, RunState, Signal, Workflow};
use quorate_terms::text;
use quorate_terms::workflows::{PAGE_MAX, VALUE_BYTES_MAX};
use serde_json::json;
use serde_json::value::RawValue;

use crate::Failure;
use crate::messages::signal::parse_json;
use crate::options::Options;
use crate::output::{Format, print_json, print_line, warn};
use crate::units::{duration, parse_header, pluralize};

pub(crate) const EXAMPLES: &str = "\
Examples:
  Start a run, signal it, and see where it stands:
    quorate workflow start checkout --id o-7 '{\"cents\": 500}'
    quorate workflow signal checkout o-7 payment '{\"ok\": true}'
    quorate workflow show checkout o-7
";

/// A workflow whose values are any JSON.
type Untyped = Workflow<Box<RawValue>, ()>;

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Create a workflow with settings. A worker or `start` creates a missing one with the
    /// defaults.
    Create(create::Args),
    /// Start a run, unless the workflow already has one with this id.
    Start(Start),
    /// Send a signal, which the run keeps until it waits for that event.
    Signal(SendSignal),
    /// List the workflows, or the runs of one.
    List(list::Args),
    /// Show a run's state, what it waits for, and its timeline.
    Show(show::Args),
    /// Wait for a run to end, and print its result.
    Result(AwaitResult),
    /// Continue parked runs, with new attempts for their steps.
    Resume(Resume),
    /// Cancel a run, which undoes its steps.
    Cancel(Cancel),
}

/// Names a run.
#[derive(clap::Args)]
struct Named {
    /// The workflow.
    name: String,
    /// The run's id.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    id: String,
    /// The run's key, which saves a search of the partitions.
    #[arg(long)]
    key: Option<String>,
}

impl Named {
    fn run_id(&self) -> RunId {
        RunId::from(&self.id).key(self.key.clone().unwrap_or_default())
    }

    async fn workflow(&self, options: &Options) -> Result<Untyped, Failure> {
        Ok(options.connect().await?.workflow_ref(&self.name))
    }
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Start a run after the earlier ones of its customer:
    quorate workflow start checkout --id o-8 --key anna '{\"cents\": 900}'
  Read the input from standard input, and get a random id:
    echo '{\"cents\": 100}' | quorate workflow start checkout - -o json
")]
pub(crate) struct Start {
    /// The workflow.
    name: String,
    /// The input: at most 1 MiB of JSON, or - for standard input.
    #[arg(default_value = "null", allow_negative_numbers = true)]
    body: String,
    /// The run's id [default: a random one].
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    id: Option<String>,
    /// Runs with the same key execute one at a time, in order.
    #[arg(long)]
    key: Option<String>,
    /// A header of the run's message; may be repeated.
    #[arg(long, value_name = "K=V", value_parser = parse_header)]
    header: Vec<(String, String)>,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Report a payment:
    quorate workflow signal checkout o-7 payment '{\"ok\": true}'
  Send a signal only once, however often the command is repeated:
    quorate workflow signal checkout o-7 approved --signal-id review-12
")]
pub(crate) struct SendSignal {
    #[command(flatten)]
    named: Named,
    /// The event's name.
    event: String,
    /// Its value: at most 1 MiB of JSON, or - for standard input.
    #[arg(default_value = "null", allow_negative_numbers = true)]
    body: String,
    /// The run ignores any further signal with this id.
    #[arg(long, value_name = "ID")]
    signal_id: Option<String>,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Exits with 1 if the run fails, parks or is cancelled, and with 3 if the time runs out.

Examples:
  Wait for a result:
    quorate workflow result checkout o-1
  Wait for at most a minute, and print JSON:
    quorate workflow result checkout o-1 --wait 1m -o json
")]
pub(crate) struct AwaitResult {
    #[command(flatten)]
    named: Named,
    /// Wait at most this long [default: no limit].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    wait: Option<Duration>,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Continue a run after its code or its bank is repaired:
    quorate workflow resume checkout o-7
  Continue all parked runs:
    quorate workflow resume checkout --all
")]
pub(crate) struct Resume {
    /// The workflow.
    name: String,
    /// The run's id.
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    id: Option<String>,
    /// The run's key, which saves a search of the partitions.
    #[arg(long, conflicts_with = "all")]
    key: Option<String>,
    /// Resume every parked run, or with --ignore-arguments or --republish every unfinished run.
    #[arg(long)]
    all: bool,
    /// Allow recorded steps to replay with different arguments.
    #[arg(long)]
    ignore_arguments: bool,
    /// Publish the messages of open steps again, after a restore has lost them.
    #[arg(long, conflicts_with = "ignore_arguments")]
    republish: bool,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Cancel a run, and undo its steps:
    quorate workflow cancel checkout o-7
  End a run whose undo cannot succeed:
    quorate workflow cancel checkout o-7 --force
")]
pub(crate) struct Cancel {
    #[command(flatten)]
    named: Named,
    /// End the run at once and free its key. Nothing is undone.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    options: Options,
}

pub(crate) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Create(args) => create::run(args).await,
        Cmd::Start(args) => start(args).await,
        Cmd::Signal(args) => signal(args).await,
        Cmd::List(args) => list::run(args).await,
        Cmd::Show(args) => show::run(args).await,
        Cmd::Result(args) => await_result(args).await,
        Cmd::Resume(args) => resume(args).await,
        Cmd::Cancel(args) => cancel(args).await,
    }
}

fn read_json_argument(given: &str) -> Result<Box<RawValue>, Failure> {
    let invalid = |problem: String| {
        Failure::usage(
            format!("the value is {problem}"),
            "give at most 1 MiB of JSON",
        )
    };
    if given != "-" {
        return parse_json(given).map_err(invalid);
    }
    let mut bytes = Vec::new();
    let read = std::io::stdin()
        .take(2 * VALUE_BYTES_MAX as u64)
        .read_to_end(&mut bytes);
    if read.map_err(|error| invalid(format!("unreadable: {error}")))? == 2 * VALUE_BYTES_MAX {
        return Err(invalid("too large".into()));
    }
    let bytes =
        text::without_bom(&bytes).map_err(|error| invalid(format!("unreadable: {error}")))?;
    parse_json(str::from_utf8(bytes).map_err(|_| invalid("not UTF-8".into()))?).map_err(invalid)
}

/// Prints what a command did to a run, or that it was a repeat.
fn print_outcome(
    options: &Options,
    name: &str,
    id: &str,
    duplicate: bool,
    text: &str,
) -> Result<(), Failure> {
    match options.output {
        Format::Json => print_json(&json!({ "workflow": name, "id": id, "duplicate": duplicate })),
        Format::Table => print_line(&format!("{name} {id} {text}")),
    }
}

/// Warns if the workflow has no worker. A mistyped name creates a new workflow, and its runs would
/// wait without any notice.
async fn warn_without_worker(workflow: &Untyped, run: RunId) {
    if let Ok(found) = workflow.wait(run, Duration::ZERO).await
        && found.workers == 0
        && !found.run.state.is_finished()
    {
        warn(&format!("the workflow {:?} has no worker", workflow.name()));
    }
}

async fn start(args: Start) -> Result<(), Failure> {
    let mut message = Message::new(read_json_argument(&args.body)?)
        .id(args.id.unwrap_or_default())
        .key(args.key.unwrap_or_default());
    for (name, value) in args.header {
        message = message.header(name, value);
    }
    let workflow: Untyped = args.options.connect().await?.workflow_ref(&args.name);
    let started = workflow.start(message).await?;
    warn_without_worker(&workflow, started.run.clone()).await;
    let text = if started.duplicate {
        "was already started"
    } else {
        "started"
    };
    print_outcome(
        &args.options,
        &args.name,
        &started.run.id,
        started.duplicate,
        text,
    )
}

async fn signal(args: SendSignal) -> Result<(), Failure> {
    let value = read_json_argument(&args.body)?;
    let named = &args.named;
    let event = Signal::from(&*args.event).id(args.signal_id.unwrap_or_default());
    let is_new = named
        .workflow(&args.options)
        .await?
        .signal(named.run_id(), event, &value)
        .await?;
    let text = if is_new {
        "got the signal"
    } else {
        "already has a signal with this id"
    };
    print_outcome(&args.options, &named.name, &named.id, !is_new, text)
}

async fn cancel(
    Cancel {
        named,
        force,
        options,
    }: Cancel,
) -> Result<(), Failure> {
    let workflow = named.workflow(&options).await?;
    let is_new = match force {
        true => workflow.force_cancel(named.run_id()).await?,
        false => workflow.cancel(named.run_id()).await?,
    };
    let text = match (is_new, force) {
        (false, true) => "was already cancelled",
        (false, false) => "was asked to cancel before; if it is stuck, see --force",
        (true, true) => "is cancelled, without undo",
        (true, false) => "is being cancelled",
    };
    print_outcome(&options, &named.name, &named.id, !is_new, text)
}

async fn await_result(
    AwaitResult {
        named,
        wait,
        options,
    }: AwaitResult,
) -> Result<(), Failure> {
    let workflow = named.workflow(&options).await?;
    warn_without_worker(&workflow, named.run_id()).await;
    let found = workflow
        .wait(named.run_id(), wait.unwrap_or(Duration::MAX))
        .await?;
    let state = found.run.state;
    if !state.is_finished() && state != RunState::Parked {
        let error = found
            .run
            .error
            .map_or(String::new(), |error| format!(", after: {error}"));
        let what = format!("the run {:?} is still {state}{error}", named.id);
        return Err(Failure::timeout(
            what,
            "wait longer, or see `quorate workflow show`",
        ));
    }
    // The result is JSON in both formats.
    print_json(&show::json_value(&found.into_result()?))
}

async fn resume(args: Resume) -> Result<(), Failure> {
    let workflow: Untyped = args.options.connect().await?.workflow_ref(&args.name);
    let resume = async |run: RunId| match args.ignore_arguments {
        true => workflow.resume_ignoring_arguments(run).await,
        false if args.republish => workflow.resume_republishing(run).await,
        false => workflow.resume(run).await,
    };
    if let Some(id) = &args.id {
        resume(RunId::from(id).key(args.key.clone().unwrap_or_default())).await?;
        return print_outcome(&args.options, &args.name, id, false, "is resumed");
    }
    let state = (!args.republish && !args.ignore_arguments).then_some(RunState::Parked);
    let mut failure = None;
    let mut resumed = 0;
    let mut after = Some(String::new());
    while let Some(cursor) = after {
        let (page, unavailable) = workflow.list_available(state, &cursor, PAGE_MAX).await?;
        failure = failure.or_else(|| unavailable.into_iter().next());
        // The list has unfinished runs first, so a finished one means that no more follow.
        let has_finished = page.runs.iter().any(|run| run.state.is_finished());
        for run in page.runs.into_iter().filter(|run| !run.state.is_finished()) {
            match resume(RunId::from(run.id).key(run.key)).await {
                Err(error) if error.reason() == Some(&Reason::RunFinished) => {}
                done => resumed += done.map(|()| 1)?,
            }
        }
        after = page.next.filter(|_| !has_finished);
    }
    match args.options.output {
        Format::Json => print_json(&json!({ "workflow": args.name, "resumed": resumed })),
        Format::Table => print_line(&format!("resumed {}", pluralize(resumed, "run"))),
    }?;
    failure.map_or(Ok(()), |(_, error)| Err(error.into()))
}

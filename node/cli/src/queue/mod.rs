//! `quorate queue create|list|show|update|purge|delete`: manages queues.

pub(crate) mod check;
mod create;
mod flags;
mod options;
pub(crate) mod restored;
mod retain;
mod update;

use std::io::IsTerminal as _;

use quorate_client::{Client, QueueDetails, QueueInfo};
use serde_json::{Value, json};

use self::options::Extras;
use super::Failure;
use super::options::Options;
use super::output::{Format, print_json, print_line};
use super::partition::{Part, list_text};
use super::sub::settings;
use super::units::{human_size, ms, pluralize, rfc3339};
use crate::choices::{OnFullArg, OrderArg};
use crate::failure::outage;
use crate::monitor::stat::{self, Figures};
use crate::monitor::watch::Watch;
use crate::output::frame::Frame;
use crate::output::table::table;
use crate::output::terminal::masked;

#[derive(clap::Subcommand)]
pub(super) enum Cmd {
    /// Create a queue. Succeeds if it already exists with the same settings.
    Create(create::Args),
    /// List all queues by name.
    #[command(after_help = "\
Examples:
  List the queues, with the message counts of their default subscriptions:
    quorate queue list
  Extract the names in a script:
    quorate queue list -o json | grep -oE '\"name\":\"[^\"]*'
")]
    List {
        #[command(flatten)]
        watch: Watch,
        #[command(flatten)]
        options: Options,
    },
    /// Show a queue's settings and statistics.
    #[command(after_help = "\
Examples:
  Show the main settings and statistics:
    quorate queue show orders
  Show every setting, including those that the table omits:
    quorate queue show orders -o json
")]
    Show {
        /// The queue.
        name: String,
        #[command(flatten)]
        watch: Watch,
        #[command(flatten)]
        options: Options,
    },
    /// Change the settings of a queue and its default subscription; omitted options keep their
    /// values.
    Update(update::Args),
    /// Remove all messages from every subscription of a queue, except those that consumers hold. On
    /// a terminal, it asks first.
    #[command(after_help = "\
Examples:
  Check the backlog, then purge it:
    quorate stat orders
    quorate queue purge orders
")]
    Purge(Destroy),
    /// Delete a queue with all its messages and subscriptions. On a terminal, it asks first if
    /// messages would be lost.
    #[command(after_help = "\
Examples:
  Delete a queue:
    quorate queue delete orders
  Print the result as JSON:
    quorate queue delete payments -o json
")]
    Delete(Destroy),
}

#[derive(clap::Args)]
pub(super) struct Destroy {
    /// The queue.
    name: String,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Create(args) => create::run(args).await,
        Cmd::List { watch, options } => {
            let client = watch.connect(&options).await?;
            let mut listed = Vec::new();
            let draw = async |frame: &mut Frame| {
                listed = client.queues().list_details().await?;
                list(&listed, frame)
            };
            watch.show(&options, draw).await?;
            restored::warn_if_partitions_lack_queues(&listed);
            outage::warn_if_down(&client);
            restored::warn_if_partition_counts_differ(&client, None).await;
            Ok(())
        }
        Cmd::Show {
            name,
            watch,
            options,
        } => {
            let client = watch.connect(&options).await?;
            let draw = async |frame: &mut Frame| show(&client, &name, frame).await;
            watch.show(&options, draw).await?;
            check::print_warnings(&client, &name).await;
            restored::warn_if_partition_counts_differ(&client, Some(&name)).await;
            Ok(())
        }
        Cmd::Update(args) => update::run(args).await,
        Cmd::Purge(named) => purge(named).await,
        Cmd::Delete(named) => delete(named).await,
    }
}

fn list(queues: &[QueueDetails], frame: &mut Frame) -> Result<(), Failure> {
    let mut names = vec![
        "NAME",
        "ORDER",
        "LENGTH",
        "READY",
        "LEASED",
        "PARKED",
        "OLDEST",
        "CONSUMERS",
        "CREATED",
    ];
    let has_partitions = queues.iter().any(|one| one.partitions > 0);
    names.extend(has_partitions.then_some("PARTITIONS"));
    let mut out = table(&names).optional_columns(&["CREATED", "ORDER", "READY"]);
    for QueueDetails {
        queue,
        partitions,
        unavailable,
        ..
    } in queues
    {
        let missing: Vec<u32> = unavailable.iter().map(|(number, _)| *number).collect();
        if frame.format == Format::Json {
            let mut object = to_json(queue, *partitions);
            if !missing.is_empty() {
                object["unavailable_partitions"] = missing.into();
            }
            frame.json(&object)?;
            continue;
        }
        let order = queue
            .default_subscription
            .as_ref()
            .map_or("-", |sub| OrderArg::name(sub.order));
        let mut row = vec![queue.name.clone(), order.to_owned()];
        row.extend(if missing.is_empty() {
            stat::summary_cells(queue.stat)
        } else {
            ["?"; 6].map(str::to_owned)
        });
        row.push(rfc3339(queue.created_at_ms));
        row.extend(has_partitions.then(|| match partitions {
            0 => "-".to_owned(),
            count if missing.is_empty() => count.to_string(),
            count => format!("{count}; {} unavailable", list_text(&missing)),
        }));
        out.add_row(row);
    }
    if frame.format == Format::Json {
        Ok(())
    } else {
        frame.table(&out)
    }
}

async fn show(client: &Client, name: &str, frame: &mut Frame) -> Result<(), Failure> {
    let QueueDetails {
        mut queue,
        partitions,
        unavailable,
        spec,
        ..
    } = client.queues().details(name).await?;
    let missing: Vec<u32> = unavailable.iter().map(|(number, _)| *number).collect();
    let mut figures = None;
    if partitions > 0 && queue.default_subscription.is_some() {
        let mut parts = Part::all(client, partitions);
        parts.retain(|part| part.number.is_none_or(|number| !missing.contains(&number)));
        let found = figures.insert(Figures::of(parts, name, "").await?);
        found.is_partial = !missing.is_empty();
        queue.stat = missing.is_empty().then(|| found.total());
    }
    // Ask partition 0, which has the queue's whole definition and answers while others are down.
    let extras = Extras::of(
        &Part::new(client, (partitions > 0).then_some(0)).client,
        name,
    )
    .await;
    if frame.format == Format::Json {
        let mut object = to_json(&queue, partitions);
        for (name, value) in flags::extra_settings_json(&spec) {
            object[name] = value;
        }
        if missing.is_empty() {
            object["consumers"] = queue.stat.unwrap_or_default().consumers.into();
            figures
                .iter()
                .for_each(|figures| object["stat"] = figures.to_json());
        } else {
            object["unavailable_partitions"] = missing.into();
        }
        return frame.json(&extras.add_to_json(object));
    }
    print_summary(&queue, missing.is_empty(), frame)?;
    let defaults = flags::extra_settings_json(&quorate_client::QueueSpec::new());
    for (name, value) in flags::extra_settings_json(&spec) {
        if value != defaults[&name] {
            frame.line(&format!("{name}: {}", value.to_string().trim_matches('"')))?;
        }
    }
    match figures {
        Some(figures) => frame.line("").and_then(|()| figures.print(frame, None))?,
        None if partitions > 0 => frame.line(&pluralize(partitions.into(), "partition"))?,
        None => {}
    }
    if !missing.is_empty() {
        frame.line(&format!(
            "unavailable: {} of {partitions}",
            list_text(&missing)
        ))?;
    }
    extras.print(frame)
}

fn print_summary(queue: &QueueInfo, is_complete: bool, frame: &mut Frame) -> Result<(), Failure> {
    let stat = queue.stat.unwrap_or_default();
    let known = |figure: String| if is_complete { figure } else { "?".into() };
    let settings = queue.default_subscription.clone().unwrap_or_default();
    let mut out = table(&[
        "NAME",
        "ORDER",
        "LEASE",
        "BACKOFF",
        "RETAIN",
        "LENGTH",
        "BYTES",
        "CONSUMERS",
        "CREATED",
        "MAX ATTEMPTS",
    ])
    .optional_columns(&["CREATED", "BACKOFF", "LEASE"]);
    out.add_row([
        queue.name.clone(),
        OrderArg::name(settings.order).to_owned(),
        settings::lease_text(&settings),
        settings::backoff_text(&settings),
        retain::to_text(queue.settings.retain),
        known(stat.length.to_string()),
        known(human_size(stat.bytes)),
        known(stat.consumers.to_string()),
        rfc3339(queue.created_at_ms),
        settings
            .max_attempts
            .map_or_else(|| "unlimited".into(), |limit| limit.to_string()),
    ]);
    frame.table(&out)
}

impl Destroy {
    /// Asks the user at a terminal to confirm the loss of messages, and returns a client. Scripts
    /// are not asked.
    async fn connect_after_confirmation(&self, action: &str) -> Result<Client, Failure> {
        let client = self.options.connect().await?;
        let mut pending = match check::fetch_warnings(&client, &self.name).await {
            Err(error) if error.reason() == Some(&quorate_client::Reason::UnknownQueue) => {
                return Err(error.into());
            }
            checked => checked.unwrap_or_default(),
        };
        pending.retain(|warning| warning.contains(" has pending copies "));
        for warning in &pending {
            let (what, _) = warning
                .rsplit_once(". They are retried")
                .unwrap_or((warning, ""));
            crate::output::warn(&format!(
                "{what}. A {action} discards them unless one more attempt succeeds"
            ));
        }
        if self.yes || !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
            return Ok(client);
        }
        // If the user may not see the queue, or it is missing, the command itself reports that.
        let subs = client
            .subscriptions(&self.name)
            .list()
            .await
            .unwrap_or_default();
        // Also count the queue's own messages, because a Kafka topic stores them without a
        // subscription.
        let own = client
            .queues()
            .show(&self.name)
            .await
            .ok()
            .and_then(|queue| queue.stat);
        let length = subs
            .iter()
            .map(|sub| sub.stat)
            .chain(own)
            .map(|stat| stat.length)
            .max()
            .unwrap_or(0);
        if length == 0 && pending.is_empty() {
            return Ok(client);
        }
        let more = if pending.is_empty() {
            ""
        } else {
            " and its pending copies"
        };
        eprint!(
            "{action} {} with {}{more}? [y/N] ",
            masked(&self.name),
            pluralize(length, "message")
        );
        let mut answer = String::new();
        match std::io::stdin()
            .read_line(&mut answer)
            .map(|_| answer.trim().to_lowercase())
            .as_deref()
        {
            Ok("y" | "yes") => Ok(client),
            _ => Err(Failure::new(
                "cancelled; nothing was changed",
                "answer y, or pass --yes",
            )),
        }
    }
}

async fn purge(args: Destroy) -> Result<(), Failure> {
    args.connect_after_confirmation("purge")
        .await?
        .queues()
        .purge(&args.name)
        .await?;
    match args.options.output {
        Format::Json => print_json(&json!({ "name": args.name, "purged": true })),
        Format::Table => print_line(&format!("purged {}", args.name)),
    }
}

async fn delete(args: Destroy) -> Result<(), Failure> {
    let queues = args.connect_after_confirmation("delete").await?.queues();
    let sources = queues
        .check(&args.name)
        .await
        .unwrap_or_default()
        .forwarded_from;
    queues.delete(&args.name).await?;
    for source in sources {
        crate::output::warn(&format!(
            "{source} forwards to {}; its copies wait until the queue exists again",
            args.name
        ));
    }
    match args.options.output {
        Format::Json => print_json(&json!({ "name": args.name, "deleted": true })),
        Format::Table => print_line(&format!("deleted {}", args.name)),
    }
}

fn to_json(queue: &QueueInfo, partitions: u32) -> Value {
    let mut object = match &queue.default_subscription {
        Some(settings) => settings::to_json(settings),
        None => json!({}),
    };
    let own = &queue.settings;
    object["name"] = queue.name.clone().into();
    object["ttl_ms"] = ms(own.ttl.unwrap_or_default()).into();
    object["priorities"] = own.priorities.into();
    object["max_length"] = own.max_length.unwrap_or(0).into();
    object["max_bytes"] = own.max_bytes.unwrap_or(0).into();
    object["on_full"] = OnFullArg::name(own.on_full.unwrap_or_default()).into();
    object["trace_bytes"] = own.trace_bytes.unwrap_or(0).into();
    object["retain"] = retain::to_json(own.retain);
    object["routes"] = own.routes.clone().into();
    object["created_at"] = rfc3339(queue.created_at_ms).into();
    if partitions > 1 {
        object["partitions"] = partitions.into();
    }
    if let Some(stat) = &queue.stat {
        object["stat"] = stat::to_json(stat);
    }
    object
}

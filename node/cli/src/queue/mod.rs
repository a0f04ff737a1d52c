//! `quorate queue create|list|show|update|purge|delete`: manages queues.

pub(crate) mod check;
mod create;
mod options;
mod retain;
mod update;

use std::io::IsTerminal as _;

use quorate_client::{Client, QueueInfo};
use serde_json::{Value, json};

use self::options::Extras;
use super::Failure;
use super::frame::Frame;
use super::options::Options;
use super::output::{Format, print_json, print_line};
use super::stat;
use super::sub::settings;
use super::table::table;
use super::terminal::masked;
use super::units::{bytes_for_people, many, ms, rfc3339};
use super::watch::Watch;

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
    /// Change the settings of a queue and its default subscription; omitted options keep their values.
    Update(update::Args),
    /// Remove all messages from every subscription of a queue, except those that consumers hold. On a
    /// terminal, it asks first.
    #[command(after_help = "\
Examples:
  Check the backlog, then purge it:
    quorate stat orders
    quorate queue purge orders
")]
    Purge(Destroy),
    /// Delete a queue with all its messages and subscriptions. On a terminal, it asks first if messages would
    /// be lost.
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
            let queues = watch.client(&options)?.queues();
            watch.show(&options, async |frame: &mut Frame| list(&queues.list().await?, frame)).await
        }
        Cmd::Show { name, watch, options } => {
            let client = watch.client(&options)?;
            let queues = client.queues();
            let draw = async |frame: &mut Frame| {
                show(queues.show(&name).await?, &Extras::of(&client, &name).await, frame)
            };
            watch.show(&options, draw).await?;
            check::warn_about(&queues, &name).await;
            Ok(())
        }
        Cmd::Update(args) => update::run(args).await,
        Cmd::Purge(named) => purge(named).await,
        Cmd::Delete(named) => delete(named).await,
    }
}

fn list(queues: &[QueueInfo], frame: &mut Frame) -> Result<(), Failure> {
    if frame.format == Format::Json {
        return queues.iter().try_for_each(|queue| frame.json(&to_json(queue)));
    }
    let names = ["NAME", "ORDER", "LENGTH", "READY", "LEASED", "PARKED", "OLDEST", "CONSUMERS", "CREATED"];
    let mut out = table(&names).sparing(&["CREATED", "ORDER", "READY"]);
    for queue in queues {
        let order = queue.default_subscription.as_ref().map_or("-", |sub| settings::order_name(sub.order));
        let created = rfc3339(queue.created_at_ms);
        out.add_row(
            [&[queue.name.clone(), order.to_owned()], &stat::short(queue.stat)[..], &[created]].concat(),
        );
    }
    frame.table(&out)
}

fn show(queue: QueueInfo, extras: &Extras, frame: &mut Frame) -> Result<(), Failure> {
    let stat = queue.stat.unwrap_or_default();
    if frame.format == Format::Json {
        let mut object = to_json(&queue);
        object["consumers"] = stat.consumers.into();
        return frame.json(&extras.add_to(object));
    }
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
    .sparing(&["CREATED", "BACKOFF", "LEASE"]);
    out.add_row([
        queue.name.clone(),
        settings::order_name(settings.order).to_owned(),
        settings::lease(&settings),
        settings::backoff(&settings),
        retain::for_people(queue.settings.retain),
        stat.length.to_string(),
        bytes_for_people(stat.bytes),
        stat.consumers.to_string(),
        rfc3339(queue.created_at_ms),
        settings.max_attempts.map_or_else(|| "unlimited".into(), |most| most.to_string()),
    ]);
    frame.table(&out)?;
    extras.print(frame)
}

impl Destroy {
    /// A client, once the user at a terminal has confirmed the loss of messages. Scripts are not asked.
    async fn confirmed(&self, action: &str) -> Result<Client, Failure> {
        let client = self.options.client()?;
        let mut pending = match client.queues().check(&self.name).await {
            Err(error) if error.reason() == Some(&quorate_client::Reason::UnknownQueue) => {
                return Err(error.into());
            }
            checked => checked.unwrap_or_default().warnings,
        };
        pending.retain(|warning| warning.contains(" has pending copies "));
        for warning in &pending {
            let (what, _) = warning.rsplit_once(". They are retried").unwrap_or((warning, ""));
            crate::output::warn(&format!(
                "{what}. A {action} discards them unless one more attempt succeeds"
            ));
        }
        if self.yes || !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
            return Ok(client);
        }
        // If the user may not see the queue, or it is missing, the command itself reports that.
        let subs = client.subscriptions(&self.name).list().await.unwrap_or_default();
        let length = subs.iter().map(|sub| sub.stat.length).max().unwrap_or(0);
        if length == 0 && pending.is_empty() {
            return Ok(client);
        }
        let more = if pending.is_empty() { "" } else { " and its pending copies" };
        eprint!("{action} {} with {}{more}? [y/N] ", masked(&self.name), many(length, "message"));
        let mut answer = String::new();
        match std::io::stdin().read_line(&mut answer).map(|_| answer.trim().to_lowercase()).as_deref() {
            Ok("y" | "yes") => Ok(client),
            _ => Err(Failure::new("cancelled; nothing was changed", "answer y, or pass --yes")),
        }
    }
}

async fn purge(args: Destroy) -> Result<(), Failure> {
    args.confirmed("purge").await?.queues().purge(&args.name).await?;
    match args.options.output {
        Format::Json => print_json(&json!({ "name": args.name, "purged": true })),
        Format::Table => print_line(&format!("purged {}", args.name)),
    }
}

async fn delete(args: Destroy) -> Result<(), Failure> {
    let queues = args.confirmed("delete").await?.queues();
    let sources = queues.check(&args.name).await.unwrap_or_default().forwarded_from;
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

fn to_json(queue: &QueueInfo) -> Value {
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
    object["on_full"] = settings::full_name(own.on_full.unwrap_or_default()).into();
    object["trace_bytes"] = own.trace_bytes.unwrap_or(0).into();
    object["retain"] = retain::to_json(own.retain);
    object["routes"] = own.routes.clone().into();
    object["created_at"] = rfc3339(queue.created_at_ms).into();
    if let Some(stat) = &queue.stat {
        object["stat"] = stat::to_json(stat);
    }
    object
}

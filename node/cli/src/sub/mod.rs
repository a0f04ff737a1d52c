//! `quorate sub create|list|show|update|delete|pause|resume|seek`: manages subscriptions.

mod create;
mod forward;
pub(super) mod limits;
mod seek;
pub(super) mod settings;
pub(super) mod update;

use quorate_client::{QueueStat, SubscriptionInfo};
use serde_json::{Map, Value, json};

use super::Failure;
use super::options::Options;
use super::output::{Format, print_json, print_line};
use crate::choices::OrderArg;
use crate::monitor::stat::{self, Figures};
use crate::monitor::watch::Watch;
use crate::output::frame::Frame;
use crate::output::table::table;

#[derive(clap::Subcommand)]
pub(super) enum Cmd {
    /// Add a subscription to a queue. Succeeds if it already exists with the same settings.
    Create(create::Args),
    /// List the subscriptions of a queue by name.
    #[command(after_help = "\
Examples:
  List the subscriptions and their backlogs:
    quorate sub list orders
  Print JSON:
    quorate sub list orders -o json
")]
    List {
        /// The queue.
        queue: String,
        #[command(flatten)]
        watch: Watch,
        #[command(flatten)]
        options: Options,
    },
    /// Show a subscription's settings and statistics.
    #[command(after_help = "\
Examples:
  Show one subscription:
    quorate sub show orders billing
  Watch its progress:
    quorate sub show orders billing --watch 2s
")]
    Show {
        /// The queue.
        queue: String,
        /// The subscription.
        name: String,
        #[command(flatten)]
        watch: Watch,
        #[command(flatten)]
        options: Options,
    },
    /// Change a subscription's settings; omitted options keep their values.
    Update(update::Args),
    /// Delete a subscription and its progress, and detach its consumers.
    #[command(after_help = "\
Examples:
  Delete a subscription, freeing the messages that only it still needed:
    quorate sub delete orders billing
  Print the result as JSON:
    quorate sub delete orders audit -o json
")]
    Delete(Named),
    /// Pause delivery until `resume`. Consumers keep the messages they already hold.
    #[command(after_help = "\
Examples:
  Pause the default subscription:
    quorate sub pause orders default
  Pause another subscription:
    quorate sub pause orders billing
")]
    Pause(Named),
    /// Resume delivery on a paused subscription.
    #[command(after_help = "\
Examples:
  Resume the default subscription:
    quorate sub resume orders default
  Print the result as JSON:
    quorate sub resume orders billing -o json
")]
    Resume(Named),
    /// Move a subscription to another position, to replay or skip messages. Current leases are
    /// revoked.
    Seek(seek::Args),
}

#[derive(clap::Args)]
pub(super) struct Named {
    /// The queue.
    queue: String,
    /// The subscription.
    name: String,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Create(args) => create::run(args).await,
        Cmd::List {
            queue,
            watch,
            options,
        } => {
            let subs = watch.connect(&options).await?.subscriptions(queue);
            watch
                .show(&options, async |frame: &mut Frame| {
                    list(&subs.list().await?, frame)
                })
                .await
        }
        Cmd::Show {
            queue,
            name,
            watch,
            options,
        } => {
            let client = watch.connect(&options).await?;
            let render = async |frame: &mut Frame| {
                let sub = find(&client, &queue, &name).await?;
                let figures = Figures::of(
                    crate::partition::all_partitions_of(&client, &queue).await?,
                    &queue,
                    &sub.name,
                )
                .await?;
                show(
                    &sub,
                    &figures,
                    limits::fetch_as_json(&client, &queue, &sub.name).await?,
                    frame,
                )
            };
            watch.show(&options, render).await?;
            crate::queue::check::print_warnings(&client, &queue).await;
            Ok(())
        }
        Cmd::Update(args) => update::run(args).await,
        Cmd::Delete(named) => {
            named
                .options
                .connect()
                .await?
                .subscriptions(&named.queue)
                .delete(&named.name)
                .await?;
            print_result(&named, "deleted")
        }
        Cmd::Pause(named) => {
            named
                .options
                .connect()
                .await?
                .subscriptions(&named.queue)
                .pause(&named.name)
                .await?;
            print_result(&named, "paused")
        }
        Cmd::Resume(named) => {
            named
                .options
                .connect()
                .await?
                .subscriptions(&named.queue)
                .resume(&named.name)
                .await?;
            print_result(&named, "resumed")
        }
        Cmd::Seek(args) => seek::run(args).await,
    }
}

fn print_result(named: &Named, what: &str) -> Result<(), Failure> {
    match named.options.output {
        Format::Json => {
            let mut object = json!({ "queue": named.queue, "name": named.name });
            object[what] = true.into();
            print_json(&object)
        }
        Format::Table => print_line(&format!("{what} {} of {}", named.name, named.queue)),
    }
}

fn list(subs: &[SubscriptionInfo], frame: &mut Frame) -> Result<(), Failure> {
    if frame.format == Format::Json {
        return subs.iter().try_for_each(|sub| frame.json(&to_json(sub)));
    }
    let names = [
        "NAME",
        "ORDER",
        "FILTER",
        "LENGTH",
        "READY",
        "LEASED",
        "PARKED",
        "OLDEST",
        "CONSUMERS",
        "PAUSED",
    ];
    let mut out = table(&names).optional_columns(&["READY", "ORDER", "FILTER"]);
    for sub in subs {
        let settings = &sub.settings;
        let about = [
            sub.name.clone(),
            OrderArg::name(settings.order).to_owned(),
            settings
                .filter
                .as_ref()
                .map_or_else(|| "-".into(), settings::filter_text),
        ];
        let paused = if sub.paused { "yes" } else { "no" };
        out.add_row(
            [
                &about[..],
                &stat::summary_cells(Some(sub.stat)),
                &[paused.to_owned()],
            ]
            .concat(),
        );
    }
    frame.table(&out)
}

fn show(
    sub: &SubscriptionInfo,
    figures: &Figures,
    limits: Map<String, Value>,
    frame: &mut Frame,
) -> Result<(), Failure> {
    let stat = &figures.total();
    let mut all = to_json(sub);
    all["stat"] = figures.to_json();
    limits
        .into_iter()
        .for_each(|(name, value)| all[name] = value);
    if frame.format == Format::Json {
        outcome_counts(stat)
            .into_iter()
            .for_each(|(name, count)| all[name] = count.into());
        all["consumers"] = stat.consumers.into();
        return frame.json(&all);
    }
    let mut out = table(&["SETTING", "VALUE"]);
    if let Value::Object(all) = &mut all {
        all.remove("stat"); // printed as its own table below
        if all.contains_key("forward") {
            all["forward"] = forward::format_rules(&sub.settings.forward).into();
        }
    }
    outcome_counts(stat)
        .into_iter()
        .for_each(|(name, count)| all[format!("{name} so far")] = count.into());
    if let Value::Object(settings) = all {
        for (name, value) in settings {
            out.add_row([
                name,
                value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned),
            ]);
        }
    }
    frame.table(&out)?;
    frame.line("")?;
    figures.print(frame, None)
}

/// The subscription's cumulative counts of message outcomes.
fn outcome_counts(stat: &QueueStat) -> [(&'static str, u64); 7] {
    [
        ("acknowledged", stat.acknowledged),
        ("failed", stat.failed),
        ("expired", stat.expired),
        ("discarded", stat.discarded),
        ("dropped", stat.dropped),
        ("forwarded", stat.forwarded),
        ("not_forwarded", stat.not_forwarded),
    ]
}

/// Looks up a subscription by name. An empty name means `default`.
pub(super) async fn find(
    client: &quorate_client::Client,
    queue: &str,
    name: &str,
) -> Result<SubscriptionInfo, Failure> {
    let listed = client.subscriptions(queue).list().await?;
    let name = if name.is_empty() { "default" } else { name };
    listed
        .into_iter()
        .find(|sub| sub.name == name)
        .ok_or_else(|| {
            Failure::new(
                format!("subscription {name:?} does not exist"),
                "create the subscription first",
            )
            .with_reason("UNKNOWN_SUBSCRIPTION", "subscription", name)
        })
}

fn to_json(sub: &SubscriptionInfo) -> Value {
    let mut object = settings::to_json(&sub.settings);
    object["name"] = sub.name.clone().into();
    object["paused"] = sub.paused.into();
    object["revision"] = sub.revision.into();
    object["stat"] = stat::to_json(&sub.stat);
    object
}

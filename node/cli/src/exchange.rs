//! `quorate exchange`: manages exchanges and bindings.

use quorate_client::{Binding, Exchange, ExchangeKind, Reason, Topology};
use serde_json::{Value, json};

use super::Failure;
use super::options::Options;
use super::output::{Format, print_done, print_json, print_table};
use crate::output::table::{Table, multiline_cell, table};

#[derive(clap::Subcommand)]
#[command(after_help = "\
Examples:
  Route order events to a queue:
    quorate exchange create shop --type topic
    quorate exchange bind shop orders --key 'orders.#'
")]
pub(super) enum Cmd {
    /// Create an exchange.
    #[command(after_help = "\
Examples:
  Route by pattern:
    quorate exchange create shop --type topic
  Send what matches no binding to another exchange:
    quorate exchange create jobs --alternate amq.fanout
")]
    Create(Create),
    /// List the exchanges.
    #[command(after_help = "\
Examples:
  List them:
    quorate exchange list
  Print JSON:
    quorate exchange list -o json
")]
    List(Options),
    /// List the bindings of an exchange.
    #[command(after_help = "\
Examples:
  Show where its messages go:
    quorate exchange bind amq.topic orders --key 'orders.#'
    quorate exchange show amq.topic
  Print JSON:
    quorate exchange show amq.topic -o json
")]
    Show(Named),
    /// Route an exchange's messages to a queue or another exchange.
    #[command(after_help = "\
Examples:
  By pattern:
    quorate exchange bind amq.topic orders --key 'orders.#'
  By header:
    quorate exchange bind amq.headers orders --header region=eu
")]
    Bind(Bind),
    /// Remove a binding. Give the same options as to `bind`.
    #[command(after_help = "\
Examples:
  By pattern:
    quorate exchange bind amq.topic orders --key 'orders.#'
    quorate exchange unbind amq.topic orders --key 'orders.#'
  By header:
    quorate exchange bind amq.headers orders --header region=eu
    quorate exchange unbind amq.headers orders --header region=eu
")]
    Unbind(Bind),
    /// Delete an exchange with the bindings from and to it.
    #[command(after_help = "\
Examples:
  Create an exchange, and delete it:
    quorate exchange create trial
    quorate exchange delete trial
")]
    Delete(Named),
}

#[derive(clap::Args)]
pub(super) struct Named {
    /// Name of the exchange.
    exchange: String,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
pub(super) struct Create {
    /// direct, fanout, topic or headers.
    #[arg(long = "type", value_name = "TYPE", default_value = "direct")]
    kind: ExchangeKind,
    /// Exchange for the messages that match no binding [default: none].
    #[arg(long, value_name = "EXCHANGE")]
    alternate: Option<String>,
    #[command(flatten)]
    named: Named,
}

#[derive(clap::Args)]
pub(super) struct Bind {
    /// Name of the exchange.
    exchange: String,
    /// The queue that gets the messages.
    target: String,
    /// The target is an exchange.
    #[arg(long)]
    to_exchange: bool,
    /// Routing key, or a pattern in which * is one word and # any number of words [default: empty].
    #[arg(long)]
    key: Option<String>,
    /// Header that a headers exchange requires; may be repeated. Without a value, any value
    /// matches.
    #[arg(long, value_name = "NAME=VALUE")]
    header: Vec<String>,
    /// One matching header is enough.
    #[arg(long, requires = "header")]
    any: bool,
    #[command(flatten)]
    options: Options,
}

impl Bind {
    fn binding(&self) -> Binding {
        let mut binding = Binding::new(
            &self.exchange,
            &self.target,
            self.key.clone().unwrap_or_default(),
        );
        let rule = |text: &String| {
            text.split_once('=').map_or_else(
                || (text.clone(), None),
                |(name, value)| (name.into(), Some(value.into())),
            )
        };
        binding.to_exchange = self.to_exchange;
        binding.match_any = self.any;
        binding.headers = self.header.iter().map(rule).collect();
        binding
    }
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Create(args) => create(args).await,
        Cmd::List(options) => list(
            &options.connect().await?.topology().exchanges().await?,
            options.output,
        ),
        Cmd::Show(Named { exchange, options }) => {
            let topology = options.connect().await?.topology();
            print_bindings(&topology.bindings_from(&exchange).await?, options.output)?;
            for Binding { target, key, .. } in topology.stopped_bindings(&exchange).await? {
                super::output::warn(&format!(
                    "the binding to {target:?} with the key {key:?} is stopped: no user who declared it has the \
                     permissions for it; bind it again as a user who has them, or restore an owner's grant"
                ));
            }
            Ok(())
        }
        Cmd::Bind(args) => {
            let topology = args.options.connect().await?.topology();
            if !args.header.is_empty()
                && topology.exchange(&args.exchange).await?.kind != ExchangeKind::Headers
            {
                return Err(Failure::usage(
                    "--header requires an exchange of type headers",
                    "use --key",
                ));
            }
            topology.bind(args.binding()).await?;
            print_done(&args.target, "is bound", args.options.output)
        }
        Cmd::Unbind(args) => {
            let topology = args.options.connect().await?.topology();
            // Ignore labels when looking for the bindings to remove, because labels do not affect
            // routing.
            let is_it = |one: &Binding| {
                let mut plain = one.clone();
                plain.labels.clear();
                plain == args.binding()
            };
            let found: Vec<_> = match topology.bindings_from(&args.exchange).await {
                Ok(all) => all.into_iter().filter(is_it).collect(),
                Err(error) if error.reason() == Some(&Reason::UnknownExchange) => Vec::new(),
                // The bindings cannot be listed, so try the given one. A user may remove a binding
                // even after losing the right to see its exchange.
                Err(_) => vec![args.binding()],
            };
            if found.is_empty() {
                return Err(Failure::new(
                    "there is no such binding",
                    "see `quorate exchange show` for the bindings",
                ));
            }
            for binding in found {
                topology.unbind(binding).await?;
            }
            print_done(&args.target, "is unbound", args.options.output)
        }
        Cmd::Delete(Named { exchange, options }) => {
            options
                .connect()
                .await?
                .topology()
                .remove_exchange(&exchange, false)
                .await?;
            print_done(&exchange, "was deleted", options.output)
        }
    }
}

async fn create(
    Create {
        kind,
        alternate,
        named: Named {
            exchange: name,
            options,
        },
    }: Create,
) -> Result<(), Failure> {
    let topology = options.connect().await?.topology();
    let mut exchange = Exchange::new(&name, kind);
    exchange.alternate.clone_from(&alternate);
    topology.declare_exchange(exchange).await?;
    warn_if_exchange_missing(&topology, alternate.as_deref()).await;
    let current = topology.exchange(&name).await?;
    if (current.kind, current.alternate) != (kind, alternate) {
        return Err(Failure::new(
            format!("exchange {name:?} already exists with different settings"),
            "choose another name, or delete the exchange first",
        ));
    }
    print_done(&name, "is ready", options.output)
}

pub(super) async fn warn_if_exchange_missing(topology: &Topology, name: Option<&str>) {
    let Some(name) = name.filter(|name| !name.is_empty()) else {
        return;
    };
    if topology
        .exchange(name)
        .await
        .is_err_and(|error| error.reason() == Some(&Reason::UnknownExchange))
    {
        super::output::warn(&format!(
            "the exchange {name:?} does not exist, so messages cannot reach it"
        ));
    }
}

fn list(exchanges: &[Exchange], format: Format) -> Result<(), Failure> {
    let mut out = table(&["EXCHANGE", "TYPE", "ALTERNATE", "FLAGS"]);
    for Exchange {
        name,
        kind,
        auto_delete,
        internal,
        alternate,
        labels,
        delays,
        ..
    } in exchanges
    {
        if format == Format::Json {
            print_json(&json!({
                "name": name,
                "kind": kind.as_str(),
                "auto_delete": auto_delete,
                "internal": internal,
                "alternate": alternate,
                "labels": labels,
            "delays": delays,
            }))?;
        }
        let flags: Vec<_> = auto_delete
            .then_some("auto-delete")
            .into_iter()
            .chain(internal.then_some("internal"))
            .chain(delays.then_some("delays"))
            .collect();
        out.add_row([
            name,
            kind.as_str(),
            alternate.as_deref().unwrap_or_default(),
            &flags.join(", "),
        ]);
    }
    if format == Format::Json {
        Ok(())
    } else {
        print_table(&out)
    }
}

pub(super) fn binding_json(binding: &Binding) -> Value {
    json!({
        "source": binding.source,
        "target": binding.target,
        "to_exchange": binding.to_exchange,
        "key": binding.key,
        "headers": binding.headers,
        "match_any": binding.match_any,
        "labels": binding.labels,
    })
}

fn print_bindings(bindings: &[Binding], format: Format) -> Result<(), Failure> {
    if format == Format::Json {
        return bindings
            .iter()
            .try_for_each(|binding| print_json(&binding_json(binding)));
    }
    print_table(&bindings_table(bindings))
}

pub(super) fn bindings_table(bindings: &[Binding]) -> Table {
    let mut out = table(&["EXCHANGE", "TARGET", "KEY", "HEADERS"]);
    for Binding {
        source,
        target,
        to_exchange,
        key,
        headers,
        match_any,
        ..
    } in bindings
    {
        let target = format!(
            "{} {target}",
            if *to_exchange { "exchange" } else { "queue" }
        );
        let headers = headers.iter().map(|(name, value)| {
            value
                .as_ref()
                .map_or_else(|| name.clone(), |value| format!("{name}={value}"))
        });
        let headers = multiline_cell(
            match_any
                .then(|| "any of".to_owned())
                .into_iter()
                .chain(headers),
        );
        out.add_row([
            source.as_str().into(),
            target.into(),
            key.as_str().into(),
            headers,
        ]);
    }
    out
}

//! The options of a queue in `queue create` and `queue show`: labels, lifetime, topics and
//! dead-letter exchange.

use std::time::Duration;

use quorate_client::{Binding, Client, DeadLetter, QueueOptions, QueueSpec};
use quorate_terms::mqtt::Filter;
use quorate_terms::topics::{self, KEY_LEVEL_PREFIX};
use serde_json::{Value, json};

use crate::Failure;
use crate::exchange::{binding_json, bindings_table};
use crate::output::frame::Frame;
use crate::output::table::table;
use crate::units::duration;

#[derive(clap::Args)]
pub(super) struct OptionFlags {
    /// Label the queue; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_label)]
    label: Vec<(String, String)>,
    /// Delete the queue and its messages when its last consumer leaves.
    #[arg(long)]
    auto_delete: bool,
    /// Delete the queue and its messages after this long without consumers [default: never].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    expires: Option<Duration>,
    /// Send parked, exhausted, expired and dropped messages to this exchange [default: none].
    #[arg(long, value_name = "EXCHANGE")]
    dead_letter_exchange: Option<String>,
    /// Take a copy of each message whose MQTT topic matches this filter; may be repeated.
    #[arg(long, value_name = "FILTER", value_parser = parse_topic_filter)]
    topic: Vec<String>,
    /// Make this level of a message's topic its key, counting from 1 [default: none].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    key_level: Option<u8>,
}

fn parse_topic_filter(text: &str) -> Result<String, String> {
    match Filter::parse(text)?.shared_queue {
        None => Ok(text.into()),
        Some(_) => Err("omit $share/GROUP/; a queue's consumers share its messages anyway".into()),
    }
}

fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=')
        .map(|(name, value)| (name.into(), value.into()))
        .ok_or("expected NAME=VALUE")
}

fn different_options_error(name: &str) -> Failure {
    Failure::new(
        format!("queue {name:?} already exists with different options"),
        "change them with `quorate import`, or choose another name",
    )
}

impl OptionFlags {
    /// Rejects options that a partitioned queue cannot have. Checking early avoids creating the
    /// queue and only then failing to set the options.
    pub(super) fn check_partitioned(&self) -> Result<(), Failure> {
        if !self.auto_delete && self.expires.is_none() && self.dead_letter_exchange.is_none() {
            return Ok(());
        }
        Err(Failure::usage(
            "a partitioned queue cannot have --auto-delete, --expires or --dead-letter-exchange",
            "omit them or --partitions; --forward sends dead letters to another queue",
        ))
    }

    /// Rejects a `--key-level` that exceeds the number of levels in one of the `--topic` filters.
    pub(super) fn check_key_level(&self) -> Result<(), Failure> {
        let level = self.key_level.map_or(0, usize::from);
        let is_short = |it: &&String| !it.ends_with('#') && it.split('/').count() < level;
        match self.topic.iter().find(is_short) {
            None => Ok(()),
            Some(filter) => Err(Failure::usage(
                format!("the topics {filter:?} have no level {level}"),
                "lower --key-level, which counts from 1",
            )),
        }
    }

    fn options(&self) -> QueueOptions {
        let mut options = QueueOptions::default();
        options.labels = self.label.iter().cloned().collect();
        options.auto_delete = self.auto_delete;
        options.expires = self.expires;
        options.key_header = self
            .key_level
            .map(|level| format!("{KEY_LEVEL_PREFIX}{level}"));
        options.dead_letter = self
            .dead_letter_exchange
            .clone()
            .map(|exchange| DeadLetter {
                exchange,
                routing_key: None,
            });
        options
    }

    /// Binds the queue to its MQTT topic filters. Returns whether any binding is new.
    pub(super) async fn bind_topics(&self, client: &Client, name: &str) -> Result<bool, Failure> {
        let topology = client.topology();
        let mut has_new = false;
        for filter in &self.topic {
            let binding = Binding::new(topics::EXCHANGE, name, topics::to_key(filter));
            has_new |= !topology.bindings_to(name).await?.contains(&binding);
            topology.bind(binding).await?;
        }
        Ok(has_new)
    }

    /// Sets the options of a partitioned queue. This is a separate step, because creating such a
    /// queue cannot set them.
    pub(super) async fn set_on_partitioned_queue(
        &self,
        client: &Client,
        name: &str,
    ) -> Result<(), Failure> {
        let topology = client.topology();
        let options = self.options();
        if options == QueueOptions::default() {
            return Ok(());
        }
        match topology.queue(name).await?.options {
            existing if existing == options => Ok(()),
            existing if existing == QueueOptions::default() => {
                Ok(topology.replace_options(name, options).await?)
            }
            _ => Err(different_options_error(name)),
        }
    }

    /// Creates the queue if options are given. Returns whether it is new.
    pub(super) async fn declare(
        &self,
        client: &Client,
        name: &str,
        new: &QueueSpec,
    ) -> Result<bool, Failure> {
        let topology = client.topology();
        let options = self.options();
        if options == QueueOptions::default() {
            return Ok(false);
        }
        let is_new = topology.queue(name).await.is_err();
        topology
            .declare_queue_from(name, new, options.clone())
            .await?;
        if topology.queue(name).await?.options != options {
            return Err(different_options_error(name));
        }
        crate::exchange::warn_if_exchange_missing(
            &topology,
            options.dead_letter.as_ref().map(|to| &*to.exchange),
        )
        .await;
        Ok(is_new)
    }
}

/// A queue's options, its bindings and the limits of its default subscription.
#[derive(Default)]
pub(super) struct Extras(QueueOptions, Vec<Binding>, serde_json::Map<String, Value>);

impl Extras {
    /// Fetches a queue's options, bindings and limits, or returns empty values if the server does
    /// not support them.
    pub(super) async fn of(client: &Client, name: &str) -> Self {
        let topology = client.topology();
        let found = tokio::try_join!(topology.queue(name), topology.bindings_to(name));
        let limits = crate::sub::limits::fetch_as_json(client, name, "default")
            .await
            .unwrap_or_default();
        found
            .map(|(queue, bindings)| Self(queue.options, bindings, limits))
            .unwrap_or_default()
    }

    pub(super) fn add_to_json(&self, mut queue: Value) -> Value {
        let Self(options, bindings, limits) = self;
        limits
            .iter()
            .for_each(|(name, value)| queue[name] = value.clone());
        if *options != QueueOptions::default() || !bindings.is_empty() {
            queue["options"] = json!({
                "labels": options.labels,
                "auto_delete": options.auto_delete,
                "expires_ms": options.expires.map(|expires| expires.as_millis() as u64),
                "dead_letter_exchange": options.dead_letter.as_ref().map(|to| &to.exchange),
                "dead_letter_routing_key": options.dead_letter.as_ref().map(|to| &to.routing_key),
                "bindings": bindings.iter().map(binding_json).collect::<Vec<_>>(),
            });
        }
        queue
    }

    pub(super) fn print(&self, frame: &mut Frame) -> Result<(), Failure> {
        let Self(options, bindings, limits) = self;
        let mut out = table(&["OPTION", "VALUE"]);
        let own = [
            ("auto-delete", options.auto_delete.then(|| "yes".into())),
            (
                "expires",
                options
                    .expires
                    .map(|after| humantime::format_duration(after).to_string()),
            ),
            (
                "key level",
                (options.key_header.as_deref())
                    .and_then(|name| Some(name.strip_prefix(KEY_LEVEL_PREFIX)?.into())),
            ),
            (
                "dead-letter exchange",
                options
                    .dead_letter
                    .as_ref()
                    .map(|to| format!("{:?}", to.exchange)),
            ),
        ];
        own.into_iter()
            .filter_map(|(name, value)| Some([name.into(), value?]))
            .for_each(|row: [String; 2]| out.add_row(row));
        options
            .labels
            .iter()
            .for_each(|(name, value)| out.add_row([format!("label {name}"), value.clone()]));
        for (name, value) in limits {
            out.add_row([
                name.clone(),
                value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned),
            ]);
        }
        if *options != QueueOptions::default() || !limits.is_empty() {
            frame.table(&out)?;
        }
        if bindings.is_empty() {
            Ok(())
        } else {
            frame.table(&bindings_table(bindings))
        }
    }
}

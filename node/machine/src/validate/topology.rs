//! Validates exchanges, bindings and queue options.

use super::field::{at_most, check_enum, check_queue_path};
use crate::command::{Bind, DeclareExchange, DeclareQueue, ExchangeKind, Label};
use crate::limits::{LABEL_BYTES_MAX, LABELS_MAX, PRIORITY_MAX, ROUTING_KEY_BYTES_MAX, TTL_MS_MAX};
use crate::names::check_queue_name;
use crate::reply::Refusal;

pub(crate) fn check_declare_queue(
    DeclareQueue {
        create, options, ..
    }: &DeclareQueue,
) -> Result<(), Refusal> {
    super::check_create_queue(create)?;
    check_labels(&options.labels)?;
    at_most("expires_ms", options.expires_ms, TTL_MS_MAX, "ms")?;
    at_most(
        "max_priority",
        options.max_priority.into(),
        PRIORITY_MAX.into(),
        "",
    )?;
    check_routing_key("key_header", options.key_header())?;
    check_routing_key("id_header", options.id_header())?;
    let Some(dead_letter) = &options.dead_letter else {
        return Ok(());
    };
    check_optional_name("dead_letter", &dead_letter.exchange)?;
    check_routing_key("dead_letter", dead_letter.routing_key())
}

pub(crate) fn check_declare_exchange(command: &DeclareExchange) -> Result<(), Refusal> {
    check_queue_path(&command.namespace, "name", &command.name)?;
    check_enum::<ExchangeKind>("kind", command.exchange.kind)?;
    check_optional_name("alternate", &command.exchange.alternate)?;
    check_labels(&command.exchange.labels)
}

pub(crate) fn check_bind(
    Bind {
        namespace, binding, ..
    }: &Bind,
) -> Result<(), Refusal> {
    check_queue_path(namespace, "source", &binding.source)?;
    check_queue_name("target", &binding.target)?;
    check_routing_key("key", &binding.key)?;
    check_labels(&binding.labels)?;
    check_pair_sizes(
        "headers",
        binding
            .headers
            .iter()
            .map(|rule| rule.name.len() + rule.value().len()),
    )
}

fn check_optional_name(field: &'static str, name: &str) -> Result<(), Refusal> {
    if name.is_empty() {
        Ok(())
    } else {
        check_queue_name(field, name)
    }
}

fn check_routing_key(field: &'static str, key: &str) -> Result<(), Refusal> {
    Refusal::unless_at_most(field, key.len(), ROUTING_KEY_BYTES_MAX, "bytes")
}

fn check_labels(labels: &[Label]) -> Result<(), Refusal> {
    check_pair_sizes(
        "labels",
        labels
            .iter()
            .map(|label| label.name.len() + label.value.len()),
    )
}

fn check_pair_sizes(
    field: &'static str,
    sizes: impl ExactSizeIterator<Item = usize>,
) -> Result<(), Refusal> {
    Refusal::unless_at_most(field, sizes.len(), LABELS_MAX, "")?;
    Refusal::unless_at_most(field, sizes.sum(), LABEL_BYTES_MAX, "bytes including names")
}

//! Prints a stopped node's identity, log range and subscriptions.

use std::collections::BTreeMap;

use quorate_machine::read::{self, ReadError, Stat};
use quorate_machine::store::Read;
use quorate_node::offline::Stopped;
use quorate_raft::hex;
use quorate_terms::partitions::{bind, split};
use serde_json::json;

use crate::Failure;
use crate::output::table::table;
use crate::output::{Format, print_json, print_line, print_table};
use crate::partition::{namespace_text, with_partition};
use crate::units::{human_size, rfc3339};

pub(super) fn print(node: &Stopped, output: Format) -> Result<(), Failure> {
    let rows = node.state.read();
    let identity = &node.identity;
    let name = &identity.name;
    let id = identity.node_id;
    let cluster_id = hex(&identity.cluster_id);
    let first = node.log.first();
    let last = node.log.last().unwrap_or_default();
    let committed = node
        .log
        .committed()
        .max(node.state.flushed())
        .map_or(0, |id| id.index);
    let time = rfc3339(read::now_ms(&rows).map_err(ReadError::from)?);
    let mut in_transit = BTreeMap::<String, u64>::new();
    for outbox in super::transit::read_data_outboxes(&rows)? {
        *in_transit.entry(outbox.namespace).or_default() += outbox.messages;
    }
    if output == Format::Json {
        let one = |([namespace, queue, name], stat): ([String; 3], Stat)| {
            let (namespace, partition) = split(&namespace);
            let object = json!({
                "namespace": namespace,
                "queue": queue,
                "name": name,
                "length": stat.length,
                "parked": stat.parked,
                "bytes": stat.bytes,
            });
            with_partition(partition, object)
        };
        return print_json(&json!({
            "name": name,
            "id": id,
            "cluster_id": cluster_id,
            "first": first,
            "last": last.index,
            "last_term": last.term,
            "committed": committed,
            "time": time,
            "in_transit": in_transit.values().sum::<u64>(),
            "subscriptions": read_subscription_stats(&rows)?.into_iter().map(one).collect::<Vec<_>>(),
        }));
    }
    print_line(&format!(
        "{name}, member {id} of cluster {cluster_id}, as of {time}"
    ))?;
    print_line(&format!(
        "its log has entries {first} to {} (term {}), committed at least up to {committed}",
        last.index, last.term
    ))?;
    let mut out = table(&[
        "NAMESPACE",
        "QUEUE",
        "SUBSCRIPTION",
        "LENGTH",
        "PARKED",
        "SIZE",
    ]);
    for ([namespace, queue, name], stat) in read_subscription_stats(&rows)? {
        let figures = [
            stat.length.to_string(),
            stat.parked.to_string(),
            human_size(stat.bytes),
        ];
        out.add_row(
            [namespace_text(&namespace), queue, name]
                .into_iter()
                .chain(figures),
        );
    }
    print_table(&out)?;
    in_transit.into_iter().try_for_each(|(namespace, count)| {
        print_line(&format!(
            "{count} in transit; --in-transit --namespace {namespace} prints them"
        ))
    })
}

/// All subscriptions' statistics, with their namespace, queue and subscription names.
fn read_subscription_stats(rows: &impl Read) -> Result<Vec<([String; 3], Stat)>, ReadError> {
    let mut found = Vec::new();
    for namespace in list_namespaces(rows)? {
        for queue in collect_names(
            |after| read::queues(rows, &namespace, after, 0),
            |one| one.name,
        )? {
            let namespace = match read::partitions(rows, &namespace, &queue)? {
                0 => namespace.clone(),
                _ => bind(&namespace, split(&namespace).1.unwrap_or(0)),
            };
            let subs = read::subs(rows, &namespace, &queue)?.into_iter();
            found.extend(subs.map(|sub| ([namespace.clone(), queue.clone(), sub.name], sub.stat)));
        }
    }
    Ok(found)
}

/// The internal namespace names, which include the partition number except for partition 0.
pub(super) fn list_namespaces(rows: &impl Read) -> Result<Vec<String>, ReadError> {
    collect_names(|after| read::namespaces(rows, after, 0), |one| one.name)
}

/// Collects the names from all pages of a list.
fn collect_names<T>(
    page: impl Fn(&str) -> Result<(Vec<T>, bool), ReadError>,
    name: fn(T) -> String,
) -> Result<Vec<String>, ReadError> {
    let mut all = Vec::new();
    loop {
        let (found, more) = page(all.last().map_or("", String::as_str))?;
        all.extend(found.into_iter().map(name));
        if !more {
            return Ok(all);
        }
    }
}

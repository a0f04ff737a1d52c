//! Ends transactions that are open in a partition, but not at their coordinator. That happens when
//! either shard is restored or recovered alone.
//!
//! A partition's leader reports its open transactions, and the coordinator decides. A stale report
//! is harmless, because a marker ends only the transaction with its serial number.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError as Code;
use quorate_machine::command::{Mark, Marker};
use quorate_machine::read::AppenderInfo;
use quorate_service::Context;
use quorate_terms::partitions::{bind, split};
use tokio::time::{Instant, sleep};

use super::{KIND, Phase, Transaction, owner};
use crate::fault::Fault;
use crate::state::GatewayState;
use crate::{cluster, ledger};

const INTERVAL: Duration = Duration::from_secs(5);
/// The pause before a shard is scanned again, as a multiple of the last scan's duration.
const PAUSE_FACTOR: u32 = 100;
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(300);
const REPORTS_PER_CALL: usize = 256;
const PRODUCERS_MAX: usize = 1 << 20;

/// Builds the report to the coordinator about a producer's open transaction. Pass `Marker::Abort`
/// to end the transaction even if it is still in use.
pub(super) fn open_transaction_mark(
    context: &Context,
    topic: &str,
    appender: &AppenderInfo,
    marker: Marker,
) -> Option<Mark> {
    appender.open_from.map(|_| Mark {
        namespace: context.namespace().into(),
        queue: topic.into(),
        producer: appender.producer,
        owner: appender.owner,
        epoch: appender.epoch,
        serial: appender.serial,
        marker: marker.into(),
    })
}

pub(crate) async fn resolve_loop(gateway: Arc<GatewayState>) {
    let mut searched = BTreeMap::new();
    loop {
        sleep(INTERVAL).await;
        searched.retain(|_, until| *until > Instant::now());
        // Scan again whenever the catalogue changes, as it does when a data shard is recovered or
        // restored.
        let revision = gateway.service.directory().catalogue().revision;
        for (shard, term) in gateway.service.led_shards() {
            let key = (shard, term, revision);
            let began = Instant::now();
            if !searched.contains_key(&key) && report_open_in_shard(&gateway, shard).await.is_ok() {
                searched.insert(
                    key,
                    Instant::now() + (PAUSE_FACTOR * began.elapsed()).clamp(PAUSE_MIN, PAUSE_MAX),
                );
            }
        }
    }
}

async fn report_open_in_shard(gateway: &Arc<GatewayState>, shard: u32) -> Result<(), Fault> {
    let mut names = gateway.service.ledger_namespaces(shard, "").await?;
    // Filter by the catalogue, because every shard lists the namespace `default`.
    let catalogue = gateway.service.directory().catalogue();
    names.retain(|name| catalogue.shard_of(name) == shard);
    names.sort_by(|one, other| split(one).cmp(&split(other)));
    let mut result = Ok(());
    for partitions in Vec::from_iter(names.chunk_by(|one, other| split(one).0 == split(other).0)) {
        result = result.and(report_open_in_namespace(gateway, partitions).await);
    }
    result
}

async fn report_open_in_namespace(
    gateway: &Arc<GatewayState>,
    partitions: &[String],
) -> Result<(), Fault> {
    let service = &gateway.service;
    let namespace = split(&partitions[0]).0;
    let mut open = Vec::new();
    for name in partitions {
        tokio::task::yield_now().await;
        let context = service.admit_node(bind(name, split(name).1.unwrap_or(0)))?;
        let mut logs = service.logs(&context).await?;
        logs.retain(|log| log.bounds.stable < log.bounds.end);
        for log in logs {
            for appender in service
                .appenders(&context, &log.name, PRODUCERS_MAX)
                .await?
                .unwrap_or_default()
            {
                open.extend(open_transaction_mark(
                    &context,
                    &log.name,
                    &appender,
                    Marker::Begin,
                ));
                if open.len() == REPORTS_PER_CALL {
                    cluster::resolve(gateway, namespace, std::mem::take(&mut open)).await?;
                }
            }
        }
    }
    if open.is_empty() {
        Ok(())
    } else {
        cluster::resolve(gateway, namespace, open).await
    }
}

/// Runs on the coordinator. Ends each transaction that a partition reports as open, if it is no
/// longer ongoing or the report asks for an abort.
pub(crate) async fn resolve(
    gateway: &Arc<GatewayState>,
    context: Context,
    reports: Vec<Mark>,
) -> Result<(), Fault> {
    gateway.service.catch_up(&context).await?;
    let ids = ids_by_owner(
        gateway,
        &context,
        reports.iter().map(|report| report.owner).collect(),
    )
    .await?;
    let mut marks = Vec::new();
    for report in reports {
        let marker = match ids.get(&report.owner) {
            Some(id) => {
                decide_marker(
                    Transaction::load(gateway, context.clone(), id).await?,
                    &report,
                )
                .await?
            }
            None => Some(Marker::Abort),
        };
        marks.extend(marker.map(|marker| Mark {
            marker: marker.into(),
            ..report
        }));
    }
    cluster::send_markers(gateway, marks.into_iter()).await
}

async fn decide_marker(mut own: Transaction, report: &Mark) -> Result<Option<Marker>, Fault> {
    if !own.exists() {
        // The transaction's state changed while it was being read, so have the caller retry.
        return Err(Code::ConcurrentTransactions.into());
    }
    if own.state.serial != report.serial || own.state.producer.cast_unsigned() != report.producer {
        return Ok(Some(Marker::Abort));
    }
    Ok(match own.state.phase() {
        Phase::Ongoing if report.marker() == Marker::Abort => {
            own.fence(true).await?;
            // If another partition is down, the deadline task completes the abort.
            drop(own.complete().await);
            Some(Marker::Abort)
        }
        Phase::Ongoing => None,
        Phase::PrepareCommit | Phase::CompleteCommit => Some(Marker::Commit),
        Phase::Empty | Phase::PrepareAbort | Phase::CompleteAbort => Some(Marker::Abort),
    })
}

/// Finds the transactional ids with these owner hashes. Reads only the first part of each stored
/// state, so a concurrent write cannot make the scan miss an id.
async fn ids_by_owner(
    gateway: &GatewayState,
    context: &Context,
    owners: BTreeSet<u64>,
) -> Result<BTreeMap<u64, String>, Fault> {
    let mut ids = BTreeMap::new();
    ledger::scan(&gateway.service, context, &ledger::prefix(KIND), |entry| {
        let found = ledger::leading_string_field(&entry)
            .map(|id| (owner(context, Some(id)), id.to_owned()));
        ids.extend(found.filter(|(hash, _)| owners.contains(hash)));
    })
    .await?;
    Ok(ids)
}

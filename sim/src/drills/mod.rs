//! Drills: scripted scenarios that run an operational procedure under load, with power failures.
//!
//! Restores and forced recoveries may lose acknowledged writes, which the normal checks forbid.
//! Drills therefore use their own workload, which knows how much loss is allowed (`orders.rs`).

mod amqp;
mod backups;
mod clock;
mod compact;
mod conservation;
mod cut_off;
mod drain;
mod failover;
mod forward;
mod founder;
mod harness;
mod http;
mod install;
mod jobs;
mod kafka;
mod mqtt;
mod neighbours;
mod orders;
mod overtaking;
mod recover;
mod relocate;
mod restore;
mod revoke;
mod schemas;
mod shards;
mod snapshot;
mod stale;
mod upgrade;
mod year;

use std::path::Path;
use std::rc::Rc;

use quorate_simpoint::Bug;

use crate::interpose;
use crate::probe::Points;
use harness::{Outcome, Shape, Stage};

/// The scenario to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Drill {
    /// A backup, the loss of all nodes, and a restore.
    Restore,
    /// Scheduled backups while leaders crash and the store fails, then a restore of the newest.
    Backups,
    /// The loss of two nodes of three, and a recovery.
    Recover,
    /// The first node loses its disk while the others restart.
    Founder,
    /// Leaders crash, fall silent and stop, and work resumes within the promised time.
    Failover,
    /// The leader loses its peers, but clients still reach it.
    CutOff,
    /// Clients reach one node only, which forwards to leaders that fail.
    Forward,
    /// A publisher keeps its rate beside hostile clients.
    Neighbours,
    /// A revoked token ends its streams within the promised time.
    Revoke,
    /// Compaction of each node.
    Compact,
    /// A drained node, while leaders die.
    Drain,
    /// Every node restarts with new addresses.
    Relocate,
    /// A rolling upgrade, a rollback, and a second upgrade that is finalized.
    Upgrade,
    /// Restarts of all nodes, one of them with its clock off by a year.
    Clock,
    /// A snapshot over a link that breaks again and again.
    Snapshot,
    /// Power failures while a snapshot is installed.
    Install,
    /// A replaced producer reconnects, and a buffered message outlives its lease.
    Stale,
    /// AMQP confirms and transactions, while leaders and the gateway die.
    Amqp,
    /// STOMP receipts and transactions, while leaders and the gateway die.
    Stomp,
    /// MQTT's QoS 2 and wills, while leaders and the gateway die.
    Mqtt,
    /// Dead letters, fan-outs and HTTP requests, while targets fill, an owner is deleted and
    /// leaders die.
    Conservation,
    /// Rate limits, statuses and a fan-in, while leaders and workers die.
    Jobs,
    /// A quota blocks one workflow run's start; signals to another must arrive as leaders crash.
    Overtaking,
    /// Data shards keep working while their cluster metadata is stale or their replicas move.
    Catalogue,
    /// Data nodes replace lost members of shard 0, and the number of voters changes.
    Members,
    /// Namespaces and partitions move to new shards, while nodes lose power.
    Split,
    /// A queue with a backlog gets partitions, while nodes lose power.
    Partitioning,
    /// One namespace has ten times the traffic of the others, and replica balancing must settle.
    Balance,
    /// The recovery of a data shard and of shard 0, and the restore of all shards.
    ShardLoss,
    /// The recovery of shard 0 from a replica that missed a change of a partitioned queue.
    LostDefinitions,
    /// Relays and a fan-in while the leaders of two partitions cannot reach each other.
    BrokenLink,
    /// HTTP requests to a partitioned queue, while leaders move and nodes crash.
    Http,
    /// Kafka transactions, compaction and a group while nodes fail, then a backup and its restore.
    Kafka,
    /// A Kafka transaction's partition, and then its coordinator, is recovered from a lagging
    /// replica.
    KafkaRecovery,
    /// Schema registrations race, while leaders crash.
    Schemas,
    /// Many days with backups, upgrades, lost disks and a restore.
    Year,
}

/// Runs a drill and returns its report. Call it at most once per process.
pub(crate) fn run(
    drill: Drill,
    seed: u64,
    days: u64,
    bug: Option<Bug>,
    dir: &Path,
) -> Outcome<String> {
    interpose::arm(seed).map_err(|e| e.to_string())?;
    let hooks = match drill {
        Drill::Kafka => Some(kafka::hook_profile()),
        Drill::Overtaking => Some(overtaking::hook_profile()),
        _ => None,
    };
    let points = Points::new(seed, hooks.is_some(), bug, || 0, |_, _| {});
    points.set_profile(&hooks.unwrap_or_default());
    if drill == Drill::Founder {
        points.force_site(founder::SLOW_START);
    }
    let _scope = quorate_simpoint::install(points as Rc<dyn quorate_simpoint::Probe>);
    let rate = if drill == Drill::Snapshot {
        snapshot::RATE
    } else {
        0
    };
    let shape = match drill {
        Drill::Catalogue => shards::catalogue::SHAPE,
        Drill::ShardLoss | Drill::LostDefinitions | Drill::KafkaRecovery => shards::loss::SHAPE,
        Drill::BrokenLink | Drill::Http => shards::broken_link::SHAPE,
        Drill::Balance => shards::balance::SHAPE,
        Drill::Members => shards::members::SHAPE,
        Drill::Split | Drill::Partitioning => shards::split::SHAPE,
        Drill::Kafka => kafka::SHAPE,
        _ => Shape::ONE_SHARD,
    };
    let stage = &mut Stage::new(seed, rate, shape, dir)?;
    let mut table = String::new();
    match drill {
        Drill::Restore => restore::run(stage),
        Drill::Backups => backups::run(stage),
        Drill::Recover => recover::run(stage),
        Drill::Founder => founder::run(stage),
        Drill::Failover => failover::run(stage),
        Drill::CutOff => cut_off::run(stage),
        Drill::Schemas => schemas::run(stage),
        Drill::Forward => forward::run(stage),
        Drill::Neighbours => neighbours::run(stage),
        Drill::Revoke => revoke::run(stage),
        Drill::Compact => compact::run(stage),
        Drill::Drain => drain::run(stage),
        Drill::Relocate => relocate::run(stage),
        Drill::Upgrade => upgrade::run(stage),
        Drill::Clock => clock::run(stage),
        Drill::Snapshot => snapshot::run(stage),
        Drill::Install => install::run(stage),
        Drill::Stale => stale::run(stage),
        Drill::Amqp => amqp::run(stage, amqp::Protocol::Amqp),
        Drill::Stomp => amqp::run(stage, amqp::Protocol::Stomp),
        Drill::Mqtt => mqtt::run(stage),
        Drill::Conservation => conservation::run(stage),
        Drill::Jobs => jobs::run(stage),
        Drill::Overtaking => overtaking::run(stage),
        Drill::Catalogue => shards::catalogue::run(stage),
        Drill::Members => shards::members::run(stage),
        Drill::Split => shards::split::run(stage),
        Drill::Partitioning => shards::partitioning::run(stage),
        Drill::Balance => shards::balance::run(stage),
        Drill::ShardLoss => shards::loss::run(stage),
        Drill::LostDefinitions => shards::lost_definitions::run(stage),
        Drill::BrokenLink => shards::broken_link::run(stage),
        Drill::Http => http::run(stage),
        Drill::Kafka => kafka::run(stage),
        Drill::KafkaRecovery => kafka::recovery::run(stage),
        Drill::Year => year::run(stage, days).map(|months| table = months),
    }?;
    stage.audit()?;
    let of_tenants: u64 = stage
        .tenants
        .iter()
        .map(|tenant| tenant.books.published.get())
        .sum();
    let orders = stage.books.published.get() + of_tenants;
    let failures = stage.power_failures;
    Ok(format!(
        "{table}clean: {orders} orders, {failures} power failures, {:?}",
        stage.world.elapsed()
    ))
}

//! Collects this node's metrics and, on the leader, those of the other members.

use std::sync::atomic::Ordering;

use quorate_terms::histogram::Histogram;

use super::meters::MICROS_PER_SECOND;
use super::samples::{Samples, Value};
use super::table as m;
use super::table::Metric;
use crate::Service;
use crate::cluster::planner::{Cause, View};
use crate::gateway_connections::PROTOCOLS;
use crate::shards::Shard;

impl Service {
    pub(super) fn collect_node_metrics(&self, samples: &mut Samples) {
        let (commit, versions) = self.0.gathered.build;
        samples.add(
            &m::BUILD,
            &[env!("CARGO_PKG_VERSION"), commit, &versions.range()],
            1,
        );
        if let Ok(me) = self.me() {
            samples.add(
                &m::CLUSTER,
                &[&quorate_raft::hex(&me.cluster_id), &me.name],
                1,
            );
        }
        for (check, holds) in self.readiness() {
            samples.add(&m::READY, &[check], holds.into());
        }
        samples.add(&m::STREAMS, &[], self.0.streams.len() as u64);
        let runtime = tokio::runtime::Handle::current().metrics();
        samples.add(&m::RUNTIME_TASKS, &[], runtime.num_alive_tasks() as u64);
        samples.add(&m::RUNTIME_QUEUE, &[], runtime.global_queue_depth() as u64);
        let meters = &self.0.meters;
        let (took, waited) = meters.latency_histograms();
        samples.push(&m::PUBLISH, &[], Value::Histogram(took));
        samples.push(&m::DELIVERY, &[], Value::Histogram(waited));
        samples.add(&m::PUBLISHED, &[], meters.published_messages());
        samples.add(&m::UNROUTABLE, &[], meters.unroutable());
        samples.add(&m::FAILED_LOGINS, &[], meters.failed_logins());
        samples.add(&m::FORWARDED_CALLS, &[], meters.forwarded_calls());
        let all = self.all_served();
        samples.add(&m::SCHEDULED, &[], meters.scheduled_messages());
        let late = all
            .iter()
            .map(|served| served.schedules.late.load(Ordering::Relaxed) as u64);
        samples.add(&m::SCHEDULES_LATE, &[], late.sum());
        let (backup_ms, failed_backups) = meters.backup_stats();
        samples.add(&m::BACKUP, &[], backup_ms / 1000);
        samples.add(&m::BACKUP_INTERVAL, &[], meters.backup_interval().as_secs());
        samples.add(&m::FAILED_BACKUPS, &[], failed_backups);
        for (reason, count) in meters.refused_calls() {
            samples.add(&m::REFUSED_CALLS, &[&reason], count);
        }
        for (reason, count) in meters.refusals() {
            samples.add(&m::REFUSED, &[reason.name()], count);
        }
        let logs = || all.iter().map(|served| served.shard.replica.log().meters());
        let synced = logs()
            .map(|log| log.synced.spread(MICROS_PER_SECOND))
            .reduce(Histogram::merged);
        let grouped = logs()
            .map(|log| log.grouped.spread(1.0))
            .reduce(Histogram::merged);
        for (metric, spread) in [(&m::LOG_SYNC, synced), (&m::LOG_GROUP, grouped)] {
            spread
                .into_iter()
                .for_each(|spread| samples.push(metric, &[], Value::Histogram(spread)));
        }
        self.collect_catalogue_metrics(samples);
        self.collect_gateway_metrics(samples);
        for shard in all.iter().map(|served| &served.shard) {
            collect_replica_metrics(shard, samples);
            if shard.leadership.borrow().mine {
                let is_short = shard.replica.refusal().borrow().is_some();
                let is_refusing = is_short || self.check_disk_space(shard).is_err();
                samples.add(&m::REFUSING, &[&shard.id().to_string()], is_refusing.into());
                collect_member_metrics(shard, samples);
            }
        }
    }

    fn collect_gateway_metrics(&self, samples: &mut Samples) {
        let all = self.all_served();
        let counts = Vec::from_iter(all.iter().map(|it| it.gateway_connections.counts()));
        for protocol in PROTOCOLS {
            let count = counts.iter().filter_map(|it| it.get(protocol)).sum();
            samples.add(&m::GATEWAY_CONNECTIONS, &[protocol], count);
        }
    }

    fn collect_catalogue_metrics(&self, samples: &mut Samples) {
        let directory = &self.0.directory;
        let catalogue = self.0.directory.catalogue();
        samples.add(
            &m::CATALOGUE_AGE,
            &[],
            if catalogue.revision == 0 {
                0
            } else {
                directory.age().as_secs()
            },
        );
        let Some(view) = View::of_leader(directory, &catalogue.layout) else {
            return;
        };
        let nodes = &catalogue.layout.nodes;
        let shards = &catalogue.layout.shards;
        let up = view.nodes.values().filter(|node| node.is_up).count();
        let blocked = view.blocked(&catalogue.layout);
        for cause in Cause::ALL {
            let count = blocked.values().filter(|it| it.cause == cause).count();
            samples.add(&m::SHARDS_BLOCKED, &[cause.name()], count as u64);
        }
        let counts = [
            (&m::NODES, "up", up),
            (&m::NODES, "down", nodes.len() - up),
            (
                &m::NODES,
                "leaving",
                nodes.iter().filter(|node| node.is_leaving).count(),
            ),
            (
                &m::SHARDS,
                "active",
                shards.iter().filter(|it| it.is_active).count(),
            ),
            (
                &m::SHARDS,
                "forming",
                shards.iter().filter(|it| !it.is_active).count(),
            ),
            (
                &m::SHARDS,
                "moving",
                shards.iter().filter(|it| it.is_moving()).count(),
            ),
            (
                &m::SHARDS,
                "leaderless",
                shards
                    .iter()
                    .filter(|it| it.has_served() && view.leader(it.id).is_none())
                    .count(),
            ),
            (&m::SHARDS, "blocked", blocked.len()),
            (&m::SHARDS, "lagging", directory.lagging_shards().len()),
        ];
        counts
            .into_iter()
            .for_each(|(metric, state, count)| samples.add(metric, &[state], count as u64));
    }
}

fn collect_replica_metrics(shard: &Shard, samples: &mut Samples) {
    let Ok(status) = shard.replica.status() else {
        return; // the replica has stopped
    };
    let log = shard.replica.log();
    let report = status.report.unwrap_or_default();
    let (elections, leader_changes) = shard.replica.meters().leadership();
    let leads = shard.leadership.borrow().mine;
    let values: [(&'static Metric, u64); 18] = [
        (&m::LEADER, leads.into()),
        (&m::TERM, status.term),
        (&m::ELECTIONS, elections),
        (&m::LEADER_CHANGES, leader_changes),
        (&m::DATA_LOSS, status.data_loss_epoch),
        (&m::LAST, status.last),
        (&m::COMMITTED, status.committed),
        (&m::APPLIED, status.applied),
        (&m::FLUSHED, status.flushed),
        (&m::UNFLUSHED, shard.state().unflushed_bytes()),
        (&m::LOG_HELD, log.bytes()),
        (&m::LOG_QUEUED, log.queued_bytes()),
        (&m::LOG_STALLED, report.stalled_ms / 1000),
        (&m::MAP_USED, shard.state().quota().used_bytes),
        (&m::MAP_FREE, status.state_free_bytes),
        (&m::DISK_FREE, status.disk_free),
        (&m::ROOM, report.free_bytes),
        (&m::RESERVE, report.reserve_bytes),
    ];
    let id = status.shard.to_string();
    values
        .into_iter()
        .for_each(|(metric, value)| samples.add(metric, &[&id], value));
    let replica_meters = shard.replica.meters();
    samples.push(
        &m::APPLY,
        &[&id],
        Value::Histogram(replica_meters.applied.spread(MICROS_PER_SECOND)),
    );
    samples.push(
        &m::ENTRY,
        &[&id],
        Value::Histogram(replica_meters.entries.spread(1.0)),
    );
    let (sent, installed) = replica_meters.snapshots();
    samples.add(&m::SNAPSHOTS, &[&id, "sent"], sent);
    samples.add(&m::SNAPSHOTS, &[&id, "installed"], installed);
}

fn collect_member_metrics(shard: &Shard, samples: &mut Samples) {
    let id = shard.id().to_string();
    let membership = shard.replica.membership();
    let learners = membership.learners().count();
    samples.add(
        &m::MEMBERS,
        &[&id, "voter"],
        (membership.members.len() - learners) as u64,
    );
    samples.add(&m::MEMBERS, &[&id, "learner"], learners as u64);
    for follower in shard.replica.followers() {
        let role = if membership.is_voter(follower.id) {
            "voter"
        } else {
            "learner"
        };
        let labels = [id.as_str(), &follower.name, role];
        samples.add(
            &m::MEMBER_ANSWERS,
            &labels,
            follower.report.is_some().into(),
        );
        samples.add(&m::MEMBER_LAG, &labels, follower.lag_entries);
        if let Some(report) = follower.report {
            samples.add(&m::MEMBER_ROOM, &labels, report.free_bytes);
            samples.add(&m::MEMBER_RESERVE, &labels, report.reserve_bytes);
            #[expect(
                clippy::cast_precision_loss,
                reason = "nobody sees the difference in a graph"
            )]
            samples.push(
                &m::MEMBER_CLOCK,
                &labels,
                Value::Number(report.ahead_ms as f64 / 1000.0),
            );
        }
    }
}

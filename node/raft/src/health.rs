//! Transfers leadership when the leader's disk is full or stalled, or its node is drained.
//!
//! Every node monitors its own disk (`disk_health.rs`) and reports on it in heartbeat responses. A
//! full, stalled or drained leader hands over to a healthier node. Such a follower delays its
//! candidacy, so that others can win first. A leader's stalled disk does not hold up the other
//! nodes while its pending writes fit in the log's write buffer. Once the buffer is full, all
//! writes wait for that disk, so the leader hands over much sooner.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_simpoint::{Bug, planted};
use tokio::time::Instant;

use crate::disk_policy::{Level, Report, Voters};
use crate::leadership::Leadership;
use crate::replica::Replica;
use crate::reports::{Short, Shortage};

/// How often a node checks its own health.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a leader waits for its successor to take over. After that, normal elections decide.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a leader waits before it retries a failed handover.
const HAND_OVER_INTERVAL: Duration = Duration::from_secs(5);

/// State kept between health checks.
#[derive(Default)]
struct HealthMonitor {
    /// When this node became the leader.
    leads_since: Option<Instant>,
    tried: Option<Instant>,
    in_need: bool,
    unwell: bool,
}

/// Runs until the replica stops.
pub async fn run(replica: Replica) {
    let mut interval = tokio::time::interval(CHECK_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut leadership = replica.leadership();
    let mut news = replica.reports().subscribe_to_changes();
    let mut watch = HealthMonitor::default();
    loop {
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            _ = news.changed() => {}
            _ = interval.tick() => {}
        }
        let now = leadership.borrow_and_update().clone();
        watch.check(&replica, &now).await;
    }
}

impl HealthMonitor {
    async fn check(&mut self, replica: &Replica, leadership: &Leadership) {
        let own = replica.health().report();
        let settings = replica.settings();
        self.update_health_flags(replica, &own);
        // A drained node, or one with a full or stalled disk, does not stand for election while
        // there is, or may soon be, another leader.
        let others_first = replica
            .heard()
            .within(3 * Duration::from_millis(settings.election_ms_max));
        replica
            .raft()
            .runtime_config()
            .elect(leadership.mine || !self.in_need || !others_first);
        if !leadership.mine {
            *self = Self {
                in_need: self.in_need,
                unwell: self.unwell,
                ..Self::default()
            };
            replica.reports().set_paused_followers(BTreeSet::new());
            replica.set_refusal(None);
            replica.set_cut_off(false);
            return;
        }
        let leads_since = *self.leads_since.get_or_insert_with(Instant::now);
        let silent_after = settings.report_ttl();
        let mut reports = replica.reports().within(silent_after);
        reports.insert(replica.node_id(), own);
        let membership = replica.membership();
        let leads_for = leads_since.elapsed();
        let unconfirmed_for = replica.time_since_quorum().unwrap_or(leads_for);
        // A sole voter is its own majority, so it is never cut off, even after a process pause.
        let has_peers = membership.voters.iter().any(|set| set.len() > 1);
        let is_cut_off = has_peers && unconfirmed_for > settings.cut_off_after();
        replica.set_cut_off(is_cut_off && !planted(Bug::CutOffLeaderKeepsStreams));
        let blocked_after = settings.log_blocked_after(replica.log().writing_bytes());
        let is_blocked = replica.health().is_log_full()
            && own.is_stalled(blocked_after)
            && leads_for >= settings.min_leadership_time();
        let voters = Voters {
            sets: &membership.voters,
            leader: replica.node_id(),
            reports: &reports,
            is_new: leads_for < silent_after,
            stall_after: settings.log_stall_after,
            blocked: (is_blocked && !planted(Bug::BlockedLeaderStays)).then_some(blocked_after),
        };
        update_paused_followers(replica, &voters);
        let successor = voters.successor(|id| replica.matched(id), replica.last_index());
        replica.set_refusal(voters.admit().err().map(|short| {
            let named = short.iter().filter_map(|id| {
                let member = membership.members.iter().find(|member| member.id == *id)?;
                Some(Short {
                    name: member.peer.name.clone(),
                    report: *reports.get(id)?,
                })
            });
            Shortage {
                nodes: named.collect(),
                voters: membership.target().len(),
            }
        }));
        if let Some(to) = successor {
            let why = match own.is_unwell(settings.log_stall_after) {
                true => describe_problem(&own, settings.log_stall_after),
                false if own.drained => "this node is drained",
                false => "log writes are stalled and the write buffer is full: check the disk",
            };
            self.hand_over(replica, why, to).await;
        }
    }

    async fn hand_over(&mut self, replica: &Replica, why: &str, to: u64) {
        if planted(Bug::StalledLeaderStays)
            || self
                .tried
                .is_some_and(|at| at.elapsed() < HAND_OVER_INTERVAL)
        {
            return;
        }
        self.tried = Some(Instant::now());
        tracing::warn!(to, why, "transferring leadership");
        replica.hand_over_to(to, HAND_OVER_TIMEOUT).await;
    }

    /// Updates `in_need` and `unwell` from this node's disk report, and logs each change of the
    /// disk's health once.
    fn update_health_flags(&mut self, replica: &Replica, own: &Report) {
        let stall_after = replica.settings().log_stall_after;
        self.in_need = own.is_in_need(stall_after);
        let unwell = own.is_unwell(stall_after);
        if std::mem::replace(&mut self.unwell, unwell) == unwell {
            return;
        }
        if unwell {
            tracing::error!(
                free_bytes = own.free_bytes,
                reserve_bytes = own.reserve_bytes,
                stalled_ms = own.stalled.as_millis(),
                "{}",
                describe_problem(own, stall_after)
            );
        } else {
            tracing::warn!(
                free_bytes = own.free_bytes,
                "this node's disk is healthy again"
            );
        }
    }
}

/// Decides again which nearly full followers to pause replication to. Ends the replication streams
/// of the newly paused followers.
fn update_paused_followers(replica: &Replica, voters: &Voters<'_>) {
    let before = replica.reports().paused_followers();
    let fits = |report: &Report| {
        let needed = replica.log().index_leaving(report.free_bytes);
        needed.is_none_or(|needed| report.last_index >= needed.index)
            || planted(Bug::FullFollowerPreferred)
    };
    let now = if planted(Bug::FullFollowerFed) {
        BTreeSet::new()
    } else {
        voters.followers_to_pause(&before, fits)
    };
    if now == before {
        return;
    }
    replica.reports().set_paused_followers(now.clone());
    for id in now.symmetric_difference(&before) {
        let follower = replica
            .members()
            .into_iter()
            .find(|member| member.id == *id);
        let follower = follower.map(|member| member.name);
        if now.contains(id) {
            replica.resets().reset(*id);
            tracing::warn!(
                follower,
                "pausing replication to a follower with under 75% of its disk reserve free, until all of it \
                 is free"
            );
        } else {
            tracing::warn!(
                follower,
                "resuming replication: the follower has disk space or is needed for quorum"
            );
        }
    }
}

fn describe_problem(own: &Report, stall_after: Duration) -> &'static str {
    match own.level() {
        _ if own.is_stalled(stall_after) => "log writes are stalled: check the disk",
        Level::Short => "free disk space is below the reserve: free up space or enlarge the disk",
        _ => "free disk space is close to the reserve: free up space or enlarge the disk",
    }
}

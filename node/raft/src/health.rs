//! What follows from how the disks are doing for who leads.
//!
//! Every node looks at its own disk (`disk_health.rs`), and says how it is in its answers to heartbeats. A
//! leader that is short of room, whose log stands still or that is drained lets another lead that is better
//! off; who is in need does not stand for election before the others had their time to. As long as there is
//! room for what waits for a disk, others do not notice that it hangs; when there is none they wait, and the
//! leader lets another lead much earlier.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_simpoint::{Bug, planted};
use tokio::time::Instant;

use crate::disk_policy::{Level, Report, Voters};
use crate::leadership::Leadership;
use crate::replica::Replica;
use crate::reports::{Short, Shortage};

/// How often a node looks at itself.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a leader waits for another one to take over before it goes on; then the elections decide.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// A leader that could not hand over tries again after this.
const HAND_OVER_INTERVAL: Duration = Duration::from_secs(5);

/// What a node remembers between two looks.
#[derive(Default)]
struct Watch {
    /// Since when it leads.
    leads_since: Option<Instant>,
    tried: Option<Instant>,
    in_need: bool,
    unwell: bool,
}

/// Runs until the replica stops.
pub async fn run(replica: Replica) {
    let mut interval = tokio::time::interval(LOOK_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut leadership, mut news) = (replica.leadership(), replica.reports().news());
    let mut watch = Watch::default();
    loop {
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            _ = news.changed() => {}
            _ = interval.tick() => {}
        }
        let now = leadership.borrow_and_update().clone();
        watch.look(&replica, &now).await;
    }
}

impl Watch {
    async fn look(&mut self, replica: &Replica, leadership: &Leadership) {
        let (own, settings) = (replica.health().report(), replica.settings());
        self.say(replica, &own);
        // Who is in need leaves it to the others to stand for election, as long as there is or may be another
        // leader.
        let others_first = replica.heard().within(3 * Duration::from_millis(settings.election_ms_max));
        replica.raft().runtime_config().elect(leadership.mine || !self.in_need || !others_first);
        if !leadership.mine {
            *self = Self { in_need: self.in_need, unwell: self.unwell, ..Self::default() };
            replica.reports().spare(BTreeSet::new());
            replica.refuse(None);
            return;
        }
        let leads_since = *self.leads_since.get_or_insert_with(Instant::now);
        let silent_after = settings.silent_after();
        let mut reports = replica.reports().within(silent_after);
        reports.insert(replica.node_id(), own);
        let membership = replica.membership();
        let leads_for = leads_since.elapsed();
        let blocked_after = settings.log_blocked_after(replica.log().writing_bytes());
        let is_blocked = replica.health().is_log_full()
            && own.is_stalled(blocked_after)
            && leads_for >= settings.settled_after();
        let voters = Voters {
            sets: &membership.voters,
            leader: replica.node_id(),
            reports: &reports,
            is_new: leads_for < silent_after,
            stall_after: settings.log_stall_after,
            blocked: (is_blocked && !planted(Bug::BlockedLeaderStays)).then_some(blocked_after),
        };
        spare(replica, &voters);
        let successor = voters.successor(|id| replica.matched(id), replica.last_index());
        replica.refuse(voters.admit().err().map(|short| {
            let named = short.iter().filter_map(|id| {
                let member = membership.members.iter().find(|member| member.id == *id)?;
                Some(Short { name: member.peer.name.clone(), report: *reports.get(id)? })
            });
            Shortage { nodes: named.collect(), voters: membership.target().len() }
        }));
        if let Some(to) = successor {
            let why = match own.is_unwell(settings.log_stall_after) {
                true => problem(&own, settings.log_stall_after),
                false if own.drained => "this node is drained",
                false => "its log takes no more and nothing gets to the log's disk: look at the disk",
            };
            self.hand_over(replica, why, to).await;
        }
    }

    async fn hand_over(&mut self, replica: &Replica, why: &str, to: u64) {
        if planted(Bug::StalledLeaderStays) || self.tried.is_some_and(|at| at.elapsed() < HAND_OVER_INTERVAL)
        {
            return;
        }
        self.tried = Some(Instant::now());
        tracing::warn!(to, why, "this leader lets another one lead");
        replica.hand_over_to(to, HAND_OVER_TIMEOUT).await;
    }

    /// Tells the log of the node, once for each change.
    fn say(&mut self, replica: &Replica, own: &Report) {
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
                problem(own, stall_after)
            );
        } else {
            tracing::warn!(free_bytes = own.free_bytes, "the disk of this node is well again");
        }
    }
}

/// Ends the streams to followers that are sent nothing more from now on.
fn spare(replica: &Replica, voters: &Voters<'_>) {
    let before = replica.reports().spared();
    let fits = |report: &Report| {
        let needed = replica.log().index_leaving(report.free_bytes);
        needed.is_none_or(|needed| report.last_index >= needed.index) || planted(Bug::FullFollowerPreferred)
    };
    let now = if planted(Bug::FullFollowerFed) { BTreeSet::new() } else { voters.spared(&before, fits) };
    if now == before {
        return;
    }
    replica.reports().spare(now.clone());
    for id in now.symmetric_difference(&before) {
        let follower = replica.members().into_iter().find(|member| member.id == *id);
        let follower = follower.map(|member| member.name);
        if now.contains(id) {
            replica.resets().reset(*id);
            tracing::warn!(
                follower,
                "it has less than three quarters of its reserve and gets no entries until it has all of it"
            );
        } else {
            tracing::warn!(follower, "it has room again or is needed, and gets entries");
        }
    }
}

fn problem(own: &Report, stall_after: Duration) -> &'static str {
    match own.level() {
        _ if own.is_stalled(stall_after) => {
            "nothing that waits for the log's disk gets there: look at the disk"
        }
        Level::Short => "the disk of this node has less than its reserve: make room, or give it more",
        _ => "the disk of this node is close to its reserve: make room, or give it more",
    }
}

//! Runs the planner on the leader of shard 0, and records the progress that the nodes report.
//!
//! A report may show that a new shard's Raft group was bootstrapped, that the group has formed, or
//! that a move has finished. All progress is stored in the layout, so a new leader can continue.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use prost::Message as _;
use quorate_machine::command::{Layout, ShardEntry, SplitOutcome};
use quorate_machine::read;
use quorate_machine::versions::JOINS;
use quorate_raft::directory::ReplicaReport;
use quorate_simpoint::{Bug, planted};
use tokio::time::{Instant, sleep, timeout};

use super::split::{self, Seen};
use super::{Move, NodeView, ShardView, View};
use crate::cluster::directory::{CatalogueError, Directory, LastReport};
use crate::shards::{FIRST, Shard, ShardId};

/// The minimum pause between planning rounds. Every incoming report triggers a round.
const PAUSE: Duration = Duration::from_millis(25);
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// A new leader collects reports for this long before it moves anything.
const WARM_UP: Duration = Duration::from_secs(3);
/// How long a new shard may take to form its Raft group. The shard is abandoned after this time, or
/// earlier if one of its nodes goes down.
const FORM_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait after a layout change before balancing leaders, so that the nodes' reports
/// reflect the change.
const SETTLE_DELAY: Duration = Duration::from_secs(2);
/// How long to wait before withdrawing an unneeded demotion of a shard 0 voter. After this time,
/// the voter's removal can no longer be in flight.
const WITHDRAWAL_DELAY: Duration = Duration::from_secs(5);

struct Planner {
    directory: Directory,
    first: Shard,
    leads_since: Instant,
    changed_at: Instant,
    /// When this leader first saw each forming shard.
    forming: BTreeMap<ShardId, Instant>,
    /// The nodes with too much traffic or data.
    overloaded: Lasting,
    /// The learners of shard 0 that do not answer this leader.
    unreachable: Lasting,
    /// The voters that are marked for demotion, although shard 0 cannot spare them.
    needed: Lasting,
}

/// For each node, the time since which some condition has held without interruption.
#[derive(Default)]
struct Lasting(BTreeMap<String, Instant>);

impl Lasting {
    /// Records that the condition now holds for exactly `names`. Returns the nodes for which it has
    /// held for at least `time`.
    fn update(&mut self, names: impl Iterator<Item = String>, time: Duration) -> Vec<String> {
        let before = std::mem::take(&mut self.0);
        for name in names {
            let since = before.get(&name).copied().unwrap_or_else(Instant::now);
            self.0.insert(name, since);
        }
        let old = self.0.iter().filter(|(_, since)| since.elapsed() >= time);
        old.map(|(name, _)| name.clone()).collect()
    }
}

/// Runs the planner whenever this node leads shard 0.
pub async fn keep_planning(directory: Directory, first: Shard) {
    drop(
        directory
            .subscribe()
            .wait_for(|known| known.revision > 0)
            .await,
    );
    let mut leadership = first.leadership.clone();
    while leadership.wait_for(|now| now.mine).await.is_ok() {
        let directory = directory.clone();
        let now = Instant::now();
        let planner = Planner {
            directory,
            first: first.clone(),
            leads_since: now,
            changed_at: now,
            forming: BTreeMap::new(),
            overloaded: Lasting::default(),
            unreachable: Lasting::default(),
            needed: Lasting::default(),
        };
        tokio::select! {
            biased;
            _ = first.lost_leadership() => {}
            () = planner.run() => {}
        }
    }
}

impl Planner {
    async fn run(mut self) {
        let mut reports = self.directory.reports();
        loop {
            if let Err(e) = self.run_round().await {
                tracing::debug!("failed to update the layout, will retry: {e:?}");
            }
            sleep(PAUSE).await;
            let _ = timeout(ROUND_INTERVAL, reports.changed()).await;
        }
    }

    async fn run_round(&mut self) -> Result<(), CatalogueError> {
        let directory = self.directory.clone();
        let first = self.first.clone();
        if read::catalogue_progress(&first.state().read())?.is_recovering {
            directory.collect_catalogues().await;
            return if self.has_warmed_up() {
                directory.finish_recovery(&first).await
            } else {
                Ok(())
            };
        }
        // Try the round on a copy of the layout first. Most rounds change nothing, and can skip the
        // read barrier in `edit_layout`.
        let catalogue = directory.catalogue_with(&first);
        let mut layout = directory.with_current_nodes(&first, catalogue.layout.clone());
        self.advance_layout(&mut layout);
        if layout != catalogue.layout {
            for Move {
                shard, from, to, ..
            } in directory
                .edit_layout(|layout| Ok(self.advance_layout(layout)))
                .await?
            {
                tracing::info!(shard, from, to, "moving a replica");
            }
            for entry in &layout.shards {
                if catalogue
                    .layout
                    .shard(entry.id)
                    .is_some_and(|old| old.numbers_from < entry.numbers_from)
                {
                    tracing::info!(shard = entry.id, "recorded a recovery in the catalogue");
                }
            }
            self.changed_at = Instant::now();
        } else if self.has_warmed_up() && self.changed_at.elapsed() >= SETTLE_DELAY {
            let steps = self.build_view(&layout).hand_overs(&layout);
            join_all(
                steps
                    .iter()
                    .map(|step| directory.ask_to_hand_over(step.shard, &step.from, &step.to)),
            )
            .await;
            if !steps.is_empty() {
                self.changed_at = Instant::now();
            }
        }
        let lagging = directory.lagging_shards();
        let closing = catalogue
            .placements
            .iter()
            .filter(|it| it.is_closing && !it.shards.iter().any(|id| lagging.contains(id)));
        join_all(closing.map(|placement| directory.close_placement(&first, placement))).await;
        Ok(())
    }

    /// The outcome of a shard's latest split. Only the leader's report is trusted, because a forced
    /// recovery may have left out any other replica.
    fn split_outcome(
        &self,
        layout: &Layout,
        id: ShardId,
        reports: &BTreeMap<String, LastReport>,
    ) -> Option<SplitOutcome> {
        if id == FIRST {
            return quorate_machine::split::outcome(&self.first.state().read()).ok();
        }
        let (_, report) = leader_of(layout.shard(id)?, reports)?;
        SplitOutcome::decode(report.split_outcome.clone()).ok()
    }

    /// Builds the planner's view, including the nodes that have been overloaded for long enough. No
    /// node counts as overloaded until the reports reflect the last layout change.
    fn build_view(&mut self, layout: &Layout) -> View {
        if layout.open_split().is_some() {
            // A split changes the source shard's traffic for good, so forget the last overload.
            self.directory.remember_overload(BTreeMap::new());
        }
        let mut view = View::from_reports(&self.directory, layout, Some(self.leads_since));
        if self.changed_at.elapsed() < SETTLE_DELAY {
            return view;
        }
        let mut loads = view.node_loads(layout);
        // Ignore overloads during a split. The source shard's average traffic still includes the
        // namespaces that have moved away.
        loads.retain(|load| (load.is_busy || load.is_full) && layout.open_split().is_none());
        let names = loads.iter().map(|load| load.name.clone());
        let patience = self.directory.settings().balance_after;
        view.overloaded
            .extend(self.overloaded.update(names, patience));
        if loads
            .iter()
            .any(|load| load.is_busy && view.overloaded.contains(&load.name))
        {
            let traffic = view.by_shard(|shard| shard.traffic);
            self.directory.remember_overload(traffic);
        }
        view
    }

    fn has_warmed_up(&self) -> bool {
        self.leads_since.elapsed() >= WARM_UP
    }

    /// Records the shards' reported progress in `layout`, then starts the next moves and returns
    /// them.
    fn advance_layout(&mut self, layout: &mut Layout) -> Vec<Move> {
        let reports = self.directory.reports().borrow().clone();
        let revision = layout.revision;
        let importer = layout.open_split().map(|split| split.target);
        let mut has_formed = false;
        for entry in &mut layout.shards {
            if entry.cluster_id.is_empty() || planted(Bug::ShardFoundedTwice) {
                let founded = bootstrap_replica_report(
                    entry,
                    &reports,
                    self.directory.catalogue_with(&self.first).revision,
                );
                founded.inspect(|replica| entry.cluster_id.clone_from(&replica.cluster_id));
            }
            let Some((_, report)) = leader_of(entry, &reports) else {
                continue;
            };
            if layout.version >= JOINS {
                entry.numbers_from = report.numbers_from;
            }
            if Some(entry.id) == importer {
                has_formed = report.settled_at == revision;
            } else if report.settled_at == revision {
                entry.is_active = true;
                entry.from = String::new();
                entry.to = String::new();
            }
        }
        self.forming
            .retain(|id, _| layout.shard(*id).is_some_and(|entry| !entry.has_served()));
        let has_warmed_up = self.has_warmed_up();
        let is_down =
            |name: &String| has_warmed_up && !reports.get(name).is_some_and(LastReport::is_up);
        let mut cannot_form = false;
        layout.shards.retain(|entry| {
            let mut is_in_time = || {
                self.forming
                    .entry(entry.id)
                    .or_insert_with(Instant::now)
                    .elapsed()
                    < FORM_TIMEOUT
            };
            let is_viable = entry.has_served() || is_in_time() && !entry.nodes.iter().any(is_down);
            cannot_form |= !is_viable && Some(entry.id) == importer;
            is_viable || Some(entry.id) == importer
        });
        if let Some(source) = layout.open_split().map(|split| split.source) {
            let seen = Seen {
                outcome: self
                    .split_outcome(layout, source, &reports)
                    .unwrap_or_default(),
                has_formed,
                cannot_form,
            };
            split::advance(layout, seen);
        }
        if !self.has_warmed_up() {
            return Vec::new();
        }
        let view = self.build_view(layout);
        let mut moves = view.start_moves(layout);
        moves.extend(self.advance_roles(view, layout));
        moves
    }

    /// Starts the next promotion to or demotion from shard 0, and withdraws demotions of voters
    /// that cannot be spared.
    fn advance_roles(&mut self, mut view: View, layout: &mut Layout) -> Option<Move> {
        let membership = self.first.replica.membership();
        // Treat a learner that this leader cannot reach as lost, because it would never become a
        // voter. Its reports do not show the problem: it may still send them while nobody can
        // connect to it.
        let followers = self.first.replica.followers().into_iter();
        let silent = followers.filter(|it| it.report.is_none() && !membership.is_voter(it.id));
        let patience = self.directory.settings().replace_after;
        for name in self.unreachable.update(silent.map(|it| it.name), patience) {
            view.nodes.entry(name).or_default().is_lost = true;
        }
        let started = view.start_role_change(layout);
        let needed = view.needless_demotions(layout);
        let needed = needed.filter(|node| membership.is_voter(node.id));
        let needed = needed.map(|node| node.name.clone());
        let withdrawn = self.needed.update(needed, WITHDRAWAL_DELAY);
        for node in &mut layout.nodes {
            node.changes_role &= !withdrawn.contains(&node.name);
        }
        started
    }
}

impl View {
    /// Builds a view from the nodes' reports. Returns `None` unless this node leads shard 0.
    pub fn of_leader(directory: &Directory, layout: &Layout) -> Option<Self> {
        directory
            .led_shard_zero()
            .map(|_| Self::from_reports(directory, layout, None))
    }

    /// Builds a view from the nodes' reports. A node's silence is measured from its last report or
    /// from `since`, whichever is later. If `since` is `None`, no node counts as lost.
    pub(in crate::cluster) fn from_reports(
        directory: &Directory,
        layout: &Layout,
        since: Option<Instant>,
    ) -> Self {
        let reports = directory.reports().borrow().clone();
        let settings = directory.settings();
        let serving = reports.values().filter(|it| it.report.serves_kafka());
        // Require Kafka listeners only if enough nodes have one to form a shard's majority. With
        // fewer such nodes, no shard could be kept reachable for Kafka clients.
        let needs_kafka = serving.count() > settings.replicas.min(layout.nodes.len()) / 2;
        let node = |name: &String| {
            let last = reports.get(name);
            let up = last.filter(|one| one.is_up()).map(|one| &one.report);
            let silent_since = since.map(|since| last.map_or(since, |one| one.at.max(since)));
            NodeView {
                is_up: up.is_some(),
                is_lost: silent_since
                    .is_some_and(|since| since.elapsed() >= settings.replace_after),
                can_lead: up.is_some_and(|report| report.can_lead),
                is_member: up.is_some_and(|report| report.is_member),
                lacks_kafka: needs_kafka && up.is_some_and(|it| it.serves_kafka == Some(false)),
                free_bytes: up.map_or(0, |report| report.free_bytes),
            }
        };
        let shard = |entry: &ShardEntry| {
            let (leader, report) = leader_of(entry, &reports)?;
            Some((
                entry.id,
                ShardView {
                    leader: leader.clone(),
                    bytes: report.bytes,
                    traffic: directory.last_traffic(entry.id),
                    overload_traffic: directory.overload_traffic(entry.id),
                },
            ))
        };
        let first = directory.me().ok().map(|me| {
            let replica = directory.replica(FIRST);
            let view = ShardView {
                leader: me.name.clone(),
                bytes: replica.as_ref().map_or(0, Shard::disk_bytes),
                traffic: replica.and_then(|it| it.total_traffic()).unwrap_or(0),
                overload_traffic: directory.overload_traffic(FIRST),
            };
            (FIRST, view)
        });
        Self {
            nodes: layout
                .nodes
                .iter()
                .map(|entry| (entry.name.clone(), node(&entry.name)))
                .collect(),
            shards: layout
                .shards
                .iter()
                .filter_map(shard)
                .chain(first)
                .collect(),
            replicas: settings.replicas,
            overloaded: Default::default(),
        }
    }
}

/// Finds a shard's leader and its report. Ignores leaders that lack the shard's last recorded
/// forced recovery, and picks the highest term among the rest. A leader with a newer, unrecorded
/// recovery has not served yet, so it is picked only if the former majority has no leader.
fn leader_of<'a>(
    entry: &ShardEntry,
    reports: &'a BTreeMap<String, LastReport>,
) -> Option<(&'a String, &'a ReplicaReport)> {
    let up = reports.iter().filter(|(_, one)| one.is_up());
    let replicas = up.flat_map(|(name, one)| {
        one.report
            .replicas
            .iter()
            .map(move |replica| (name, replica))
    });
    let leading = replicas.filter(|(_, it)| {
        it.shard == entry.id && it.leads_in > 0 && it.cluster_id == entry.cluster_id
    });
    leading
        .filter(|(_, it)| it.numbers_from >= entry.numbers_from)
        .max_by_key(|(_, it)| {
            (
                it.numbers_from == entry.numbers_from,
                it.numbers_from,
                it.leads_in,
            )
        })
}

/// The replica report of the node that bootstraps a new shard, if there is one. `revision` is the
/// current catalogue revision.
fn bootstrap_replica_report<'a>(
    entry: &ShardEntry,
    reports: &'a BTreeMap<String, LastReport>,
    revision: u64,
) -> Option<&'a ReplicaReport> {
    let report = &reports
        .get(entry.nodes.first()?)
        .filter(|one| one.is_up())?
        .report;
    // Ignore a report with an older catalogue revision. It may be from before the node's restart,
    // and still name the shard's lost Raft group.
    if entry.was_lost && report.revision < revision {
        return None;
    }
    report.replicas.iter().find(|it| it.shard == entry.id)
}

#[cfg(test)]
mod tests {
    use quorate_raft::directory::NodeReport;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn report_from_before_a_refound_does_not_name_the_new_group() {
        let entry = ShardEntry {
            id: 1,
            nodes: vec!["n1".into()],
            was_lost: true,
            ..ShardEntry::default()
        };
        let replicas = vec![ReplicaReport {
            shard: 1,
            ..ReplicaReport::default()
        }];
        let report = NodeReport {
            revision: 7,
            replicas,
            ..NodeReport::default()
        };
        let reports = BTreeMap::from([(
            "n1".to_owned(),
            LastReport {
                report,
                at: Instant::now(),
            },
        )]);
        assert!(bootstrap_replica_report(&entry, &reports, 8).is_none());
        assert!(bootstrap_replica_report(&entry, &reports, 7).is_some());
    }
}

//! End-of-run scenarios. After the other faults are healed, one shard or partition fails while the
//! clients keep working. No other fault is active, so the checks can require the healthy partitions
//! to make progress. The checks also know exactly which data is lost when the operator repairs the
//! shard.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use quorate_machine::Versions;

use super::{Run, Stop};
use crate::disk::Loss;
use crate::faults::majority_of;
use crate::plan::Ending;
use crate::seed::Rng;
use crate::world::NEXT;

/// Deadline for work that involves only healthy partitions.
const PROGRESS_MAX: Duration = Duration::from_secs(10);
/// Time allowed for the elections that follow when nodes stop.
const FAILOVER: Duration = Duration::from_secs(3);
/// How long clients keep writing data that the shard's recovery or restore will lose.
const LOST: Duration = Duration::from_secs(1);
/// Clients work for this long on the repaired shard.
const AFTER_REPAIR: Duration = Duration::from_secs(2);
/// A placeholder fault number that no real fault has. Consumer stalls are recorded by fault number,
/// and a scenario uses this one when it stalls a partition's consumers.
const STALL: usize = usize::MAX;

/// The shard of each partition of the first namespace.
struct Placement(Vec<u32>);

impl Placement {
    fn partitions_in(&self, is_affected: impl Fn(u32) -> bool) -> BTreeSet<u32> {
        (0..)
            .zip(&self.0)
            .filter(|(_, shard)| is_affected(**shard))
            .map(|(partition, _)| partition)
            .collect()
    }
}

impl Run {
    pub(super) fn run_ending(&mut self) -> Result<(), Stop> {
        let ending = self.plan.layout.ending;
        if ending == Ending::Calm {
            return Ok(());
        }
        self.workload.stop_killing(&mut self.world);
        // Pause balancing. Otherwise a replica might move while this scenario picks and stops
        // nodes.
        self.operator.pause_balancing(true);
        self.await_operator()?;
        self.await_members()?;
        if matches!(ending, Ending::Full | Ending::Down) {
            self.finish_the_upgrade()?;
        }
        self.await_started_workflows()?;
        let catalogue = self.world.catalogue();
        let layout = &self.plan.layout;
        let shard_of =
            |partition| catalogue.shard_of(&format!("{}@{partition}", layout.busiest_namespace()));
        let placement = Placement((0..layout.partitions.max(1)).map(shard_of).collect());
        let rng = &mut Rng::new(self.seed, "ending");
        let played = match ending {
            Ending::Calm => false,
            Ending::Full => self.fill_a_partition(rng)?,
            Ending::Down => self.stop_a_shard(&placement, rng)? || self.fill_a_partition(rng)?,
            Ending::Recover | Ending::Restore => self.lose_a_shard(&placement, rng)?,
        };
        if !played {
            self.history.note(format!(
                "the ending {ending:?} is skipped: no suitable shard or partition"
            ));
        }
        self.operator.pause_balancing(false);
        self.await_operator()
    }

    /// Upgrades all nodes to the current format. Older formats confirm relayed messages for all
    /// target partitions together, so one impaired partition would delay the messages to the
    /// others.
    fn finish_the_upgrade(&mut self) -> Result<(), Stop> {
        let is_current = |run: &Self| {
            let replicas = run.world.replicas();
            replicas
                .iter()
                .all(|it| it.shard.replica.active_version() >= Versions::OWN.writes)
        };
        if is_current(self) {
            return Ok(());
        }
        let nodes = Vec::from_iter(0..self.world.nodes.len());
        self.stop_nodes(&nodes);
        self.world.nodes.iter().for_each(|node| node.install(NEXT));
        self.start_nodes(&nodes)?;
        self.operator.finalize_upgrade();
        self.await_operator()?;
        self.run_until(
            self.convergence_timeout(),
            "operator",
            "every shard has the new format",
            is_current,
        )?;
        self.await_members()
    }

    fn fill_a_partition(&mut self, rng: &mut Rng) -> Result<bool, Stop> {
        let partitions = self.book.open().ledger_partitions;
        if partitions < 2 {
            return Ok(false);
        }
        let partition = rng.between(1, u64::from(partitions) - 1) as u32;
        self.begin_ending(
            "partition-full",
            format!("partition {partition} of the ledger"),
        );
        self.book.open().stalled.insert(STALL, partition);
        self.require_progress(&BTreeSet::from([partition]), rng)?;
        self.book.open().stalled.remove(&STALL);
        Ok(true)
    }

    /// Stops a majority of one data shard's nodes. Shard 0 and partition 0's shard must keep their
    /// majorities. Returns `false` if no such set of nodes exists.
    fn stop_a_shard(&mut self, placement: &Placement, rng: &mut Rng) -> Result<bool, Stop> {
        let world = &self.world;
        let is_down = |shard: u32, stopped: &[usize]| {
            let hosts = world.hosts_of(shard);
            let is_up = |node: &&usize| world.nodes[**node].is_running() && !stopped.contains(node);
            2 * hosts.iter().filter(is_up).count() <= hosts.len()
        };
        let mut choices =
            Vec::from_iter(placement.0.iter().map(|shard| majority_of(world, *shard)));
        choices.retain(|stopped| !is_down(0, stopped) && !is_down(placement.0[0], stopped));
        if choices.is_empty() || world.nodes.iter().any(|node| !node.is_running()) {
            return Ok(false);
        }
        let stopped = rng.pick(&choices).clone();
        let impaired = placement.partitions_in(|shard| is_down(shard, &stopped));
        self.begin_ending("shard-down", format!("partitions {impaired:?}"));
        self.stop_nodes(&stopped);
        self.run_for(FAILOVER)?;
        self.require_progress(&impaired, rng)?;
        self.start_nodes(&stopped)?;
        Ok(true)
    }

    fn require_progress(&mut self, impaired: &BTreeSet<u32>, rng: &mut Rng) -> Result<(), Stop> {
        let began = self.world.elapsed();
        self.run_for(Duration::from_millis(rng.between(5000, 9000)))?;
        let period = began..self.world.elapsed();
        self.until_no_violations(PROGRESS_MAX, |run| {
            run.book.open().progress_violations(&period, impaired)
        })
    }

    /// Destroys and repairs a data shard. Never picks a shard that stores partition 0 of a
    /// partitioned namespace, because the manual prescribes a different repair for such a shard.
    fn lose_a_shard(&mut self, placement: &Placement, rng: &mut Rng) -> Result<bool, Stop> {
        let is_spared = |shard: u32| shard == 0 || placement.0.len() > 1 && shard == placement.0[0];
        let mut shards = self.world.shard_ids();
        shards.retain(|shard| !is_spared(*shard) && self.world.replicas_of(*shard).len() >= 3);
        if shards.is_empty() {
            return Ok(false);
        }
        let shard = *rng.pick(&shards);
        let mut hosts = Vec::from_iter(self.world.replicas_of(shard).iter().map(|it| it.node));
        rng.shuffle(&mut hosts);
        self.book
            .open()
            .begin_data_loss(placement.partitions_in(|other| other == shard));
        match self.plan.layout.ending {
            Ending::Recover => self.recover(shard, &hosts)?,
            _ => self.restore(shard, &hosts)?,
        }
        self.await_operator()?;
        self.operator.realign_partitions();
        self.await_operator()?;
        self.await_members()?;
        self.reset_catalogue_checks();
        self.book.open().end_data_loss();
        self.run_for(AFTER_REPAIR)?;
        Ok(true)
    }

    /// Recovers the shard from the replica on `hosts[0]`. That node is stopped before the others,
    /// so its replica lacks the last entries.
    fn recover(&mut self, shard: u32, hosts: &[usize]) -> Result<(), Stop> {
        let survivor = self.world.nodes[hosts[0]].name();
        self.begin_ending("recover-shard", format!("shard {shard} from {survivor}"));
        self.stop_nodes(&hosts[..1]);
        self.run_for(2 * LOST)?;
        self.stop_nodes(&hosts[1..]);
        self.delete_replicas(shard, &hosts[1..]);
        self.start_nodes(hosts)?;
        self.operator.recover(shard, survivor);
        Ok(())
    }

    fn restore(&mut self, shard: u32, hosts: &[usize]) -> Result<(), Stop> {
        let founder = self.world.nodes[hosts[0]].name();
        self.begin_ending("restore-shard", format!("shard {shard} on {founder}"));
        let backup = self.operator.back_up();
        self.await_operator()?;
        self.run_for(LOST)?;
        self.stop_nodes(hosts);
        self.delete_replicas(shard, hosts);
        self.world.nodes[hosts[0]]
            .shard_backup
            .replace(Some((shard, backup.take())));
        self.start_nodes(hosts)?;
        self.operator.restart_shard_from_backup(shard, founder);
        Ok(())
    }

    fn begin_ending(&mut self, name: &'static str, what: String) {
        self.history
            .note(format!("the ending begins: {name}: {what}"));
        self.ending = Some(name);
    }

    fn stop_nodes(&mut self, nodes: &[usize]) {
        for &node in nodes {
            self.faults.outages().keep_down(node);
            self.world.crash(node, Loss::Nothing);
        }
    }

    fn start_nodes(&mut self, nodes: &[usize]) -> Result<(), Stop> {
        nodes
            .iter()
            .for_each(|node| self.faults.outages().allow_restart(&mut self.world, *node));
        self.await_nodes()
    }

    fn delete_replicas(&mut self, shard: u32, nodes: &[usize]) {
        let dir = quorate_storage::shard_dirs::path(Path::new(""), shard);
        for &node in nodes {
            self.world.nodes[node].with_image(|image| image.remove_dir(&dir));
        }
        self.checker
            .borrow_mut()
            .record_data_loss(shard, self.world.elapsed());
    }
}

//! Keeps a node down until it is likely to need a snapshot, then crashes it repeatedly during the
//! transfer, during installation or just after.

use std::time::Duration;

use super::{FaultContext, schedule_crash};
use crate::disk::Loss;
use crate::faults::Injector;
use crate::plan::Target;

/// Repeated crashes around a snapshot installation.
pub(in crate::faults) struct CrashInstalling {
    whom: Target,
    away: Duration,
    ops_max: u64,
    loss: Loss,
    node: usize,
    next: Duration,
    is_armed: bool,
}

impl CrashInstalling {
    pub(in crate::faults) fn new(whom: Target, away: Duration, ops_max: u64, loss: Loss) -> Self {
        CrashInstalling {
            whom,
            away,
            ops_max,
            loss,
            node: 0,
            next: Duration::ZERO,
            is_armed: false,
        }
    }

    /// Whether the node is receiving a snapshot.
    fn is_installing(&self, site: &FaultContext<'_>) -> bool {
        let root = site.world.nodes[self.node].medium().borrow().root.clone();
        let arriving = |name: std::ffi::OsString| {
            let name = name.to_string_lossy().into_owned();
            name.starts_with("state-") && name.ends_with(".new")
        };
        site.world.shard_ids().into_iter().any(|shard| {
            let names = std::fs::read_dir(quorate_storage::shard_dirs::path(&root, shard));
            names.is_ok_and(|names| names.flatten().any(|entry| arriving(entry.file_name())))
        })
    }
}

impl Injector for CrashInstalling {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        self.node = site.pick_node(self.whom);
        self.next = site.elapsed() + self.away;
        site.ledger.keep_down(self.node);
        site.world.crash(self.node, self.loss);
        let name = site.world.nodes[self.node].name();
        let away = self.away.as_millis();
        format!(
            "{name} after {away} ms, within {} disk operations, losing {:?}",
            self.ops_max, self.loss
        )
    }

    fn tick(&mut self, site: &mut FaultContext<'_>) {
        if !site.world.nodes[self.node].is_up() {
            if site.elapsed() >= self.next {
                self.next = site.elapsed() + Duration::from_millis(site.rng.magnitude(1, 500));
                self.is_armed = false;
                site.world.start(self.node);
            }
        } else if !self.is_armed && self.is_installing(site) {
            self.is_armed = true;
            let ops = site.rng.below(self.ops_max);
            let after = site.rng.percent(50);
            schedule_crash(site, self.node, ops, after, self.loss);
        }
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        site.world.crash(self.node, self.loss);
        site.ledger.allow_restart(site.world, self.node);
    }
}

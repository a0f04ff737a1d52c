//! Network faults: partitions, message loss and delays.

mod flap;
mod hold;
mod loss;
mod partition;
mod shape;
mod slow;
mod uneven_latency;

pub(super) use flap::Flap;
pub(super) use hold::Hold;
pub(super) use loss::Loss;
pub(super) use partition::Partition;
pub(super) use slow::Slow;
pub(super) use uneven_latency::Spread;

use super::FaultContext;

/// All pairs of hosts, each once.
fn all_host_pairs(site: &FaultContext<'_>) -> Vec<(usize, usize)> {
    let hosts = site.world.net.hosts();
    (0..hosts)
        .flat_map(|a| (a + 1..hosts).map(move |b| (a, b)))
        .collect()
}

/// The links of one host.
fn links_of_host(site: &FaultContext<'_>, host: usize) -> Vec<(usize, usize)> {
    (0..site.world.net.hosts())
        .filter(|other| *other != host)
        .map(|other| (host, other))
        .collect()
}

pub(super) fn cut_links(site: &mut FaultContext<'_>, cuts: &[(usize, usize)]) {
    for (from, to) in cuts {
        site.world.net.cut(&mut site.world.sim, *from, *to);
    }
}

pub(super) fn heal_links(site: &mut FaultContext<'_>, cuts: &[(usize, usize)]) {
    for (from, to) in cuts {
        site.world.net.heal(&mut site.world.sim, *from, *to);
    }
}

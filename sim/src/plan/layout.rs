//! Where a run's queues are stored, which quotas they have, and what happens after its faults.

use std::fmt;

use quorate_client::Quotas;

use super::{Actor, Profile};
use crate::seed::Rng;

/// How the queues are spread over shards.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Spread {
    /// Everything is in shard 0.
    #[default]
    OneShard,
    /// Namespaces in shard 0 and in data shards.
    DataShards,
    /// One namespace with partitions in several shards.
    Partitions,
}

/// The scenario that ends a run: it starts once the faults are healed, while the clients keep
/// working.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Ending {
    /// No further failure.
    #[default]
    Calm,
    /// One partition of a queue stays full.
    Full,
    /// One data shard stays without a majority.
    Down,
    /// A data shard loses its majority for good, and is recovered from a replica that lags.
    Recover,
    /// A data shard loses all replicas, and is restored from a backup.
    Restore,
}

/// Quotas low enough for a run's clients to reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tight {
    pub(crate) quotas: Quotas,
    /// The limit on KV keys; 0 means the default.
    pub(crate) keys: u64,
}

/// The shards, namespaces and quotas of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) spread: Spread,
    /// The namespaces that clients use, the busiest first. All but `default` are in data shards.
    pub(crate) namespaces: Vec<&'static str>,
    /// The first namespace's partition count; 0 means unpartitioned.
    pub(crate) partitions: u32,
    /// The number of shards over which the partitions are spread.
    pub(crate) shards: u32,
    /// Whether the nodes beyond the third are data nodes.
    pub(crate) has_data_nodes: bool,
    /// The low quotas that apply until the faults are healed.
    pub(crate) tight: Option<Tight>,
    /// Whether clients run [workflows](crate::workload::flows) in the first namespace.
    pub(crate) has_flows: bool,
    /// Whether clients also run [durable workflows](crate::workload::runs), if the format version
    /// supports them.
    pub(crate) has_runs: bool,
    pub(crate) ending: Ending,
}

impl Default for Layout {
    fn default() -> Self {
        Self {
            spread: Spread::OneShard,
            namespaces: vec!["default"],
            partitions: 0,
            shards: 0,
            has_data_nodes: false,
            tight: None,
            has_flows: false,
            has_runs: false,
            ending: Ending::Calm,
        }
    }
}

impl Layout {
    /// Draws a seed's layout. Choices that `profile` fixes override the random ones.
    pub(crate) fn new(seed: u64, profile: &Profile) -> Self {
        let drawn = match seed % 5 {
            _ if profile.plain => Spread::OneShard,
            1 | 3 => Spread::Partitions,
            2 => Spread::DataShards,
            _ => Spread::OneShard,
        };
        let mut layout = Self::draw_for_spread(
            profile.layout.unwrap_or(drawn),
            &mut Rng::new(seed, "layout"),
        );
        // Every third seed runs an upgrade. With one shard, that upgrade may start from any old
        // format version, including those that lack some quotas. Such seeds therefore get no random
        // quotas or end-of-run scenario.
        let draws = !profile.plain && (layout.is_sharded() || !seed.is_multiple_of(3));
        let rng = &mut Rng::new(seed, "layout/quotas");
        let drawn = rng.percent(30) && draws;
        let is_tight = profile.quotas.unwrap_or(drawn);
        layout.tight = is_tight.then(|| draw_tight_quotas(rng));
        let rng = &mut Rng::new(seed, "layout/ending");
        let ending = layout.draw_ending(rng);
        layout.ending = profile
            .ending
            .unwrap_or(if draws { ending } else { Ending::Calm });
        layout.has_data_nodes |= layout.ending == Ending::Down;
        let wants_runs = profile.actors.contains(&Actor::Runs);
        layout.has_flows = profile.actors.contains(&Actor::Flows)
            || wants_runs
            || layout.ending != Ending::Calm
            || draws && (layout.is_sharded() || rng.percent(30));
        layout.has_runs = wants_runs || layout.has_flows && !profile.plain;
        layout
    }

    fn draw_for_spread(spread: Spread, rng: &mut Rng) -> Self {
        let sharded = Self {
            spread,
            has_data_nodes: rng.percent(70),
            ..Self::default()
        };
        match spread {
            Spread::OneShard => Self::default(),
            Spread::DataShards if rng.percent(50) => Self {
                namespaces: vec!["work", "default"],
                ..sharded
            },
            Spread::DataShards => Self {
                namespaces: vec!["work", "mail", "default"],
                ..sharded
            },
            Spread::Partitions => {
                let name = *rng.pick(&["default", "default", "work"]);
                let shards = if name == "default" {
                    rng.between(2, 3) as u32
                } else {
                    2
                };
                Self {
                    namespaces: vec![name],
                    partitions: rng.between(3, 4) as u32,
                    shards,
                    ..sharded
                }
            }
        }
    }

    fn draw_ending(&self, rng: &mut Rng) -> Ending {
        use Ending::{Calm, Down, Full, Recover, Restore};
        *rng.pick(match self.spread {
            Spread::OneShard => &[Calm],
            Spread::DataShards => &[Calm, Calm, Calm, Recover, Restore],
            Spread::Partitions => &[Calm, Calm, Calm, Full, Full, Down, Recover, Restore][..],
        })
    }

    pub(crate) fn is_sharded(&self) -> bool {
        self.spread != Spread::OneShard
    }

    /// Whether an operator prepares the cluster before the clients and faults start.
    pub(crate) fn needs_setup(&self) -> bool {
        self.is_sharded() || self.tight.is_some() || self.has_flows
    }

    /// The fewest nodes that this layout's end-of-run scenario needs.
    pub(crate) fn nodes_min(&self) -> usize {
        match self.ending {
            Ending::Calm | Ending::Full => 1,
            Ending::Recover | Ending::Restore => 3,
            Ending::Down => 5,
        }
    }

    /// The busiest namespace.
    pub(crate) fn busiest_namespace(&self) -> &'static str {
        self.namespaces[0]
    }

    /// Whether stored bytes are limited.
    pub(crate) fn limits_bytes(&self) -> bool {
        self.tight.is_some_and(|tight| tight.quotas.bytes > 0)
    }
}

/// Draws quotas, each of which is set with a probability of one half.
fn draw_tight_quotas(rng: &mut Rng) -> Tight {
    let mut limit = |low, high| {
        if rng.percent(50) {
            rng.magnitude(low, high)
        } else {
            0
        }
    };
    let quotas = Quotas {
        queues: limit(7, 14),
        subscriptions: limit(8, 16),
        consumers: limit(3, 16),
        bytes: limit(4 << 10, 256 << 10),
        messages_per_second: limit(20, 500),
        connections: limit(4, 16),
    };
    Tight {
        quotas,
        keys: limit(4, 60),
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} with {}", self.spread, self.namespaces.join(", "))?;
        if self.partitions > 0 {
            write!(
                f,
                " in {} partitions on {} shards",
                self.partitions, self.shards
            )?;
        }
        if let Some(tight) = &self.tight {
            write!(f, ", {tight:?}")?;
        }
        write!(f, "; ending: {:?}", self.ending)
    }
}

//! Settings for clusters with data shards.

use std::time::Duration;

use super::Invalid;

/// A node holds at most this many replicas.
pub const REPLICAS_PER_NODE_MAX: usize = 64;
const ZONE_BYTES_MAX: usize = 128;
/// The minimum for `replace_after` and `catalogue_max_age`. Nodes report once a second, and a
/// shorter limit could expire between two reports.
const SILENCE_MIN: Duration = Duration::from_secs(5);

/// Settings for shard placement. Except for `zone` and `catalogue_max_age`, the values on shard 0's
/// leader apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sharding {
    /// This node's failure domain; empty if it has none.
    pub zone: String,
    /// Nodes that join when shard 0 has this many members become data nodes; 0: never.
    pub voters_max: usize,
    /// The number of voters in each data shard: 3 or 5.
    pub replicas: usize,
    /// A node that is silent for this long has its replicas replaced.
    pub replace_after: Duration,
    /// Once the cluster has this many data shards per node, new namespaces share the existing ones.
    pub shards_per_node: usize,
    /// Data shards refuse requests when shard 0 has not confirmed this node's catalogue for this
    /// long.
    pub catalogue_max_age: Option<Duration>,
}

impl Default for Sharding {
    fn default() -> Self {
        Self {
            zone: String::new(),
            voters_max: 0,
            replicas: 3,
            replace_after: Duration::from_secs(15 * 60),
            shards_per_node: 4,
            catalogue_max_age: None,
        }
    }
}

impl Sharding {
    pub(super) fn check(&self) -> Result<(), Invalid> {
        let invalid = |key, problem: String| Err(Invalid { key, problem });
        if !self.zone.is_empty()
            && (self.zone.len() > ZONE_BYTES_MAX || !quorate_terms::names::is_name(&self.zone))
        {
            let problem = format!(
                "{:?} must be up to {ZONE_BYTES_MAX} of a-z A-Z 0-9 . _ -",
                self.zone
            );
            return invalid("zone", problem);
        }
        if ![3, 5].contains(&self.replicas) {
            return invalid("replicas", format!("must be 3 or 5, got {}", self.replicas));
        }
        if !(1..=REPLICAS_PER_NODE_MAX).contains(&self.shards_per_node) {
            return invalid(
                "shards-per-node",
                format!("must be from 1 to {REPLICAS_PER_NODE_MAX}"),
            );
        }
        let least = SILENCE_MIN.as_secs();
        if self.replace_after < SILENCE_MIN {
            return invalid("replace-after", format!("must be at least {least}s"));
        }
        if self.catalogue_max_age.is_some_and(|age| age < SILENCE_MIN) {
            return invalid(
                "catalogue-max-age",
                format!("must be at least {least}s, or 0 for no limit"),
            );
        }
        Ok(())
    }
}

//! The settings of `quorate serve` for zones, data nodes and data shards.

use std::time::Duration;

use quorate_node::config::{Invalid, Sharding};

use super::settings::{Settings, parse_millis, parse_number};

impl Settings {
    pub(super) fn sharding(&self) -> Result<Sharding, Invalid> {
        let duration = |key| parse_millis(key, self.text(key)).map(Duration::from_millis);
        let max_age = match self.text("catalogue-max-age") {
            "0" => Duration::ZERO,
            _ => duration("catalogue-max-age")?,
        };
        let voters_max = match self.text("voters-max") {
            // In Kubernetes, `auto` makes every node a voter, as the Helm chart's disruption budget
            // assumes.
            "auto" if !self.text("pod-uid").is_empty() => Some(0),
            "auto" => None,
            text => Some(parse_number("voters-max", text)?),
        };
        Ok(Sharding {
            zone: self.text("zone").into(),
            voters_max: voters_max.unwrap_or(0),
            keeps_voters: voters_max != Some(0),
            replicas: parse_number("replicas", self.text("replicas"))?,
            replace_after: duration("replace-after")?,
            balance_after: duration("balance-after")?,
            shards_per_node: parse_number("shards-per-node", self.text("shards-per-node"))?,
            catalogue_max_age: Some(max_age).filter(|age| !age.is_zero()),
        })
    }
}

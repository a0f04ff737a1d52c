//! The settings of `quorate serve` for zones, data nodes and data shards.

use std::time::Duration;

use quorate_node::config::{Invalid, Sharding};

use super::settings::{Settings, millis, number};

impl Settings {
    pub(super) fn sharding(&self) -> Result<Sharding, Invalid> {
        let duration = |key| millis(key, self.text(key)).map(Duration::from_millis);
        let max_age = match self.text("catalogue-max-age") {
            "0" => Duration::ZERO,
            _ => duration("catalogue-max-age")?,
        };
        Ok(Sharding {
            zone: self.text("zone").into(),
            voters_max: number("voters-max", self.text("voters-max"))?,
            replicas: number("replicas", self.text("replicas"))?,
            replace_after: duration("replace-after")?,
            shards_per_node: number("shards-per-node", self.text("shards-per-node"))?,
            catalogue_max_age: Some(max_age).filter(|age| !age.is_zero()),
        })
    }
}

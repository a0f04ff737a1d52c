//! Validates the settings for clusters with data shards.

use std::time::Duration;

use super::{Invalid, REPLICAS_PER_NODE_MAX, Sharding};

const ZONE_BYTES_MAX: usize = 128;
/// The minimum for the sharding timeouts. Nodes report to shard 0 once a second, and a shorter
/// timeout could expire between two reports.
const SILENCE_MIN: Duration = Duration::from_secs(5);

pub(super) fn check(settings: &Sharding) -> Result<(), Invalid> {
    let invalid = |key, problem: String| Err(Invalid { key, problem });
    if !settings.zone.is_empty()
        && (settings.zone.len() > ZONE_BYTES_MAX || !quorate_terms::names::is_name(&settings.zone))
    {
        let problem = format!(
            "{:?} must be up to {ZONE_BYTES_MAX} of a-z A-Z 0-9 . _ -",
            settings.zone
        );
        return invalid("zone", problem);
    }
    if ![3, 5].contains(&settings.replicas) {
        return invalid(
            "replicas",
            format!("must be 3 or 5, got {}", settings.replicas),
        );
    }
    if !(1..=REPLICAS_PER_NODE_MAX).contains(&settings.shards_per_node) {
        return invalid(
            "shards-per-node",
            format!("must be from 1 to {REPLICAS_PER_NODE_MAX}"),
        );
    }
    let least = SILENCE_MIN.as_secs();
    if settings.replace_after < SILENCE_MIN {
        return invalid("replace-after", format!("must be at least {least}s"));
    }
    if settings.balance_after < SILENCE_MIN {
        return invalid("balance-after", format!("must be at least {least}s"));
    }
    if settings
        .catalogue_max_age
        .is_some_and(|age| age < SILENCE_MIN)
    {
        return invalid(
            "catalogue-max-age",
            format!("must be at least {least}s, or 0 for no limit"),
        );
    }
    Ok(())
}

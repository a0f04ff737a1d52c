//! Backups that a node makes by itself while it leads.
//!
//! The names in the folder say when the last one was made, so a restart or another leader changes nothing.
//! They begin with the id of the cluster: a new, empty cluster never deletes the backups of the former one.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use quorate_node::service::Service;
use quorate_node::service::describe::Describe;
use quorate_node::shards::Shard;
use quorate_raft::hex;

use super::file::PARTIAL;
use super::place::Place;
use crate::Failure;
use crate::units::{ms, rfc3339, time};

/// A backup that failed is tried again after this, unless the next one is due earlier.
const RETRY: Duration = Duration::from_secs(60);
const ENDING: &str = ".backup";

/// See the module.
#[derive(Debug, Clone)]
pub(crate) struct Schedule {
    pub(crate) folder: Place,
    pub(crate) every: Duration,
    /// How many are kept; 0: all.
    pub(crate) keep: usize,
    pub(crate) bytes_per_second: u64,
}

impl Schedule {
    /// Runs as long as the node does.
    pub(crate) async fn run(self, service: Service, shard: Shard) {
        let mut leadership = shard.leadership.clone();
        while leadership.wait_for(|now| now.mine).await.is_ok() {
            let pause = self.turn(&service, &shard).await.unwrap_or_else(|failure| {
                tracing::error!("the scheduled backup has failed: {}", failure.what);
                service.meters().failed_backup();
                RETRY.min(self.every)
            });
            tokio::time::sleep(pause).await;
        }
    }

    /// Makes a backup if one is due. Returns how long to wait then.
    async fn turn(&self, service: &Service, shard: &Shard) -> Result<Duration, Failure> {
        let context = service.admit_node(String::new()).map_err(refused)?;
        let prefix = format!("{}-", hex(&service.members(&context).map_err(refused)?.cluster_id));
        let (names, now_ms) = (self.folder.names().await?, shard.time.now_ms());
        if let Some(last_ms) = names.iter().filter_map(|name| time_of(name, &prefix)).max() {
            service.meters().set_backup(last_ms);
            if let left @ 1.. = last_ms.saturating_add(ms(self.every)).saturating_sub(now_ms) {
                return Ok(self.every.min(Duration::from_millis(left)));
            }
        }
        let place = self.folder.join(&name_of(now_ms, &prefix));
        let backup = service.backup(&context, self.bytes_per_second).await.map_err(refused)?;
        let made = place.write(backup.map_err(refused).boxed()).await?;
        tracing::info!(index = made.head.last.index, bytes = made.bytes, "backed up to {place}");
        service.meters().set_backup(now_ms);
        for name in outdated(&names, &prefix, self.keep) {
            self.folder.join(name).delete().await?;
        }
        Ok(self.every.saturating_sub(Duration::from_millis(shard.time.now_ms().saturating_sub(now_ms))))
    }
}

fn refused(why: impl Describe) -> Failure {
    Failure::new(why.describe().message, "")
}

/// Without colons, which some file systems refuse.
fn name_of(time_ms: u64, prefix: &str) -> String {
    format!("{prefix}{}{ENDING}", rfc3339(time_ms).replace(':', "_"))
}

fn time_of(name: &str, prefix: &str) -> Option<u64> {
    let written = name.strip_prefix(prefix)?.strip_suffix(ENDING)?.replace('_', ":");
    time(&written).ok()?.duration_since(std::time::UNIX_EPOCH).ok().map(ms)
}

/// Those of `names` that go now that there is a newer backup: the oldest, and what crashes have left.
fn outdated<'a>(names: &'a [String], prefix: &str, keep: usize) -> Vec<&'a String> {
    let mut whole: Vec<_> = names.iter().filter_map(|name| Some((time_of(name, prefix)?, name))).collect();
    whole.sort_unstable();
    whole.truncate(if keep == 0 { 0 } else { (whole.len() + 1).saturating_sub(keep) });
    let partial = names.iter().filter(|name| name.starts_with(prefix) && name.ends_with(PARTIAL));
    whole.into_iter().map(|(_, name)| name).chain(partial).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_oldest_backups_of_this_cluster_go() {
        let names = [
            name_of(3_500, "a-"),
            name_of(2_000, "a-"),
            name_of(1_000, "b-"),
            "a-by-hand.backup".into(),
            format!("{}.x{PARTIAL}", name_of(4_000, "a-")),
        ];
        assert_eq!(time_of(&names[0], "a-"), Some(3_500));
        assert_eq!(outdated(&names, "a-", 1), [&names[1], &names[0], &names[4]]);
        assert_eq!(outdated(&names, "a-", 2), [&names[1], &names[4]]);
        for keep in [0, 3, 9] {
            assert_eq!(outdated(&names, "a-", keep), [&names[4]]);
        }
    }
}

//! Starts and stops serving the local replicas, with their background tasks.

use std::sync::Arc;

use crate::cluster::Members;
use crate::cluster::directory::is_listed;
use crate::served::Served;
use crate::shards::{Shard, ShardId};
use crate::{Service, rates, schedules};

/// The optional background tasks of a shard's leader.
#[derive(Clone, Copy)]
pub struct Chores {
    /// Samples message rates for the console.
    pub samples_rates: bool,
    /// Compacts members with more than this many bytes of free pages. 0 means never.
    pub compact_above_bytes: u64,
}

impl Service {
    /// Starts serving a replica.
    pub fn serve(&self, shard: Shard, members: Members, chores: Chores) {
        let admission = self.0.admission.of_shard(shard.replica.refusal());
        let stop = self.0.stopping.child_token();
        let served = Arc::new(Served::new(shard, members, admission, stop));
        self.0.directory.add(served.shard.clone());
        self.0
            .served
            .write()
            .insert(served.shard.id(), served.clone());
        self.spawn_for_replica(
            &served,
            schedules::publish_while_leader(self.clone(), served.clone()),
        );
        self.spawn_for_replica(&served, self.clone().keep_relaying(served.clone()));
        self.spawn_for_replica(&served, self.clone().keep_splitting(served.clone()));
        self.spawn_for_replica(&served, self.clone().expire_mqtt_sessions(served.clone()));
        let tracked = served.clone();
        let catalogue = self.0.directory.catalogue();
        let is_importing = catalogue.layout.is_split_target(served.shard.id());
        self.spawn_for_replica(&served, async move {
            let hazards = &tracked.order_hazards;
            hazards.track_handovers(&tracked.shard, is_importing).await;
        });
        if chores.samples_rates {
            self.spawn_for_replica(&served, rates::sample_while_leader(served.clone()));
        }
        if chores.compact_above_bytes > 0 {
            self.spawn_for_replica(
                &served,
                self.clone()
                    .compact_periodically(served.clone(), chores.compact_above_bytes),
            );
        }
    }

    /// Stops serving a replica. Open streams end when the replica shuts down.
    pub fn stop_serving(&self, id: ShardId) {
        self.0.directory.remove(id);
        let served = self.0.served.write().remove(&id);
        served.inspect(|served| served.stop.cancel());
    }

    /// The local replica of a shard, if it belongs to the Raft group that the catalogue names.
    pub(crate) fn served(&self, id: ShardId) -> Option<Arc<Served>> {
        let served = self.0.served.read().get(&id).cloned()?;
        is_listed(&self.0.directory.catalogue(), &served.shard).then_some(served)
    }

    pub(crate) fn all_served(&self) -> Vec<Arc<Served>> {
        let catalogue = self.0.directory.catalogue();
        let all = self.0.served.read();
        all.values()
            .filter(|served| is_listed(&catalogue, &served.shard))
            .cloned()
            .collect()
    }

    fn spawn_for_replica(&self, served: &Served, task: impl Future<Output = ()> + Send + 'static) {
        self.0
            .background
            .spawn(served.stop.clone().run_until_cancelled_owned(task));
    }
}

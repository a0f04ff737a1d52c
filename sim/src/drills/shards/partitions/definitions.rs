//! Tests publishing to a partitioned queue while its configuration is still spreading from partition 0 to the
//! other partitions. The test repeatedly creates a queue, adds a subscription, and deletes a queue that has
//! messages in transit between partitions.

use std::cell::{Cell, RefCell};

use futures::future::{join, join_all};
use quorate_client::{Client, Error, QueueDetails, QueueSettings, Reason, Start};
use tokio::time::sleep;

use super::history::{self, Logs, Route};
use super::{RETRY_AFTER, Workload, by_key, persist, retained};
use crate::drills::shards::unless;

/// The messages for this queue may be lost.
pub(super) const DELETED: &str = "brief";
const SECOND: &str = "second";

#[derive(Default)]
pub(super) struct Progress {
    is_requested: Cell<bool>,
    /// The queues with a second subscription, and the time after which their messages must be in it.
    subscribed: RefCell<Vec<(String, u64)>>,
}

impl Progress {
    pub fn request(&self) {
        self.is_requested.set(true);
    }

    pub fn is_idle(&self) -> bool {
        !self.is_requested.get()
    }
}

pub(super) async fn work(own: &Workload, client: &Client) {
    for change in 0_u64.. {
        while own.definitions.is_idle() {
            sleep(RETRY_AFTER).await;
        }
        let queue = format!("late{}", change / 3);
        match change % 3 {
            0 => create(own, client, &queue, retained()).await,
            1 => subscribe(own, client, &queue).await,
            _ => {
                create(own, client, DELETED, QueueSettings::default()).await;
                let delete = async || unless(Reason::UnknownQueue, client.queues().delete(DELETED).await);
                join(publish(own, client, DELETED, own.partitions), persist(delete)).await;
            }
        }
        own.definitions.is_requested.set(false);
    }
}

async fn create(own: &Workload, client: &Client, queue: &str, settings: QueueSettings) {
    let queues = client.queues();
    let creating = persist(async || {
        queues.create_partitioned(queue, own.partitions, 0, by_key(), settings.clone()).await
    });
    let publishing = async {
        persist(async || client.partition(0).queues().show(queue).await).await;
        publish(own, client, queue, own.partitions).await;
    };
    join(creating, publishing).await;
}

async fn subscribe(own: &Workload, client: &Client, queue: &str) {
    let subscriptions = client.subscriptions(queue);
    let creating = async {
        persist(async || subscriptions.create(SECOND, &by_key(), Start::Latest).await).await;
        own.definitions.subscribed.borrow_mut().push((queue.into(), own.history.now()));
        publish(own, client, queue, 1).await;
        persist(async || subscriptions.pause(SECOND).await).await;
    };
    // Until its creation is confirmed, the subscription may miss messages, but the queue must not.
    let publishing = async {
        persist(async || client.partition(0).queues().stat(queue, SECOND).await).await;
        publish(own, client, queue, 1).await;
    };
    join(creating, publishing).await;
}

/// Publishes to every partition, from each of the first `sources`.
async fn publish(own: &Workload, client: &Client, queue: &str, sources: u32) {
    let keys = Vec::from_iter(0..own.partitions as usize);
    join_all((0..sources).map(|from| history::transact(own, client, queue, &keys, (from, Route::ByName))))
        .await;
}

/// Fails unless all partitions have the same partitioned queues and subscriptions.
pub(super) async fn have_converged(own: &Workload, client: &Client) -> Result<(), Error> {
    let all = futures::future::try_join_all((0..own.partitions).map(async |partition| {
        let (client, mut known) = (client.partition(partition), Vec::new());
        let queues = client.queues().list_details().await?.into_iter().filter(|it| it.partitions > 0);
        for QueueDetails { queue, partitions, .. } in queues {
            let subscriptions = client.subscriptions(&queue.name).list().await?.into_iter();
            let subscriptions = Vec::from_iter(subscriptions.map(|it| (it.name, it.settings, it.paused)));
            // Only partition 0 has routes.
            let settings = QueueSettings { routes: Vec::new(), ..queue.settings };
            known.push((partitions, queue.name, settings, subscriptions));
        }
        Ok::<_, Error>(known)
    }));
    let all = all.await?;
    match all.iter().position(|known| *known != all[0]) {
        Some(odd) => {
            Err(Error::Protocol(format!("partition {odd} has {:?}, but 0 has {:?}", all[odd], all[0])))
        }
        None => Ok(()),
    }
}

/// A subscription has the messages that were published after its creation was confirmed.
pub(super) async fn check(own: &Workload, client: &Client, logs: &Logs) -> Result<(), Error> {
    let subscribed = own.definitions.subscribed.borrow().clone();
    for (queue, since) in subscribed {
        for (partition, log) in (0..).zip(logs.get(&queue).into_iter().flatten()) {
            let behind = log.iter().filter(|number| own.history.time_of(**number) > since).count() as u64;
            if behind > 0 {
                let stat = client.partition(partition).queues().stat(&queue, SECOND).await?;
                own.demand(stat.length >= behind, || {
                    format!("a message overtook a subscription in partition {partition} of {queue}")
                });
            }
        }
    }
    Ok(())
}

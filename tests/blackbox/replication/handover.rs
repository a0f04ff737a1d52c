//! Tests that planned stops and leadership transfers give consumers no error.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_client::Client;
use tokio::task::JoinSet;

use crate::harness::{Cluster, poll_until, runtime, s};
use crate::replication::forwarding::client_via;

/// Keeps a settle request in flight at all times. Returns only by panicking.
async fn settle_for_ever(client: Client, settled: Arc<AtomicU64>) {
    let queue = client.queue::<u32>("q");
    client
        .transaction()
        .publish(&queue, 0_u32)
        .commit()
        .await
        .expect("published");
    let mut consumer = queue.consumer().attach().await.expect("attached");
    loop {
        let delivery = consumer
            .next()
            .await
            .expect("the stream goes on")
            .expect("a delivery");
        delivery.release().await.expect("the settle has an answer");
        settled.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn consumers_keep_settling_messages_across_node_restarts_and_leadership_transfers() {
    let mut cluster = Cluster::start(3, &["--election-timeout", "3s"]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let runtime = runtime();
    let settled = Arc::new(AtomicU64::new(0));
    let mut consumers = JoinSet::new();
    let _entered = runtime.enter();
    // Connect one client through each node, so that two of them always go through a follower.
    for node in cluster.nodes() {
        let client = client_via(node, &Arc::default()).build().expect("a client");
        for _ in 0..3 {
            consumers.spawn(settle_for_ever(client.clone(), settled.clone()));
        }
    }
    let mut wait_for_progress = |cluster: &Cluster| {
        let from = settled.load(Ordering::Relaxed);
        poll_until("further settles", s(60), || {
            assert!(consumers.try_join_next().is_none(), "a consumer failed");
            (settled.load(Ordering::Relaxed) > from + 500 && cluster.stat("q", "consumers") == 9)
                .then_some(())
        });
    };
    for choose in [Cluster::follower, Cluster::leader] {
        wait_for_progress(&cluster);
        let node = choose(&cluster);
        assert_eq!(cluster.node(node).stop(), 0);
        cluster.restart(node);
    }
    for _ in 0..3 {
        wait_for_progress(&cluster);
        runtime
            .block_on(cluster.client(s(30)).cluster().transfer_leader(None))
            .expect("transferred");
    }
    wait_for_progress(&cluster);
}

//! Triggers the alerts for data shards in a five-node cluster.

use std::future::ready;
use std::path::Path;

use super::cluster::Cluster;
use super::prometheus::Prometheus;

/// The name of the Prometheus job.
pub const JOB: &str = "shards";

/// Configures the nodes without starting them.
pub fn prepare(dir: &Path, program: &Path) -> Cluster {
    Cluster::prepare(dir, JOB, program, 5, &[])
}

/// Shard 1 loses its majority and is asked to move. Then shard 0 loses its majority too.
pub async fn run(prometheus: &Prometheus, cluster: &Cluster) {
    let [_, n2, n3, _, n5] = &cluster.nodes[..] else {
        unreachable!("there are five")
    };
    cluster.start(&[0, 1, 2, 3, 4]).await;
    // Creating this namespace creates shard 1, with replicas on n1, n2 and n3.
    cluster
        .retry_until_success("namespace create busy --partitions 1")
        .await;
    // Kill two of shard 1's nodes, then change the catalogue by pausing rebalancing. Shard 1 misses
    // that change, so it lags behind the catalogue even if it had confirmed its namespace before
    // the kills.
    let outage = async {
        n2.kill().await;
        n3.kill().await;
        cluster
            .retry_until_success("cluster rebalance --pause")
            .await;
    };
    prometheus
        .assert_fires(JOB, &["QuorateNodeDown", "QuorateShardsLagging"], outage)
        .await;
    let _moving = cluster.spawn("shard move 1 --from n1 --to n4");
    prometheus
        .assert_fires(JOB, &["QuorateShardStuck"], ready(()))
        .await;
    prometheus
        .assert_fires(JOB, &["QuorateCatalogueOld"], n5.kill())
        .await;
    let alerts = [
        "QuorateCatalogueOld",
        "QuorateNodeDown",
        "QuorateShardsLagging",
        "QuorateShardStuck",
    ];
    prometheus
        .assert_resolves(JOB, &alerts, cluster.start(&[1, 2, 4]))
        .await;
}

//! Triggers the alerts for member failures in a three-node cluster.

use std::future::ready;
use std::path::Path;
use std::time::Duration;

use super::cluster::Cluster;
use super::prometheus::Prometheus;

/// The name of the Prometheus job.
pub const JOB: &str = "members";
/// Produces log entries as fast as possible, with only one or a few messages in each.
const LOAD: &str = "bench publish --producers 8 --window 1 --size 20 --seconds 600";
/// The sync latency of a hung disk.
const HANGS: Duration = Duration::from_secs(3600);
/// The sync latency of a slow disk.
const SLOW: Duration = Duration::from_millis(600);

/// Configures the nodes without starting them.
pub fn prepare(dir: &Path, program: &Path) -> Cluster {
    Cluster::prepare(dir, JOB, program, 3, &[])
}

/// Triggers and resolves each alert. `other` is a binary with a different version.
pub async fn run(prometheus: &Prometheus, cluster: &Cluster, other: &Path) {
    cluster.nodes[2].start(other, &[]);
    cluster.start(&[0, 1]).await;
    kill_nodes(prometheus, cluster).await;
    // This alert takes the longest to fire, and all nodes must stay up until it does.
    tokio::join!(
        prometheus.assert_fires(JOB, &["QuorateVersionsDiffer"], ready(())),
        async {
            tokio::join!(
                drain_node(prometheus, cluster),
                skew_clock(prometheus, cluster),
                hang_disk(prometheus, cluster)
            );
            let hand_over = async {
                for _ in 0..6 {
                    cluster.retry_until_success("cluster transfer-leader").await;
                }
            };
            prometheus
                .assert_fires(JOB, &["QuorateLeadershipUnstable"], hand_over)
                .await;
            let calm = prometheus.assert_resolves(JOB, &["QuorateLeadershipUnstable"], ready(()));
            tokio::join!(calm, slow_all_disks(prometheus, cluster));
        }
    );
    let update = async {
        cluster.nodes[2].kill().await;
        cluster.start(&[2]).await;
    };
    prometheus
        .assert_resolves(JOB, &["QuorateVersionsDiffer"], update)
        .await;
}

async fn drain_node(prometheus: &Prometheus, cluster: &Cluster) {
    let alert = ["QuorateNodeNotReady"];
    prometheus
        .assert_fires(JOB, &alert, cluster.quorate("cluster drain n2"))
        .await;
    prometheus
        .assert_resolves(JOB, &alert, cluster.quorate("cluster undrain n2"))
        .await;
}

async fn skew_clock(prometheus: &Prometheus, cluster: &Cluster) {
    let alert = ["QuorateClocksDiffer"];
    let machine = &cluster.nodes[1].machine;
    prometheus
        .assert_fires(JOB, &alert, async { machine.set_clock_offset(-3) })
        .await;
    prometheus
        .assert_resolves(JOB, &alert, async { machine.set_clock_offset(0) })
        .await;
}

/// The disk of one node hangs, and the others go on without it.
async fn hang_disk(prometheus: &Prometheus, cluster: &Cluster) {
    let alerts = ["QuorateLogStalled", "QuorateMemberLags"];
    let machine = &cluster.nodes[2].machine;
    let load = cluster.spawn(LOAD);
    prometheus
        .assert_fires(JOB, &alerts, async { machine.set_sync_latency(HANGS) })
        .await;
    drop(load);
    prometheus
        .assert_resolves(JOB, &alerts, async {
            machine.set_sync_latency(Duration::ZERO)
        })
        .await;
}

/// The disks of all nodes are slow.
async fn slow_all_disks(prometheus: &Prometheus, cluster: &Cluster) {
    let alerts = ["QuorateDiskSlow", "QuorateSlowPublishes"];
    let set_sync_latency = async |time| {
        cluster
            .nodes
            .iter()
            .for_each(|node| node.machine.set_sync_latency(time))
    };
    let load = cluster.spawn(LOAD);
    prometheus
        .assert_fires(JOB, &alerts, set_sync_latency(SLOW))
        .await;
    prometheus
        .assert_resolves(JOB, &alerts, set_sync_latency(Duration::ZERO))
        .await;
    drop(load);
}

/// One node is killed, and then two at once.
async fn kill_nodes(prometheus: &Prometheus, cluster: &Cluster) {
    let [n1, n2, _] = &cluster.nodes[..] else {
        unreachable!("there are three")
    };
    let alerts = ["QuorateMemberSilent", "QuorateQuorumCritical"];
    prometheus.assert_fires(JOB, &alerts, n2.kill()).await;
    prometheus
        .assert_resolves(JOB, &alerts, cluster.start(&[1]))
        .await;
    let majority = async {
        n1.kill().await;
        n2.kill().await;
    };
    prometheus
        .assert_fires(JOB, &["QuorateNoLeader"], majority)
        .await;
    prometheus
        .assert_resolves(JOB, &["QuorateNoLeader"], cluster.start(&[0, 1]))
        .await;
}

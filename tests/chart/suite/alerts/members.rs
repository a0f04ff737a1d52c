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
    killed(prometheus, cluster).await;
    // This alert takes the longest to fire, and all nodes must stay up until it does.
    tokio::join!(
        prometheus.fires(JOB, &["QuorateVersionsDiffer"], ready(())),
        async {
            tokio::join!(
                drained(prometheus, cluster),
                clock(prometheus, cluster),
                hanging(prometheus, cluster)
            );
            let hand_over = async {
                for _ in 0..6 {
                    cluster.insist("cluster transfer-leader").await;
                }
            };
            prometheus
                .fires(JOB, &["QuorateLeadershipUnstable"], hand_over)
                .await;
            let calm = prometheus.ends(JOB, &["QuorateLeadershipUnstable"], ready(()));
            tokio::join!(calm, slow(prometheus, cluster));
        }
    );
    let update = async {
        cluster.nodes[2].kill().await;
        cluster.start(&[2]).await;
    };
    prometheus
        .ends(JOB, &["QuorateVersionsDiffer"], update)
        .await;
}

async fn drained(prometheus: &Prometheus, cluster: &Cluster) {
    let alert = ["QuorateNodeNotReady"];
    prometheus
        .fires(JOB, &alert, cluster.quorate("cluster drain n2"))
        .await;
    prometheus
        .ends(JOB, &alert, cluster.quorate("cluster undrain n2"))
        .await;
}

async fn clock(prometheus: &Prometheus, cluster: &Cluster) {
    let alert = ["QuorateClocksDiffer"];
    let machine = &cluster.nodes[1].machine;
    prometheus
        .fires(JOB, &alert, async { machine.clock_is_ahead(-3) })
        .await;
    prometheus
        .ends(JOB, &alert, async { machine.clock_is_ahead(0) })
        .await;
}

/// The disk of one node hangs, and the others go on without it.
async fn hanging(prometheus: &Prometheus, cluster: &Cluster) {
    let alerts = ["QuorateLogStalled", "QuorateMemberLags"];
    let machine = &cluster.nodes[2].machine;
    let load = cluster.spawn(LOAD);
    prometheus
        .fires(JOB, &alerts, async { machine.sync_takes(HANGS) })
        .await;
    drop(load);
    prometheus
        .ends(JOB, &alerts, async { machine.sync_takes(Duration::ZERO) })
        .await;
}

/// The disks of all nodes are slow.
async fn slow(prometheus: &Prometheus, cluster: &Cluster) {
    let alerts = ["QuorateDiskSlow", "QuorateSlowPublishes"];
    let sync_takes = async |time| {
        cluster
            .nodes
            .iter()
            .for_each(|node| node.machine.sync_takes(time))
    };
    let load = cluster.spawn(LOAD);
    prometheus.fires(JOB, &alerts, sync_takes(SLOW)).await;
    prometheus
        .ends(JOB, &alerts, sync_takes(Duration::ZERO))
        .await;
    drop(load);
}

/// One node is killed, and then two at once.
async fn killed(prometheus: &Prometheus, cluster: &Cluster) {
    let [n1, n2, _] = &cluster.nodes[..] else {
        unreachable!("there are three")
    };
    let alerts = ["QuorateMemberSilent", "QuorateQuorumCritical"];
    prometheus.fires(JOB, &alerts, n2.kill()).await;
    prometheus.ends(JOB, &alerts, cluster.start(&[1])).await;
    let majority = async {
        n1.kill().await;
        n2.kill().await;
    };
    prometheus.fires(JOB, &["QuorateNoLeader"], majority).await;
    prometheus
        .ends(JOB, &["QuorateNoLeader"], cluster.start(&[0, 1]))
        .await;
}

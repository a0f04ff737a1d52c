//! Triggers queue alerts on a secured node whose consumers are missing or failing.

use std::fs::{self, File, Permissions};
use std::future::ready;
use std::io::Write as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use quorate_client::{Client, Run, RunError, Tls};
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::prometheus::Prometheus;

/// The name of the Prometheus job.
pub const JOB: &str = "queues";
/// The administrator's token.
const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// Configures the node without starting it.
pub async fn prepare(dir: &Path, program: &Path) -> Cluster {
    let file = |name: &str| dir.join(name).to_str().expect("a path in UTF-8").to_owned();
    for (name, token) in [
        ("token", TOKEN),
        ("wrong", "fedcba9876543210fedcba9876543210"),
    ] {
        let mut file = File::create(file(name)).expect("a file");
        file.set_permissions(Permissions::from_mode(0o600))
            .expect("a secret");
        writeln!(file, "{token}").expect("a token");
    }
    fs::create_dir(file("backup-folder")).expect("a folder");
    replace_symlink(&dir.join("backups"), &dir.join("backup-folder"));
    let options = [
        ["--tls-cert", &file("n1.crt")],
        ["--tls-key", &file("n1.key")],
        ["--tls-peer-ca", &file("tls/ca.crt")],
        ["--first-token-file", &file("token")],
        ["--backup-to", &file("backups")],
        ["--backup-every", "1s"],
    ];
    let mut cluster = Cluster::prepare(dir, JOB, program, 1, &options.concat());
    cluster.variables[0].1 = cluster.variables[0].1.replace("http:", "https:");
    let more = [
        ("QUORATE_CA_CERT", "tls/ca.crt"),
        ("QUORATE_TOKEN_FILE", "token"),
    ];
    cluster
        .variables
        .extend(more.map(|(name, value)| (name.to_owned(), file(value))));
    cluster
        .quorate(&format!("tls init --dir {}", file("tls")))
        .await;
    issue_certificate(&cluster, dir, 365).await;
    cluster
}

/// Prometheus's scrape settings. They include the administrator's token, because the node would
/// otherwise omit queue metrics.
pub fn settings(dir: &Path) -> Value {
    let tls = json!({ "ca_file": dir.join("tls/ca.crt") });
    json!({ "scheme": "https", "tls_config": tls, "authorization": { "credentials": TOKEN } })
}

/// Gives the node a certificate that is valid for `days` days.
async fn issue_certificate(cluster: &Cluster, dir: &Path, days: u32) {
    cluster
        .quorate(&format!(
            "tls issue n1 --dir {} --days {days}",
            dir.join("tls").display()
        ))
        .await;
    for name in ["n1.key", "n1.crt"] {
        fs::rename(dir.join("tls").join(name), dir.join(name)).expect("a new file");
    }
}

/// Triggers and resolves each alert.
pub async fn run(prometheus: &Prometheus, cluster: &Cluster, dir: &Path) {
    cluster.start(&[0]).await;
    let alert = ["QuorateCertificateExpires"];
    prometheus
        .assert_fires(JOB, &alert, issue_certificate(cluster, dir, 10))
        .await;
    prometheus
        .assert_resolves(JOB, &alert, issue_certificate(cluster, dir, 365))
        .await;

    let alert = ["QuorateLoginsFail"];
    prometheus
        .assert_fires(JOB, &alert, fail_logins(cluster, dir))
        .await;
    prometheus.assert_resolves(JOB, &alert, ready(())).await;

    tokio::join!(
        trigger_unconsumed_queue_alert(prometheus, cluster),
        trigger_parked_messages_alert(prometheus, cluster),
        Box::pin(trigger_parked_run_alert(prometheus, cluster, dir)),
        trigger_backup_alert(prometheus, dir)
    );
    trigger_pending_copies_alert(prometheus, cluster).await;
    trigger_blocked_transit_alert(prometheus, cluster).await;
    trigger_namespace_quota_alert(prometheus, cluster).await;
    trigger_queue_behind_alert(prometheus, cluster).await;

    let begin_again = async {
        cluster.nodes[0].kill().await;
        cluster.nodes[0].delete_data();
        cluster.start(&[0]).await;
    };
    prometheus
        .assert_fires(JOB, &["QuorateClusterChanged"], begin_again)
        .await;
    prometheus
        .assert_resolves(JOB, &["QuorateClusterChanged"], ready(()))
        .await;
}

/// Makes 100 logins with a wrong token. They run concurrently, because on a busy host sequential
/// logins would not fit into the alert's time window.
async fn fail_logins(cluster: &Cluster, dir: &Path) {
    let start = |_| {
        cluster
            .command("whoami")
            .env("QUORATE_TOKEN_FILE", dir.join("wrong"))
            .output()
    };
    for running in (0..100).map(start).collect::<Vec<_>>() {
        let output = running.await.expect("a process");
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(printed.contains("UNAUTHENTICATED"), "{printed}");
    }
}

/// Makes backups fail by replacing their folder with a file.
async fn trigger_backup_alert(prometheus: &Prometheus, dir: &Path) {
    let alerts = ["QuorateBackupsFail", "QuorateBackupOld"];
    let link = dir.join("backups");
    prometheus
        .assert_fires(JOB, &alerts, async {
            replace_symlink(&link, &dir.join("token"))
        })
        .await;
    prometheus
        .assert_resolves(JOB, &alerts, async {
            replace_symlink(&link, &dir.join("backup-folder"))
        })
        .await;
}

/// Replaces a symbolic link atomically.
fn replace_symlink(link: &Path, target: &Path) {
    let new = link.with_extension("new");
    symlink(target, &new)
        .and_then(|()| fs::rename(new, link))
        .expect("a link");
}

async fn trigger_unconsumed_queue_alert(prometheus: &Prometheus, cluster: &Cluster) {
    let alert = ["QuorateQueueNotConsumed"];
    cluster.quorate("queue create idle").await;
    prometheus
        .assert_fires(JOB, &alert, cluster.quorate("publish idle message"))
        .await;
    prometheus
        .assert_resolves(JOB, &alert, cluster.quorate("receive idle --count 1"))
        .await;
}

async fn trigger_parked_messages_alert(prometheus: &Prometheus, cluster: &Cluster) {
    let alert = ["QuorateParkedGrow"];
    cluster.quorate("queue create failing").await;
    cluster.quorate("publish failing message").await;
    prometheus
        .assert_fires(
            JOB,
            &alert,
            cluster.quorate("receive failing --count 1 --park"),
        )
        .await;
    prometheus
        .assert_resolves(JOB, &alert, cluster.quorate("parked discard failing"))
        .await;
}

async fn trigger_parked_run_alert(prometheus: &Prometheus, cluster: &Cluster, dir: &Path) {
    let alert = ["QuorateRunsParked"];
    cluster
        .quorate("workflow create broken --max-attempts 1")
        .await;

    let builder = Client::builder().endpoints([&cluster.variables[0].1]);
    let client = builder
        .tls(Tls::new().ca(dir.join("tls/ca.crt")))
        .token(TOKEN)
        .build()
        .expect("a client");
    let code = |_: Run, (): ()| ready(Err::<(), _>(RunError::Bug("a bug".into())));
    let _worker = client.workflow("broken", code).worker().start();
    prometheus
        .assert_fires(JOB, &alert, cluster.quorate("workflow start broken --id a"))
        .await;
    prometheus
        .assert_resolves(JOB, &alert, cluster.quorate("workflow cancel broken a"))
        .await;
}

async fn trigger_pending_copies_alert(prometheus: &Prometheus, cluster: &Cluster) {
    let alert = ["QuorateCopiesPending"];
    cluster
        .quorate("queue create brief --ttl 1ms --dead-letter-exchange missing")
        .await;
    prometheus
        .assert_fires(JOB, &alert, cluster.quorate("publish brief message"))
        .await;
    prometheus
        .assert_resolves(JOB, &alert, cluster.quorate("queue purge brief"))
        .await;
}

async fn trigger_blocked_transit_alert(prometheus: &Prometheus, cluster: &Cluster) {
    let alert = ["QuorateTransitBlocked"];
    cluster
        .quorate("queue create narrow --partitions 2 --shards 1 --max-length 1")
        .await;
    cluster.quorate("publish narrow first --partition 1").await;
    // Set up a queue whose expired messages are forwarded to `narrow`. The key `d` maps to the
    // partition of `narrow` that is full.
    cluster
        .quorate("queue create feeder --ttl 1ms --forward expired=narrow")
        .await;
    prometheus
        .assert_fires(
            JOB,
            &alert,
            cluster.quorate("publish feeder second --key d"),
        )
        .await;
    prometheus
        .assert_resolves(JOB, &alert, cluster.quorate("queue delete narrow"))
        .await;
}

async fn trigger_namespace_quota_alert(prometheus: &Prometheus, cluster: &Cluster) {
    let alert = ["QuorateNamespaceNearLimit"];
    cluster.quorate("namespace create small --max-keys 1").await;
    prometheus
        .assert_fires(
            JOB,
            &alert,
            cluster.quorate("kv put lamp on --namespace small"),
        )
        .await;
    prometheus
        .assert_resolves(
            JOB,
            &alert,
            cluster.quorate("namespace update small --max-keys 2"),
        )
        .await;
}

/// Simulates a two-hour outage, after which the only consumer is stuck on its first message.
async fn trigger_queue_behind_alert(prometheus: &Prometheus, cluster: &Cluster) {
    let alert = ["QuorateQueueBehind"];
    let node = &cluster.nodes[0];
    cluster.quorate("queue create late").await;
    cluster.quorate("publish late first").await;
    cluster.quorate("publish late second").await;
    let mut consumer = None;
    let outage = async {
        node.kill().await;
        node.machine.set_clock_offset(2 * 3600);
        cluster.start(&[0]).await;
        consumer = Some(cluster.spawn("receive late --follow --credit 1 --no-ack"));
    };
    prometheus.assert_fires(JOB, &alert, outage).await;
    drop(consumer);
    prometheus
        .assert_resolves(JOB, &alert, cluster.quorate("queue purge late"))
        .await;
}

//! Triggers the alerts for relays whose database and endpoint are missing.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::cluster::{Cluster, free_port};
use super::prometheus::Prometheus;

/// The name of the Prometheus job.
pub const JOB: &str = "relays";
const MESSAGE: &str = "the-message";
/// How long to wait for a push relay's request. It is well above the relay's longest retry pause.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A node, and the ports on which its relays serve metrics.
pub struct Relays {
    /// The single-node cluster.
    pub cluster: Cluster,
    outbox_port: u16,
    push_port: u16,
}

impl Relays {
    /// Configures the node without starting it.
    pub fn prepare(dir: &Path, program: &Path) -> Self {
        Self {
            cluster: Cluster::prepare(dir, JOB, program, 1, &[]),
            outbox_port: free_port(),
            push_port: free_port(),
        }
    }

    /// Prometheus's scrape settings. They omit the label `relay`, so that stopping a relay raises
    /// no alert.
    pub fn settings(&self) -> Value {
        let targets = [self.outbox_port, self.push_port].map(|port| format!("127.0.0.1:{port}"));
        json!({ "static_configs": [{ "targets": targets }] })
    }

    /// Triggers and resolves each alert.
    pub async fn run(&self, prometheus: &Prometheus, dir: &Path) {
        self.cluster.start(&[0]).await;
        self.trigger_missing_database_alert(prometheus, dir).await;
        self.trigger_missing_endpoint_alert(prometheus).await;
    }

    async fn trigger_missing_database_alert(&self, prometheus: &Prometheus, dir: &Path) {
        let alert = ["QuorateOutboxStalled"];
        // Point the relay at a directory with no PostgreSQL socket, so that it cannot connect.
        let line = format!(
            "outbox run --postgres host={} --http-addr 127.0.0.1:{}",
            dir.display(),
            self.outbox_port
        );
        let mut relay = None;
        let start = async { relay = Some(self.cluster.spawn(&line)) };
        prometheus.assert_fires(JOB, &alert, start).await;
        prometheus
            .assert_resolves(JOB, &alert, async { drop(relay) })
            .await;
    }

    async fn trigger_missing_endpoint_alert(&self, prometheus: &Prometheus) {
        let alert = ["QuoratePushEndpointDown"];
        let port = free_port();
        self.cluster.quorate("queue create pushed").await;
        let _relay = self.cluster.spawn(&format!(
            "push pushed --to http://127.0.0.1:{port} --http-addr 127.0.0.1:{}",
            self.push_port
        ));
        let publish = format!("publish pushed {MESSAGE}");
        prometheus
            .assert_fires(JOB, &alert, self.cluster.quorate(&publish))
            .await;
        prometheus
            .assert_resolves(JOB, &alert, accept_message(port))
            .await;
    }
}

/// Serves one request.
async fn accept_message(port: u16) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    let listener = listener.expect("the port is free");
    let served = async {
        let (mut stream, _) = listener.accept().await?;
        let mut request = Vec::new();
        while !request.ends_with(MESSAGE.as_bytes()) {
            request.push(stream.read_u8().await?);
        }
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await
    };
    let served = tokio::time::timeout(REQUEST_TIMEOUT, served).await;
    served.expect("a request in time").expect("a response");
}

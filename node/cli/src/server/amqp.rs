//! Runs the AMQP gateway beside a node.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_amqp::{Config, Gateway};
use quorate_client::{BoxedIo, Client, Connector, SystemRandom};
use quorate_node::config::Invalid;
use quorate_node::{GatewayPort, Local, Node};
use tokio_util::task::AbortOnDropHandle;

use super::settings::{Settings, number};

/// Placeholder host name for this node, the only one that the gateway's clients connect to. The
/// node forwards to the leader with its own TLS settings.
const HOST: &str = "this-node.invalid";
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// How long a stopping node waits for AMQP connections to close.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

struct ThisNode(Local);

impl Connector for ThisNode {
    fn connect(&self, host: &str, _: u16) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let node = (host == HOST).then(|| self.0.clone());
        Box::pin(async move {
            Ok(Box::new(
                node.ok_or(io::ErrorKind::HostUnreachable)?
                    .connect()
                    .await?,
            ) as BoxedIo)
        })
    }

    fn is_in_process(&self) -> bool {
        true
    }
}

impl Settings {
    pub(super) fn amqp(&self) -> Result<Config, Invalid> {
        let connections_max: std::num::NonZero<usize> =
            number("amqp-connections-max", self.text("amqp-connections-max")).map_err(
                |invalid| Invalid {
                    problem: "must be a number of at least 1".into(),
                    ..invalid
                },
            )?;
        let policies = match self.text("amqp-policy") {
            "" => Ok(Default::default()),
            _ if self.text("amqp-addr").is_empty() => Err("requires --amqp-addr".into()),
            file => crate::amqp::read(file).and_then(|definitions| definitions.policies()),
        };
        let policies = Arc::new(policies.map_err(|problem| Invalid {
            key: "amqp-policy",
            problem,
        })?);
        Ok(Config {
            connections_max: connections_max.get(),
            policies,
            ..Config::default()
        })
    }
}

/// A node's gateway, if it has an AMQP port.
pub(super) struct Amqp(Option<(Arc<Gateway>, AbortOnDropHandle<()>)>);

impl Amqp {
    pub(super) fn start(node: &Node, name: &str, config: &Config) -> Self {
        let config = Config {
            node: name.into(),
            budgets: node.service().session_budgets().clone(),
            ..config.clone()
        };
        Self(
            node.take_amqp_port()
                .map(|GatewayPort { mut listener, node }| {
                    let builder = move || {
                        Client::builder()
                            .endpoints([HOST])
                            .connector(ThisNode(node.clone()))
                    };
                    let gateway = Arc::new(Gateway::new(config, Arc::new(SystemRandom), builder));
                    let serving = Arc::clone(&gateway);
                    let accepting = tokio::spawn(async move {
                        loop {
                            match listener.accept().await {
                                Ok(io) => serving.serve(Box::new(io)),
                                Err(error) => {
                                    tracing::warn!(%error, "failed to accept an AMQP connection");
                                    tokio::time::sleep(ACCEPT_RETRY).await;
                                }
                            }
                        }
                    });
                    (gateway, AbortOnDropHandle::new(accepting))
                }),
        )
    }

    /// Stops the gateway. Call it while the node is still serving.
    pub(super) async fn stop(self) {
        if let Some((gateway, accepting)) = self.0 {
            drop(accepting);
            let _ = tokio::time::timeout(STOP_TIMEOUT, gateway.stop()).await;
        }
    }
}

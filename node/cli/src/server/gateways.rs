//! Runs the AMQP, MQTT and STOMP gateways beside a node.

use std::io;
use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use quorate_amqp::Config;
use quorate_client::{BoxedIo, Client, ClientBuilder, Connector, SystemRandom};
use quorate_node::config::Invalid;
use quorate_node::{GatewayPort, Local, Node, websocket};
use quorate_raft::transport::{self, Arrival, Listener};
use tokio::task::JoinSet;

use super::settings::{Settings, parse_number};

/// A placeholder host name for this node. The gateways use it in their internal Quorate clients,
/// which connect only to this node. The node forwards their requests to the leader, using its own
/// TLS settings.
const HOST: &str = "this-node.invalid";
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// How long a stopping node waits for the gateways' connections to close.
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

/// The gateways' settings. STOMP uses the AMQP settings.
#[derive(Clone, Default)]
pub(super) struct GatewayConfig {
    amqp: Config,
    mqtt: quorate_mqtt::Config,
}

impl GatewayConfig {
    /// Lowers the gateways' connection limits to what the open file limit allows. Each AMQP
    /// connection also needs its own client connection to the node. MQTT connections share client
    /// connections.
    pub(super) fn cap_connections(&mut self, node: &quorate_node::Config) {
        let half = node.client_connections_max.div_ceil(2);
        self.amqp.connections_max = self.amqp.connections_max.min(half);
        self.mqtt.logins_max = half;
        let wanted = self.mqtt.connections_max;
        // Leave a quarter of the spare file descriptors for the replicas.
        self.mqtt.connections_max = wanted.min((node.spare_descriptors / 4 * 3).max(half));
        if node.mqtt_addr.is_some() && self.mqtt.connections_max < wanted {
            tracing::warn!(
                mqtt_connections_max = self.mqtt.connections_max,
                wanted,
                "the open file limit reduces the maximum number of MQTT connections"
            );
        }
    }
}

impl Settings {
    pub(super) fn gateways(&self) -> Result<GatewayConfig, Invalid> {
        Ok(GatewayConfig {
            amqp: self.amqp()?,
            mqtt: quorate_mqtt::Config {
                connections_max: self.connection_limit("mqtt-connections-max")?,
                ..quorate_mqtt::Config::default()
            },
        })
    }

    fn connection_limit(&self, key: &'static str) -> Result<usize, Invalid> {
        let limit: NonZero<usize> =
            parse_number(key, self.text(key)).map_err(|invalid| Invalid {
                problem: "must be a number of at least 1".into(),
                ..invalid
            })?;
        Ok(limit.get())
    }

    fn amqp(&self) -> Result<Config, Invalid> {
        let connections_max = self.connection_limit("amqp-connections-max")?;
        let policies = match self.text("amqp-policy") {
            "" => Ok(Default::default()),
            _ if self.text("amqp-addr").is_empty() && self.text("stomp-addr").is_empty() => {
                Err("requires --amqp-addr".into())
            }
            file => {
                crate::amqp::read_definitions(file).and_then(|definitions| definitions.policies())
            }
        };
        let policies = Arc::new(policies.map_err(|problem| Invalid {
            key: "amqp-policy",
            problem,
        })?);
        Ok(Config {
            connections_max,
            policies,
            ..Config::default()
        })
    }
}

/// The running AMQP, MQTT and STOMP gateways of a node.
#[derive(Default)]
pub(super) struct Gateways {
    amqp: Option<Arc<quorate_amqp::Gateway>>,
    mqtt: Option<Arc<quorate_mqtt::Gateway>>,
    stomp: Option<Arc<quorate_stomp::Gateway>>,
    accepting: JoinSet<()>,
}

impl Gateways {
    pub(super) fn start(node: &Node, of_node: &quorate_node::Config, all: &GatewayConfig) -> Self {
        let budgets = node.service().session_budgets();
        let config = Config {
            node: of_node.name.clone(),
            budgets: budgets.clone(),
            ..all.amqp.clone()
        };
        let mqtt = quorate_mqtt::Config {
            budgets: budgets.clone(),
            ..all.mqtt.clone()
        };
        let rules = |subprotocols, is_binary| {
            Arc::new(websocket::Rules {
                subprotocols,
                is_binary,
                origins: of_node.http.cors_origins.clone(),
                hosts: of_node.http.hosts.clone(),
            })
        };
        let random = Arc::new(SystemRandom);
        let mut all = Self::default();
        if let Some(GatewayPort { listener, node }) = node.take_amqp_port() {
            let gateway = quorate_amqp::Gateway::new(
                config.clone(),
                random.clone(),
                client_builder_factory(node),
            );
            let gateway = Arc::clone(all.amqp.insert(gateway.into()));
            let serve = move |io, _| gateway.serve(Box::new(io));
            all.accepting
                .spawn(accept_connections(listener, "AMQP", serve));
        }
        if let Some(GatewayPort { listener, node }) = node.take_mqtt_port() {
            let gateway =
                quorate_mqtt::Gateway::new(mqtt, random.clone(), client_builder_factory(node));
            let gateway = Arc::clone(all.mqtt.insert(gateway.into()));
            let rules = rules(&["mqtt", "mqttv3.1"], true);
            let serve = move |io, arrival: Arrival| {
                let io = Box::new(websocket::detect(io, rules.clone()));
                gateway.serve(io, arrival.established_at, arrival.backlog_wait);
            };
            all.accepting
                .spawn(accept_connections(listener, "MQTT", serve));
        }
        if let Some(GatewayPort { listener, node }) = node.take_stomp_port() {
            let gateway = quorate_stomp::Gateway::new(config, random, client_builder_factory(node));
            let gateway = Arc::clone(all.stomp.insert(gateway.into()));
            let rules = rules(&["v12.stomp", "v11.stomp", "v10.stomp"], false);
            let serve = move |io, _| gateway.serve(Box::new(websocket::detect(io, rules.clone())));
            all.accepting
                .spawn(accept_connections(listener, "STOMP", serve));
        }
        all
    }

    /// Stops the gateways. Call it while the node is still serving.
    pub(super) async fn stop(self) {
        drop(self.accepting);
        let amqp = OptionFuture::from(self.amqp.as_ref().map(|it| it.stop()));
        let mqtt = OptionFuture::from(self.mqtt.as_ref().map(|it| it.stop()));
        let stomp = OptionFuture::from(self.stomp.as_ref().map(|it| it.stop()));
        let _ = tokio::time::timeout(STOP_TIMEOUT, futures::future::join3(amqp, mqtt, stomp)).await;
    }
}

fn client_builder_factory(node: Local) -> impl Fn() -> ClientBuilder {
    move || {
        Client::builder()
            .endpoints([HOST])
            .connector(ThisNode(node.clone()))
    }
}

async fn accept_connections(
    mut listener: Box<dyn Listener>,
    protocol: &str,
    serve: impl Fn(transport::BoxedIo, Arrival),
) {
    loop {
        match listener.accept_with_arrival().await {
            Ok((io, arrival)) => serve(io, arrival),
            Err(error) => {
                tracing::warn!(%error, protocol, "failed to accept a connection");
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

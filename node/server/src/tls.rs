//! Adds TLS to a node's transports, with separate certificate requirements for the client, peer and
//! HTTP ports.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{AbortHandle, BoxFuture, abortable};
use futures::stream::{FuturesUnordered, StreamExt as _};
use quorate_raft::transport::{Arrival, BoxedIo, Listener, Transport};
use quorate_tls::{Acceptor, Connector, HTTP_1, HTTP_2, names};
use tokio::time::Instant;

use crate::config::{Config, Invalid, Tls, split_addr};

/// The timeout for an incoming TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit on concurrent handshakes per port. At the limit, a new one aborts the oldest.
const HANDSHAKES_MAX: usize = 256;
/// The minimum interval between warnings about failed handshakes.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// The transports of a node.
pub(crate) struct Ports {
    pub(crate) clients: Arc<dyn Transport>,
    /// Like `clients`, but ignores ALPN, because browsers and MQTT clients do not offer HTTP/2.
    pub(crate) gateways: Arc<dyn Transport>,
    /// Serves the HTTP port. Its outgoing connections are not encrypted.
    pub(crate) http: Arc<dyn Transport>,
    /// Serves the peer port, and connects to other nodes.
    pub(crate) peers: Arc<dyn Transport>,
    /// The acceptors of these ports; empty without TLS.
    pub(crate) acceptors: Vec<Arc<Acceptor>>,
}

impl Ports {
    /// Builds the configured transports on top of `transport`.
    pub(crate) fn new(
        config: &Config,
        transport: Arc<dyn Transport>,
        now_ms: u64,
    ) -> Result<Self, Invalid> {
        let Some(tls) = &config.tls else {
            return Ok(Self {
                clients: transport.clone(),
                gateways: transport.clone(),
                http: transport.clone(),
                peers: transport,
                acceptors: Vec::new(),
            });
        };
        if names::expires(&tls.identity.cert).is_ok_and(|at| at.saturating_mul(1000) < now_ms) {
            tracing::error!(
                "TLS certificate {} has expired; connections will fail",
                tls.identity.cert.display()
            );
        }
        let invalid = |key| {
            move |e: quorate_tls::Error| Invalid {
                key,
                problem: e.to_string(),
            }
        };
        let cluster = certificate_cluster_name(config, tls)?;
        let identity = &tls.identity;
        let ca = &tls.peer_ca;
        // Build the acceptors in steps that each load one more file, so that an error names the
        // right setting.
        let for_clients =
            |ca, protocol| Acceptor::for_clients(identity.clone(), ca, cluster.clone(), protocol);
        for_clients(None, HTTP_1).map_err(invalid("tls-key"))?;
        let clients =
            for_clients(tls.client_ca.clone(), HTTP_2).map_err(invalid("tls-client-ca"))?;
        let gateways = for_clients(tls.client_ca.clone(), b"").map_err(invalid("tls-client-ca"))?;
        // Health probes have no client certificate, so the TLS handshake on the HTTP port accepts
        // anyone. The HTTP API checks for a certificate itself.
        let http = Acceptor::for_anyone(
            identity.clone(),
            tls.client_ca.clone(),
            cluster.clone(),
            HTTP_1,
        );
        let http = http.map_err(invalid("tls-client-ca"))?;
        let peers = Acceptor::for_members(identity.clone(), ca.clone(), cluster.clone());
        let peers = peers.map_err(invalid("tls-peer-ca"))?;
        let connector = Connector::to_members(identity.clone(), ca.clone(), cluster.clone());
        let connector = Arc::new(connector.map_err(invalid("tls-peer-ca"))?);
        let acceptors = [clients, gateways, http, peers].map(Arc::new);
        let [clients, gateways, http, server] = acceptors.clone().map(|acceptor| ServerTls {
            acceptor,
            inner: transport.clone(),
        });
        Ok(Self {
            clients: Arc::new(clients),
            gateways: Arc::new(gateways),
            http: Arc::new(http),
            peers: Arc::new(MutualTls { connector, server }),
            acceptors: acceptors.to_vec(),
        })
    }
}

/// The cluster name in the node's certificate.
fn certificate_cluster_name(config: &Config, tls: &Tls) -> Result<String, Invalid> {
    let invalid = |problem| Invalid {
        key: "tls-cert",
        problem,
    };
    let uris = names::in_file(&tls.identity.cert).map_err(|e| invalid(e.to_string()))?;
    let mut named = uris.iter().filter_map(|uri| names::node(uri));
    match named.find(|(_, node)| *node == config.name) {
        Some((cluster, _)) => Ok(cluster.to_owned()),
        None => {
            let needed = names::of_node("CLUSTER", &config.name);
            let path = tls.identity.cert.display();
            Err(invalid(format!(
                "{path} does not identify this node: expected URI SAN {needed}, found {uris:?}"
            )))
        }
    }
}

/// A transport that adds TLS to incoming connections only.
struct ServerTls {
    acceptor: Arc<Acceptor>,
    inner: Arc<dyn Transport>,
}

impl Transport for ServerTls {
    fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<BoxedIo>> {
        self.inner.connect(addr)
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let listening = self.inner.listen(addr);
        let acceptor = Arc::clone(&self.acceptor);
        Box::pin(async move {
            Ok(Box::new(Handshakes::new(listening.await?, acceptor)) as Box<dyn Listener>)
        })
    }
}

/// A transport with mutual TLS, for connections between members.
struct MutualTls {
    connector: Arc<Connector>,
    server: ServerTls,
}

impl Transport for MutualTls {
    fn connect(&self, addr: String) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let host = split_addr(&addr)
            .map_or("", |(host, _)| host)
            .trim_matches(['[', ']'])
            .to_owned();
        let connecting = self.server.inner.connect(addr);
        let connector = Arc::clone(&self.connector);
        Box::pin(async move {
            Ok(Box::new(connector.connect(&host, connecting.await?).await?) as BoxedIo)
        })
    }

    fn listen(&self, addr: String) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        self.server.listen(addr)
    }
}

type HandshakeResult = (u64, Arrival, io::Result<BoxedIo>);

/// A listener that yields connections after their TLS handshake. Handshakes run concurrently, so a
/// slow one blocks no other.
struct Handshakes {
    listener: Box<dyn Listener>,
    acceptor: Arc<Acceptor>,
    pending: FuturesUnordered<BoxFuture<'static, HandshakeResult>>,
    /// The abort handles of pending handshakes, by sequence number, so the first is the oldest.
    aborts: BTreeMap<u64, AbortHandle>,
    last: u64,
    failed: u64,
    warned_at: Option<Instant>,
}

impl Handshakes {
    fn new(listener: Box<dyn Listener>, acceptor: Arc<Acceptor>) -> Self {
        let pending = FuturesUnordered::new();
        let aborts = BTreeMap::new();
        Self {
            listener,
            acceptor,
            pending,
            aborts,
            last: 0,
            failed: 0,
            warned_at: None,
        }
    }

    fn begin_handshake(&mut self, (io, arrival): (BoxedIo, Arrival)) {
        if self.aborts.len() >= HANDSHAKES_MAX
            && let Some((_, oldest)) = self.aborts.pop_first()
        {
            oldest.abort();
        }
        self.last += 1;
        let number = self.last;
        let acceptor = Arc::clone(&self.acceptor);
        let (handshake, abort) = abortable(async move {
            let result = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(io)).await;
            Ok(Box::new(result.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??) as BoxedIo)
        });
        self.aborts.insert(number, abort);
        let aborted = |_| Err(io::Error::from(io::ErrorKind::ConnectionAborted));
        self.pending.push(Box::pin(async move {
            (number, arrival, handshake.await.unwrap_or_else(aborted))
        }));
    }

    fn report_failure(&mut self, why: &io::Error) {
        self.failed += 1;
        if self
            .warned_at
            .is_none_or(|warned_at| warned_at.elapsed() >= WARN_INTERVAL)
        {
            self.warned_at = Some(Instant::now());
            let failed = std::mem::take(&mut self.failed);
            tracing::warn!(failed, "TLS handshake failed: {why}");
        }
    }
}

impl Listener for Handshakes {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxedIo>> {
        Box::pin(async move { Ok(self.accept_with_arrival().await?.0) })
    }

    fn accept_with_arrival(&mut self) -> BoxFuture<'_, io::Result<(BoxedIo, Arrival)>> {
        Box::pin(async move {
            loop {
                // Cancel-safe: pending handshakes and unaccepted connections survive a dropped
                // call.
                tokio::select! {
                    biased;
                    Some((number, arrival, result)) = self.pending.next() => {
                        self.aborts.remove(&number);
                        match result {
                            Ok(io) => return Ok((io, arrival)),
                            Err(why) => self.report_failure(&why),
                        }
                    }
                    accepted = self.listener.accept_with_arrival() => self.begin_handshake(accepted?),
                }
            }
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

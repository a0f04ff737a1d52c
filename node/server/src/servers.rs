//! Starts the servers of a node's three ports.

use futures::stream::select;
use futures::{FutureExt as _, StreamExt as _};
use quorate_grpc::{Api, directory};
use quorate_net::forward::{Forwarder, handshake};
use quorate_net::http::health::{self, Secured};
use quorate_net::http::port::Port;
use quorate_net::listen::descriptors::{Budget, HTTP_CONNECTIONS_MAX, PEER_CONNECTIONS_MAX};
use quorate_net::listen::slots::Slots;
use quorate_net::local::Local;
use quorate_net::{http, listen};
use quorate_raft::service::{PeerApi, Port as PeerPort};
use quorate_raft::transport::{BoxedIo, Listener};
use quorate_service::Service;
use quorate_service::budgets::spool::DiskSpool;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::components::Components;
use crate::config::{Config, is_loopback, split_addr};
use crate::start_error::StartError;
use crate::tls::Ports;

pub(crate) struct Listeners {
    pub(crate) clients: Box<dyn Listener>,
    pub(crate) peers: Box<dyn Listener>,
    pub(crate) http: Box<dyn Listener>,
}

/// Starts the client, peer and HTTP servers, which run until `stop` is cancelled.
pub(crate) async fn start(
    config: &Config,
    parts: &Components,
    ports: &Ports,
    listeners: Listeners,
    service: &Service,
    peer_api: &PeerApi,
    stop: &CancellationToken,
) -> Result<(Vec<JoinHandle<()>>, Local, Budget), StartError> {
    let client_slots = Slots::new("clients", config.client_connections_max);
    let peer_slots = Slots::new("peers", PEER_CONNECTIONS_MAX);
    let http_slots = Slots::new("http", HTTP_CONNECTIONS_MAX);
    let clients_max = config.client_connections_max;
    let spare = config.spare_descriptors;
    let budget = Budget {
        clients: client_slots.clone(),
        peers: peer_slots.clone(),
        clients_max,
        spare,
    };
    let forwarder = Forwarder::new(service.clone(), ports.peers.clone(), client_slots.clone());
    service.uploads().set_spool(DiskSpool::new(
        parts.disk.clone(),
        config.data_dir.clone(),
        config.disk_reserve_bytes,
    ));
    let api = Api::new(service.clone());
    let half_read = api.half_read(config.half_read_bytes_max);
    let grpc = api.router(half_read.clone(), forwarder.clone()).await;
    let grpc = grpc.map_err(|e| StartError::Service(e.to_string()))?;

    let needs_certificate = config
        .tls
        .as_ref()
        .is_some_and(|tls| tls.client_ca.is_some());
    let secured = Secured {
        acceptors: ports.acceptors.clone(),
        only_by_token: needs_certificate,
    };
    let connections = vec![client_slots.clone(), peer_slots.clone(), http_slots.clone()];
    let mut routes = health::routes(
        service.clone(),
        connections,
        config.tls.is_some().then_some(secured),
    );
    if let Some(api) = parts.http_api.filter(|_| config.http.is_enabled) {
        routes = routes.merge(api(Port {
            service: service.clone(),
            settings: config.http.clone(),
            is_loopback: split_addr(&config.http_addr).is_some_and(|(host, _)| is_loopback(host)),
            is_encrypted: config.tls.is_some(),
            needs_certificate,
            forwarder: forwarder.for_http(),
            clients: client_slots.clone(),
            half_read,
        }));
    }

    let peers = listen::incoming(listeners.peers, peer_slots);
    let (peers, [to_grpc, to_http]) =
        handshake::split(peers, service.clone(), client_slots.clone());
    let http_connections = http::incoming(listeners.http, http_slots, client_slots.clone());
    let (local, gateway_connections) = Local::new(client_slots.clone());
    let to_grpc = select(to_grpc, gateway_connections);
    let peer_server = PeerPort::new(
        peer_api.clone(),
        Routes::new(directory::server(service.clone())),
    );
    let peer_server = peer_server.serve(
        peers.map(|io| Box::new(io) as BoxedIo).boxed(),
        stop.clone(),
    );
    let servers = vec![
        http::serve(routes, select(http_connections, to_http), stop.clone()),
        listen::serve(
            grpc,
            select(listen::incoming(listeners.clients, client_slots), to_grpc),
            stop.clone(),
        ),
        tokio::spawn(listen::until_cut(stop.clone(), peer_server.map(Ok))),
    ];
    Ok((servers, local, budget))
}

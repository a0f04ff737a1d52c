//! The ports of the Kafka gateway. Their connections share the limit of the client port.

use std::sync::Arc;

use quorate_raft::transport::{BoxedIo, Listener};
use quorate_service::Service;
use quorate_service::budgets::connections::ConnectionId;
use tonic::transport::server::Connected as _;

use super::listen::slots::{Call, Slot, Slots};
use super::listen::{self, Connection};

/// A new connection must promptly send this many bytes: the length of its first request.
const GREETING_BYTES: usize = 4;

/// A bound port, with the TLS settings of the client port.
pub struct KafkaPort {
    /// The `host:port` at which its clients reach this node.
    pub advertised: String,
    /// Accepts the port's connections.
    pub listener: Box<dyn Listener>,
    /// The connection slots, shared with the client port.
    pub slots: Slots,
}

/// A node, as its Kafka gateway sees it.
pub trait KafkaHost {
    /// Takes the node's Kafka ports. Later calls return none.
    fn take_kafka_ports(&self) -> Vec<KafkaPort>;

    /// The node's service layer.
    fn service(&self) -> &Service;
}

impl<T: std::ops::Deref<Target: KafkaHost>> KafkaHost for T {
    fn take_kafka_ports(&self) -> Vec<KafkaPort> {
        (**self).take_kafka_ports()
    }

    fn service(&self) -> &Service {
        (**self).service()
    }
}

/// An accepted connection.
pub struct KafkaConnection {
    /// The byte stream.
    pub io: BoxedIo,
    /// The user that the client's certificate names.
    pub user: Option<String>,
    /// The address of the client, if it is known.
    pub ip: Option<std::net::IpAddr>,
    /// The connection's slot, which counts towards the client connection limit.
    pub seat: Seat,
}

/// A connection's slot. The connection may be evicted while it is not busy.
pub struct Seat(Arc<Slot>);

/// A guard that marks a connection as busy, until dropped.
pub struct Busy {
    _call: Call,
}

impl Seat {
    /// The connection's id.
    pub fn id(&self) -> ConnectionId {
        self.0.id()
    }

    /// Marks the connection as busy until the result is dropped.
    pub fn busy(&self) -> Busy {
        Busy {
            _call: self.0.begin_call(),
        }
    }
}

impl KafkaPort {
    /// Accepts the next connection that gets a slot.
    pub async fn accept(&mut self) -> KafkaConnection {
        let io = listen::accept(&mut self.listener, &self.slots, GREETING_BYTES).await;
        let Connection { slot, user, .. } = io.connect_info();
        KafkaConnection {
            ip: io.peer_ip(),
            io: Box::new(io),
            user: user.map(|name| name.to_string()),
            seat: Seat(slot),
        }
    }
}

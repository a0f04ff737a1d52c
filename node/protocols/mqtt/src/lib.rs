//! An MQTT 3.1, 3.1.1 and 5 gateway. It is an ordinary client of the cluster, so its connections
//! survive a change of leader. See `docs/mqtt-stomp.md` and `docs/adr/034-mqtt.md`.
//!
//! Each connection reads packets (`reader`), commits what the client sends (`committer`), and
//! delivers from its session's queues (`deliveries`). The MQTT session is managed by the leader,
//! not by the gateway.

mod clients;
mod committer;
mod connection;
mod deliveries;
mod exchanges;
mod fault;
mod handshake;
pub mod limits;
mod message;
mod output;
pub mod packet;
mod reader;
mod session;
mod stored;
mod subscriptions;

use std::sync::Arc;
use std::time::Duration;

use clients::Clients;
pub use fault::Fault;
use quorate_budget::node::SessionBudgets;
use quorate_client::{BoxedIo, ClientBuilder, Random};
use quorate_gateway::{Admission, Pauses};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The gateway's settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// Maximum open connections. Further ones are refused.
    pub connections_max: usize,
    /// Maximum distinct credentials in use at a time. Each needs a connection to the cluster.
    pub logins_max: usize,
    /// The node's memory budgets.
    pub budgets: SessionBudgets,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            connections_max: limits::CONNECTIONS_DEFAULT,
            logins_max: limits::LOGINS_DEFAULT,
            budgets: SessionBudgets::default(),
        }
    }
}

/// Serves MQTT connections. The caller handles listening, TLS and WebSocket.
pub struct Gateway {
    state: Arc<GatewayState>,
    admission: Admission,
}

struct GatewayState {
    clients: Clients,
    budgets: SessionBudgets,
    pauses: Pauses,
    /// Limits the ended connections that still try to store their end.
    closing_slots: Arc<Semaphore>,
    random: Arc<dyn Random>,
    stopping: CancellationToken,
}

impl Gateway {
    /// Creates a gateway. `builder` says how to reach the cluster, and the gateway adds each
    /// connection's credentials.
    pub fn new(
        config: Config,
        random: Arc<dyn Random>,
        builder: impl Fn() -> ClientBuilder + Send + Sync + 'static,
    ) -> Self {
        let state = GatewayState {
            clients: Clients::new(Box::new(builder), config.logins_max),
            budgets: config.budgets,
            pauses: Pauses::start(),
            closing_slots: Arc::new(Semaphore::new(
                config.connections_max.min(Semaphore::MAX_PERMITS),
            )),
            random,
            stopping: CancellationToken::new(),
        };
        Self {
            state: Arc::new(state),
            admission: Admission::new(config.connections_max),
        }
    }

    /// Serves a connection in a task of its own, or refuses it at once. The connection was
    /// established at `established_at`, and then waited for `backlog_wait` to be accepted.
    pub fn serve(&self, io: BoxedIo, established_at: Instant, backlog_wait: Duration) {
        let refusal = |first: &[u8], why| {
            let mut out = Vec::new();
            let fault = Fault::new(packet::Code::SERVER_BUSY, why);
            packet::Encoder::for_refusal(first).refuse_connect(&mut out, &fault);
            out
        };
        let serve =
            |io| connection::serve(Arc::clone(&self.state), io, established_at, backlog_wait);
        self.admission.admit(io, refusal, serve);
    }

    /// Stores the publishes already received, and closes all connections. The caller must apply a
    /// timeout.
    pub async fn stop(&self) {
        self.state.stopping.cancel();
        self.admission.wait().await;
    }
}

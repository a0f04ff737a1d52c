//! Admits connections, and ends them when the gateway stops.

use std::sync::Arc;

use quorate_budget::node::SessionBudgets;
use quorate_client::{BoxedIo, ClientBuilder, Random};
use quorate_gateway::{Admission, Pauses};
use tokio_util::sync::CancellationToken;

use crate::connection::direct::Host;
use crate::connection::{self, GatewayState};
use crate::declare::Policies;
use crate::exception::{Exception, NOT_ALLOWED};
use crate::limits::CONNECTIONS_DEFAULT;
use crate::login::Logins;
use crate::shared::Process;
use crate::wire::frame;

/// The gateway's settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// Maximum open connections. Further ones are refused.
    pub connections_max: usize,
    /// Policies from this node's configuration, which give default arguments to queues and
    /// exchanges. The cluster's replicated policies apply too.
    pub policies: Arc<Policies>,
    /// The node's name. After a restart, the gateway deletes the exclusive queues that an earlier
    /// process created under this name.
    pub node: String,
    /// The node's memory budgets.
    pub budgets: SessionBudgets,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            connections_max: CONNECTIONS_DEFAULT,
            policies: Arc::default(),
            node: String::new(),
            budgets: SessionBudgets::default(),
        }
    }
}

/// Serves AMQP connections. The caller handles listening and TLS.
pub struct Gateway {
    host: Arc<GatewayState>,
    admission: Admission,
}

impl Gateway {
    /// Creates a gateway. `builder` says how to reach the cluster, and the gateway adds each
    /// connection's credentials.
    pub fn new(
        config: Config,
        random: Arc<dyn Random>,
        builder: impl Fn() -> ClientBuilder + Send + Sync + 'static,
    ) -> Self {
        let host = GatewayState {
            logins: Logins::new(Box::new(builder)),
            policies: config.policies,
            process: Arc::new(Process::new(config.node, &*random)),
            budgets: config.budgets,
            pauses: Pauses::start(),
            random,
            stopping: CancellationToken::new(),
        };
        Self {
            host: Arc::new(host),
            admission: Admission::new(config.connections_max),
        }
    }

    /// Serves a connection in a task of its own, or refuses it at once.
    pub fn serve(&self, io: BoxedIo) {
        let refusal = |why: Exception| {
            let mut out = Vec::new();
            frame::put_method(&mut out, 0, &why.close_method(0));
            out
        };
        self.serve_with(io, refusal, |host, io| connection::serve(host.0, io));
    }

    /// Like [`Self::serve`], for another protocol. `refusal` encodes why a connection is refused.
    pub fn serve_with<F: Future<Output = ()> + Send + 'static>(
        &self,
        io: BoxedIo,
        refusal: impl FnOnce(Exception) -> Vec<u8> + Send + 'static,
        serve: impl FnOnce(Host, BoxedIo) -> F,
    ) {
        self.admission.admit(
            io,
            |_, why| refusal(NOT_ALLOWED.with(why)),
            |io| serve(Host(Arc::clone(&self.host)), io),
        );
    }

    /// Stores and confirms the publishes already received, requeues unacknowledged messages, and
    /// closes all connections. The caller must apply a timeout.
    pub async fn stop(&self) {
        self.host.stopping.cancel();
        self.admission.wait().await;
    }
}

//! Shares cluster clients among the connections that have the same credentials, which makes an idle
//! connection cheap.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_client::{Client, ClientBuilder};
use quorate_gateway::Credentials;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::fault::{Fault, Result};
use crate::limits::CLUSTER_TIMEOUT;
use crate::packet::Code;

/// Maximum MQTT connections that share one cluster client. A cluster client can have 1,024 gRPC
/// streams open, and each MQTT connection needs up to three.
const USERS_MAX: usize = 300;
/// How many recently used cluster clients are kept open, so that devices that connect only briefly
/// can reuse them.
const RECENT_MAX: usize = 64;

/// A namespace, and how to log in to it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Login {
    pub(crate) namespace: String,
    pub(crate) credentials: Option<Credentials>,
}

/// A cluster client, with the permit that counts it against the gateway's limit on cluster
/// connections.
pub(crate) struct Pooled {
    client: Client,
    _connection: OwnedSemaphorePermit,
}

impl Deref for Pooled {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

pub(crate) struct Clients {
    connections: Arc<Semaphore>,
    builder: Box<dyn Fn() -> ClientBuilder + Send + Sync>,
    pool: Mutex<Pool>,
    /// Notified when a login is refused because of the limit.
    pub(crate) exhausted: Arc<Notify>,
}

#[derive(Default)]
struct Pool {
    by_login: BTreeMap<Login, Vec<Weak<Pooled>>>,
    /// When `by_login` has this many entries, the logins without a live client are removed.
    sweep_at: usize,
    recent: VecDeque<Arc<Pooled>>,
}

impl Clients {
    pub(crate) fn new(builder: Box<dyn Fn() -> ClientBuilder + Send + Sync>, limit: usize) -> Self {
        Self {
            connections: Arc::new(Semaphore::new(limit)),
            builder,
            pool: Mutex::default(),
            exhausted: Arc::default(),
        }
    }

    /// Returns a cluster client for this login that has fewer than [`USERS_MAX`] users, and creates
    /// one if needed. Each clone of the `Arc` counts as one user.
    pub(crate) fn get(&self, login: &Login) -> Result<Arc<Pooled>> {
        let mut pool = self.pool.lock();
        if pool.by_login.len() >= pool.sweep_at {
            (pool.by_login).retain(|_, all| all.iter().any(|it| it.strong_count() > 0));
            pool.sweep_at = 2 * pool.by_login.len() + RECENT_MAX;
        }
        if self.connections.available_permits() == 0 {
            pool.recent.clear();
        }
        let all = pool.by_login.entry(login.clone()).or_default();
        all.retain(|client| client.strong_count() > 0);
        let mut spare = all.iter().filter(|it| it.strong_count() < USERS_MAX);
        if let Some(client) = spare.find_map(Weak::upgrade) {
            return Ok(client);
        }
        let connection = Arc::clone(&self.connections)
            .try_acquire_owned()
            .map_err(|_| {
                self.exhausted.notify_waiters();
                Fault::new(
                    Code::SERVER_BUSY,
                    "the node has its limit of different logins",
                )
            })?;
        let client = Arc::new(Pooled {
            client: self.build(login)?,
            _connection: connection,
        });
        all.push(Arc::downgrade(&client));
        Ok(client)
    }

    /// Caches a client whose login succeeded, so that the next connection reuses its producer
    /// session.
    pub(crate) fn cache(&self, client: &Arc<Pooled>) {
        let recent = &mut self.pool.lock().recent;
        recent.retain(|other| !Arc::ptr_eq(other, client));
        recent.push_front(Arc::clone(client));
        recent.truncate(RECENT_MAX);
    }

    fn build(&self, login: &Login) -> Result<Client> {
        let builder = (self.builder)().namespace(&login.namespace);
        let builder = match &login.credentials {
            Some(credentials) => credentials.add_to(builder),
            None => builder,
        };
        let client = builder.timeout(CLUSTER_TIMEOUT).build();
        client.map_err(|_| {
            Fault::new(
                Code::BAD_CREDENTIALS,
                "the user name or password is invalid",
            )
        })
    }
}

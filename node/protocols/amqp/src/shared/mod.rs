//! State shared by the channels of one connection.

mod barrier;
mod outbox;
mod process;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use amq_protocol::types::{AMQPValue, FieldTable};
use parking_lot::Mutex;
use quorate_client::{Client, DeclaredQueue, Random};
use quorate_gateway::Memory;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

pub(crate) use barrier::{Barrier, Ticket};
pub use outbox::Encoder;
pub(crate) use outbox::Outbox;
pub(crate) use process::Process;

use crate::connection::GatewayState;
use crate::declare::{OWNER_LABEL, Vhost};
use crate::exception::{Exception, PRECONDITION_FAILED, RESOURCE_LOCKED, Result};
use crate::limits::{BUFFERED_BYTES_MAX, CONSUMERS_MAX, INBOX_BYTES};
use crate::method;

const HURRY_CHECK: Duration = Duration::from_millis(250);

pub(crate) struct ConnectionState {
    /// Identifies this connection in the owner label of its exclusive queues.
    pub(crate) id: String,
    pub(crate) user: String,
    pub(crate) vhost: Vhost,
    /// The cluster client that commits publishes; see [`crate::login::Logins::publisher`].
    pub(crate) publisher: Mutex<Client>,
    /// The properties that the AMQP client sent in its handshake, such as its capabilities.
    pub(crate) peer: FieldTable,
    pub(crate) outbox: Arc<Outbox>,
    /// The connection's exclusive queues by name, and whether the gateway must renew each queue's
    /// expiry.
    pub(crate) exclusive: Mutex<BTreeMap<String, bool>>,
    pub(crate) consumers: Arc<Semaphore>,
    pub(crate) transaction_bytes: Arc<Semaphore>,
    /// The budget for requests that have been read but not processed.
    pub(crate) inbox_bytes: Arc<Semaphore>,
    /// Cancelled once the connection stops reading requests.
    pub(crate) closing: CancellationToken,
    /// Cancelled once the client no longer waits for the responses to its remaining requests.
    pub(crate) client_left: CancellationToken,
    /// Each request that is blocked behind earlier publishes holds a clone. A reference count above
    /// one therefore tells those publishes to stop waiting for unavailable partitions.
    hurried: Arc<()>,
    /// Why a channel closed the connection.
    pub(crate) failure: OnceLock<Exception>,
    pub(crate) memory: Arc<Memory>,
    pub(crate) process: Arc<Process>,
    random: Arc<dyn Random>,
    /// The number of channels waiting for disk space.
    blocked: Mutex<usize>,
}

/// A guard that keeps the connection in `connection.blocked` until the last guard is dropped.
pub(crate) struct Blocked<'a>(&'a ConnectionState);

impl ConnectionState {
    pub(crate) fn new(
        user: String,
        vhost: Vhost,
        publisher: Client,
        peer: FieldTable,
        outbox: Arc<Outbox>,
        host: &GatewayState,
    ) -> Self {
        Self {
            id: host.process.owner_label(host.random.next_u64()),
            memory: Arc::new(Memory::new(&host.budgets, &vhost.client.namespace())),
            process: Arc::clone(&host.process),
            user,
            vhost,
            publisher: Mutex::new(publisher),
            peer,
            outbox,
            exclusive: Mutex::default(),
            consumers: Arc::new(Semaphore::new(CONSUMERS_MAX)),
            transaction_bytes: Arc::new(Semaphore::new(BUFFERED_BYTES_MAX)),
            inbox_bytes: Arc::new(Semaphore::new(INBOX_BYTES as usize)),
            closing: CancellationToken::new(),
            client_left: CancellationToken::new(),
            hurried: Arc::default(),
            failure: OnceLock::new(),
            random: Arc::clone(&host.random),
            blocked: Mutex::default(),
        }
    }

    /// Signals that a request is blocked behind publishes. While the returned guard lives,
    /// [`Self::wait_until_interrupted`] returns at once.
    pub(crate) fn interrupt_publish_waits(&self) -> Arc<()> {
        Arc::clone(&self.hurried)
    }

    /// Returns when a committed publish must stop waiting for its messages to reach a partition
    /// that is down or full. That wait slows the publisher down on purpose, but must not block
    /// other requests.
    pub(crate) async fn wait_until_interrupted(self: Arc<Self>) {
        // Return at once for STOMP (an outbox with an encoder). Its single channel serves all
        // destinations, so waiting for one partition would block them all.
        while !self.outbox.has_encoder()
            && Arc::strong_count(&self.hurried) == 1
            && !self.closing.is_cancelled()
            && !self.memory.are_publishers_waiting()
        {
            tokio::time::sleep(HURRY_CHECK).await;
        }
    }

    /// Runs `work`, but gives up if it still waits `limit` after the client has left. With a shard
    /// down, the connection would otherwise keep its slot and its deliveries until that returns.
    pub(crate) async fn unless_abandoned<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T> {
        let abandoned = async {
            self.client_left.cancelled().await;
            tokio::time::sleep(limit).await;
        };
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = abandoned => {
                Err(PRECONDITION_FAILED.with("the client has left, and the cluster has not answered"))
            }
        }
    }

    pub(crate) fn unique_name(&self, prefix: &str) -> String {
        format!(
            "{prefix}{:016x}{:08x}",
            self.random.next_u64(),
            self.random.next_u64() as u32
        )
    }

    pub(crate) fn random_below(&self, bound: u32) -> u32 {
        (self.random.next_u64() % u64::from(bound)) as u32
    }

    pub(crate) fn supports(&self, capability: &str) -> bool {
        let all = self
            .peer
            .inner()
            .get("capabilities")
            .and_then(AMQPValue::as_field_table);
        all.and_then(|all| all.inner().get(capability)) == Some(&AMQPValue::Boolean(true))
    }

    /// Looks up a queue. Fails if it is exclusive to another connection.
    pub(crate) async fn queue(&self, name: &str) -> Result<DeclaredQueue> {
        self.queue_via(&self.vhost.client, name).await
    }

    /// Like [`Self::queue`], but asks through `client`. If `client` is limited to one partition,
    /// the queue's counts cover only that partition.
    pub(crate) async fn queue_via(&self, client: &Client, name: &str) -> Result<DeclaredQueue> {
        let mut queue = self.vhost.check(client.topology().queue(name).await)?;
        if queue
            .options
            .labels
            .get(OWNER_LABEL)
            .is_some_and(|owner| self.process.is_stale(owner))
        {
            self.process.delete_stale_queue(&self.vhost, name).await;
            queue = self.vhost.check(client.topology().queue(name).await)?;
        }
        match queue.options.labels.get(OWNER_LABEL) {
            Some(owner) if *owner != self.id => Err(RESOURCE_LOCKED.with(format!(
                "cannot obtain exclusive access to locked {}",
                self.vhost.describe("queue", name)
            ))),
            _ => Ok(queue),
        }
    }

    /// Like [`Self::queue`], but counts as use of the queue and renews its expiry.
    pub(crate) async fn use_queue(&self, name: &str) -> Result<DeclaredQueue> {
        self.use_queue_via(&self.vhost.client, name).await
    }

    /// Like [`Self::use_queue`], but asks through `client`; see [`Self::queue_via`].
    pub(crate) async fn use_queue_via(&self, client: &Client, name: &str) -> Result<DeclaredQueue> {
        let queue = self.queue_via(client, name).await?;
        let is_renewed = self.exclusive.lock().get(name) == Some(&true);
        if queue.options.expires.is_some() && queue.consumers == 0 && !is_renewed {
            self.vhost
                .check(self.vhost.client.topology().renew_queue(name).await)?;
        }
        Ok(queue)
    }

    pub(crate) fn enter_blocked(&self) -> Blocked<'_> {
        let mut blocked = self.blocked.lock();
        *blocked += 1;
        if *blocked == 1 && self.supports("connection.blocked") {
            self.outbox.send(
                0,
                &method!(
                    Connection,
                    connection::Blocked {
                        reason: "low on disk".into()
                    }
                ),
            );
        }
        Blocked(self)
    }
}

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        let mut blocked = self.0.blocked.lock();
        *blocked -= 1;
        if *blocked == 0 && self.0.supports("connection.blocked") {
            self.0
                .outbox
                .send(0, &method!(Connection, connection::Unblocked {}));
        }
    }
}

//! Lets the gateway for another protocol, such as STOMP, drive a single AMQP channel with method
//! values instead of encoded frames. That gateway only translates, and reuses the channel's
//! behaviour and memory budgets.

use std::sync::Arc;
use std::time::Duration;

use amq_protocol::protocol::{AMQPClass, basic};
use amq_protocol::types::AMQPValue;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_budget::Permit;
use quorate_budget::upload::{Size, Upload};
use quorate_client::BoxedIo;
use tokio::io::AsyncWriteExt as _;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::dispatch::Dispatcher;
pub use super::handshake::Login;
pub use super::input::Input;
use super::input::ReadDelay;
use super::{GatewayState, exclusive, supervise};
use crate::channel::Request;
use crate::exception::{Exception, RESOURCE_ERROR};
use crate::limits::{FRAME_BYTES_MAX, REQUEST_OVERHEAD_BYTES};
use crate::login::Credentials;
use crate::message::Published;
use crate::method;
pub use crate::shared::Encoder;
use crate::shared::{ConnectionState, Outbox};
use crate::wire::table;

const CHANNEL: u16 = 1;

/// A new connection's handle to the gateway's shared state.
pub struct Host(pub(crate) Arc<GatewayState>);

/// The writing half of a connection.
pub struct Link {
    host: Arc<GatewayState>,
    read_delay: Arc<Mutex<ReadDelay>>,
    outbox: Arc<Outbox>,
    /// Cancelled when the writer has ended.
    written: CancellationToken,
    _writer: AbortOnDropHandle<()>,
}

impl Host {
    /// Spawns the task that writes a connection's output. Returns the handle to it, and the input.
    pub fn link(self, io: BoxedIo, encoder: Arc<dyn Encoder>) -> (Link, Input) {
        let (read, mut io) = tokio::io::split(io);
        let input = Input::new(read, Arc::clone(&self.0));
        let outbox = Arc::new(Outbox::with_encoder(encoder));
        let written = CancellationToken::new();
        let guard = written.clone().drop_guard();
        let frames = Arc::clone(&outbox);
        let writer = tokio::spawn(async move {
            let _guard = guard;
            let _ = frames.write(&mut io).await;
            frames.close();
            let _ = io.shutdown().await;
        });
        let link = Link {
            host: self.0,
            read_delay: Arc::clone(&input.delay),
            outbox,
            written,
            _writer: AbortOnDropHandle::new(writer),
        };
        (link, input)
    }
}

impl Link {
    /// Appends bytes to the output.
    pub fn write(&self, put: impl FnOnce(&mut Vec<u8>)) {
        self.outbox.add(put);
    }

    /// Sets the interval after which an idle connection sends a heartbeat.
    pub fn set_heartbeat(&self, interval: Duration) {
        self.outbox.tune(FRAME_BYTES_MAX, interval);
    }

    /// Runs `work`, unless the gateway stops first.
    pub async fn unless_stopping<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.host.stopping.run_until_cancelled(work).await
    }

    /// Authenticates with a password or a token.
    ///
    /// # Errors
    /// The credentials are wrong, or the cluster does not answer.
    pub async fn log_in(&self, user: String, secret: String) -> Result<Login, Exception> {
        self.host.log_in(Credentials { user, secret }).await
    }

    /// Opens the channel. The returned future completes when the connection must end. The future
    /// yields the error, or `None` if the error was already sent through the encoder.
    ///
    /// # Errors
    /// The vhost does not exist, or does not admit the user.
    pub async fn open(
        &self,
        protocol: &'static str,
        login: &Login,
        vhost: &str,
    ) -> Result<(Session, BoxFuture<'static, Option<Exception>>), Exception> {
        let capabilities = table::of([("consumer_cancel_notify", AMQPValue::Boolean(true))]);
        let peer = table::of([("capabilities", AMQPValue::FieldTable(capabilities))]);
        let opened = self
            .host
            .open(login, vhost.into(), (protocol, peer), &self.outbox)
            .await?;
        let shared = Arc::new(opened.shared);
        let mut dispatcher = Dispatcher::new(
            Arc::clone(&shared),
            opened.credentials,
            CHANNEL,
            Arc::clone(&self.read_delay),
        );
        dispatcher.open_channel(CHANNEL)?;
        let session = Session {
            shared: Arc::clone(&shared),
            dispatcher,
        };
        let host = Arc::clone(&self.host);
        let written = self.written.clone();
        let ended = async move {
            let ended = supervise::wait_until_ended(&host, &shared, opened.occupation);
            written.run_until_cancelled(ended).await.flatten()
        };
        Ok((session, Box::pin(ended)))
    }

    /// Writes the buffered output, and shuts down the writer. The caller must apply a timeout.
    pub async fn close(self) {
        self.outbox.close();
        self.written.cancelled().await;
    }
}

/// A message to publish.
pub struct Message {
    /// Its exchange and routing key.
    pub method: basic::Publish,
    /// The AMQP properties, encoded by [`crate::wire::properties::Properties::encode`].
    pub properties: Bytes,
    /// Its body.
    pub body: Bytes,
    /// Its memory permit, from [`Session::reserve`] or [`Session::reserve_for_transaction`].
    pub memory: Permit,
}

/// An open channel. Requests take effect in order, and their results go to the [`Encoder`]. A call
/// waits only while too many requests are pending.
pub struct Session {
    shared: Arc<ConnectionState>,
    dispatcher: Dispatcher,
}

impl Session {
    /// The name of the user who has logged in.
    pub fn user(&self) -> &str {
        &self.shared.user
    }

    /// A random name with this prefix.
    pub fn unique_name(&self, prefix: &str) -> String {
        self.shared.unique_name(prefix)
    }

    /// Starts buffering an incoming message, charged to the memory budget for uploads.
    pub fn begin_upload(&self, size: Size) -> Upload {
        self.shared.memory.uploads.begin(size)
    }

    /// Waits for the memory to publish a complete message.
    pub async fn reserve(&self, bytes: usize) -> Permit {
        let budget = self.shared.memory.publish_budget(bytes);
        budget.acquire(bytes).await
    }

    /// Takes the memory to keep a message of this size until its transaction is committed.
    ///
    /// # Errors
    /// The namespace's share is used up.
    pub fn reserve_for_transaction(&self, bytes: usize) -> Result<Permit, Exception> {
        let budget = &self.shared.memory.transactions;
        budget
            .try_acquire(bytes + REQUEST_OVERHEAD_BYTES)
            .ok_or_else(|| {
                RESOURCE_ERROR.with(
                    "the open transactions of this vhost use up its share of the node's memory",
                )
            })
    }

    /// Sends a method other than `basic.publish`. `bytes` is the size of its strings, for the
    /// memory budget.
    pub async fn call(&mut self, method: AMQPClass, bytes: usize) {
        let request = Request::of(method, &mut self.dispatcher.barrier);
        self.send(request, 2 * bytes + REQUEST_OVERHEAD_BYTES).await;
    }

    /// Publishes a message.
    pub async fn publish(&mut self, message: Message) {
        let message = Published {
            method: message.method,
            properties: message.properties,
            body: message.body,
            memory: Some(message.memory),
        };
        let bytes = message.bytes();
        let ticket = self.dispatcher.barrier.ticket();
        self.send(Request::Publish(message, ticket), bytes).await;
    }

    /// Begins a transaction, which contains all publishes and settlements until [`Self::commit`].
    /// In confirm mode, those publishes get no confirmation sequence number.
    pub async fn begin(&mut self) {
        self.send(Request::Begin, REQUEST_OVERHEAD_BYTES).await;
    }

    /// Commits the transaction.
    pub async fn commit(&mut self) {
        self.call(method!(Tx, tx::Commit {}), 0).await;
    }

    async fn send(&mut self, request: Request, bytes: usize) {
        // Sending fails only after a socket error, and that error ends the connection anyway.
        let _ = self
            .dispatcher
            .send_to_channel(CHANNEL, request, bytes)
            .await;
    }

    /// Completes the pending requests, and requeues unacknowledged deliveries. If a request ended
    /// the connection, returns its error, unless the encoder has already sent that error.
    /// `waiting_client` is the input of a client that may still be waiting for responses.
    pub async fn finish(self, waiting_client: Option<&mut Input>) -> Option<Exception> {
        self.dispatcher.finish(waiting_client).await;
        exclusive::delete(&self.shared).await;
        self.shared.failure.get().cloned()
    }
}

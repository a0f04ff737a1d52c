//! The producer API: stores each message exactly once, in the order of [`Producer::send`].

mod actor;
mod close;
mod compressor;
mod intake;
mod keyless;
mod ledger;
mod raise;
mod receipt;
mod sessions;
mod shared;
mod stream;

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use quorate_terms::limits::{BODY_BYTES_MAX, PRODUCER_WINDOW_MAX, PUBLISH_MESSAGES_MAX};
use tokio::task::coop::consume_budget;
use tracing::Instrument as _;

use crate::codec::Codec;
use crate::core::Core;
use crate::error::Error;
use crate::message::Message;
use crate::random;
use crate::router::Failed;
use crate::settings::millis;
use crate::trace::Tracer;

use intake::Intake;
use ledger::BatchLimits;
use sessions::{Sessions, Settings};

pub use receipt::{Pending, Receipt};

/// Maximum configurable linger.
const LINGER_MAX: Duration = Duration::from_secs(10);

/// Builder for a [`Producer`].
///
/// ```no_run
/// # use std::time::Duration;
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client, lines: Vec<String>) -> Result<(), Error> {
/// let imports = client.queue::<String>("imports");
/// // After a crash, the same name tells how far it got.
/// let producer = imports.producer().session("import-2024").linger(Duration::from_millis(5)).open().await?;
/// for line in lines.iter().skip(producer.last_seq() as usize) {
///     producer.send(line.clone()).await?.await?;
/// }
/// producer.close().await?;
/// # Ok(())
/// # }
/// ```
pub struct ProducerBuilder<T, C> {
    core: Core,
    queue: String,
    codec: C,
    session: Option<String>,
    ttl: Option<Duration>,
    window: u32,
    window_bytes: usize,
    batch_messages: usize,
    batch_bytes: usize,
    linger: Duration,
    compress: Option<bool>,
    ends_with_refusal: bool,
    of: PhantomData<fn() -> T>,
}

impl<T, C> ProducerBuilder<T, C> {
    pub(crate) fn new(core: Core, queue: String, codec: C) -> Self {
        Self {
            core,
            queue,
            codec,
            session: None,
            ttl: None,
            window: 1024,
            window_bytes: 64 * 1024 * 1024,
            batch_messages: 256,
            batch_bytes: 256 * 1024,
            linger: Duration::ZERO,
            compress: None,
            ends_with_refusal: false,
            of: PhantomData,
        }
    }

    /// Sets the session name, 1 to 128 bytes, unique in the namespace. Reopening a session fences
    /// its previous holder, and [`Producer::last_seq`] reports how many messages were stored.
    /// Default: a random name.
    #[must_use]
    pub fn session(mut self, name: impl Into<String>) -> Self {
        self.session = Some(name.into());
        self
    }

    /// Sets the idle time after which the session expires, 1 s to 30 days. Default one hour. An
    /// open producer keeps its session alive, so the TTL only limits how long a process may be down
    /// and still resume its session.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Sets the maximum number of unconfirmed messages in flight, 1 to 262,144. Default 1024.
    #[must_use]
    pub fn window(mut self, messages: u32) -> Self {
        self.window = messages;
        self
    }

    /// Sets the maximum unconfirmed bytes in flight, at least 1. A single message may exceed it.
    /// Default 64 MiB.
    #[must_use]
    pub fn window_bytes(mut self, bytes: usize) -> Self {
        self.window_bytes = bytes;
        self
    }

    /// Sets the maximum messages per batch, 1 to 4096. Default 256. Messages sent while the
    /// connection is busy are batched; the producer waits for a batch to fill only if
    /// [`linger`](Self::linger) is set.
    #[must_use]
    pub fn batch_messages(mut self, messages: usize) -> Self {
        self.batch_messages = messages;
        self
    }

    /// Sets the maximum batch size, 1 byte to 16 MiB. A single message may exceed it. Default 256
    /// KiB.
    #[must_use]
    pub fn batch_bytes(mut self, bytes: usize) -> Self {
        self.batch_bytes = bytes;
        self
    }

    /// Sets how long a message waits for its batch to fill, 0 to 10 s. Default 0. Higher values
    /// reduce the cost per message and add latency. [`Producer::flush`] and [`Producer::close`]
    /// send immediately. At most half of the client's timeout is spent on this wait.
    #[must_use]
    pub fn linger(mut self, linger: Duration) -> Self {
        self.linger = linger;
        self
    }

    /// Sets whether batches of 4 KiB to 1 MiB travel compressed with LZ4, if they shrink and the
    /// node accepts that. By default they do, unless the node has a loopback address.
    #[must_use]
    pub fn compress(mut self, compress: bool) -> Self {
        self.compress = Some(compress);
        self
    }

    /// Stops the producer at the first rejected message: all later messages fail with
    /// [`Error::Behind`] and are not stored. By default, only the rejected messages fail and later
    /// ones are stored.
    #[must_use]
    pub fn end_with_refusal(mut self, ends: bool) -> Self {
        self.ends_with_refusal = ends;
        self
    }

    fn check_settings(&self) -> Result<(), Error> {
        let bad = |text: &str| Err(Error::Config(text.to_owned()));
        match self {
            _ if !(1..=PRODUCER_WINDOW_MAX).contains(&self.window) => {
                bad("window must be 1 to 262144")
            }
            _ if self.window_bytes == 0 => bad("window_bytes must be at least 1"),
            _ if !(1..=PUBLISH_MESSAGES_MAX).contains(&self.batch_messages) => {
                bad("batch_messages must be 1 to 4096")
            }
            _ if !(1..=BODY_BYTES_MAX).contains(&self.batch_bytes) => {
                bad("batch_bytes must be 1 B to 16 MiB")
            }
            _ if self.linger > LINGER_MAX => bad("linger must be at most 10 s"),
            _ => Ok(()),
        }
    }
}

impl<T, C: Codec<T>> ProducerBuilder<T, C> {
    /// Opens the session.
    ///
    /// # Errors
    /// - [`Error::Config`] if a setting is out of range.
    /// - [`Error::Refused`] with reason `INVALID`, `UNKNOWN_NAMESPACE` or `LIMIT_REACHED`.
    /// - [`Error::NoLeader`].
    /// - [`Error::Unknown`] if the response was lost, in which case any session that was created
    ///   expires.
    pub async fn open(self) -> Result<Producer<T, C>, Error> {
        self.check_settings()?;
        let Core { calls, tracer, .. } = self.core;
        let is_named = self.session.is_some();
        let session = self
            .session
            .unwrap_or_else(|| random::unique_name(calls.router.random()));
        let ttl_ms = millis("ttl", self.ttl)?;
        let opener = stream::Opener::new(&calls, session.clone(), ttl_ms, self.queue.clone());
        let stream = opener
            .open(calls.deadline())
            .await
            .map_err(Failed::into_write_error)?;
        let last_seq = stream.opened.last_seq;
        let window_bytes = u32::try_from(self.window_bytes).unwrap_or(u32::MAX);
        let limits = BatchLimits {
            messages: self.batch_messages,
            bytes: self.batch_bytes,
            linger: self.linger.min(calls.timeout / 2),
            compress: self.compress,
            window: (self.window as usize, window_bytes as usize),
        };
        let queue = self.queue.as_str().into();
        // Use one session per partition, unless the caller relies on the stored messages being a
        // prefix of those sent. Only a single session guarantees such a prefix.
        let is_direct = !is_named && !self.ends_with_refusal && calls.bound_partition().is_none();
        let name = session.clone();
        let ends_with_refusal = self.ends_with_refusal;
        let settings = Settings {
            calls,
            queue: self.queue,
            name,
            ttl_ms,
            limits,
            ends_with_refusal,
            is_direct,
        };
        let sessions = Sessions::new(settings, opener, stream);
        Ok(Producer {
            intake: Intake::new(sessions, self.codec.content_type()),
            codec: self.codec,
            queue,
            tracer,
            session,
            last_seq,
            of: PhantomData,
        })
    }
}

/// An idempotent producer session. Messages are stored exactly once, in the order of the `send`
/// calls, across disconnects and leader changes.
///
/// If a message is not confirmed within the client's timeout after `send`, the producer fails. That
/// message and all later ones fail in order, with [`Error::Unknown`] if they were sent and
/// otherwise with the cause, so no message is stored after a gap. The producer also fails if the
/// receipt for a stored message cannot be recovered because its queue was deleted. Reopen the
/// session by name to find out how many messages were stored.
///
/// On a partitioned queue all of this holds for each partition, which has its own session and
/// window. If one fails, the others go on. A producer with a named session or with
/// `end_with_refusal` is slower: it sends everything through partition 0. Messages without a key
/// avoid partitions that are down or full. If the queue gains partitions, the producer starts using
/// them within seconds. Until then, the server relays messages to the right partition.
///
/// Dropping the producer stops it immediately and leaves the session to expire on the server.
/// [`Producer::close`] shuts down gracefully.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let producer = client.queue::<u64>("orders").producer().open().await?;
/// let receipt = producer.publish(7).await?; // stored, on the disks of a majority
/// println!("at {}", receipt.position);
/// producer.close().await?;
/// # Ok(())
/// # }
/// ```
pub struct Producer<T, C> {
    codec: C,
    queue: Arc<str>,
    tracer: Arc<dyn Tracer>,
    intake: Intake,
    session: String,
    last_seq: u64,
    of: PhantomData<fn() -> T>,
}

impl<T, C: Codec<T>> Producer<T, C> {
    /// Publishes a message and waits until it is stored. Sequential calls are not batched; use
    /// [`Producer::send`] for throughput.
    ///
    /// # Errors
    /// Same as [`Producer::send`] and [`Pending`].
    pub async fn publish(&self, message: impl Into<Message<T>>) -> Result<Receipt, Error> {
        self.send(message).await?.await
    }

    /// Queues a message for sending, waiting while the in-flight window is full. Await the returned
    /// [`Pending`] to get the receipt.
    ///
    /// Messages are ordered by the first poll of this future. A future that is polled once and then
    /// left idle keeps its place and blocks later sends. Cancel safe: if the future is dropped, the
    /// message is not sent.
    ///
    /// ```no_run
    /// # use quorate_client::{Error, Json, Producer};
    /// # async fn example(producer: Producer<u64, Json>) -> Result<(), Error> {
    /// let mut pending = Vec::new();
    /// for number in 1..=1000 {
    ///     pending.push(producer.send(number).await?); // on its way, together with others
    /// }
    /// for receipt in pending {
    ///     println!("stored at {}", receipt.await?.position); // on the disks of a majority
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Encode`], or the error with which the producer failed earlier.
    pub async fn send(&self, message: impl Into<Message<T>>) -> Result<Pending, Error> {
        self.submit(message.into())
            .instrument(tracing::debug_span!("publish", queue = &*self.queue))
            .await
    }

    async fn submit(&self, mut message: Message<T>) -> Result<Pending, Error> {
        if let Some(context) = self.tracer.current() {
            context.put_into(&mut message.meta);
        }
        let body = self.codec.encode(&message.value).map_err(Error::Encode)?;
        // Use Tokio's coop budget, so that a send loop yields and the session's task can send a
        // batch.
        consume_budget().await;
        self.intake.submit(message.meta, body).await
    }
}

impl<T, C> Producer<T, C> {
    /// The session's name.
    pub fn session(&self) -> &str {
        &self.session
    }

    /// The number of messages that earlier producers had stored under this session name when this
    /// producer opened it.
    pub fn last_seq(&self) -> u64 {
        self.last_seq
    }

    /// Number of partitions of the queue, as far as this producer has learned it; 0 if it has none.
    pub fn partitions(&self) -> u32 {
        self.intake.sessions.table.lock().partitions
    }

    /// Waits until every message sent so far is confirmed or has failed.
    ///
    /// # Errors
    /// The error with which the producer failed. The rejection of an individual message is reported
    /// only by its [`Pending`].
    pub async fn flush(&self) -> Result<(), Error> {
        self.intake.sessions.flush().await
    }

    /// Flushes, then ends the session on the server and frees its name.
    ///
    /// # Errors
    /// - The errors of [`Producer::flush`].
    /// - [`Error::Refused`] with reason `PRODUCER_FENCED`.
    /// - [`Error::NoLeader`] if the close could not be sent to a leader in time.
    /// - [`Error::Unknown`] if it was sent but got no response.
    ///
    /// In the last two cases all messages have been flushed and the session expires on its own.
    pub async fn close(self) -> Result<(), Error> {
        self.intake.sessions.close().await
    }
}

impl<T, C> Drop for Producer<T, C> {
    fn drop(&mut self) {
        self.intake.sessions.abort();
    }
}

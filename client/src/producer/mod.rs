//! Publishing: every message enters its queue once, in the order of [`Producer::send`].

mod actor;
mod close;
mod ledger;
mod receipt;
mod shared;
mod stream;

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_terms::limits::{BODY_BYTES_MAX, PRODUCER_WINDOW_MAX, PUBLISH_MESSAGES_MAX, REQUEST_BYTES_MAX};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::task::coop::unconstrained;
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::codec::Codec;
use crate::core::Core;
use crate::error::Error;
use crate::message::{Encoder, Message};
use crate::random;
use crate::router::Failed;
use crate::settings::millis;
use crate::trace::Tracer;

use actor::{Actor, Command};
use ledger::{Cutting, Item, Ledger};
use shared::Shared;

pub use receipt::{Pending, Receipt};

/// The longest that a message waits for others.
const LINGER_MAX: Duration = Duration::from_secs(10);

/// Settings of a [`Producer`].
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
            ends_with_refusal: false,
            of: PhantomData,
        }
    }

    /// Name of the session, 1 to 128 bytes, unique in the namespace. Opening it again fences whoever held it
    /// before and tells through [`Producer::last_seq`] how much of it was stored. Default: a random name.
    #[must_use]
    pub fn session(mut self, name: impl Into<String>) -> Self {
        self.session = Some(name.into());
        self
    }

    /// How long the session is remembered without use, 1 s to 30 days. Default one hour. A producer that is
    /// open uses it by itself, so this is how long its process may be away.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Most messages without a receipt, 1 to 262,144. Default 1024.
    #[must_use]
    pub fn window(mut self, messages: u32) -> Self {
        self.window = messages;
        self
    }

    /// Most bytes without a receipt, at least 1. A single message may be larger. Default 64 MiB.
    #[must_use]
    pub fn window_bytes(mut self, bytes: usize) -> Self {
        self.window_bytes = bytes;
        self
    }

    /// Most messages in a batch, 1 to 4096. Default 256. Nothing waits for a batch to fill unless
    /// [`linger`](Self::linger) says so: what is handed in while the connection is busy goes together.
    #[must_use]
    pub fn batch_messages(mut self, messages: usize) -> Self {
        self.batch_messages = messages;
        self
    }

    /// Most bytes in a batch, 1 to 16 MiB. A single message may be larger. Default 256 KiB.
    #[must_use]
    pub fn batch_bytes(mut self, bytes: usize) -> Self {
        self.batch_bytes = bytes;
        self
    }

    /// How long a message waits for others to fill its batch, 0 to 10 s. Default 0. More of it makes batches
    /// larger, which costs less for each message, and receipts later. [`Producer::flush`] and
    /// [`Producer::close`] wait for nothing.
    #[must_use]
    pub fn linger(mut self, linger: Duration) -> Self {
        self.linger = linger;
        self
    }

    /// Whether nothing is stored after a message that was refused: what was handed in behind it ends with
    /// [`Error::Behind`], and the producer is over. Default: the others are stored, and close the gap.
    #[must_use]
    pub fn end_with_refusal(mut self, ends: bool) -> Self {
        self.ends_with_refusal = ends;
        self
    }

    fn check(&self) -> Result<(), Error> {
        let bad = |text: &str| Err(Error::Config(text.to_owned()));
        match self {
            _ if !(1..=PRODUCER_WINDOW_MAX).contains(&self.window) => bad("window: 1 to 262144 messages"),
            _ if self.window_bytes == 0 => bad("window_bytes: at least 1"),
            _ if !(1..=PUBLISH_MESSAGES_MAX).contains(&self.batch_messages) => {
                bad("batch_messages: 1 to 4096 messages")
            }
            _ if !(1..=BODY_BYTES_MAX).contains(&self.batch_bytes) => bad("batch_bytes: 1 to 16 MiB"),
            _ if self.linger > LINGER_MAX => bad("linger: at most 10 s"),
            _ => Ok(()),
        }
    }
}

impl<T, C: Codec<T>> ProducerBuilder<T, C> {
    /// Opens the session.
    ///
    /// # Errors
    /// [`Error::Config`] for a setting out of its range; reasons `INVALID`, `UNKNOWN_NAMESPACE`,
    /// `LIMIT_REACHED`; [`Error::NoLeader`]; [`Error::Unknown`]: a session that was opened without an answer
    /// expires by itself.
    pub async fn open(self) -> Result<Producer<T, C>, Error> {
        self.check()?;
        let Core { calls, tracer, .. } = self.core;
        let session = self.session.unwrap_or_else(|| random::name(calls.router.random()));
        let opener = stream::Opener::new(&calls, session.clone(), millis("ttl", self.ttl)?);
        let opening = opener.open(calls.deadline()).await;
        let stream = opening.map_err(Failed::of_change)?;
        let last_seq = stream.opened.last_seq;
        let window_bytes = u32::try_from(self.window_bytes).unwrap_or(u32::MAX);
        let shared = Arc::new(Shared {
            messages: Semaphore::new(self.window as usize),
            bytes: Semaphore::new(window_bytes as usize),
            failed: Mutex::new(None),
        });
        #[expect(clippy::disallowed_methods, reason = "the window bounds the messages")]
        let (commands, inbox) = mpsc::unbounded_channel();
        let cutting = Cutting {
            messages: self.batch_messages,
            bytes: self.batch_bytes,
            linger: self.linger,
            window: (self.window as usize, window_bytes as usize),
        };
        let ledger = Ledger::new(last_seq, cutting);
        let queue: Arc<str> = self.queue.as_str().into();
        let ends = (calls.timeout, self.ends_with_refusal);
        let actor = Actor::new(opener, self.queue, ledger, inbox, shared.clone(), ends);
        let task = actor.start(stream);
        Ok(Producer {
            encoder: Mutex::new(Encoder::new(self.codec.content_type())),
            codec: self.codec,
            queue,
            tracer,
            session,
            last_seq,
            timeout: calls.timeout,
            window: self.window,
            window_bytes,
            shared,
            commands,
            task,
            of: PhantomData,
        })
    }
}

/// An open producer session. Messages are stored in the order in which `send` was called, each once, whatever
/// happens to leaders and connections meanwhile.
///
/// If a message has no receipt when the client's timeout has passed since its `send`, the producer fails:
/// that message and all after it end with [`Error::Unknown`] (if they were sent) or the reason why they could
/// not be sent, in order, so nothing later is stored in front of a gap. Opening the session again by its name
/// tells how far it got. So it does when a message that was stored without a receipt is refused one for good,
/// since its queue is gone.
///
/// Dropping it stops at once and leaves the session to expire on the server; [`Producer::close`] is the
/// orderly end.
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
    encoder: Mutex<Encoder>,
    session: String,
    last_seq: u64,
    timeout: Duration,
    window: u32,
    window_bytes: u32,
    shared: Arc<Shared>,
    commands: mpsc::UnboundedSender<Command>,
    task: JoinHandle<()>,
    of: PhantomData<fn() -> T>,
}

impl<T, C: Codec<T>> Producer<T, C> {
    /// Hands a message in, and waits until it is stored. Messages that are published one by one like this
    /// travel one by one: where there are many, [`Producer::send`] them.
    ///
    /// # Errors
    /// As [`Producer::send`] and [`Pending`].
    pub async fn publish(&self, message: impl Into<Message<T>>) -> Result<Receipt, Error> {
        self.send(message).await?.await
    }

    /// Hands a message in, waiting for room in the window. The result is a future of its own: keep it, and
    /// await it when the receipt matters.
    ///
    /// Its place in the order is that of the first poll of this future: one that was polled once and then
    /// left alone while others are handed in keeps its place before them, and they wait for it. Cancel safe:
    /// if this future is dropped, the message was not handed in.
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
    /// [`Error::Encode`]; or why the producer failed earlier.
    pub async fn send(&self, message: impl Into<Message<T>>) -> Result<Pending, Error> {
        self.hand_in(message.into()).instrument(tracing::debug_span!("publish", queue = &*self.queue)).await
    }

    async fn hand_in(&self, mut message: Message<T>) -> Result<Pending, Error> {
        if let Some(context) = self.tracer.current() {
            context.put_into(&mut message.meta);
        }
        let body = self.codec.encode(&message.value).map_err(Error::Encode)?;
        let message = self.encoder.lock().encode(message.meta, body);
        if message.len() > REQUEST_BYTES_MAX {
            let problem =
                format!("{} bytes with all that belongs to it; a body has at most 16 MiB", message.len());
            return Err(Error::Encode(problem));
        }
        let bytes = ledger::bytes(&message);
        let closed = |_| self.shared.failure();
        let share = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.window_bytes);
        let room = self.shared.messages.acquire().await.map_err(closed)?;
        // A batch ends where the runtime makes the sender yield. So a message counts once against its budget.
        let room_bytes = unconstrained(self.shared.bytes.acquire_many(share)).await.map_err(closed)?;
        let (reply, receipt) = oneshot::channel();
        let handed_in = Instant::now();
        let item = Item { message, share, handed_in, deadline: handed_in + self.timeout, reply };
        self.commands.send(Command::Send(item)).map_err(|_| self.shared.failure())?;
        room.forget();
        room_bytes.forget();
        Ok(Pending { receipt })
    }
}

impl<T, C> Producer<T, C> {
    /// The session's name.
    pub fn session(&self) -> &str {
        &self.session
    }

    /// How many messages the session had stored when this producer opened it: those of earlier holders.
    pub fn last_seq(&self) -> u64 {
        self.last_seq
    }

    /// Waits until everything handed in so far has its receipt or its error.
    ///
    /// # Errors
    /// Why the producer failed. A message that was refused on its own shows only in its [`Pending`].
    pub async fn flush(&self) -> Result<(), Error> {
        let _ = self.commands.send(Command::Flush); // if it is over, the window says why
        // The semaphore is fair: the whole window becomes free when all that came before has been answered.
        let all = self.shared.messages.acquire_many(self.window).await;
        all.map(drop).map_err(|_| self.shared.failure())
    }

    /// Flushes, then ends the session on the server, which forgets its name.
    ///
    /// # Errors
    /// As [`Producer::flush`]; reason `PRODUCER_FENCED`; [`Error::NoLeader`] if the end could not be told to
    /// a leader in time, [`Error::Unknown`] if it was and no answer came: everything handed in has its
    /// receipt nevertheless, and the session expires by itself.
    pub async fn close(self) -> Result<(), Error> {
        self.flush().await?;
        let (reply, closed) = oneshot::channel();
        let deadline = Instant::now() + self.timeout;
        self.commands.send(Command::Close { reply, deadline }).map_err(|_| self.shared.failure())?;
        closed.await.unwrap_or_else(|_| Err(self.shared.failure()))
    }
}

impl<T, C> Drop for Producer<T, C> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

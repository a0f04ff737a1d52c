//! Assembles frames into requests, and hands them to their channels.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use amq_protocol::protocol::{AMQPClass, basic, channel, connection};
use parking_lot::Mutex;
use quorate_budget::upload::{CHECK_INTERVAL, Interleaving, Upload, UploadError};
use quorate_terms::limits::BODY_BYTES_MAX;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, sleep_until};

use super::input::{Input, ReadDelay};
use super::partial::Partial;
use super::reader::{End, Reader};
use crate::channel::{Arrival, Channel, Command, Request};
use crate::exception::{
    CHANNEL_ERROR, COMMAND_INVALID, Exception, NOT_ALLOWED, NOT_IMPLEMENTED, PRECONDITION_FAILED,
    PUBLISH, RESOURCE_ERROR, Result, UNEXPECTED_FRAME, method_ids,
};
use crate::limits::{
    BUFFERED_BYTES_MAX, CHANNELS_MAX, CONSUMERS_MAX, INBOX_BYTES, OUTBOX_BYTES_MAX,
    REQUEST_OVERHEAD_BYTES,
};
use crate::login::{Credentials, Logins};
use crate::method;
use crate::shared::{Barrier, ConnectionState};
use crate::wire::frame::Frame;

/// A pause in reading of at least this length extends the deadlines of partly received messages.
/// Shorter pauses are not worth a pass over all channels.
const EXCUSED_PAUSE_MIN: Duration = Duration::from_millis(5);

pub(super) struct Dispatcher {
    shared: Arc<ConnectionState>,
    credentials: Credentials,
    channel_max: u16,
    channels: BTreeMap<u16, Open>,
    tasks: JoinSet<()>,
    /// The total announced size of the partly received messages.
    partial_bytes: usize,
    /// When to check next whether a partly received message is overdue.
    upload_check_at: Instant,
    interleaving: Interleaving,
    read_delay: Arc<Mutex<ReadDelay>>,
    pub(super) barrier: Barrier,
}

struct Open {
    inbox: mpsc::UnboundedSender<Command>,
    expects: Expects,
}

#[derive(Default)]
enum Expects {
    #[default]
    Method,
    Header(basic::Publish),
    Body(Partial),
    /// Discarding the body of a rejected message.
    Skipped,
}

impl Dispatcher {
    pub(super) fn new(
        shared: Arc<ConnectionState>,
        credentials: Credentials,
        channel_max: u16,
        read_delay: Arc<Mutex<ReadDelay>>,
    ) -> Self {
        let (channels, tasks, barrier) = Default::default();
        Self {
            shared,
            read_delay,
            credentials,
            channel_max,
            channels,
            tasks,
            partial_bytes: 0,
            upload_check_at: Instant::now(),
            interleaving: Interleaving::default(),
            barrier,
        }
    }

    pub(super) async fn run(
        &mut self,
        reader: &mut Reader,
        logins: &Logins,
    ) -> std::result::Result<Infallible, End> {
        loop {
            let next = tokio::select! {
                biased;
                next = reader.next() => next?,
                // Exempt the timer from Tokio's cooperative scheduling. Otherwise a flood of
                // heartbeats could use up the task's poll budget, and the timer would never fire.
                end = unconstrained(self.wait_until_overdue()) => return Err(end),
            };
            let began = Instant::now();
            // Extend upload deadlines only for time spent on a body frame. Otherwise a client could
            // keep a stalled upload alive by sending other frames that make the gateway wait.
            let is_wait_excused = matches!(next.1, Frame::Body(_));
            match next {
                (0, Frame::Method(AMQPClass::Connection(method), _)) => {
                    Box::pin(self.handle_connection_method(method, logins)).await?
                }
                (0, _) => Err(CHANNEL_ERROR.with("unexpected frame on channel 0"))?,
                (id, Frame::Method(AMQPClass::Channel(channel::AMQPMethod::Open(_)), _)) => self
                    .open_channel(id)
                    .map_err(|why| why.caused_by((20, 10)))?,
                (id, frame) => {
                    let request = match self.assemble(id, frame)? {
                        Some(request) => Some(request),
                        None => self.store_partial(id).await?,
                    };
                    if let Some((request, bytes)) = request {
                        self.send_to_channel(id, request, bytes).await?;
                    }
                }
            }
            if self.partial_bytes > 0 {
                if is_wait_excused && began.elapsed() >= EXCUSED_PAUSE_MIN {
                    self.uploads().for_each(|upload| upload.excuse(began));
                }
                self.check_uploads(began)?;
            }
        }
    }

    /// Buffers the received part of a channel's message, and returns the message if it is complete.
    /// The socket is not read while this waits for memory.
    async fn store_partial(
        &mut self,
        id: u16,
    ) -> std::result::Result<Option<(Request, usize)>, End> {
        let Some(Open { expects, .. }) = self.channels.get_mut(&id) else {
            return Ok(None);
        };
        let Expects::Body(partial) = expects else {
            return Ok(None);
        };
        let has_others = self.partial_bytes > partial.announced_bytes();
        let message = tokio::select! {
            biased;
            stored = partial.store(&self.shared.memory, has_others.then_some(&mut self.interleaving)) => {
                stored.map_err(Exception::from)?
            }
            () = self.shared.outbox.probe_until_failed() => return Err(End::Lost),
        };
        let Some(message) = message else {
            return Ok(None);
        };
        self.partial_bytes -= partial.announced_bytes();
        *expects = Expects::Method;
        let bytes = message.bytes();
        Ok(Some((
            Request::Publish(message, self.barrier.ticket()),
            bytes,
        )))
    }

    /// Returns when a partly received message has missed its deadline while other connections need
    /// the memory that it holds.
    async fn wait_until_overdue(&mut self) -> End {
        if self.partial_bytes == 0 {
            return std::future::pending().await;
        }
        loop {
            sleep_until(self.upload_check_at).await;
            if let Err(why) = self.check_uploads(Instant::now()) {
                return why.into();
            }
        }
    }

    /// Fails if a partly received message is overdue. Checks at most once per `CHECK_INTERVAL`.
    fn check_uploads(&mut self, now: Instant) -> Result {
        if now < self.upload_check_at {
            return Ok(());
        }
        self.upload_check_at = now + CHECK_INTERVAL;
        match self.uploads().any(|upload| upload.is_overdue()) {
            true => Err(UploadError::Overdue.into()),
            false => Ok(()),
        }
    }

    fn uploads(&mut self) -> impl Iterator<Item = &mut Upload> {
        self.channels
            .values_mut()
            .filter_map(|open| match &mut open.expects {
                Expects::Body(partial) => partial.upload(),
                _ => None,
            })
    }

    /// Completes the pending requests, and closes the channels. `waiting_client` is the input of a
    /// client that has asked to close the connection, and may be waiting for the response.
    pub(super) async fn finish(mut self, waiting_client: Option<&mut Input>) {
        self.shared.closing.cancel();
        self.channels.clear();
        let watch_client = async {
            if let Some(input) = waiting_client {
                input.wait_for_close().await;
            }
            self.shared.client_left.cancel();
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = watch_client => {}
            () = async { while self.tasks.join_next().await.is_some() {} } => {}
        }
    }

    async fn handle_connection_method(
        &mut self,
        method: connection::AMQPMethod,
        logins: &Logins,
    ) -> Result {
        let connection::AMQPMethod::UpdateSecret(update) = method else {
            return Err(COMMAND_INVALID
                .with("unexpected method on an open connection")
                .caused_by(method_ids(&AMQPClass::Connection(method))));
        };
        let credentials = Credentials {
            secret: update.new_secret.to_string(),
            ..self.credentials.clone()
        };
        match logins.authenticate(&credentials).await {
            Ok((client, user)) if user.as_ref().is_none_or(|user| *user == self.shared.user) => {
                self.shared.vhost.client.adopt_credentials(&client)
            }
            _ => {
                return Err(NOT_ALLOWED
                    .with("the new secret was refused")
                    .caused_by((10, 70)));
            }
        }
        *self.shared.publisher.lock() =
            logins.publisher(&credentials, &self.shared.vhost.client.namespace())?;
        self.send_response(0, &method!(Connection, connection::UpdateSecretOk {}))
    }

    fn send_response(&self, channel: u16, method: &AMQPClass) -> Result {
        if self.shared.outbox.backlog() > 2 * OUTBOX_BYTES_MAX {
            return Err(RESOURCE_ERROR.with("the client does not read"));
        }
        self.shared.outbox.send(channel, method);
        Ok(())
    }

    pub(super) fn open_channel(&mut self, id: u16) -> Result {
        while self.tasks.try_join_next().is_some() {}
        // Allow twice as many tasks as channels, since channels that are still closing have tasks
        // too.
        if id > self.channel_max || self.tasks.len() > 2 * usize::from(CHANNELS_MAX) {
            return Err(NOT_ALLOWED.with(format!(
                "channel {id} exceeds the negotiated channel_max ({})",
                self.channel_max
            )));
        }
        if self.channels.contains_key(&id) {
            return Err(CHANNEL_ERROR.with("second 'channel.open' seen"));
        }
        #[expect(
            clippy::disallowed_methods,
            reason = "each command holds a share of `inbox_bytes`"
        )]
        let (inbox, commands) = mpsc::unbounded_channel();
        self.channels.insert(
            id,
            Open {
                inbox,
                expects: Expects::Method,
            },
        );
        self.tasks
            .spawn(Channel::new(id, Arc::clone(&self.shared)).run(commands));
        self.send_response(id, &method!(Channel, channel::OpenOk {}))
    }

    /// Adds a frame to its channel's current request. Returns the request and its size once it is
    /// complete. A complete publish is returned by [`Self::store_partial`] instead.
    fn assemble(&mut self, id: u16, frame: Frame) -> Result<Option<(Request, usize)>> {
        let Some(open) = self.channels.get_mut(&id) else {
            return check_frame_for_closed_channel(frame).map(|()| None);
        };
        open.expects = match (std::mem::take(&mut open.expects), frame) {
            (
                Expects::Method | Expects::Skipped,
                Frame::Method(AMQPClass::Basic(basic::AMQPMethod::Publish(publish)), _),
            ) => {
                if publish.immediate {
                    return Err(NOT_IMPLEMENTED.with("immediate=true").caused_by(PUBLISH));
                }
                Expects::Header(publish)
            }
            (Expects::Method | Expects::Skipped, Frame::Method(method, bytes)) => {
                // Charge 16 times the encoded size, because a parsed field table is much larger.
                return Ok(Some((
                    Request::of(method, &mut self.barrier),
                    16 * bytes + REQUEST_OVERHEAD_BYTES,
                )));
            }
            (Expects::Skipped, Frame::Body(_)) => Expects::Skipped,
            (Expects::Header(_), Frame::Header(size, _)) if size > BODY_BYTES_MAX as u64 => {
                open.expects = Expects::Skipped;
                let why = PRECONDITION_FAILED.with(format!(
                    "message size {size} is larger than max size {BODY_BYTES_MAX}"
                ));
                return Ok(Some((
                    Request::Refuse(why.caused_by(PUBLISH)),
                    REQUEST_OVERHEAD_BYTES,
                )));
            }
            (Expects::Header(method), Frame::Header(size, properties)) => {
                let partial = Partial::new(method, &properties, size as usize);
                self.partial_bytes += partial.announced_bytes();
                if self.partial_bytes > BUFFERED_BYTES_MAX {
                    return Err(RESOURCE_ERROR.with(format!(
                        "partly sent messages exceed {BUFFERED_BYTES_MAX} bytes"
                    )));
                }
                Expects::Body(partial)
            }
            (Expects::Body(mut partial), Frame::Body(part)) if partial.fits(&part) => {
                partial.push(part);
                Expects::Body(partial)
            }
            _ => {
                return Err(UNEXPECTED_FRAME.with(
                    "a message is a method, a content header and a body of the announced size",
                ));
            }
        };
        Ok(None)
    }

    pub(super) async fn send_to_channel(
        &mut self,
        id: u16,
        request: Request,
        bytes: usize,
    ) -> std::result::Result<(), End> {
        let inbox = &self.shared.inbox_bytes;
        let bytes = bytes.min(INBOX_BYTES as usize) as u32;
        let share = match Arc::clone(inbox).try_acquire_many_owned(bytes) {
            Ok(share) => share,
            // While reading is paused, only the writer can notice that the client has disconnected.
            Err(_) => {
                // A full inbox also blocks acknowledgements and other channels' requests. If the
                // connection has consumers or other channels, tell its publishes to stop waiting
                // for unavailable partitions.
                let has_consumers = self.shared.consumers.available_permits() < CONSUMERS_MAX;
                let has_more = has_consumers || self.channels.len() > 1;
                let _hurry = has_more.then(|| self.shared.interrupt_publish_waits());
                tokio::select! {
                    biased;
                    Ok(share) = Arc::clone(inbox).acquire_many_owned(bytes) => share,
                    () = self.shared.outbox.probe_until_failed() => return Err(End::Lost),
                }
            }
        };
        let is_last = matches!(request, Request::Close | Request::CloseOk);
        if let Some(open) = self.channels.get(&id) {
            let arrival = matches!(request, Request::Call(..)).then(|| {
                let read_at = Instant::now();
                let unread_for = self.read_delay.lock().longest(read_at);
                Arrival {
                    read_at,
                    unread_for,
                }
            });
            let _ = open.inbox.send(Command {
                request,
                share,
                arrival,
            });
        }
        if is_last {
            self.channels.remove(&id);
        }
        Ok(())
    }
}

fn check_frame_for_closed_channel(frame: Frame) -> Result {
    let why = CHANNEL_ERROR.with("expected 'channel.open'");
    match frame {
        // Ignore a `close-ok` for a closed channel: both sides closed it at the same time.
        Frame::Method(AMQPClass::Channel(channel::AMQPMethod::CloseOk(_)), _) => Ok(()),
        Frame::Method(method, _) => Err(why.caused_by(method_ids(&method))),
        _ => Err(why),
    }
}

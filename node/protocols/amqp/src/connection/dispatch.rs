//! Assembles frames into requests, and hands them to their channels.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use amq_protocol::protocol::{AMQPClass, basic, channel, connection};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::Either;
use quorate_budget::Permit;
use quorate_gateway::UploadDeadline;
use quorate_terms::limits::BODY_BYTES_MAX;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::reader::{End, Reader};
use super::supervise;
use crate::channel::{Channel, Command, Request};
use crate::exception::{
    CHANNEL_ERROR, COMMAND_INVALID, NOT_ALLOWED, NOT_IMPLEMENTED, PRECONDITION_FAILED, PUBLISH,
    RESOURCE_ERROR, Result, UNEXPECTED_FRAME, method_ids,
};
use crate::limits::{
    BUFFERED_BYTES_MAX, CHANNELS_MAX, INBOX_BYTES, OUTBOX_BYTES_MAX, REQUEST_OVERHEAD_BYTES,
};
use crate::login::{Credentials, Logins};
use crate::message::Published;
use crate::method;
use crate::shared::{Barrier, ConnectionState};
use crate::wire::frame::Frame;

pub(super) struct Dispatcher {
    shared: Arc<ConnectionState>,
    credentials: Credentials,
    channel_max: u16,
    channels: BTreeMap<u16, Open>,
    tasks: JoinSet<()>,
    inbox_bytes: Arc<Semaphore>,
    /// The total announced size of the partly received messages.
    partial_bytes: usize,
    /// When partly received messages become overdue, and may be aborted to free memory for other
    /// connections.
    partial_due: UploadDeadline,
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
    /// The message without its body, the body so far, and the body's announced size.
    Body(Published, Vec<u8>, usize),
    /// Discarding the body of a rejected message.
    Skipped,
}

impl Dispatcher {
    pub(super) fn new(
        shared: Arc<ConnectionState>,
        credentials: Credentials,
        channel_max: u16,
    ) -> Self {
        let (channels, tasks, barrier) = Default::default();
        let inbox_bytes = Arc::new(Semaphore::new(INBOX_BYTES as usize));
        Self {
            shared,
            credentials,
            channel_max,
            channels,
            tasks,
            inbox_bytes,
            partial_bytes: 0,
            partial_due: UploadDeadline::start(),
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
                end = self.wait_until_overdue() => return Err(end),
            };
            match next {
                (0, Frame::Method(AMQPClass::Connection(method), _)) => {
                    Box::pin(self.handle_connection_method(method, logins)).await?
                }
                (0, _) => Err(CHANNEL_ERROR.with("unexpected frame on channel 0"))?,
                (id, Frame::Method(AMQPClass::Channel(channel::AMQPMethod::Open(_)), _)) => self
                    .open_channel(id)
                    .map_err(|why| why.caused_by((20, 10)))?,
                (id, frame) => {
                    let memory = self.reserve_memory(id, &frame).await?;
                    if let Some((request, bytes)) = self.assemble(id, frame, memory)? {
                        self.send_to_channel(id, request, bytes).await?;
                    }
                }
            }
        }
    }

    /// Waits for the memory of a content frame. Nothing is read meanwhile. Returns a new message's
    /// permit.
    async fn reserve_memory(
        &mut self,
        id: u16,
        frame: &Frame,
    ) -> std::result::Result<Option<Permit>, End> {
        let shared = &self.shared;
        let mut other_bytes = self.partial_bytes;
        let expects = self.channels.get_mut(&id).map(|open| &mut open.expects);
        let reserving = match (frame, expects) {
            (Frame::Header(size, properties), _) if *size <= BODY_BYTES_MAX as u64 => {
                let overhead = properties.len() + REQUEST_OVERHEAD_BYTES;
                let budget = shared.memory.publish_budget(overhead + *size as usize);
                Either::Left(budget.acquire(overhead).map(Some))
            }
            (Frame::Body(part), Some(Expects::Body(message, body, size))) => {
                other_bytes -= *size + message.properties.len();
                Either::Right(extend_body(message, body, part.len(), *size).map(|()| None))
            }
            _ => return Ok(None),
        };
        let began = Instant::now();
        let permit = tokio::select! {
            biased;
            permit = reserving => permit,
            () = shared.outbox.wait_until_failed() => return Err(End::Lost),
            // Connections that hold the memory of other messages could otherwise deadlock.
            why = supervise::wait_until_overdue(shared, self.partial_due), if other_bytes > 0 => {
                return Err(why.into());
            }
        };
        match self.partial_bytes {
            0 => self.partial_due = UploadDeadline::start(),
            _ if other_bytes == 0 => self.partial_due.excuse(began),
            _ => {}
        }
        Ok(permit)
    }

    /// Returns when a partly sent message is late, and other publishers wait for memory.
    async fn wait_until_overdue(&self) -> End {
        if self.partial_bytes == 0 {
            return std::future::pending().await;
        }
        supervise::wait_until_overdue(&self.shared, self.partial_due)
            .await
            .into()
    }

    /// Waits for the channels to process their requests and to requeue what is unacknowledged.
    pub(super) async fn finish(mut self) {
        self.channels.clear();
        while self.tasks.join_next().await.is_some() {}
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
        // Channels that are still closing have tasks too.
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

    /// Returns a request and its size if the frame completes one. Bytes are copied so that they do
    /// not pin the read buffer.
    fn assemble(
        &mut self,
        id: u16,
        frame: Frame,
        memory: Option<Permit>,
    ) -> Result<Option<(Request, usize)>> {
        let Some(open) = self.channels.get_mut(&id) else {
            return on_closed_channel(frame).map(|()| None);
        };
        let (message, body, size) = match (std::mem::take(&mut open.expects), frame) {
            (
                Expects::Method | Expects::Skipped,
                Frame::Method(AMQPClass::Basic(basic::AMQPMethod::Publish(publish)), _),
            ) => {
                if publish.immediate {
                    return Err(NOT_IMPLEMENTED.with("immediate=true").caused_by(PUBLISH));
                }
                open.expects = Expects::Header(publish);
                return Ok(None);
            }
            (Expects::Method | Expects::Skipped, Frame::Method(method, bytes)) => {
                // A parsed table is much larger than its encoding.
                return Ok(Some((
                    Request::of(method, &mut self.barrier),
                    16 * bytes + REQUEST_OVERHEAD_BYTES,
                )));
            }
            (Expects::Skipped, Frame::Body(_)) => {
                open.expects = Expects::Skipped;
                return Ok(None);
            }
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
                self.partial_bytes += size as usize + properties.len();
                if self.partial_bytes > BUFFERED_BYTES_MAX {
                    return Err(RESOURCE_ERROR.with(format!(
                        "partly sent messages exceed {BUFFERED_BYTES_MAX} bytes"
                    )));
                }
                let message = Published {
                    method,
                    properties: Bytes::copy_from_slice(&properties),
                    body: Bytes::new(),
                    memory,
                };
                (message, Vec::new(), size as usize)
            }
            (Expects::Body(message, mut body, size), Frame::Body(part))
                if body.len() + part.len() <= size =>
            {
                body.extend_from_slice(&part);
                if body.len() < size {
                    self.partial_due.extend(part.len());
                }
                (message, body, size)
            }
            _ => {
                return Err(UNEXPECTED_FRAME.with(
                    "a message is a method, a content header and a body of the announced size",
                ));
            }
        };
        if body.len() < size {
            open.expects = Expects::Body(message, body, size);
            return Ok(None);
        }
        Ok(Some(self.complete_publish(Published {
            body: body.into(),
            ..message
        })))
    }

    fn complete_publish(&mut self, message: Published) -> (Request, usize) {
        self.partial_bytes -= message.body.len() + message.properties.len();
        if self.partial_bytes > 0 {
            self.partial_due = UploadDeadline::start();
        }
        let bytes = message.bytes();
        (Request::Publish(message, self.barrier.ticket()), bytes)
    }

    pub(super) async fn send_to_channel(
        &mut self,
        id: u16,
        request: Request,
        bytes: usize,
    ) -> std::result::Result<(), End> {
        let inbox = &self.inbox_bytes;
        let bytes = bytes.min(INBOX_BYTES as usize) as u32;
        let share = match Arc::clone(inbox).try_acquire_many_owned(bytes) {
            Ok(share) => share,
            // While reading is paused, only the writer can notice that the client has disconnected.
            Err(_) => tokio::select! {
                biased;
                Ok(share) = Arc::clone(inbox).acquire_many_owned(bytes) => share,
                () = self.shared.outbox.wait_until_failed() => return Err(End::Lost),
            },
        };
        let is_last = matches!(request, Request::Close | Request::CloseOk);
        if let Some(open) = self.channels.get(&id) {
            let _ = open.inbox.send(Command { request, share });
        }
        if is_last {
            self.channels.remove(&id);
        }
        Ok(())
    }
}

/// Waits for the memory of `more` bytes of a body of `size`, and allocates it.
async fn extend_body(message: &mut Published, body: &mut Vec<u8>, more: usize, size: usize) {
    let overhead = message.properties.len() + REQUEST_OVERHEAD_BYTES;
    if let Some(permit) = &mut message.memory {
        let needed = overhead + body.len() + more;
        let covered = permit.grow(needed, overhead + size).await;
        body.reserve_exact(covered - overhead - body.len());
    }
}

fn on_closed_channel(frame: Frame) -> Result {
    let why = CHANNEL_ERROR.with("expected 'channel.open'");
    match frame {
        // Both sides closed it at the same time.
        Frame::Method(AMQPClass::Channel(channel::AMQPMethod::CloseOk(_)), _) => Ok(()),
        Frame::Method(method, _) => Err(why.caused_by(method_ids(&method))),
        _ => Err(why),
    }
}

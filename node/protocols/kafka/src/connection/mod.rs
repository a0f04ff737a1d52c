//! Serves one connection. Responses are sent in request order.
//!
//! Produce requests are pipelined, and proposed in arrival order. As in Kafka, any other request
//! starts only after all earlier ones are answered.

pub(crate) mod dispatch;
mod input;
mod revocation;
mod sasl;
pub(crate) mod scram;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use kafka_protocol::messages::ApiKey;
use quorate_budget::Permit;
use quorate_budget::upload::{Size, UploadError};
use quorate_net::kafka::{Busy, KafkaConnection, Seat};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::caller::Caller;
use crate::frame::Response;
use crate::limits::{
    DECODED_FACTOR, IN_FLIGHT_MAX, PRODUCE_BYTES_MAX, REQUEST_BYTES_MAX,
    REQUEST_BYTES_PER_SECOND_MIN, SMALL_BYTES_MAX, TRANSFER_TIMEOUT,
};
use crate::log::produce;
use crate::log::unconfirmed::Unconfirmed;
use crate::share;
use crate::state::GatewayState;
use crate::state::connection::Peer;
use crate::state::transactions::Announcement;
use crate::transactions::stalls;
use input::Input;
use sasl::Authentication;

/// A pending response. If it resolves to `None`, the connection closes.
type Pending = (BoxFuture<'static, Option<Response>>, Busy);

struct Connection {
    gateway: Arc<GatewayState>,
    seat: Seat,
    authentication: Authentication,
    peer: Arc<Peer>,
    unconfirmed: Arc<Unconfirmed>,
    announcement: Option<Announcement>,
    responses: mpsc::Sender<Pending>,
}

pub(crate) async fn serve(gateway: Arc<GatewayState>, accepted: KafkaConnection, listener: usize) {
    let KafkaConnection { io, user, ip, seat } = accepted;
    let (from, to) = tokio::io::split(io);
    let (responses, pending) = mpsc::channel(IN_FLIGHT_MAX);
    let authentication = Authentication::new(&gateway, user, listener);
    let revoked = Box::pin(revocation::wait_until_revoked(
        Arc::clone(&gateway),
        authentication.logins(),
    ));
    let peer = Arc::new(Peer {
        host: ip.map(|ip| format!("/{ip}")).unwrap_or_default(),
        ..Peer::default()
    });
    let (unconfirmed, announcement) = Default::default();
    let mut connection = Connection {
        gateway,
        seat,
        authentication,
        peer,
        unconfirmed,
        announcement,
        responses,
    };
    let reading = async move {
        let mut from = Input::new(from);
        tokio::select! {
            biased;
            () = revoked => tracing::debug!("closing a Kafka connection: its credentials are no longer valid"),
            () = async { while connection.next_request(&mut from).await.is_some() {} } => {}
        }
        share::release_all(&connection.caller()).await;
    };
    futures::future::join(reading, write_responses(to, pending)).await;
}

async fn write_responses(mut to: impl AsyncWrite + Unpin, mut pending: mpsc::Receiver<Pending>) {
    let mut is_open = true;
    while let Some((response, _busy)) = pending.recv().await {
        // Await the response even if the connection is closed. A Produce request is proposed to
        // Raft only when its response is awaited, and an `acks=0` producer may already have
        // disconnected.
        let Some(response) = response.await.filter(|_| is_open) else {
            is_open = false;
            pending.close();
            continue;
        };
        let written = timeout(TRANSFER_TIMEOUT, async {
            to.write_all(&response.frame).await.and(to.flush().await)
        });
        is_open = matches!(written.await, Ok(Ok(())));
        if !is_open {
            // Stop reading requests. The client may already have resent the unread ones on another
            // connection.
            pending.close();
        }
    }
    let _ = timeout(TRANSFER_TIMEOUT, to.shutdown()).await;
}

impl Connection {
    fn caller(&self) -> Caller {
        let mut caller = Caller::new(
            Arc::clone(&self.gateway),
            self.authentication.login(),
            Arc::clone(&self.peer),
        );
        self.authentication
            .owner()
            .inspect(|owner| (*owner).clone_into(&mut caller.owner));
        caller
    }

    /// Reads and starts one request. `None` ends the connection.
    async fn next_request(&mut self, from: &mut Input<impl AsyncRead + Unpin>) -> Option<()> {
        let length = tokio::select! {
            biased;
            () = self.responses.closed() => return None,
            length = from.read_i32() => usize::try_from(length.ok()?).ok()?,
            Some(()) = stalls::wait_until_overdue(&mut self.announcement) => {
                tracing::debug!("closing a Kafka connection: the offsets of its transaction did not arrive");
                return None;
            }
        };
        let busy = self.seat.busy();
        let (frame, permit) = timeout(read_timeout(length), self.read(from, length))
            .await
            .ok()??;
        let mut caller = self.caller();
        caller.usage.get_mut().request = permit.map(|permit| (permit, length * DECODED_FACTOR));
        let response = self.start(&mut caller, frame).await?;
        let pause = caller.usage.get_mut().pause;
        drop(caller);
        self.responses.send((response, busy)).await.ok()?;
        if !pause.is_zero() {
            let budget = self
                .gateway
                .budgets()
                .read_ahead
                .share(self.authentication.owner().unwrap_or_default());
            if from.pause(pause, &budget).await {
                self.peer.is_gone.store(true, Ordering::Relaxed);
            }
        }
        (!self.authentication.has_failed()).then_some(())
    }

    async fn start(
        &mut self,
        caller: &mut Caller,
        frame: Bytes,
    ) -> Option<BoxFuture<'static, Option<Response>>> {
        if self.authentication.expects_raw_token() {
            let answer = self
                .authentication
                .handle_raw_token(caller, &self.seat, &frame)
                .await?;
            return Some(std::future::ready(Some(answer)).boxed());
        }
        let (head, body) = dispatch::read_head(frame.clone(), caller)?;
        let is_login = matches!(head.key, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate);
        if head.key != ApiKey::ApiVersions && !is_login {
            self.authentication
                .ensure_admitted(caller, &self.seat)
                .await?;
        }
        if head.key == ApiKey::Produce {
            return produce::start(caller, &self.unconfirmed, head, &body).await;
        }
        // Skip Metadata requests from a client that has disconnected. Writing the response would
        // fail and end the connection, losing any `acks=0` records that are still unread.
        if head.key == ApiKey::Metadata && self.peer.is_gone.load(Ordering::Relaxed) {
            return Some(std::future::ready(Some(Response::default())).boxed());
        }
        self.await_responses().await?;
        let response = match is_login {
            true => {
                self.authentication
                    .handle(caller, &self.seat, head, body)
                    .await
            }
            false => dispatch::handle(caller, head, body, Some(frame)).await,
        };
        self.announcement = caller
            .announcement
            .lock()
            .take()
            .or_else(|| self.announcement.take());
        Some(std::future::ready(response).boxed())
    }

    /// Reads a request frame of `length` bytes. Also returns the frame's permit from the memory
    /// budget for requests, unless the frame is tiny.
    async fn read(
        &self,
        from: &mut (impl AsyncRead + Unpin),
        length: usize,
    ) -> Option<(Bytes, Option<Permit>)> {
        let mut key = [0; 2];
        let key = &mut key[..length.min(2)];
        from.read_exact(key).await.ok()?;
        let (bytes_max, factor) = if key == [0, 0] {
            (PRODUCE_BYTES_MAX, 1)
        } else {
            (REQUEST_BYTES_MAX, DECODED_FACTOR)
        };
        let owner = self.authentication.owner();
        if length
            > if owner.is_some() || self.gateway.service.is_open() {
                bytes_max
            } else {
                SMALL_BYTES_MAX
            }
        {
            tracing::debug!("closing a Kafka connection: its request has {length} bytes");
            return None;
        }
        let owner = owner.unwrap_or_default();
        let reserve = async || {
            let budget = self.gateway.budgets().requests.share(owner);
            budget.acquire(length * factor).await
        };
        if length <= SMALL_BYTES_MAX {
            let mut frame = BytesMut::with_capacity(length);
            frame.extend_from_slice(key);
            fill(from, &mut frame, length).await?;
            // Heartbeats and other tiny requests need no memory permit, so they never wait.
            let permit = match length * factor > SMALL_BYTES_MAX {
                true => Some(reserve().await),
                false => None,
            };
            return Some((frame.freeze(), permit));
        }
        let mut upload = self
            .gateway
            .service
            .uploads()
            .share(owner)
            .begin(Size::Exactly(length));
        let received = Box::pin(async {
            upload.append(key).await?;
            upload.read_rest(from, TRANSFER_TIMEOUT).await?;
            let permit = timeout(TRANSFER_TIMEOUT, reserve()).await;
            let permit = permit.map_err(|_| UploadError::Full)?;
            Ok::<_, UploadError>((upload.finish().await?.into(), Some(permit)))
        });
        let log = |why: &UploadError| tracing::info!("closing a Kafka connection: {why}");
        received.await.inspect_err(log).ok()
    }

    /// Returns when all earlier responses are written.
    async fn await_responses(&self) -> Option<()> {
        let (reached, waits) = oneshot::channel();
        let marker = async move { reached.send(()).ok().map(|()| Response::default()) };
        self.responses
            .send((marker.boxed(), self.seat.busy()))
            .await
            .ok()?;
        waits.await.ok()
    }
}

/// The time limit for receiving a request of this length.
fn read_timeout(length: usize) -> Duration {
    TRANSFER_TIMEOUT + Duration::from_secs((length / REQUEST_BYTES_PER_SECOND_MIN) as u64)
}

/// Reads until the frame has `length` bytes.
async fn fill(
    from: &mut (impl AsyncRead + Unpin),
    frame: &mut BytesMut,
    length: usize,
) -> Option<()> {
    while frame.len() < length {
        let missing = (length - frame.len()) as u64;
        (from.take(missing).read_buf(frame).await.ok()? > 0).then_some(())?;
    }
    Some(())
}

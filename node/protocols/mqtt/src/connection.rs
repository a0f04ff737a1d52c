//! The life cycle of a connection, from `CONNECT` to its close.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_client::BoxedIo;
use quorate_gateway::Outbox;
use quorate_gateway::limits::{CLOSE_TIMEOUT, HANDSHAKE_TIMEOUT};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::GatewayState;
use crate::fault::Fault;
use crate::handshake::{self, Opened};
use crate::limits::CLUSTER_TIMEOUT;
use crate::output::Output;
use crate::packet::{Code, Encoder, Version, decode_connect};
use crate::reader::{End, Reader};

/// How long a connection keeps reading after another connection takes over its session, or after
/// the node starts to stop. The client may have just sent messages and `DISCONNECT`.
const LAST_READ: Duration = Duration::from_millis(20);
/// Once a `CONNECT` has been unanswered for this long, it is dropped if the client has closed the
/// socket or has sent a retained message. Such a late retained message could replace a newer one. A
/// younger `CONNECT` is always served, because some clients publish and close without waiting for
/// `CONNACK`.
const ABANDONED_AFTER: Duration = Duration::from_secs(3);
/// If a `CONNECT` is read more than this long after the TCP handshake, it is dated at the
/// handshake. It may have been delayed while the client gave up and connected elsewhere, and must
/// then not count as the client's newest connection.
const CONNECT_DELAY_MAX: Duration = Duration::from_millis(250);
/// After this long without output, the writer frees its buffers.
const WRITER_IDLE: Duration = Duration::from_secs(30);
/// How long a connection that has ended keeps its slot while the end is being stored.
const CLOSE_WAIT: Duration = Duration::from_secs(5);

pub(crate) async fn serve(
    gateway: Arc<GatewayState>,
    io: BoxedIo,
    established_at: Instant,
    backlog_wait: Duration,
) {
    let (read, mut write) = tokio::io::split(io);
    let outbox = Arc::new(Outbox::default());
    let mut output = Output {
        outbox: Arc::clone(&outbox),
        encoder: Encoder::new(Version::V3),
    };
    let writer = AbortOnDropHandle::new(tokio::spawn(async move {
        let _ = outbox.write(&mut write, || WRITER_IDLE, &[]).await;
        outbox.close();
        let _ = write.shutdown().await;
    }));
    let mut reader = Reader::new(read);
    let opening = Box::pin(open(
        &gateway,
        &mut reader,
        &mut output,
        established_at,
        backlog_wait,
    ));
    match gateway.stopping.run_until_cancelled(opening).await {
        Some(Ok(opened)) => run(&gateway, &mut reader, opened).await,
        Some(Err(End::Failed(fault))) => {
            tracing::info!(reason = ?fault.text, "refusing an MQTT connection");
            output.write(|encoder, out| encoder.refuse_connect(out, &fault));
        }
        Some(Err(_)) | None => {}
    }
    output.outbox.close();
    let farewell = async {
        let _ = writer.await;
        reader.discard().await;
    };
    // A client that does not read is cut off.
    let _ = timeout(CLOSE_TIMEOUT, farewell).await;
}

async fn open(
    gateway: &Arc<GatewayState>,
    reader: &mut Reader,
    output: &mut Output,
    established_at: Instant,
    backlog_wait: Duration,
) -> Result<Box<Opened>, End> {
    let packet = timeout(HANDSHAKE_TIMEOUT, reader.read_connect_body()).await;
    let (version, connect) = decode_connect(packet.map_err(|_| End::Lost)??);
    output.encoder = Encoder::new(version);
    let connect = connect?;
    if connect.keep_alive_seconds > 0 {
        reader.silence_max = Duration::from_millis(1500) * connect.keep_alive_seconds.into();
    }
    let read_at = Instant::now();
    let connected_at = match read_at - established_at > CONNECT_DELAY_MAX {
        true => established_at,
        false => read_at,
    };
    let waited = backlog_wait.max(gateway.pauses.delay_since(established_at));
    let abandoned = async {
        // Skip the timer if the time has passed. Even an expired timer may be pending on its first
        // poll, which would let the handshake start.
        if waited < ABANDONED_AFTER {
            sleep_until(read_at + (ABANDONED_AFTER - waited)).await;
        }
        reader.wait_for_close_or_retained().await;
    };
    tokio::select! {
        biased;
        () = abandoned => Err(End::Lost),
        opened = handshake::open(Arc::clone(gateway), connect, connected_at, output) => {
            Ok(Box::new(opened?))
        }
    }
}

async fn run(gateway: &GatewayState, reader: &mut Reader, mut opened: Box<Opened>) {
    let end = match exchange_packets(gateway, reader, &mut opened).await {
        End::Disconnected(_, Some(1..)) if !opened.is_persistent => End::Failed(Fault::protocol(
            "a session that began without an expiry cannot get one in DISCONNECT",
        )),
        end => end,
    };
    let session = &mut opened.session;
    let (discard_will, expiry_seconds) = match end {
        End::Disconnected(code, expiry_seconds) => (code == Code::SUCCESS, expiry_seconds),
        End::Lost => (false, None),
        End::Failed(fault) => {
            let client_id = session.stored.calls.client_id();
            tracing::info!(client_id, reason = ?fault.text, "closing an MQTT connection");
            (session.output).write(|encoder, out| encoder.disconnect(out, &fault));
            session.output.outbox.close();
            (false, None)
        }
    };
    let mut close = Box::pin(async move {
        let session = &mut opened.session;
        Box::pin(session.deliveries.close()).await;
        Box::pin(session.stored.close(discard_will, expiry_seconds)).await;
    });
    // In an outage, free the connection's slot for other namespaces and keep trying without it.
    // Without a slot for that either, give up: the leader then treats the connection as lost.
    if timeout(CLOSE_WAIT, &mut close).await.is_err()
        && let Ok(slot) = Arc::clone(&gateway.closing_slots).try_acquire_owned()
    {
        let stopping = gateway.stopping.clone();
        let logins_exhausted = Arc::clone(&gateway.clients.exhausted).notified_owned();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = stopping.cancelled() => {}
                // The attempt holds a login, which a new connection needs more.
                () = logins_exhausted => {}
                () = close => {}
            }
            drop(slot);
        });
    }
}

/// Serves an open connection. Returns once the connection has ended and the client's last packets
/// have taken effect.
async fn exchange_packets(gateway: &GatewayState, reader: &mut Reader, opened: &mut Opened) -> End {
    let Opened {
        session,
        hold,
        memory,
        ..
    } = opened;
    let output = session.output.clone();
    let stored = Arc::clone(&session.stored);
    #[expect(
        clippy::disallowed_methods,
        reason = "each packet holds a share of `INBOX_BYTES`"
    )]
    let (sender, inbox) = mpsc::unbounded_channel();
    let mut working = pin!(session.run(inbox));
    let interrupted = async {
        let fault = gateway
            .stopping
            .run_until_cancelled(stored.keep_ownership(hold))
            .await;
        sleep(LAST_READ).await;
        fault.unwrap_or_else(|| Fault::new(Code::SERVER_SHUTTING_DOWN, "the node is shutting down"))
    };
    let end = tokio::select! {
        biased;
        Err(end) = reader.forward(sender, memory, &output) => end,
        Err(fault) = &mut working => return fault.into(),
        fault = interrupted => fault.into(),
        () = memory.wait_until_stalled(&output.outbox) => {
            let text = "the client does not read, and others wait for memory";
            Fault::new(Code::QUOTA_EXCEEDED, text).into()
        }
        // Watch for a failed write too, since the reader may be blocked until the client reads.
        () = wait_until_broken(&output.outbox) => End::Lost,
    };
    match timeout(CLUSTER_TIMEOUT, working).await {
        // Keep the original reason for the end. If the client's last messages are refused for lack
        // of space, a normal disconnect still counts as normal.
        Ok(Err(fault)) if fault.code == Code::QUOTA_EXCEEDED => {
            tracing::info!(reason = ?fault.text, "an MQTT client has left before its messages fit");
            end
        }
        Ok(Err(fault)) if fault.code != Code::SERVER_BUSY => fault.into(),
        _ => end,
    }
}

/// Waits until a write to the socket has failed. This polls, so it may return up to `WRITER_IDLE`
/// late.
async fn wait_until_broken(outbox: &Outbox) {
    loop {
        sleep(WRITER_IDLE).await;
        if outbox.is_closed() {
            return;
        }
    }
}

//! The life cycle of a connection, from handshake to close.

pub mod direct;
mod dispatch;
mod exclusive;
mod handshake;
mod input;
mod partial;
mod reader;
mod supervise;

use std::sync::Arc;

use amq_protocol::protocol::{AMQPClass, connection::AMQPMethod};
use quorate_client::BoxedIo;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use dispatch::Dispatcher;
pub(crate) use handshake::GatewayState;
use input::Input;
use reader::{End, Reader};

use crate::limits::{CLOSE_TIMEOUT, HANDSHAKE_TIMEOUT};
use crate::method;
use crate::shared::Outbox;
use crate::wire::frame::Frame;

pub(crate) async fn serve(host: Arc<GatewayState>, io: BoxedIo) {
    let (read, write) = tokio::io::split(io);
    let outbox = Arc::new(Outbox::default());
    let mut reader = Reader::new(Input::new(read, Arc::clone(&host)), Arc::clone(&outbox));
    let frames = Arc::clone(&outbox);
    let writer = AbortOnDropHandle::new(tokio::spawn(async move {
        frames.write(write).await.inspect_err(|_| frames.close())
    }));
    let opening = timeout(
        HANDSHAKE_TIMEOUT,
        Box::pin(handshake::open(&host, &mut reader, &outbox)),
    );
    let end = match host.stopping.run_until_cancelled(opening).await {
        Some(Ok(Ok(opened))) => Box::pin(run(&host, &mut reader, opened)).await,
        Some(Ok(Err(end))) => end,
        Some(Err(_)) | None => End::Lost,
    };
    let farewell = async {
        match end {
            End::Lost => {}
            End::Closed => confirm_close(&mut reader, &outbox).await,
            End::Failed(why) => {
                tracing::info!(reason = ?why.to_string(), "closing an AMQP connection");
                outbox.send(0, &why.close_method(0));
                await_close_ok(&mut reader, &outbox).await;
            }
        }
        outbox.close();
        writer.await
    };
    // A client that does not answer is cut off.
    let _ = timeout(CLOSE_TIMEOUT, farewell).await;
}

async fn run(host: &GatewayState, reader: &mut Reader, opened: handshake::Opened) -> End {
    let shared = Arc::new(opened.shared);
    let mut dispatcher = Dispatcher::new(
        Arc::clone(&shared),
        opened.credentials,
        opened.channel_max,
        Arc::clone(&reader.io.delay),
    );
    let end = tokio::select! {
        biased;
        why = supervise::wait_until_ended(host, &shared, opened.occupation) => {
            why.map_or(End::Lost, End::Failed)
        }
        Err(end) = dispatcher.run(reader, &host.logins) => end,
    };
    // Stop delivering, but still process the publishes and acknowledgements already received.
    let waiting_client = matches!(end, End::Closed).then_some(&mut reader.io);
    dispatcher.finish(waiting_client).await;
    exclusive::delete(&shared).await;
    shared.failure.get().cloned().map_or(end, End::Failed)
}

/// Sends `connection.close-ok` and drains the input. Some clients still send channel frames.
/// Closing with those bytes unread would reset the socket and lose the response.
async fn confirm_close(reader: &mut Reader, outbox: &Outbox) {
    // Delay the response briefly. The Python client aiormq loses its close reason if `close-ok`
    // arrives before the next iteration of its event loop.
    tokio::time::sleep(std::time::Duration::from_millis(3)).await;
    outbox.send(0, &method!(Connection, connection::CloseOk {}));
    outbox.close();
    reader.discard().await;
}

async fn await_close_ok(reader: &mut Reader, outbox: &Outbox) {
    loop {
        match reader.next().await {
            Ok((0, Frame::Method(AMQPClass::Connection(AMQPMethod::CloseOk(_)), _)))
            | Err(End::Lost) => {
                return;
            }
            Err(End::Closed) => return confirm_close(reader, outbox).await,
            // After a framing error, `close-ok` cannot be parsed, so only drain the input. Closing
            // the socket with unread bytes could discard the error sent to the client.
            Err(End::Failed(_)) => return reader.discard().await,
            Ok(_) => {}
        }
    }
}

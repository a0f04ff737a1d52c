//! The life cycle of a connection, from `CONNECT` to its close.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_amqp::Exception;
use quorate_amqp::direct::{Host, Link, Session};
use quorate_amqp::limits::{CLOSE_TIMEOUT, HANDSHAKE_TIMEOUT};
use quorate_client::BoxedIo;
use tokio::time::timeout;

use crate::Error;
use crate::commands::Commands;
use crate::error::{End, Result};
use crate::frame::{Head, Version, Writer};
use crate::limits::HEARTBEAT_MIN;
use crate::output::Output;
use crate::reader::Reader;

const DEFAULT_VHOST: &str = "/";
/// The default user name and password, as in RabbitMQ. It works only on a cluster without users.
const DEFAULT_LOGIN: &str = "guest";

pub(crate) async fn serve(host: Host, io: BoxedIo) {
    let output = Arc::new(Output::default());
    let (link, input) = host.link(io, output.clone());
    let mut reader = Reader::new(input);
    let opening = timeout(
        HANDSHAKE_TIMEOUT,
        Box::pin(open(&link, &mut reader, &output)),
    );
    let end = match link.unless_stopping(opening).await {
        Some(Ok(Ok((session, ended)))) => {
            let mut commands = Commands::new(session, output);
            let end = tokio::select! {
                biased;
                why = ended => why.map_or(End::Closed, End::from),
                end = commands.run(&mut reader) => end,
            };
            let waiting_client = matches!(end, End::Closed).then_some(&mut reader.io);
            commands
                .session
                .finish(waiting_client)
                .await
                .map_or(end, End::from)
        }
        Some(Ok(Err(end))) => end,
        Some(Err(_)) | None => End::Closed,
    };
    if let End::Failed(error) = end {
        tracing::info!(reason = ?error.to_string(), "closing a STOMP connection");
        link.write(|out| error.put(out, reader.version));
    }
    let farewell = async {
        link.close().await;
        reader.discard().await;
    };
    // A client that does not read is cut off.
    let _ = timeout(CLOSE_TIMEOUT, farewell).await;
}

async fn open(
    link: &Link,
    reader: &mut Reader,
    output: &Output,
) -> Result<(Session, impl Future<Output = Option<Exception>> + use<>)> {
    let head = reader.read_head().await?;
    if !["CONNECT", "STOMP"].contains(&head.command.as_str()) {
        return Err(Error::new("Illegal command", "the first frame must be CONNECT").into());
    }
    reader.skip_body(&head).await?;
    let version = Version::negotiate(head.get("accept-version").unwrap_or("1.0"))
        .ok_or_else(|| Error::new("Version mismatch", "the versions are 1.0, 1.1 and 1.2"))?;
    let [sends, expects] = parse_heartbeats(&head)?;

    let [user, secret] = ["login", "passcode"].map(|it| head.get(it).unwrap_or(DEFAULT_LOGIN));
    let refused = |why: Exception| Error::new("Bad CONNECT", why.to_string());
    let login = link
        .log_in(user.into(), secret.into())
        .await
        .map_err(refused)?;
    let vhost = head.get("host").filter(|it| !is_ip_or_localhost(it));
    let mut opened = link
        .open("stomp", &login, vhost.unwrap_or(DEFAULT_VHOST))
        .await;
    // Clients send the server's host name if no vhost is configured. So if a vhost with dots does
    // not exist, fall back to the default. The name is tried first, since a namespace may have dots
    // too.
    if vhost.is_some_and(|it| it.contains('.'))
        && opened.as_ref().is_err_and(Exception::is_unknown_vhost)
    {
        opened = link.open("stomp", &login, DEFAULT_VHOST).await;
    }
    let (session, ended) = opened.map_err(refused)?;

    reader.version = version;
    let name = session.unique_name("session-");
    if !sends.is_zero() {
        reader.silence_max = 2 * sends;
    }
    if !expects.is_zero() {
        link.set_heartbeat(expects);
    }
    link.write(|out| {
        let mut frame = Writer::new(out, Version::V10, "CONNECTED");
        frame.header("version", version.name());
        frame.header("server", concat!("Quorate/", env!("CARGO_PKG_VERSION")));
        frame.header("session", &name);
        frame.header(
            "heart-beat",
            format!("{},{}", expects.as_millis(), sends.as_millis()),
        );
        frame.end();
    });
    let mut state = output.lock();
    state.version = version;
    state.session = name;
    Ok((session, ended))
}

/// Parses the `heart-beat` header into the intervals at which the client sends heartbeats and
/// expects to receive them. Zero means no heartbeats.
fn parse_heartbeats(head: &Head) -> Result<[Duration; 2]> {
    let parse = |text: &str| match text.trim().parse::<u32>().ok()? {
        0 => Some(Duration::ZERO),
        ms => Some(Duration::from_millis(ms.into()).max(HEARTBEAT_MIN)),
    };
    let both = head.get("heart-beat").unwrap_or("0,0").split_once(',');
    let both = both.and_then(|(sends, expects)| Some([parse(sends)?, parse(expects)?]));
    Ok(both.ok_or_else(|| Error::invalid("heart-beat", "two numbers, such as 10000,10000"))?)
}

fn is_ip_or_localhost(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok()
}

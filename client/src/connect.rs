//! Connection setup. The transport is any byte stream, so simulations can supply their own.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use quorate_terms::limits::FRAME_BYTES_MAX;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Endpoint;

use crate::credentials::Credentials;
use crate::error::Error;
use crate::redirects::Redirects;

/// A connection to one address.
pub(crate) type Channel = InterceptedService<tonic::transport::Channel, Headers>;

/// Adds credentials, redirect hints and the shard number to every call.
#[derive(Clone)]
pub(crate) struct Headers {
    pub(crate) credentials: Credentials,
    pub(crate) redirects: Redirects,
    pub(crate) shard: u32,
}

impl Interceptor for Headers {
    fn call(
        &mut self,
        mut request: tonic::Request<()>,
    ) -> Result<tonic::Request<()>, tonic::Status> {
        self.redirects.add_headers(request.metadata_mut());
        request
            .metadata_mut()
            .insert(quorate_proto::SHARD_HEADER, self.shard.into());
        self.credentials.call(request)
    }
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Largest gRPC message in either direction: the largest batch plus headroom.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A byte stream to a server.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// An owned [`Io`].
pub type BoxedIo = Box<dyn Io>;

/// Opens connections to nodes. An attempt times out after one second.
///
/// ```no_run
/// # use std::io;
/// # use futures::future::BoxFuture;
/// # use quorate_client::{BoxedIo, Client, Connector, Error, TcpConnector};
/// # fn example() -> Result<(), Error> {
/// /// Connects through a local tunnel, ignoring the addresses that members advertise.
/// struct Tunnel;
///
/// impl Connector for Tunnel {
///     fn connect(&self, _: &str, port: u16) -> BoxFuture<'static, io::Result<BoxedIo>> {
///         TcpConnector.connect("127.0.0.1", port)
///     }
/// }
///
/// let client = Client::builder().connector(Tunnel).build()?;
/// # Ok(())
/// # }
/// ```
pub trait Connector: Send + Sync + 'static {
    /// Opens a byte stream to the client API at `host:port`.
    ///
    /// # Errors
    /// Any connection error. The client tries other endpoints and retries this one later.
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<BoxedIo>>;

    /// Whether connections stay within the process. In-process connections get small flow-control
    /// windows to save memory.
    fn is_in_process(&self) -> bool {
        false
    }
}

/// Plain TCP with Nagle's algorithm disabled.
///
/// ```no_run
/// # use quorate_client::{Client, Error, TcpConnector};
/// # async fn example() -> Result<(), Error> {
/// let client = Client::builder().connector(TcpConnector).build()?; // the default
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpConnector;

impl Connector for TcpConnector {
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let host = host.to_owned();
        Box::pin(async move {
            let stream = TcpStream::connect((host.as_str(), port)).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as BoxedIo)
        })
    }
}

/// `host:port` of an endpoint, the form that servers advertise.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address(Arc<str>);

impl Address {
    /// Reads `http://host:port`, `https://host:port`, `host:port` or `[v6]:port`; the port defaults
    /// to 7400.
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let bad = |why: &str| Error::Config(format!("invalid endpoint {text:?}: {why}"));
        let bare = text
            .strip_prefix("http://")
            .or_else(|| text.strip_prefix("https://"))
            .unwrap_or(text);
        let bare = bare.trim_end_matches('/');
        let authority: http::uri::Authority =
            bare.parse().map_err(|_| bad("expected http://host:port"))?;
        if authority.host().is_empty() || bare.contains('@') {
            return Err(bad("expected http://host:port"));
        }
        let port = match authority.as_str().strip_prefix(authority.host()) {
            Some("") => 7400,
            rest => match rest
                .and_then(|rest| rest.strip_prefix(':'))
                .map(str::parse::<u16>)
            {
                Some(Ok(port)) if port > 0 => port,
                _ => return Err(bad("the port must be 1 to 65535")),
            },
        };
        Ok(Self(format!("{}:{port}", authority.host()).into()))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn is_loopback(&self) -> bool {
        let host = self.0.rsplit_once(':').map_or("", |(host, _)| host);
        let ip = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
        host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A channel that connects when it is first used, and again whenever the connection is lost.
pub(crate) fn channel(
    address: &Address,
    connector: &Arc<dyn Connector>,
    headers: &Headers,
) -> Result<Channel, Error> {
    let divisor = if connector.is_in_process() { 8 } else { 1 };
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|error| Error::Config(format!("invalid endpoint {address}: {error}")))?
        .connect_timeout(CONNECT_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES / divisor)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES / divisor)
        .max_frame_size(FRAME_BYTES_MAX)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    let channel = endpoint.connect_with_connector_lazy(Adapter(connector.clone()));
    Ok(InterceptedService::new(channel, headers.clone()))
}

/// Adapts a [`Connector`] to tonic.
struct Adapter(Arc<dyn Connector>);

impl tower::Service<http::Uri> for Adapter {
    type Response = TokioIo<BoxedIo>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: http::Uri) -> Self::Future {
        // A URI brackets an IPv6 host, but the connector expects it bare.
        let host = uri
            .host()
            .unwrap_or_default()
            .trim_start_matches('[')
            .trim_end_matches(']');
        let connecting = self.0.connect(host, uri.port_u16().unwrap_or(7400));
        Box::pin(async move {
            match tokio::time::timeout(CONNECT_TIMEOUT, connecting).await {
                Ok(stream) => Ok(TokioIo::new(stream?)),
                Err(_) => Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "connection timed out after 1 s",
                )),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn parses_common_endpoint_formats() {
        for (text, address) in [
            ("http://127.0.0.1:7400", "127.0.0.1:7400"),
            ("http://n1.example/", "n1.example:7400"),
            ("https://n1:7400", "n1:7400"),
            ("n1:9000", "n1:9000"),
            ("http://[::1]:7410", "[::1]:7410"),
        ] {
            assert_eq!(Address::parse(text).unwrap().as_str(), address);
        }
    }

    #[test]
    fn recognises_loopback_addresses() {
        let is_loopback = |text| Address::parse(text).unwrap().is_loopback();
        assert_eq!(
            ["localhost", "127.0.0.2:1", "[::1]"].map(is_loopback),
            [true; 3]
        );
        assert_eq!(["n1", "10.0.0.1:1", "[::2]"].map(is_loopback), [false; 3]);
    }

    #[test]
    fn rejects_invalid_endpoints() {
        for text in [
            "",
            "http://",
            "n1:port",
            "n1:",
            "http://user@n1:7400",
            "n1:70000",
        ] {
            assert_matches!(Address::parse(text), Err(Error::Config(_)), "{text}");
        }
    }
}

//! Fetches the JWT issuer's public keys (JWKS) over HTTPS and refreshes them periodically.

use std::sync::Arc;
use std::time::Duration;

use http::header::{ACCEPT, HOST};
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use quorate_raft::transport::Transport;
use quorate_tls::Connector;

use crate::service::access::jwt::Fetched;

/// Keys are looked at so often when nobody misses one.
const EVERY: Duration = Duration::from_secs(300);
/// And no more often than this, whoever sends tokens of whatever keys.
const PAUSE: Duration = Duration::from_secs(10);
/// How long an answer may take, and its length in bytes.
const ANSWER_TIME: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// How a node reaches servers of the web.
pub struct Web {
    /// Opens connections that are not encrypted yet.
    pub transport: Arc<dyn Transport>,
    /// Encrypts them.
    pub connector: Connector,
}

/// Keeps the keys as the issuer has them at `url`. While it cannot be reached, the last ones hold.
pub async fn keep(url: String, web: Web, to: Arc<Fetched>) {
    loop {
        let answer = tokio::time::timeout(ANSWER_TIME, fetch(&url, &web)).await;
        let taken = match answer {
            Ok(Ok(text)) => to.replace(&text),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("request timed out after {ANSWER_TIME:?}")),
        };
        tokio::time::sleep(PAUSE).await;
        match taken {
            Ok(()) => drop(tokio::time::timeout(EVERY, to.unknown_key()).await),
            Err(problem) => tracing::warn!(%url, problem, "failed to fetch JWKS"),
        }
    }
}

type Failed = Box<dyn std::error::Error + Send + Sync>;

async fn fetch(url: &str, web: &Web) -> Result<Bytes, Failed> {
    let url: Uri = url.parse()?;
    let host = url.host().ok_or("the URL has no host")?;
    let socket = web.transport.connect(format!("{host}:{}", url.port_u16().unwrap_or(443))).await?;
    let stream = web.connector.connect(host.trim_matches(['[', ']']), socket).await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let path = url.path_and_query().map_or("/", |path| path.as_str());
    let authority = url.authority().map_or(host, |authority| authority.as_str());
    let request = Request::get(path).header(HOST, authority).header(ACCEPT, "application/json");
    let request = request.body(Empty::<Bytes>::new())?;
    let answer = async move {
        let answer = sender.send_request(request).await?;
        if answer.status() != StatusCode::OK {
            return Err(format!("unexpected HTTP status {}", answer.status()).into());
        }
        Ok(Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await?.to_bytes())
    };
    let driven = async {
        let _ = connection.await; // what went wrong, the answer says too
        std::future::pending().await
    };
    tokio::select! {
        biased;
        answer = answer => answer,
        never = driven => never,
    }
}

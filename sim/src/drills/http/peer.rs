//! A minimal HTTP client, with one connection per request.

use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::drills::harness::ms;
use crate::world::{ClientHost, HTTP_PORT, ROOT, token_of};

/// A request with the administrator's token.
pub(super) struct Request {
    head: String,
    body: String,
}

impl Request {
    pub(super) fn new(method: &str, path: &str, body: String) -> Self {
        let head = format!("{method} {path} HTTP/1.1\r\n");
        let length = body.len();
        Self { head, body }
            .header("Host", "localhost")
            .header("Connection", "close")
            .header("Content-Length", length)
            .header(
                "Authorization",
                format!("Bearer {}", token_of(ROOT).as_str()),
            )
    }

    pub(super) fn header(mut self, name: &str, value: impl std::fmt::Display) -> Self {
        self.head += &format!("{name}: {value}\r\n");
        self
    }

    /// Sends the request. Returns the JSON body of a complete 2xx response, or else `None`.
    pub(super) async fn send(self, host: &ClientHost, node: usize) -> Option<Value> {
        let exchange = async {
            let mut io = host.dial_port(node, HTTP_PORT).await.ok()?;
            let request = format!("{}\r\n{}", self.head, self.body);
            io.write_all(request.as_bytes()).await.ok()?;
            let mut response = String::new();
            io.read_to_string(&mut response).await.ok()?;
            Some(response)
        };
        let response = timeout(ms(3000), exchange).await.ok()??;
        let (_, body) = response
            .strip_prefix("HTTP/1.1 2")?
            .split_once("\r\n\r\n")?;
        serde_json::from_str(body).ok()
    }
}

//! Rejects parameters, conditions and bodies that a route would ignore. `purge?dry_run=true` must
//! not purge.

use axum::body::{HttpBody as _, to_bytes};
use axum::extract::Request;
use axum::http::Method;
use quorate_net::http::port::MESSAGE_TIMEOUT;

use crate::extract::raw_message;
use crate::problem::{Problem, Result};

/// Headers that change what a write does.
const CONDITIONS: [&str; 3] = ["If-Match", "If-None-Match", "Idempotency-Key"];

/// The inputs that a route's OpenAPI description lists.
pub struct Accepts {
    pub query: Vec<String>,
    pub headers: Vec<String>,
    pub has_body: bool,
}

impl Accepts {
    pub(super) fn check(&self, request: &Request) -> Result<()> {
        let mut seen = Vec::new();
        for (name, _) in
            form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes())
        {
            if !self.query.iter().any(|known| *known == name) {
                let known = if self.query.is_empty() {
                    "none".into()
                } else {
                    self.query.join(", ")
                };
                return Err(Problem::field(
                    &name,
                    format!("unknown query parameter; this route has: {known}"),
                ));
            }
            if seen.contains(&name) {
                return Err(Problem::field(&name, "is given twice"));
            }
            seen.push(name);
        }
        if matches!(*request.method(), Method::GET | Method::HEAD) {
            return Ok(());
        }
        let is_ignored = |name: &&str| {
            request.headers().contains_key(*name) && !self.headers.iter().any(|known| known == name)
        };
        if let Some(name) = CONDITIONS.into_iter().find(is_ignored) {
            return Err(Problem::field(name, "is not supported by this route"));
        }
        if !self
            .headers
            .iter()
            .any(|known| known.starts_with("Quorate-"))
        {
            raw_message::reject_headers(request.headers())?;
        }
        Ok(())
    }

    pub(super) async fn check_body(&self, request: &mut Request) -> Result<()> {
        // Some clients send `{}` with every request.
        const IGNORED_BYTES: u64 = 2;
        let is_ignored = match request.body().size_hint().upper() {
            _ if self.has_body || matches!(*request.method(), Method::GET | Method::HEAD) => true,
            Some(bytes) => bytes <= IGNORED_BYTES,
            None => {
                let read = to_bytes(std::mem::take(request.body_mut()), IGNORED_BYTES as usize);
                matches!(tokio::time::timeout(MESSAGE_TIMEOUT, read).await, Ok(Ok(_)))
            }
        };
        if is_ignored {
            Ok(())
        } else {
            Err(Problem::invalid("this route takes no body"))
        }
    }
}

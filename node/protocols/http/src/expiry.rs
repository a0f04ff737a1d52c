//! Gives a forwarded removal an expiry time, which the leader enforces. If the network held such a
//! request up, it could otherwise run after its client had repeated it and published again.

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use quorate_net::http::port::{Connection, Forwarded};
use quorate_service::error::reason::Reason;

use crate::problem::{Problem, Result};
use crate::route::Node;

const LIFETIME_MS: u64 = 1000;
/// The leader's term and time, as `TERM:MILLISECONDS`.
const CLOCK_HEADER: &str = "x-quorate-clock";
/// The term in which a request may take effect, and until when, in the same format.
const EXPIRES_HEADER: &str = "x-quorate-expires";
/// Marks a request for the leader's clock. Its value is the shard's id.
const CLOCK_OF_HEADER: &str = "x-quorate-clock-of";
/// An older leader ignores the header, so the request must be a harmless read.
const CLOCK_PATH: &str = "/v1/cluster";

fn is_removal(method: &Method, path: &str) -> bool {
    let Some(rest) = path
        .strip_prefix("/v1/queues/")
        .filter(|_| method == Method::POST)
    else {
        return method == Method::DELETE;
    };
    let mut segments = rest.split('/').skip(1);
    match segments.next() {
        Some("purge") => true,
        Some("subscriptions") => matches!(segments.nth(1), Some("seek" | "parked")),
        _ => false,
    }
}

fn parse_clock(value: &HeaderValue) -> Option<(u64, u64)> {
    let (term, time_ms) = value.to_str().ok()?.split_once(':')?;
    Some((term.parse().ok()?, time_ms.parse().ok()?))
}

/// The value of a header that only other nodes may set.
fn header_from_node<'a>(request: &'a Request, name: &str) -> Option<&'a HeaderValue> {
    let value = request.headers().get(name)?;
    let connection = request.extensions().get::<Connection>()?;
    connection.is_forwarded.then_some(value)
}

/// Sends a request to a shard's leader. A removal first gets an expiry by that leader's clock.
pub async fn forward(node: &Node, mut request: Request, shard: u32) -> Forwarded {
    if is_removal(request.method(), request.uri().path())
        && header_from_node(&request, EXPIRES_HEADER).is_none()
    {
        let mut probe = Request::new(Body::empty());
        *probe.method_mut() = Method::HEAD;
        *probe.uri_mut() = Uri::from_static(CLOCK_PATH);
        *probe.extensions_mut() = request.extensions().clone();
        probe.headers_mut().insert(CLOCK_OF_HEADER, shard.into());
        let Forwarded::Answered(answer) = Box::pin(node.forward(probe, shard)).await else {
            return Forwarded::kept(request);
        };
        let clock = answer.headers().get(CLOCK_HEADER);
        request.headers_mut().remove(EXPIRES_HEADER);
        if let Some((term, now_ms)) = clock.and_then(parse_clock)
            && let Ok(expires) = format!("{term}:{}", now_ms + LIFETIME_MS).parse()
        {
            request.headers_mut().insert(EXPIRES_HEADER, expires);
        }
    }
    node.forward(request, shard).await
}

/// The shard whose leader's clock another node asks for with this request, if it does.
pub fn shard_of_probe(request: &Request) -> Option<u32> {
    let value = header_from_node(request, CLOCK_OF_HEADER)?;
    value.to_str().ok()?.parse().ok()
}

/// Answers a request for the leader's clock. If no leader is found, the time has already expired.
pub async fn answer_probe(node: &Node, probe: Request, shard: u32) -> Response {
    let clock = node.service.leader_clock_of(shard);
    // The sender may only have guessed the leader.
    if clock.is_none()
        && let Forwarded::Answered(answer) = node.forward(probe, shard).await
    {
        return answer.map(Body::new);
    }
    let (term, now_ms) = clock.unwrap_or_default();
    let header = (CLOCK_HEADER, format!("{term}:{now_ms}"));
    (StatusCode::NO_CONTENT, [header]).into_response()
}

/// When a forwarded removal expires. Check it when the head arrives, and again after the body.
#[derive(Clone, Copy)]
pub struct Expiry {
    shard: u32,
    term: u64,
    at_ms: u64,
}

impl Expiry {
    /// The expiry of a request for this shard, if it has one. An invalid value has expired.
    pub fn of(request: &Request, shard: u32) -> Option<Self> {
        let value = header_from_node(request, EXPIRES_HEADER)?;
        let (term, at_ms) = parse_clock(value).unwrap_or_default();
        Some(Self { shard, term, at_ms })
    }

    pub fn check(self, node: &Node) -> Result<()> {
        match node.service.leader_clock_of(self.shard) {
            Some((term, now_ms)) if term == self.term && now_ms <= self.at_ms => Ok(()),
            _ => Err(Problem::new(
                Reason::Overloaded,
                "the request was delayed on its way to the leader, and had no effect",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_does_not_make_a_request_a_removal() {
        for (method, path, expected) in [
            (Method::DELETE, "/v1/queues/a", true),
            (Method::POST, "/v1/queues/a/purge", true),
            (Method::POST, "/v1/queues/a/subscriptions/b/seek", true),
            (
                Method::POST,
                "/v1/queues/a/subscriptions/b/parked/discard",
                true,
            ),
            (Method::GET, "/v1/queues/a/subscriptions/b/parked", false),
            (Method::POST, "/v1/publish/purge", false),
            (
                Method::POST,
                "/v1/queues/purge/subscriptions/seek/receive",
                false,
            ),
        ] {
            assert_eq!(is_removal(&method, path), expected, "{method} {path}");
        }
    }
}

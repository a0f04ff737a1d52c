//! Distributed tracing: propagates W3C trace context from publisher to handler in two message
//! headers.
//!
//! The format follows <https://www.w3.org/TR/trace-context/>, level 1. `traceparent` is
//! `00-TRACE_ID-PARENT_ID-FLAGS` in lower-case hexadecimal, and `tracestate` is passed through
//! unchanged.

use std::fmt;
use std::future::Future;
use std::str::FromStr;
use std::sync::Arc;

use crate::error::Error;
use crate::message::Meta;
use crate::random::Random;

/// Name of the W3C header that identifies a message's trace and parent span.
pub const TRACEPARENT: &str = "traceparent";
/// Name of the W3C header with vendor-specific trace data.
pub const TRACESTATE: &str = "tracestate";

/// Maximum `tracestate` to propagate, in bytes. A longer one is dropped, as the W3C recommendation
/// allows.
const STATE_BYTES_MAX: usize = 512;

tokio::task_local! {
    static CURRENT: TraceContext;
}

/// A W3C trace context: a trace id and the current span.
///
/// Messages published while a context is [current](TraceContext::scope) carry it, and a
/// [`crate::Worker`] makes a message's context current for its handler. Once started, a trace
/// therefore propagates from queue to queue automatically:
///
/// ```no_run
/// # use quorate_client::{Client, Error, TraceContext};
/// # async fn example(client: Client, traceparent_of_a_request: &str) -> Result<(), Error> {
/// let context: TraceContext = traceparent_of_a_request.parse()?;
/// let orders = client.queue::<u64>("orders").producer().open().await?;
/// context.scope(async { orders.send(7).await?.await }).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceContext {
    /// Id of the trace; never 0.
    pub trace_id: u128,
    /// Id of the parent span for subsequent work; never 0.
    pub span_id: u64,
    /// Trace flags; bit 0 means sampled.
    pub flags: u8,
    /// Vendor-specific `tracestate`, passed through unchanged; at most 512 bytes, and may be empty.
    pub state: Arc<str>,
}

impl TraceContext {
    /// Returns the current task's context, if any.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok()
    }

    /// Runs a future with this context as the current one.
    pub async fn scope<F: Future>(self, future: F) -> F::Output {
        CURRENT.scope(self, future).await
    }

    /// Extracts the context from a message's headers; `None` if it is missing or invalid.
    pub fn of(meta: &Meta) -> Option<Self> {
        let header = |wanted: &str| {
            let (_, value) = meta
                .headers
                .iter()
                .find(|(name, _)| name.eq_ignore_ascii_case(wanted))?;
            std::str::from_utf8(value).ok()
        };
        let context: Self = header(TRACEPARENT)?.parse().ok()?;
        let state = header(TRACESTATE)
            .filter(|state| state.len() <= STATE_BYTES_MAX)
            .unwrap_or_default();
        Some(Self {
            state: state.into(),
            ..context
        })
    }

    /// Injects the context into a message's headers, unless they already contain one.
    pub fn put_into(&self, meta: &mut Meta) {
        if meta
            .headers
            .iter()
            .any(|(name, _)| name.eq_ignore_ascii_case(TRACEPARENT))
        {
            return;
        }
        meta.headers
            .push((TRACEPARENT.to_owned(), self.to_string().into()));
        if !self.state.is_empty() {
            meta.headers
                .push((TRACESTATE.to_owned(), self.state.as_bytes().to_vec().into()));
        }
    }

    /// Creates a child span in the same trace.
    pub(crate) fn child(&self, random: &dyn Random) -> Self {
        Self {
            span_id: random.next_u64().max(1),
            ..self.clone()
        }
    }
}

/// Formats the context as a `traceparent` header value.
impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "00-{:032x}-{:016x}-{:02x}",
            self.trace_id, self.span_id, self.flags
        )
    }
}

/// Parses a `traceparent` header value of any version from 00 to fe.
impl FromStr for TraceContext {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse(text).ok_or_else(|| Error::Config(format!("invalid traceparent {text:?}")))
    }
}

fn parse(text: &str) -> Option<TraceContext> {
    let mut parts = text.trim().split('-');
    let mut field = |digits: usize| {
        let part = parts.next()?;
        let lower = part
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        (part.len() == digits && lower).then_some(part)
    };
    let version = field(2)?;
    let trace_id = u128::from_str_radix(field(32)?, 16).ok()?;
    let span_id = u64::from_str_radix(field(16)?, 16).ok()?;
    let flags = u8::from_str_radix(field(2)?, 16).ok()?;
    // Later versions may have more fields.
    let ends = version != "00" || parts.next().is_none();
    let valid = version != "ff" && ends && trace_id != 0 && span_id != 0;
    valid.then(|| TraceContext {
        trace_id,
        span_id,
        flags,
        state: "".into(),
    })
}

/// Connects the client to a tracing library: supplies the context for published messages and
/// receives the context of consumed ones. The default uses [`TraceContext::scope`]; set another
/// with [`crate::ClientBuilder::tracer`]. This example bridges to OpenTelemetry through
/// `tracing-opentelemetry`:
///
#[doc = concat!("```\n", include_str!("../tests/suite/otel.rs"), "```")]
pub trait Tracer: Send + Sync + 'static {
    /// Returns the context to attach to a message that is being published.
    fn current(&self) -> Option<TraceContext> {
        TraceContext::current()
    }

    /// Links a handler's span to the context of its message. Called before the span is entered.
    fn follow(&self, span: &tracing::Span, context: &TraceContext) {
        let _ = (span, context);
    }
}

/// The default tracer, which uses the context set by [`TraceContext::scope`].
///
/// ```no_run
/// # use quorate_client::{Client, Error, ScopeTracer};
/// # async fn example() -> Result<(), Error> {
/// let client = Client::builder().tracer(ScopeTracer).build()?; // the default
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct ScopeTracer;

impl Tracer for ScopeTracer {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Message;

    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn trace_context_round_trips_through_headers() {
        let context = TraceContext {
            state: "vendor=1".into(),
            ..PARENT.parse().expect("a traceparent")
        };
        let mut meta = Message::new(()).header("tenant", "a").meta;
        context.put_into(&mut meta);
        assert_eq!(meta.headers[1].1, PARENT.as_bytes());
        assert_eq!(TraceContext::of(&meta), Some(context.clone()));
        let other = TraceContext {
            span_id: 9,
            ..context
        };
        other.put_into(&mut meta);
        assert_eq!(meta.headers.len(), 3, "what it carries already stays");
    }

    #[test]
    fn invalid_traceparent_is_ignored() {
        let later = "01-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-more";
        assert!(parse(later).is_some());
        for wrong in [
            "",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-more",
            "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331",
            "00-+af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
        ] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}

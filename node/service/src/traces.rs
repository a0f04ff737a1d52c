//! Records distributed tracing spans for messages.
//!
//! A message is traced if it has a sampled `traceparent` header (W3C Trace Context). It gets three
//! spans, all children of the publisher's span:
//!
//! * `store`: from the publish request until a majority has the message on disk.
//! * `deliver`: from then until the message is delivered to a consumer.
//! * `settle`: from the consumer's settle request until the outcome is stored.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use quorate_machine::command::Outcome;
use quorate_machine::message::Message;
use quorate_machine::reply::PositionRun;
use tokio::time::Instant;

use super::context::Context;
use crate::messages::settle::Range;

/// The header that identifies a message's trace.
const TRACEPARENT: &str = "traceparent";
/// The header's length in version 00. Later versions only append to it.
const TRACEPARENT_BYTES: usize = 55;
/// The maximum number of leased traced messages to remember. Beyond that, some get no `settle`
/// span.
const HELD_MAX: usize = 10_000;

/// Receives finished spans.
pub trait Traces: Send + Sync {
    /// Receives a span that has just ended. It must not block.
    fn ended(&self, span: Span);
}

/// One step in a message's life.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span {
    /// `store`, `deliver` or `settle`.
    pub name: &'static str,
    /// The message's `traceparent`.
    pub parent: String,
    /// The message's namespace.
    pub namespace: String,
    /// The message's queue; empty if it was routed by subject.
    pub queue: String,
    /// The message's position; 0 if the message was not stored.
    pub position: u64,
    /// The span's duration.
    pub took: Duration,
    /// The outcome, such as `ack` for a `settle` span.
    pub outcome: &'static str,
}

/// The traced messages of a batch or a settle.
#[derive(Debug, Default)]
pub(super) struct Traced {
    queue: String,
    /// Each message's index in the batch (or position, in a settle), `traceparent` and outcome.
    messages: Vec<(u64, String, &'static str)>,
}

/// Namespace, queue, subscription and position.
type Lease = (String, String, String, u64);

/// Finds traced messages and reports their spans. Does nothing without a collector.
#[derive(Default)]
pub(super) struct Tracer {
    collector: Option<Arc<dyn Traces>>,
    held: Mutex<BTreeMap<Lease, String>>,
}

impl Tracer {
    pub(super) fn new(collector: Option<Arc<dyn Traces>>) -> Self {
        Self {
            collector,
            held: Mutex::default(),
        }
    }

    /// Finds the traced messages in a batch for `queue`.
    pub(super) fn find_traced(&self, queue: &str, messages: &[Bytes]) -> Traced {
        // The queue name has not been validated yet, so do not copy an oversized one.
        if self.collector.is_none() || queue.len() > quorate_terms::limits::QUEUE_NAME_BYTES_MAX {
            return Traced::default();
        }
        let found = (0..)
            .zip(messages)
            .filter_map(|(nth, message)| Some((nth, sampled_traceparent(message)?, "stored")));
        Traced {
            queue: queue.to_owned(),
            messages: found.collect(),
        }
    }

    /// Reports the `store` spans of a batch that was stored or rejected.
    pub(super) fn report_stored(
        &self,
        context: &Context,
        traced: Traced,
        at: &[PositionRun],
        since: Instant,
    ) {
        let Some(collector) = self
            .collector
            .as_ref()
            .filter(|_| !traced.messages.is_empty())
        else {
            return;
        };
        for (nth, parent, outcome) in traced.messages {
            let position = position_of(nth, at);
            let outcome = if position == 0 { "refused" } else { outcome };
            let namespace = context.namespace().to_owned();
            let queue = traced.queue.clone();
            let took = since.elapsed();
            collector.ended(Span {
                name: "store",
                parent,
                namespace,
                queue,
                position,
                took,
                outcome,
            });
        }
    }

    /// Reports `deliver` spans. `deliveries` yields each message's position, age and encoded form.
    pub(super) fn report_delivered<'m>(
        &self,
        context: &Context,
        (queue, subscription): &(String, String),
        are_held: bool,
        deliveries: impl Iterator<Item = (u64, Duration, &'m Bytes)>,
    ) {
        let Some(collector) = &self.collector else {
            return;
        };
        for (position, took, message) in deliveries {
            let Some(parent) = sampled_traceparent(message) else {
                continue;
            };
            let namespace = context.namespace().to_owned();
            if are_held {
                let lease = (
                    namespace.clone(),
                    queue.clone(),
                    subscription.clone(),
                    position,
                );
                let mut held = self.held.lock();
                if held.len() >= HELD_MAX {
                    held.pop_first();
                }
                held.insert(lease, parent.clone());
            }
            let queue = queue.clone();
            let outcome = "delivered";
            collector.ended(Span {
                name: "deliver",
                parent,
                namespace,
                queue,
                position,
                took,
                outcome,
            });
        }
    }

    /// Finds the traced messages among the leases that are being settled.
    pub(super) fn find_settling<'a>(
        &self,
        context: &Context,
        queue: &str,
        subscription: &str,
        ranges: impl IntoIterator<Item = &'a Range>,
    ) -> Traced {
        if self.collector.is_none() {
            return Traced::default();
        }
        let key = |position| {
            (
                context.namespace().to_owned(),
                queue.to_owned(),
                subscription.to_owned(),
                position,
            )
        };
        let mut held = self.held.lock();
        let mut messages = Vec::new();
        for range in ranges
            .into_iter()
            .filter(|range| range.outcome != Outcome::Extend)
        {
            let end = range.first_position.saturating_add(u64::from(range.count));
            let found: Vec<Lease> = held
                .range(key(range.first_position)..key(end))
                .map(|(lease, _)| lease.clone())
                .collect();
            for lease in found {
                let parent = held.remove(&lease).unwrap_or_default();
                messages.push((lease.3, parent, outcome_name(range.outcome)));
            }
        }
        Traced {
            queue: queue.to_owned(),
            messages,
        }
    }

    /// Reports the `settle` spans.
    pub(super) fn report_settled(&self, context: &Context, traced: Traced, since: Instant) {
        let Some(collector) = self
            .collector
            .as_ref()
            .filter(|_| !traced.messages.is_empty())
        else {
            return;
        };
        for (position, parent, outcome) in traced.messages {
            let namespace = context.namespace().to_owned();
            let queue = traced.queue.clone();
            let took = since.elapsed();
            collector.ended(Span {
                name: "settle",
                parent,
                namespace,
                queue,
                position,
                took,
                outcome,
            });
        }
    }
}

/// The `traceparent` of an encoded message, if its trace is sampled.
fn sampled_traceparent(message: &Bytes) -> Option<String> {
    let headers = Message::decode(message.clone()).ok()?.headers;
    let header = headers
        .into_iter()
        .find(|header| header.name.eq_ignore_ascii_case(TRACEPARENT))?;
    let text = std::str::from_utf8(&header.value)
        .ok()?
        .get(..TRACEPARENT_BYTES)?;
    let flags = u8::from_str_radix(text.get(TRACEPARENT_BYTES - 2..)?, 16).ok()?;
    (flags & 1 == 1).then(|| text.to_owned())
}

fn position_of(mut nth: u64, at: &[PositionRun]) -> u64 {
    for run in at {
        if nth < u64::from(run.count) {
            return run.first_position + nth;
        }
        nth -= u64::from(run.count);
    }
    0
}

fn outcome_name(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Ack => "ack",
        Outcome::Retry => "retry",
        Outcome::Release => "release",
        Outcome::Park => "park",
        Outcome::Extend => "extend",
        Outcome::Unspecified => "unspecified",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Discard;

    impl Traces for Discard {
        fn ended(&self, _span: Span) {}
    }

    #[test]
    fn an_overlong_queue_name_is_not_kept_while_its_batch_awaits_the_refusal() {
        let tracer = Tracer::new(Some(Arc::new(Discard)));
        assert_eq!(tracer.find_traced("q", &[]).queue, "q");
        assert_eq!(tracer.find_traced(&"q".repeat(1 << 20), &[]).queue, "");
    }
}

//! Records what happened to each message during a run, and which messages the faults affected.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use quorate_machine::message::Message;
use quorate_terms::partitions::split;
use serde::Serialize;
use tokio::time::Instant;

use crate::units::ms;

/// Maximum number of events kept. Later ones are only counted, unless they are faults.
const EVENTS_MAX: usize = 200_000;
const CONTENT_BYTES_MAX: usize = 256;

/// Where a message is stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Place {
    pub namespace: String,
    pub queue: String,
    pub partition: u32,
    pub position: u64,
}

impl Place {
    /// `namespace` may have a partition suffix, as in `shop@3`.
    pub(super) fn new(namespace: &str, queue: &str, position: u64) -> Self {
        let (namespace, partition) = split(namespace);
        let namespace = if namespace.is_empty() {
            "default"
        } else {
            namespace
        }
        .into();
        Self {
            namespace,
            queue: queue.into(),
            partition: partition.unwrap_or(0),
            position,
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace != "default" {
            write!(f, "{}/", self.namespace)?;
        }
        match self.partition {
            0 => write!(f, "{} #{}", self.queue, self.position),
            partition => write!(f, "{}[{partition}] #{}", self.queue, self.position),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    Published,
    Delivered,
    Redelivered,
    Settled,
    /// A fault begins.
    Fault,
    /// A fault continues or ends, or a worker has exited.
    Note,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Event {
    #[serde(skip)]
    at: Instant,
    pub at_ms: u64,
    pub kind: Kind,
    pub text: String,
    pub messages: Vec<Place>,
}

/// A text excerpt of a message, for the report.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Content {
    pub id: String,
    pub key: String,
    pub body: String,
    #[serde(skip)]
    body_hash: u64,
}

/// Why a message is in a report, most informative reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    /// A fault targeted the message.
    Hit,
    /// The same body was published to the message's queue again after a fault.
    Duplicate,
    /// The message was redelivered after a later message with the same key had been settled. Both
    /// messages get this reason.
    Reordered,
    Redelivered,
}

#[derive(Clone, Debug)]
pub(super) struct Timeline {
    began: Instant,
    pub events: Vec<Event>,
    pub contents: BTreeMap<Place, Content>,
    pub omitted: u64,
}

impl Timeline {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            events: Vec::new(),
            contents: BTreeMap::new(),
            omitted: 0,
        }
    }

    pub(super) fn add(&mut self, kind: Kind, text: impl Into<String>, messages: Vec<Place>) {
        self.add_at(Instant::now(), kind, text, messages);
    }

    pub(super) fn add_at(
        &mut self,
        at: Instant,
        kind: Kind,
        text: impl Into<String>,
        messages: Vec<Place>,
    ) {
        let event = Event {
            at,
            at_ms: ms(at - self.began),
            kind,
            text: text.into(),
            messages,
        };
        // Skip an event that repeats the previous one, since a client may retry a request many
        // times.
        if self
            .events
            .last()
            .is_some_and(|last| (&last.text, &last.messages) == (&event.text, &event.messages))
        {
            return;
        }
        if self.events.len() >= EVENTS_MAX && kind != Kind::Fault {
            self.omitted += 1;
            return;
        }
        self.events.insert(
            self.events.partition_point(|earlier| earlier.at <= at),
            event,
        );
    }

    pub(super) fn record_content(&mut self, place: &Place, message: &Message) {
        if self.contents.len() < EVENTS_MAX && !self.contents.contains_key(place) {
            let mut hasher = DefaultHasher::new();
            (&place.namespace, &place.queue, &message.key, &message.body).hash(&mut hasher);
            let start = |bytes: &[u8]| {
                String::from_utf8_lossy(&bytes[..bytes.len().min(CONTENT_BYTES_MAX)]).into()
            };
            let [id, key, body] = [message.id.as_bytes(), &message.key, &message.body].map(start);
            self.contents.insert(
                place.clone(),
                Content {
                    id,
                    key,
                    body,
                    body_hash: hasher.finish(),
                },
            );
        }
    }

    pub(super) fn affected_messages(&self) -> BTreeMap<&Place, Reason> {
        let mut found = BTreeMap::new();
        let mut first = BTreeMap::new();
        let mut is_after_fault = false;
        let mut mark = |place, reason: Reason| {
            found
                .entry(place)
                .and_modify(|known| *known = reason.min(*known))
                .or_insert(reason);
        };
        let mut last_settled = BTreeMap::<_, &Place>::new();
        for event in &self.events {
            is_after_fault |= event.kind == Kind::Fault;
            for place in &event.messages {
                match event.kind {
                    Kind::Fault => mark(place, Reason::Hit),
                    Kind::Redelivered => mark(place, Reason::Redelivered),
                    _ => {}
                }
                let Some(content) = self.contents.get(place) else {
                    continue;
                };
                let lane = (
                    &place.namespace,
                    &place.queue,
                    place.partition,
                    &content.key,
                );
                match (
                    event.kind,
                    last_settled
                        .get(&lane)
                        .filter(|later| later.position > place.position),
                ) {
                    (Kind::Settled, None) => drop(last_settled.insert(lane, place)),
                    (Kind::Redelivered, Some(later)) => {
                        [place, later]
                            .into_iter()
                            .for_each(|place| mark(place, Reason::Reordered));
                    }
                    _ => {}
                }
                let original = *first.entry(content.body_hash).or_insert(place);
                if original != place && is_after_fault && event.kind == Kind::Published {
                    [original, place]
                        .into_iter()
                        .for_each(|place| mark(place, Reason::Duplicate));
                }
            }
        }
        found
    }
}

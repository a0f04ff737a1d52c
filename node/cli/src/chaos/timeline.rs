//! Records what happened to each message during a run, and which messages the faults affected.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use quorate_machine::message::Message;
use quorate_terms::partitions::split;
use serde::Serialize;
use tokio::time::Instant;

use crate::json::printable;
use crate::units::ms;

/// Later events are counted but not kept, unless they are faults.
const EVENTS_MAX: usize = 200_000;
const BODY_CHARS_MAX: usize = 60;

/// Where a message is stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Place {
    pub namespace: String,
    pub queue: String,
    pub partition: u32,
    pub position: u64,
}

impl Place {
    /// `namespace` may name a partition.
    pub(super) fn new(namespace: &str, queue: &str, position: u64) -> Self {
        let (namespace, partition) = split(namespace);
        let namespace = if namespace.is_empty() { "default" } else { namespace }.into();
        Self { namespace, queue: queue.into(), partition: partition.unwrap_or(0), position }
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
    /// A fault goes on or ends, or a worker has exited.
    Note,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Event {
    pub at_ms: u64,
    pub kind: Kind,
    pub text: String,
    pub messages: Vec<Place>,
}

/// The start of a message, for people.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Content {
    pub id: String,
    pub key: String,
    pub body: String,
    #[serde(skip)]
    body_hash: u64,
}

/// Why a message is in a report, from the most telling reason on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    /// A fault was aimed at it.
    Hit,
    /// Its queue got the same body again after a fault.
    Duplicate,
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
        Self { began: Instant::now(), events: Vec::new(), contents: BTreeMap::new(), omitted: 0 }
    }

    pub(super) fn add(&mut self, kind: Kind, text: impl Into<String>, messages: Vec<Place>) {
        if self.events.len() >= EVENTS_MAX && kind != Kind::Fault {
            self.omitted += 1;
            return;
        }
        self.events.push(Event { at_ms: ms(self.began.elapsed()), kind, text: text.into(), messages });
    }

    pub(super) fn describe(&mut self, place: &Place, message: &Message) {
        if self.contents.len() < EVENTS_MAX && !self.contents.contains_key(place) {
            let mut hasher = DefaultHasher::new();
            (&place.namespace, &place.queue, &message.key, &message.body).hash(&mut hasher);
            let [id, key, body] =
                [message.id.as_bytes(), &message.key, &message.body].map(|it| printable(it, BODY_CHARS_MAX));
            self.contents.insert(place.clone(), Content { id, key, body, body_hash: hasher.finish() });
        }
    }

    pub(super) fn affected(&self) -> BTreeMap<&Place, Reason> {
        let (mut found, mut first, mut is_after_fault) = (BTreeMap::new(), BTreeMap::new(), false);
        let mut mark = |place, reason: Reason| {
            found.entry(place).and_modify(|known| *known = reason.min(*known)).or_insert(reason);
        };
        for event in &self.events {
            is_after_fault |= event.kind == Kind::Fault;
            for place in &event.messages {
                match event.kind {
                    Kind::Fault => mark(place, Reason::Hit),
                    Kind::Redelivered => mark(place, Reason::Redelivered),
                    _ => {}
                }
                let Some(content) = self.contents.get(place) else { continue };
                let original = *first.entry(content.body_hash).or_insert(place);
                if original != place && is_after_fault && event.kind == Kind::Published {
                    [original, place].into_iter().for_each(|place| mark(place, Reason::Duplicate));
                }
            }
        }
        found
    }
}

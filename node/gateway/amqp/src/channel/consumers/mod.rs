//! A channel's consumer sessions, and the deliveries that it holds.
//!
//! A session outlives its AMQP consumer while deliveries of it are unacknowledged. `basic.get` has passive
//! sessions of its own. Deliveries are known by their tags, since positions repeat between partitions.

mod attach;
mod deliver;
mod get;
mod settle;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use amq_protocol::types::ShortString;
use bytes::Bytes;
use quorate_client::{Consumer, DeclaredQueue, Delivery, Raw};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::request::Verdict;
use crate::declare::Consuming;
use crate::shared::Shared;

pub(super) struct Consumers {
    channel: u16,
    shared: Arc<Shared>,
    sources: BTreeMap<u64, Source>,
    last_source: u64,
    /// The source after this one is served first.
    served_last: u64,
    detaching: JoinSet<()>,
    /// The source of direct reply-to.
    replies: Option<u64>,
    /// By delivery tag.
    unacked: BTreeMap<u64, Held>,
    last_tag: u64,
    /// Settled in the open transaction, by delivery tag.
    deferred: BTreeMap<u64, (Verdict, Held)>,
    /// `no-ack` deliveries, each with the count of written bytes at which it is acknowledged.
    unwritten: VecDeque<(u64, Held)>,
    /// For each new consumer, and for the whole channel; 0: no limit.
    prefetch: u16,
    global_prefetch: u16,
}

struct Source {
    session: Consumer<Bytes, Raw>,
    queue: Arc<str>,
    /// Set if the session is limited to one partition, as those of `basic.get` are.
    partition: Option<u32>,
    /// The session's name in listings.
    name: String,
    state: State,
    rules: Consuming,
    /// When the queue was last asked for them, and the answer to come.
    refresh: (Instant, Option<AbortOnDropHandle<Option<DeclaredQueue>>>),
    /// The cluster drops its rejected messages.
    discards: bool,
    /// Its deliveries count against the channel's prefetch.
    is_limited: bool,
    /// It has no free credit, because the channel is at its prefetch.
    is_paused: bool,
    /// How many of its deliveries the channel holds.
    held: u32,
    /// Settles may be in flight.
    is_dirty: bool,
    _share: OwnedSemaphorePermit,
}

#[derive(PartialEq)]
enum State {
    Consuming {
        tag: ShortString,
        no_ack: bool,
        prefetch: u16,
    },
    /// It serves `basic.get`. Unless it `lingers` until the next tick, it ends as soon as it holds nothing.
    Polling {
        lingers: bool,
    },
    Cancelled,
}

struct Held {
    /// Without its content.
    delivery: Delivery<Bytes>,
    source: u64,
    since: Instant,
    extended: Instant,
}

impl Consumers {
    pub(super) fn new(channel: u16, shared: Arc<Shared>) -> Self {
        Self {
            channel,
            shared,
            sources: BTreeMap::new(),
            last_source: 0,
            served_last: 0,
            detaching: JoinSet::new(),
            replies: None,
            unacked: BTreeMap::new(),
            last_tag: 0,
            deferred: BTreeMap::new(),
            unwritten: VecDeque::new(),
            prefetch: 0,
            global_prefetch: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    /// The queue for direct reply-to.
    pub(super) fn replies(&self) -> Option<Arc<str>> {
        self.sources
            .get(&self.replies?)
            .map(|source| Arc::clone(&source.queue))
    }
}

//! A channel's consumer sessions, and the deliveries that it holds.
//!
//! A session outlives its AMQP consumer while any of its deliveries are unacknowledged. `basic.get`
//! uses separate sessions. Deliveries are identified by their AMQP delivery tag, since messages in
//! different partitions can have the same position.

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

use super::request::Settlement;
use crate::declare::Consuming;
use crate::shared::ConnectionState;

pub(super) struct Consumers {
    channel: u16,
    shared: Arc<ConnectionState>,
    sources: BTreeMap<u64, Source>,
    last_source: u64,
    /// The id of the source (consumer session) that delivered last, for round-robin delivery.
    served_last: u64,
    detaching: JoinSet<bool>,
    /// Whether a settle was refused, or was not applied in time.
    has_dropped_settles: bool,
    /// The id of the source that consumes direct reply-to messages.
    replies: Option<u64>,
    /// Unacknowledged deliveries, by delivery tag.
    unacked: BTreeMap<u64, Held>,
    last_tag: u64,
    /// Deliveries settled in the open transaction, by delivery tag.
    deferred: BTreeMap<u64, (Settlement, Held)>,
    /// `no-ack` deliveries not yet written to the socket, each with its end offset in the output. A
    /// delivery is acknowledged once the socket has been written up to that offset.
    unwritten: VecDeque<(u64, Held)>,
    /// The prefetch for each new consumer, and for the whole channel. 0 means no limit.
    prefetch: u16,
    global_prefetch: u16,
}

struct Source {
    session: Consumer<Bytes, Raw>,
    queue: Arc<str>,
    /// The partition that the session is limited to, if any. `basic.get` uses such sessions.
    partition: Option<u32>,
    /// The session's name in the cluster's list of consumers.
    name: String,
    state: State,
    rules: Consuming,
    /// When the latest refresh of `rules` began, and its task until the result is applied.
    refresh: (Instant, Option<AbortOnDropHandle<Option<DeclaredQueue>>>),
    /// Whether the cluster drops the messages that this consumer rejects.
    discards: bool,
    /// Whether this consumer's deliveries count against the channel's prefetch.
    is_limited: bool,
    /// Whether the session's free credit is withdrawn because the channel is at its prefetch limit.
    is_paused: bool,
    /// How many of this session's deliveries the channel holds.
    held: u32,
    /// Whether the session may have settles in flight.
    is_dirty: bool,
    /// Whether the last wait for settles timed out.
    is_stuck: bool,
    _share: OwnedSemaphorePermit,
}

#[derive(PartialEq)]
enum State {
    Consuming {
        tag: ShortString,
        no_ack: bool,
        prefetch: u16,
    },
    /// The session serves `basic.get`, and ends once it holds no deliveries. With `lingers`, it
    /// stays open until the next timer tick.
    Polling {
        lingers: bool,
    },
    Cancelled,
}

struct Held {
    /// The delivery, with its body and metadata cleared.
    delivery: Delivery<Bytes>,
    source: u64,
    since: Instant,
    extended: Instant,
}

impl Consumers {
    pub(super) fn new(channel: u16, shared: Arc<ConnectionState>) -> Self {
        Self {
            channel,
            shared,
            sources: BTreeMap::new(),
            last_source: 0,
            served_last: 0,
            detaching: JoinSet::new(),
            has_dropped_settles: false,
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

    /// The name of this channel's direct reply-to queue, if it consumes from one.
    pub(super) fn reply_queue(&self) -> Option<Arc<str>> {
        self.sources
            .get(&self.replies?)
            .map(|source| Arc::clone(&source.queue))
    }
}

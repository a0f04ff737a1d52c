//! The row of a subscription.

use prost::Message;

use super::row::{Limits, Queue};
use crate::command::{Order, Role, Settings};

/// A subscription's settings, delivery progress and counters. See [`super::Table::Sub`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Sub {
    /// The subscription's settings, with the defaults filled in.
    #[prost(message, required, tag = "1")]
    pub settings: Settings,
    /// The first position that was never leased.
    #[prost(uint64, tag = "2")]
    pub cursor: u64,
    /// The token of the next lease; starts at the queue's `first_token`.
    #[prost(uint64, tag = "3")]
    pub next_token: u64,
    /// The number of leased messages.
    #[prost(uint64, tag = "4")]
    pub leased: u64,
    /// The number of ready messages below the cursor, such as those that were requeued.
    #[prost(uint64, tag = "5")]
    pub returned: u64,
    /// The number of messages that wait for their retry backoff.
    #[prost(uint64, tag = "6")]
    pub retrying: u64,
    /// Encoded size of all messages that are done.
    #[prost(uint64, tag = "7")]
    pub bytes_done: u64,
    /// The number of attached consumers.
    #[prost(uint32, tag = "8")]
    pub consumers: u32,
    /// The number of attached consumers that have credit left.
    #[prost(uint32, tag = "9")]
    pub waiting: u32,
    /// The consumer that was served last. The next round of deliveries starts with the consumer
    /// after it.
    #[prost(uint64, tag = "10")]
    pub last_served: u64,
    /// The revision of the settings and filter; starts at 1.
    #[prost(uint64, tag = "11")]
    pub revision: u64,
    #[prost(bool, tag = "12")]
    pub paused: bool,
    /// Whether the subscription has a filter, which is stored in [`super::Table::Filter`].
    #[prost(bool, tag = "13")]
    pub filtered: bool,
    /// The first position that the subscription has not scanned yet; 0 if it has scanned
    /// everything. Scanning classifies each message as ready, delayed or filtered out.
    #[prost(uint64, tag = "14")]
    pub unseen_from: u64,
    /// The number of messages that are not due yet.
    #[prost(uint64, tag = "15")]
    pub delayed: u64,
    /// The number of parked messages, including those that block later ones.
    #[prost(uint64, tag = "16")]
    pub parked: u64,
    /// The number of messages that wait behind other messages of their key.
    #[prost(uint64, tag = "17")]
    pub queued: u64,
    /// The number of `queued` messages whose key is parked.
    #[prost(uint64, tag = "18")]
    pub queued_parked: u64,
    #[prost(message, required, tag = "19")]
    pub counts: Counts,
    /// The subscription's permanent id, called its seat. It is the id that the subscription was
    /// created with. Consumers are listed under it, so that their rows stay in place when a seek or
    /// purge gives the subscription a new id.
    #[prost(uint32, tag = "20")]
    pub seat: u32,
    /// The number of ready messages that are suspected of crashing consumers, and so are delivered
    /// alone. Not counted in order `total`.
    #[prost(uint64, tag = "21")]
    pub suspects: u64,
    /// When the subscription was paused, if it is paused now.
    #[prost(uint64, tag = "22")]
    pub paused_ms: u64,
    /// When the last consumer left, if none is attached.
    #[prost(uint64, tag = "23")]
    pub left_ms: u64,
    /// Whether the subscription has forward rules, which are stored in [`super::Table::Forward`].
    #[prost(bool, tag = "24")]
    pub forwards: bool,
    /// Whether the queue's dead-letter exchange applies to this subscription.
    #[prost(bool, tag = "25")]
    pub dead_letters: bool,
    /// The number of passive consumers.
    #[prost(uint32, tag = "26")]
    pub passive: u32,
    /// Whether one of the subscription's consumers is exclusive.
    #[prost(bool, tag = "27")]
    pub exclusive: bool,
    /// If set, all non-passive consumers except the oldest are on standby.
    #[prost(bool, tag = "28")]
    pub single_active: bool,
    /// Whether any of the subscription's consumers may have a priority.
    #[prost(bool, tag = "29")]
    pub ranked: bool,
    /// The total body size of the messages that are ready or wait behind their key, according to
    /// [`super::Table::BodySizes`].
    #[prost(uint64, tag = "30")]
    pub ready_body_bytes: u64,
    /// How long the statuses of finished messages are kept. Copied from the subscription's options.
    #[prost(uint64, tag = "31")]
    pub keep_status_ms: u64,
    /// The rate and concurrency limits. Copied from the subscription's options.
    #[prost(message, optional, tag = "32")]
    pub limits: Option<Limits>,
    /// How many times the rate and concurrency limits have changed.
    #[prost(uint64, tag = "33")]
    pub limits_revision: u64,
    /// The number of ready messages that their tenant's limit holds back. They are not counted in
    /// `suspects`.
    #[prost(uint64, tag = "34")]
    pub throttled: u64,
    /// Set after the rate or concurrency limits have changed. All throttled messages then become
    /// ordinary ready ones again before anything is delivered.
    #[prost(bool, tag = "35")]
    pub is_rethrottling: bool,
    /// The id under which the subscription's message statuses are stored; 0 if it keeps none.
    /// Garbage collection treats this id like a subscription id. Status ids count down from
    /// `u32::MAX`, so the two kinds never collide.
    #[prost(uint32, tag = "36")]
    pub status_set: u32,
    /// Whether the subscription's messages are workflow runs.
    #[prost(bool, tag = "37")]
    pub is_workflow: bool,
    /// The number of the subscription's messages whose outcome a workflow run waits for. See
    /// [`super::Table::ReturnAddress`].
    #[prost(uint64, tag = "38")]
    pub return_addresses: u64,
    /// Keeps the order by key after a running queue is partitioned. The other partitions deliver
    /// nothing until partition 0 has finished its messages below this position. 0 means that they
    /// need not wait. See [`crate::command::SubDefinition::cut`].
    #[prost(uint64, tag = "39")]
    pub cut: u64,
    /// In partition 0 of a newly partitioned queue: how far the search for unfinished messages from
    /// before the partitioning has got. The other partitions no longer wait for messages below this
    /// position.
    #[prost(uint64, tag = "40")]
    pub cut_checked: u64,
    /// Whether the subscription delivers nothing here, because partition 0 still has messages from
    /// before the queue was partitioned.
    #[prost(bool, tag = "41")]
    pub is_held: bool,
    /// The lowest token for new leases, so that a key's fencing tokens keep rising when the key
    /// moves to another partition. See [`crate::command::SubDefinition::token_floor`].
    #[prost(uint64, tag = "42")]
    pub token_floor: u64,
}

/// Counts a subscription's messages by outcome, since its creation or last seek.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Counts {
    /// Messages that were acknowledged.
    #[prost(uint64, tag = "1")]
    pub acknowledged: u64,
    /// Attempts that failed: the lease expired, or the consumer asked to retry or park the message.
    #[prost(uint64, tag = "2")]
    pub failed: u64,
    /// Messages that expired.
    #[prost(uint64, tag = "3")]
    pub expired: u64,
    /// Messages that were discarded.
    #[prost(uint64, tag = "4")]
    pub discarded: u64,
    /// Messages that were dropped by a queue limit or by retention.
    #[prost(uint64, tag = "5")]
    pub dropped: u64,
    /// Copies that the subscription's forward rules published.
    #[prost(uint64, tag = "6")]
    pub forwarded: u64,
    /// Copies that the subscription's forward rules could not publish.
    #[prost(uint64, tag = "7")]
    pub not_forwarded: u64,
}

impl Sub {
    /// The number of consumers that are not passive.
    pub(crate) fn non_passive_consumers(&self) -> u32 {
        self.consumers.saturating_sub(self.passive)
    }

    /// Updates the counters for a consumer's change of role. Pass `Shared` as `from` when a
    /// consumer attaches, and as `to` when it detaches.
    pub(crate) fn change_role(&mut self, from: Role, to: Role) {
        self.passive = (self.passive + u32::from(to == Role::Passive))
            .saturating_sub((from == Role::Passive).into());
        self.exclusive = to == Role::Exclusive || self.exclusive && from != Role::Exclusive;
    }

    /// Whether the subscription grants no new leases, because it is paused or waits for partition
    /// 0.
    pub(crate) fn is_stopped(&self) -> bool {
        self.paused || self.is_held
    }

    pub(crate) fn has_total_order(&self) -> bool {
        self.settings.order() == Order::Total
    }

    pub(crate) fn is_keyed(&self) -> bool {
        self.settings.order() == Order::Key
    }

    /// Whether the subscription has options, which are stored in [`super::Table::SubOptions`].
    pub(crate) fn has_options(&self) -> bool {
        self.keep_status_ms != 0 || self.limits.is_some()
    }

    /// The number of ready messages below the cursor, excluding suspected poison messages.
    pub(crate) fn non_suspect_ready(&self) -> u64 {
        self.returned.saturating_sub(self.suspects)
    }

    /// Messages that are not done, including those not scanned yet.
    pub(crate) fn length(&self, queue: &Queue) -> u64 {
        self.unfinished_below_cursor() + queue.published_count_from(self.cursor)
    }

    /// The unfinished messages below the cursor.
    pub(crate) fn unfinished_below_cursor(&self) -> u64 {
        self.leased + self.returned + self.retrying + self.delayed + self.parked + self.queued
    }

    /// The position after the last scanned message. `tail` is the queue's next position.
    pub(crate) fn scanned_end(&self, tail: u64) -> u64 {
        if self.unseen_from == 0 {
            tail
        } else {
            self.unseen_from
        }
    }
}

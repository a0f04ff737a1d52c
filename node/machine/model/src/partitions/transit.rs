//! Messages and queue definition changes waiting to be relayed to another partition.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_machine::command::{Address, AddressKind, Cargo, TrimRelayed};
use quorate_machine::limits::{DEFINITIONS_IN_TRANSIT_MAX, PENDING_COPIES_MAX, TRANSIT_BYTES_MAX};
use quorate_machine::reply::{Outcome, Refusal, Reply, Span};

use super::relay::Marker;
use super::{Placing, Source, partition, plain};
use crate::naive::Naive;

/// Identifies an outbox to another partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Way {
    /// The namespace's name, without an `@partition` suffix.
    pub namespace: String,
    /// The sending partition, which stores the outbox.
    pub source: u32,
    /// The destination partition. Unused for queue definitions, each of which names its own
    /// targets.
    pub target: u32,
    /// The kind of items that this outbox relays, such as messages or queue definitions.
    pub cargo: Cargo,
    /// The target queue's name. Empty for queue definitions, and for messages that are routed by
    /// subject.
    pub queue: String,
    /// For messages already assigned to the target partition: the id of their queue in the source
    /// partition.
    pub queue_id: u64,
}

impl Way {
    /// Identifies this partition's outbox to partition 0, for one kind of item and one queue.
    pub(crate) fn to_partition_zero(namespace: &str, cargo: Cargo, queue: &str) -> Self {
        Self {
            namespace: plain(namespace).into(),
            source: partition(namespace),
            target: 0,
            cargo,
            queue: queue.into(),
            queue_id: 0,
        }
    }
}

/// One item in an outbox to another partition: messages that were published together, or one queue
/// definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parcel {
    /// The outbox in which this item waits to be relayed.
    pub way: Way,
    /// The encoded messages, which have consecutive relay sequence numbers.
    pub messages: Vec<Bytes>,
    /// Whether the messages are dead letters or forwarded copies.
    pub is_forwarded: bool,
    /// If an exchange chose the messages' queue: that queue's id in partition 0.
    pub routed_to: Option<u64>,
    /// The partitions to which this item must be relayed.
    pub targets: std::ops::Range<u32>,
    /// The workflow run that this item's single message is addressed to, if any.
    pub address: Option<Address>,
}

impl Parcel {
    pub(crate) fn new(way: Way, messages: Vec<Bytes>) -> Self {
        Self {
            targets: way.target..way.target + 1,
            way,
            messages,
            is_forwarded: false,
            routed_to: None,
            address: None,
        }
    }
}

/// What a Raft entry did to a message that is relayed between partitions. One shard's model cannot
/// check a relay alone, so it records these steps for a check across all shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Movement {
    /// A batch of messages or a queue definition was added to an outbox to another partition.
    Sent {
        /// The relay sequence number of the batch's first message.
        number: u64,
        /// The batch or queue definition that was added to the outbox.
        parcel: Parcel,
    },
    /// A partition received a relayed message or queue definition.
    Taken {
        /// The receiving partition, as `namespace@partition`.
        target: String,
        /// The partition that relayed the message or queue definition.
        source: u32,
        /// The relay sequence number that the source partition gave it.
        number: u64,
        /// The encoded message or queue definition that was received.
        message: Bytes,
        /// Whether the message was discarded, because an exchange had routed it to a queue that has
        /// since been deleted.
        is_discarded: bool,
    },
    /// A batch of messages or a queue definition was removed from its outbox to another partition.
    Trimmed {
        /// The relay sequence number of the batch's first message.
        number: u64,
        /// The batch or queue definition that was removed. It has no targets if its queue was
        /// deleted.
        parcel: Parcel,
    },
}

/// A shard's state for relaying messages between partitions: its outboxes, and what it has
/// received.
#[derive(Clone, Debug, Default)]
pub struct Transit {
    /// The batches and queue definitions that wait to be relayed, by their first relay sequence
    /// number.
    pub parcels: BTreeMap<u64, Parcel>,
    /// What the last Raft entry added to, removed from or received from outboxes between
    /// partitions.
    pub movements: Vec<Movement>,
    pub(super) last_number: u64,
    /// How far each outbox of another partition has been received. Keyed by namespace id, queue id
    /// (or 0), source partition and kind of item.
    pub(super) markers: BTreeMap<(u32, u64, u32, Cargo), Marker>,
    /// Partition 0's progress in receiving messages from partitions that lack the target queue.
    /// Keyed by namespace id, source partition and queue name.
    pub(super) passed: BTreeMap<(u32, u32, String), u64>,
    /// The highest `Relay::floor` received, by namespace id and source partition. The source has
    /// deleted all its batches with lower relay sequence numbers.
    pub(super) floors: BTreeMap<(u32, u32), u64>,
    /// The partitions that are down, by namespace id. Messages without a key are not placed in
    /// them.
    pub(super) avoided: BTreeMap<u32, Vec<u32>>,
    /// When each outbox to another partition was created or last had delivered items removed. 0
    /// before format version 7.
    pub(super) progress_ms: BTreeMap<Way, u64>,
    /// How the current command assigns messages to partitions.
    pub(crate) placing: Placing,
    /// Whether the message being published was triggered by a fan-in or an event.
    pub(crate) is_joining: bool,
    /// Set while a workflow step is republished, so that its message id is not deduplicated.
    pub(crate) allows_duplicates: bool,
    /// The partition that relayed the fan-in or event change that is being applied. The change may
    /// publish a message to a queue. This field is set only if that partition still has earlier
    /// messages to relay to the same queue.
    pub(crate) behind: Option<u32>,
    /// Whether the message being published ends a wait for an event, and replaces the delayed
    /// message that served as the wait's timer.
    pub(crate) replaces_timer: bool,
    /// Who publishes the messages being stored: a client, an outbox or a forward rule.
    pub(crate) source: Source,
    /// Links the message being published to a workflow run, if it is a step, signal, cancel or
    /// resume.
    pub(crate) address: Option<Address>,
    /// The range of relay sequence numbers that the current command has used for messages to other
    /// partitions.
    pub(crate) span: Option<Span>,
}

impl Naive {
    /// The partitions that still have to receive a relayed batch: none if its queue was deleted.
    pub fn targets_of(&self, parcel: &Parcel) -> std::ops::Range<u32> {
        let id = parcel.way.queue_id;
        if id == 0 || self.queues.values().any(|queue| queue.id == id) {
            parcel.targets.clone()
        } else {
            parcel.way.target..parcel.way.target
        }
    }

    /// Whether a partition has anything waiting to be relayed to another partition.
    pub(crate) fn has_pending_relays(&self, namespace: &str) -> bool {
        let is_own =
            |way: &Way| way.namespace == plain(namespace) && way.source == partition(namespace);
        self.transit
            .parcels
            .values()
            .any(|parcel| is_own(&parcel.way))
    }

    pub(crate) fn has_outbox(&self, way: &Way) -> bool {
        self.transit
            .parcels
            .values()
            .any(|parcel| parcel.way == *way)
    }

    /// Whether another partition already accepted the messages being published, and they only pass
    /// through this one.
    pub(crate) fn is_passing_through(&self) -> bool {
        self.has_joins && self.transit.placing == Placing::Passing
    }

    fn note_progress(&mut self, way: &Way) {
        self.transit
            .progress_ms
            .insert(way.clone(), if self.has_joins { self.now_ms } else { 0 });
    }

    pub(crate) fn check_outbox_capacity(&self, way: &Way) -> Result<(), Refusal> {
        if self.is_passing_through() {
            return Ok(());
        }
        let parcels = self
            .transit
            .parcels
            .values()
            .filter(|parcel| parcel.way == *way);
        let all = parcels.flat_map(|parcel| &parcel.messages);
        let messages = all.clone().count() as u64;
        let bytes = all.map(|message| message.len() as u64).sum();
        if way.cargo == Cargo::Definitions
            && (messages >= DEFINITIONS_IN_TRANSIT_MAX || bytes >= TRANSIT_BYTES_MAX)
        {
            let what = "changes of queues that wait for a partition";
            return Err(Refusal::LimitReached {
                what,
                limit: DEFINITIONS_IN_TRANSIT_MAX,
            });
        }
        let with_reserve = |limit: u64| match self.transit.address.as_ref().map(Address::kind) {
            None => limit,
            Some(AddressKind::Step) => limit + limit / 4,
            Some(_) => limit + limit / 2,
        };
        if messages >= with_reserve(PENDING_COPIES_MAX) || bytes >= with_reserve(TRANSIT_BYTES_MAX)
        {
            return Err(Refusal::TransitFull {
                partition: way.target,
                messages,
                bytes,
            });
        }
        Ok(())
    }

    /// Appends an item to its outbox to another partition, and returns its relay sequence number.
    pub(crate) fn send_parcel(&mut self, mut parcel: Parcel) -> u64 {
        parcel.address.clone_from(&self.transit.address);
        if !self.has_outbox(&parcel.way) {
            self.note_progress(&parcel.way);
        }
        let transit = &mut self.transit;
        let number = transit.last_number.max(self.numbers_from) + 1;
        transit.last_number = number + parcel.messages.len() as u64 - 1;
        let first = transit.span.map_or(number, |span| span.first);
        transit.span = Some(Span {
            first,
            last: transit.last_number,
        });
        transit.movements.push(Movement::Sent {
            number,
            parcel: parcel.clone(),
        });
        transit.parcels.insert(number, parcel);
        number
    }

    pub(crate) fn trim_relayed(&mut self, command: &TrimRelayed) -> Outcome {
        for &number in &command.numbers {
            if let Some(parcel) = self.transit.parcels.remove(&number) {
                self.note_progress(&parcel.way);
                let parcel = Parcel {
                    targets: self.targets_of(&parcel),
                    ..parcel
                };
                if parcel.targets.is_empty() {
                    self.report_lost_step(&parcel);
                }
                self.transit
                    .movements
                    .push(Movement::Trimmed { number, parcel });
            }
        }
        Ok(Reply::Done)
    }
}

impl Transit {
    /// Drops part of the relay state. An outbox is kept if `has_way` returns true for it. A
    /// namespace's record of received messages is kept if `has_id` returns true for its id.
    pub(crate) fn retain(&mut self, has_way: &dyn Fn(&Way) -> bool, has_id: &dyn Fn(&u32) -> bool) {
        self.parcels.retain(|_, parcel| has_way(&parcel.way));
        self.progress_ms.retain(|way, _| has_way(way));
        self.markers.retain(|(id, ..), _| has_id(id));
        self.passed.retain(|(id, ..), _| has_id(id));
        self.floors.retain(|(id, _), _| has_id(id));
        self.avoided.retain(|id, _| has_id(id));
    }
}

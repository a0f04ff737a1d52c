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
    /// The destination partition. Each definition names its own targets instead.
    pub target: u32,
    /// The kind of parcels that the outbox holds.
    pub cargo: Cargo,
    /// Empty for definitions, and for messages that are routed by subject.
    pub queue: String,
    /// For placed messages: the id of their queue in the source partition.
    pub queue_id: u64,
}

impl Way {
    /// The outbox from this partition to partition 0.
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

/// Messages that were published together, or one definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parcel {
    /// Its outbox.
    pub way: Way,
    /// The messages, which have consecutive numbers.
    pub messages: Vec<Bytes>,
    /// Whether they are dead letters or forwarded copies.
    pub is_forwarded: bool,
    /// If an exchange chose the messages' queue: that queue's id in partition 0.
    pub routed_to: Option<u64>,
    /// The partitions that must receive it.
    pub targets: std::ops::Range<u32>,
    /// The workflow run that the parcel's single message belongs to, if any.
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

/// What an entry did to a message in transit. Checking it needs the models of all shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Movement {
    /// A parcel entered its outbox.
    Sent {
        /// The number of its first message.
        number: u64,
        /// The parcel.
        parcel: Parcel,
    },
    /// A partition received a message or a definition.
    Taken {
        /// The partition, as `namespace@partition`.
        target: String,
        /// The partition that sent it.
        source: u32,
        /// Its number in the source partition.
        number: u64,
        /// Its content.
        message: Bytes,
        /// Whether it was discarded, because an exchange had routed it to a queue that has since
        /// been deleted.
        is_discarded: bool,
    },
    /// A parcel left its outbox.
    Trimmed {
        /// The number of its first message.
        number: u64,
        /// The parcel. It has no targets if its queue was deleted.
        parcel: Parcel,
    },
}

/// What a shard knows about messages between partitions.
#[derive(Clone, Debug, Default)]
pub struct Transit {
    /// The parcels that wait to be relayed, by the relay number of their first message.
    pub parcels: BTreeMap<u64, Parcel>,
    /// The parcels and messages that the last entry sent, received or trimmed.
    pub movements: Vec<Movement>,
    pub(super) last_number: u64,
    /// How far each outbox of another partition has been received. Keyed by namespace id, queue id
    /// (or 0), source partition and cargo.
    pub(super) markers: BTreeMap<(u32, u64, u32, Cargo), Marker>,
    /// How far partition 0 has received the messages for queues that their sender lacks, by
    /// namespace id, source partition and queue name.
    pub(super) passed: BTreeMap<(u32, u32, String), u64>,
    /// The highest `Relay::floor` received, by namespace id and source partition.
    pub(super) floors: BTreeMap<(u32, u32), u64>,
    /// The partitions that are down, by the namespace's id.
    pub(super) avoided: BTreeMap<u32, Vec<u32>>,
    /// When each outbox was created or last trimmed; 0 before version 7.
    pub(super) progress_ms: BTreeMap<Way, u64>,
    /// How the current command places messages.
    pub(crate) placing: Placing,
    /// The message of a fan-in or an event is being published.
    pub(crate) is_joining: bool,
    /// Set while a workflow step is republished, so that its message id is not deduplicated.
    pub(crate) allows_duplicates: bool,
    /// The partition that relayed the current `Join`, if it still has earlier messages to relay to
    /// the join's queue.
    pub(crate) behind: Option<u32>,
    /// The message being published replaces the delayed copy that served as its timeout.
    pub(crate) replaces_timer: bool,
    /// The source of the messages being stored.
    pub(crate) source: Source,
    /// Links the message being published to a workflow run, if it is a step, signal, cancel or
    /// resume.
    pub(crate) address: Option<Address>,
    /// The relay numbers of the messages that the current command has sent.
    pub(crate) span: Option<Span>,
}

impl Naive {
    /// The partitions that still have to get a parcel: none if its queue was deleted.
    pub fn targets_of(&self, parcel: &Parcel) -> std::ops::Range<u32> {
        let id = parcel.way.queue_id;
        if id == 0 || self.queues.values().any(|queue| queue.id == id) {
            parcel.targets.clone()
        } else {
            parcel.way.target..parcel.way.target
        }
    }

    /// Whether a partition has anything in transit.
    pub(crate) fn has_parcels(&self, namespace: &str) -> bool {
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

    /// Whether the current messages were accepted elsewhere, and only pass through this partition.
    pub(crate) fn is_passing(&self) -> bool {
        self.has_joins && self.transit.placing == Placing::Passing
    }

    fn note_progress(&mut self, way: &Way) {
        self.transit
            .progress_ms
            .insert(way.clone(), if self.has_joins { self.now_ms } else { 0 });
    }

    pub(crate) fn check_outbox_capacity(&self, way: &Way) -> Result<(), Refusal> {
        if self.is_passing() {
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

    /// Appends a parcel to its outbox, and returns its number.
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
    /// Drops the outboxes and relay progress markers of all partitions except those that the
    /// predicates accept.
    pub(crate) fn retain(&mut self, has_way: &dyn Fn(&Way) -> bool, has_id: &dyn Fn(&u32) -> bool) {
        self.parcels.retain(|_, parcel| has_way(&parcel.way));
        self.progress_ms.retain(|way, _| has_way(way));
        self.markers.retain(|(id, ..), _| has_id(id));
        self.passed.retain(|(id, ..), _| has_id(id));
        self.floors.retain(|(id, _), _| has_id(id));
        self.avoided.retain(|id, _| has_id(id));
    }
}

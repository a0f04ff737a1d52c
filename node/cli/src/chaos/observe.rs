//! Translates commands, replies and effects into the messages that they are about.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use prost::Message as _;
use quorate_machine::command::{OnFull, Op, Outcome, PublishTo, SettleRange};
use quorate_machine::effect::Effect;
use quorate_machine::message::Message;
use quorate_machine::read;
use quorate_machine::reply::{Placed, PositionRun, Reply};
use quorate_storage::state::State;
use tokio::time::Instant;

use super::timeline::{Kind, Place, Timeline};

/// What a client's command settles and publishes.
pub(super) struct Write {
    /// When the command was proposed. The timeline uses this because the reply comes after the
    /// deliveries that the command causes.
    proposed: Instant,
    namespace: String,
    pub settles: Vec<(Outcome, Place)>,
    pub batches: Vec<PublishTo>,
    /// Identifies the write across retries: whether it is a transaction, its producer and its
    /// sequence number.
    pub identity: Option<(bool, u64, u64)>,
}

impl Write {
    pub(super) fn of(state: &State, op: &Op) -> Option<Self> {
        let proposed = Instant::now();
        let namespace = String::new();
        let mut write = Self {
            proposed,
            namespace,
            settles: Vec::new(),
            batches: Vec::new(),
            identity: None,
        };
        match op {
            Op::Settle(settle) => {
                let state = state.read();
                let consumer = read::consumer(&state, settle.consumer).ok()??;
                let (namespace, queue) =
                    read::queue_names(&state, consumer.namespace, consumer.queue).ok()??;
                write.namespace = namespace;
                settle
                    .ranges
                    .iter()
                    .for_each(|range| write.settle(&queue, range));
            }
            Op::Transact(all) => {
                write.namespace = all.namespace.clone();
                write.batches = all.publish.clone();
                write.identity = (all.producer != 0).then_some((true, all.producer, all.seq));
                all.settle
                    .iter()
                    .for_each(|lease| write.settle(&lease.queue, &lease.range));
            }
            Op::Publish(one) => {
                let queue = one.queue.clone();
                let lengths = one.lengths.clone();
                let messages = one.messages.clone();
                write.namespace.clone_from(&one.namespace);
                write.batches = vec![PublishTo {
                    queue,
                    lengths,
                    messages,
                    attributes: 0,
                }];
                write.identity =
                    (one.producer != 0).then_some((false, one.producer, one.first_seq));
            }
            _ => {}
        }
        Some(write).filter(|write| !write.settles.is_empty() || !write.batches.is_empty())
    }

    fn settle(&mut self, queue: &str, range: &SettleRange) {
        let positions = (range.first_position..u64::MAX).take(range.count.min(1024) as usize);
        let each = positions.map(|position| {
            (
                range.outcome(),
                Place::new(&self.namespace, queue, position),
            )
        });
        self.settles
            .extend(each.filter(|(outcome, _)| *outcome != Outcome::Extend));
    }

    pub(super) fn acknowledged(&self) -> Vec<Place> {
        self.settles
            .iter()
            .filter(|(outcome, _)| *outcome == Outcome::Ack)
            .map(|it| it.1.clone())
            .collect()
    }

    /// The number of messages that it publishes.
    pub(super) fn published(&self) -> usize {
        self.batches.iter().map(|batch| batch.lengths.len()).sum()
    }

    /// A target queue that may be reported as full: any if the command also settles messages,
    /// otherwise one that rejects publishes at its limit.
    pub(super) fn fillable(&self, state: &State) -> Option<&str> {
        let rejects = |queue: &str| {
            read::queue(&state.read(), &self.namespace, queue)
                .is_ok_and(|it| it.queue.on_full() == OnFull::Reject)
        };
        self.batches
            .iter()
            .map(|batch| &*batch.queue)
            .find(|queue| !self.settles.is_empty() || rejects(queue))
    }

    /// Records what the command did. Returns the messages that it published.
    pub(super) fn record(&self, reply: &Reply, timeline: &mut Timeline) -> Vec<Place> {
        let (refused, placed) = match reply {
            Reply::Settled(settled) => (&settled.refused[..], Vec::new()),
            Reply::Transacted(done) if !done.duplicate => (&[][..], done.published.clone()),
            Reply::Published { positions } | Reply::Relaying { positions, .. } => {
                let queue = self
                    .batches
                    .first()
                    .map(|batch| batch.queue.clone())
                    .unwrap_or_default();
                (
                    &[][..],
                    vec![Placed {
                        queue,
                        positions: positions.clone(),
                        nth: 0,
                    }],
                )
            }
            _ => return Vec::new(),
        };
        for (outcome, place) in &self.settles {
            let is_refused = refused
                .iter()
                .any(|it| place.position.wrapping_sub(it.first_position) < it.count.into());
            let text = match outcome {
                _ if is_refused => "not settled, because the lease had ended",
                Outcome::Ack => "acknowledged",
                Outcome::Retry => "failed, to be retried",
                Outcome::Park => "parked",
                _ => "released",
            };
            timeline.add_at(self.proposed, Kind::Settled, text, vec![place.clone()]);
        }
        placed
            .iter()
            .flat_map(|placed| self.record_batch(placed, timeline))
            .collect()
    }

    fn record_batch(
        &self,
        Placed {
            queue,
            positions,
            nth,
        }: &Placed,
        timeline: &mut Timeline,
    ) -> Vec<Place> {
        let each = |run: &PositionRun| {
            let PositionRun {
                first_position: first,
                count,
                duplicate,
            } = *run;
            (0..u64::from(count)).map(move |at| (first != 0).then_some((first + at, duplicate)))
        };
        let positions = Vec::from_iter(positions.iter().flat_map(each));
        // If routing gave this queue only some of the batch, their contents are recorded on
        // delivery.
        let batch = self
            .batches
            .get(*nth as usize)
            .filter(|batch| batch.lengths.len() == positions.len());
        let mut rest = batch.map(|it| it.messages.clone()).unwrap_or_default();
        let mut places = Vec::new();
        for (at, position) in positions.into_iter().enumerate() {
            let encoded =
                batch.map(|batch| rest.split_to(rest.len().min(batch.lengths[at] as usize)));
            // A message in transit to another partition has no position yet.
            let Some((position, is_duplicate)) = position else {
                continue;
            };
            let place = Place::new(&self.namespace, queue, position);
            encoded
                .and_then(|it| Message::decode(it).ok())
                .inspect(|message| timeline.describe(&place, message));
            let text = if is_duplicate {
                "published again, and deduplicated"
            } else {
                "published"
            };
            timeline.add_at(self.proposed, Kind::Published, text, vec![place.clone()]);
            places.push(place);
        }
        places
    }
}

/// Records the deliveries among these effects. Returns whether there were any.
pub(super) fn record_deliveries(
    state: &State,
    effects: &[Effect],
    timeline: &Mutex<Timeline>,
) -> bool {
    let mut delivered = BTreeMap::new();
    for effect in effects {
        let Effect::Assigned { consumer, lease } = effect else {
            continue;
        };
        let state = state.read();
        let Ok(Some((namespace, queue))) = read::queue_names(&state, lease.namespace, lease.queue)
        else {
            continue;
        };
        for leased in read::lease_messages(&state, lease).unwrap_or_default() {
            let place = Place::new(&namespace, &queue, leased.position);
            delivered.insert((place, *consumer), (lease.redelivered, leased.message));
        }
    }
    let mut timeline = timeline.lock();
    let is_any = !delivered.is_empty();
    for ((place, consumer), (is_again, encoded)) in delivered {
        timeline.describe(&place, &Message::decode(encoded).unwrap_or_default());
        let (kind, again) = if is_again {
            (Kind::Redelivered, " again")
        } else {
            (Kind::Delivered, "")
        };
        timeline.add(
            kind,
            format!("delivered{again} to consumer {consumer}"),
            vec![place],
        );
    }
    is_any
}

/// The first few messages that each consumer holds. It is probably working on one of them.
pub(super) fn in_progress(state: &State) -> Vec<Place> {
    let state = state.read();
    let mut places = Vec::new();
    for consumer in read::consumers(&state).unwrap_or_default() {
        let Ok(Some((namespace, queue))) =
            read::queue_names(&state, consumer.namespace, consumer.queue)
        else {
            continue;
        };
        let leases = read::held(&state, consumer.consumer)
            .unwrap_or_default()
            .leases;
        let positions = leases
            .iter()
            .flat_map(|it| (it.first_position..).take(it.count as usize));
        places.extend(
            positions
                .take(2)
                .map(|position| Place::new(&namespace, &queue, position)),
        );
    }
    places
}

//! Maps the cluster's commands, replies and deliveries to the messages that they affect, for the
//! timeline of a chaos test.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use prost::Message as _;
use quorate_machine::command::{
    Entry, EntryKind, OnFull, Op, Outcome, PublishTo, Record, SettleRange, Then,
};
use quorate_machine::effect::Effect;
use quorate_machine::message::Message;
use quorate_machine::read;
use quorate_machine::reply::{Placed, PositionRun, Reply};
use quorate_storage::state::State;
use quorate_terms::failure;
use quorate_terms::workflows::{self, MISMATCH, STEP_HEADER};
use tokio::time::Instant;

use super::timeline::{Kind, Place, Timeline};

/// The messages that one client command settles and publishes.
pub(super) struct Write {
    /// When the command was proposed. The timeline uses this time, because the reply arrives only
    /// after the deliveries that the command causes.
    proposed: Instant,
    namespace: String,
    pub settles: Vec<(Outcome, Place)>,
    pub batches: Vec<PublishTo>,
    /// Identifies the write across retries, as (is a transaction, producer, sequence number).
    pub identity: Option<(bool, u64, u64)>,
    /// The workflow run whose journal this write extends, with a description of each entry and of
    /// the run's end.
    pub run: Option<(Place, Vec<String>)>,
    /// The workflow steps whose results this write records or acknowledges.
    pub steps: Vec<String>,
    /// The error of a workflow run whose replay does not match its journal.
    pub mismatch: Option<String>,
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
            run: None,
            steps: Vec::new(),
            mismatch: None,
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
                    .for_each(|range| write.add_settles(&queue, range));
                let mut reasons = settle.reasons.iter().map(|reason| failure::split(reason).0);
                write.mismatch = reasons
                    .find(|reason| reason.contains(MISMATCH))
                    .map(Into::into);
            }
            Op::Transact(all) => {
                write.namespace = all.namespace.clone();
                write.batches = all.publish.clone();
                write.identity = (all.producer != 0).then_some((true, all.producer, all.seq));
                all.settle
                    .iter()
                    .for_each(|lease| write.add_settles(&lease.queue, &lease.range));
                all.record
                    .iter()
                    .for_each(|record| write.add_record(record));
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
        write.add_queue_steps(state);
        Some(write).filter(|write| {
            !write.settles.is_empty() || !write.batches.is_empty() || write.run.is_some()
        })
    }

    fn add_record(&mut self, record: &Record) {
        let reason = failure::split(&record.text).0;
        if record.then() == Then::Retry && reason.contains(MISMATCH) {
            self.mismatch = Some(reason.into());
        }
        let is_done = |entry: &&Entry| entry.kind() == EntryKind::StepDone;
        self.steps.extend(
            record
                .entries
                .iter()
                .filter(is_done)
                .map(|entry| entry.name.clone()),
        );
        let describe = |entry: &Entry| {
            let kind = workflows::EntryKind::from_number(entry.kind)
                .as_str()
                .replace('_', " ");
            format!("{kind} {}", entry.name).trim_end().to_owned()
        };
        let ending = match record.then() {
            Then::Complete => Some("completed"),
            Then::Fail => Some("failed"),
            Then::Cancel => Some("cancelled"),
            Then::Restart => Some("restarted"),
            Then::Continue | Then::Suspend | Then::Park | Then::Retry => None,
        };
        let texts = record
            .entries
            .iter()
            .map(describe)
            .chain(ending.map(Into::into));
        let place = Place::new(&self.namespace, &record.workflow, record.position);
        self.run = Some((place, texts.collect()));
    }

    /// Adds the workflow steps whose messages this write acknowledges.
    fn add_queue_steps(&mut self, state: &State) {
        let state = state.read();
        for (_, place) in self
            .settles
            .iter()
            .filter(|(outcome, _)| *outcome == Outcome::Ack)
        {
            let from = (place.position, 1);
            let found =
                read::peek_where(&state, &self.namespace, (&place.queue, ""), from, |_| true);
            let stored = found
                .ok()
                .and_then(|(mut page, _)| page.pop())
                .filter(|it| it.position == place.position);
            let message = stored
                .and_then(|it| Message::decode(it.message).ok())
                .unwrap_or_default();
            self.steps.extend(
                message
                    .values(STEP_HEADER)
                    .map(|name| String::from_utf8_lossy(name).into()),
            );
        }
    }

    fn add_settles(&mut self, queue: &str, range: &SettleRange) {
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

    /// The messages that this write acknowledges. Recording a local step's result counts as
    /// acknowledging the run's message.
    pub(super) fn acked_messages(&self) -> Vec<Place> {
        let run = self
            .run
            .iter()
            .filter(|_| !self.steps.is_empty())
            .map(|(place, _)| place.clone());
        self.settles
            .iter()
            .filter(|(outcome, _)| *outcome == Outcome::Ack)
            .map(|it| it.1.clone())
            .chain(run)
            .collect()
    }

    /// The number of messages that this write publishes.
    pub(super) fn publish_count(&self) -> usize {
        self.batches.iter().map(|batch| batch.lengths.len()).sum()
    }

    /// A queue that the `FillQueue` fault may report as full. If the command also settles messages,
    /// any queue that it publishes to qualifies. Otherwise the queue must be one that rejects
    /// publishes when full.
    pub(super) fn queue_to_report_full(&self, state: &State) -> Option<&str> {
        let rejects = |queue: &str| {
            read::queue(&state.read(), &self.namespace, queue)
                .is_ok_and(|it| it.queue.on_full() == OnFull::Reject)
        };
        self.batches
            .iter()
            .map(|batch| &*batch.queue)
            .find(|queue| !self.settles.is_empty() || self.run.is_some() || rejects(queue))
    }

    /// Adds the command's outcome to the timeline. Returns the messages that it published.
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
        if let Some((place, texts)) = &self.run {
            for text in texts {
                timeline.add_at(self.proposed, Kind::Settled, text, vec![place.clone()]);
            }
        }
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
        // If routing gave this queue only some of the batch's messages, the reply does not say
        // which. Their contents are then recorded later, on delivery.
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
                .inspect(|message| timeline.record_content(&place, message));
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
        timeline.record_content(&place, &Message::decode(encoded).unwrap_or_default());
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

/// The first few messages that each consumer holds. The consumer is probably working on one of
/// them.
pub(super) fn messages_in_progress(state: &State) -> Vec<Place> {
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

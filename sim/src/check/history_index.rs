//! Indexes the recorded client calls for the checks: pairs each call with its response, and groups
//! publishes, deliveries and acknowledgements by queue.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_client::{MessageState, QueueStat};

use crate::history::{Acked, Answer, Call, Event, How, OpId, Sent, What, Who, is_keyed};

/// A client call, paired with its response.
#[derive(Debug, Clone)]
pub(super) struct Op<'a> {
    pub(super) id: OpId,
    pub(super) who: Who,
    pub(super) call: &'a Call,
    /// The history index at which the call began.
    pub(super) invoked: usize,
    pub(super) invoked_at: Duration,
    /// The history index, time and value of the response, or `None` if the call never returned.
    pub(super) returned: Option<(usize, Duration, &'a Answer)>,
}

/// A message delivery that a consumer recorded.
#[derive(Debug, Clone, Copy)]
pub(super) struct Delivery<'a> {
    pub(super) event: usize,
    pub(super) at: Duration,
    pub(super) who: Who,
    pub(super) queue: &'a str,
    pub(super) position: u64,
    pub(super) token: u64,
    pub(super) attempt: u32,
    pub(super) body: u64,
    pub(super) bytes: usize,
}

/// Whether an operation took effect, according to its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// The operation took effect.
    Happened,
    /// The operation had no effect.
    Absent,
    /// The operation may or may not have taken effect.
    Unknown,
}

/// One attempt to publish a message.
#[derive(Debug, Clone, Copy)]
pub(super) struct Send<'a> {
    pub(super) op: OpId,
    pub(super) who: Who,
    pub(super) session: &'a str,
    pub(super) body: u64,
    pub(super) bytes: usize,
    pub(super) invoked: usize,
    pub(super) returned: Option<usize>,
    /// When the publish returned, or when it started if it never returned.
    pub(super) at: Duration,
    /// The message's position, from the receipt.
    pub(super) position: Option<u64>,
    pub(super) fate: Fate,
}

/// A request to end or extend one lease.
#[derive(Debug, Clone, Copy)]
pub(super) struct Settle {
    pub(super) op: OpId,
    pub(super) position: u64,
    pub(super) token: u64,
    pub(super) how: How,
    pub(super) invoked: usize,
    pub(super) returned: Option<usize>,
    pub(super) at: Duration,
    pub(super) fate: Fate,
}

/// A transaction whose contents are recorded in the history.
#[derive(Debug, Clone, Copy)]
pub(super) struct Transaction<'a> {
    pub(super) op: OpId,
    pub(super) acks: &'a [Acked],
    pub(super) sends: &'a [Sent],
    pub(super) returned: Option<usize>,
    pub(super) at: Duration,
    pub(super) answer: Option<&'a Answer>,
    pub(super) fate: Fate,
}

/// The client operations and observations for one queue name, across deletions and recreations.
#[derive(Debug, Default)]
pub(super) struct QueueHistory<'a> {
    pub(super) name: &'a str,
    pub(super) total: bool,
    /// Whether the queue is ordered by key.
    pub(super) keyed: bool,
    /// The start and end event indexes of each call that may have deleted the queue.
    pub(super) deletes: Vec<(usize, usize)>,
    pub(super) sends: Vec<Send<'a>>,
    pub(super) settles: Vec<Settle>,
    pub(super) deliveries: Vec<Delivery<'a>>,
    /// The requests for queue statistics that got a response, each with that response.
    pub(super) stats: Vec<(Op<'a>, &'a QueueStat)>,
    /// The event index and consumer of each clean detach.
    pub(super) detached: Vec<(usize, Who)>,
    /// The event index and position of each message that a peek showed as parked.
    pub(super) parked: Vec<(usize, u64)>,
    /// The event indexes at which redrive calls began, in order.
    pub(super) redrives: Vec<usize>,
}

impl QueueHistory<'_> {
    /// Whether the queue may have been deleted.
    pub(super) fn was_deleted(&self) -> bool {
        !self.deletes.is_empty()
    }

    /// The history index at which the queue was known to be drained: the index of the first
    /// statistics response that shows an empty queue after the last confirmed publish.
    pub(super) fn drained_at_event(&self) -> Option<usize> {
        let last = self
            .sends
            .iter()
            .filter(|send| send.position.is_some())
            .filter_map(|send| send.returned)
            .max();
        let empty = self.stats.iter().find(|(op, stat)| {
            stat.length + stat.unseen == 0 && last.is_none_or(|last| last < op.invoked)
        })?;
        empty.0.returned.map(|(place, ..)| place)
    }
}

/// The client history, indexed by operation and by queue.
pub(super) struct HistoryIndex<'a> {
    pub(super) events: &'a [Event],
    /// All operations, in the order of their invocations.
    pub(super) ops: BTreeMap<OpId, Op<'a>>,
    pub(super) deliveries: Vec<Delivery<'a>>,
    /// The queue names that any client tried to delete.
    pub(super) deleted: BTreeSet<&'a str>,
    /// The queue and position of each message that was parked when a shard lost data. The checked
    /// history ends at that loss, so it lacks the final peek that normally reveals parked messages.
    pub(super) parked_at_end: Vec<(String, u64)>,
}

impl<'a> HistoryIndex<'a> {
    pub(super) fn of(events: &'a [Event]) -> Self {
        let mut past = HistoryIndex {
            events,
            ops: BTreeMap::new(),
            deliveries: Vec::new(),
            deleted: BTreeSet::new(),
            parked_at_end: Vec::new(),
        };
        for (place, event) in events.iter().enumerate() {
            past.add_event(place, event);
        }
        past
    }

    fn add_event(&mut self, place: usize, event: &'a Event) {
        let Some(who) = event.who else { return };
        match &event.what {
            What::Invoke(id, call) => {
                if let Call::DeleteQueue { queue } = call {
                    self.deleted.insert(queue);
                }
                let op = Op {
                    id: *id,
                    who,
                    call,
                    invoked: place,
                    invoked_at: event.at,
                    returned: None,
                };
                self.ops.insert(*id, op);
            }
            What::Return(id, answer) => {
                if let Some(op) = self.ops.get_mut(id) {
                    op.returned = Some((place, event.at, answer));
                }
            }
            What::Delivered {
                queue,
                position,
                token,
                attempt,
                body,
                bytes,
            } => {
                self.deliveries.push(Delivery {
                    event: place,
                    at: event.at,
                    who,
                    queue,
                    position: *position,
                    token: *token,
                    attempt: *attempt,
                    body: *body,
                    bytes: *bytes,
                });
            }
            What::Note(_) => {}
        }
    }

    /// Groups the history by queue name. A recreated queue counts as the same queue.
    pub(super) fn queues(&self) -> Vec<QueueHistory<'a>> {
        let mut queues: BTreeMap<&'a str, QueueHistory<'a>> = BTreeMap::new();
        for op in self.ops.values() {
            self.add_transaction(op, &mut queues);
            if let Call::Manage {
                queue,
                verb: "unpark",
            } = op.call
                && let Some(queue) = queues.get_mut(queue.as_str())
            {
                queue.redrives.push(op.invoked);
            }
            let Some(name) = queue_of(op.call) else {
                continue;
            };
            let queue = queue_entry(&mut queues, name);
            match (op.call, op.returned) {
                (Call::DeleteQueue { .. }, returned) => {
                    let absent = matches!(
                        returned,
                        Some((_, _, Answer::Refused(_) | Answer::NotDone(_)))
                    );
                    let end = returned.filter(|(_, _, answer)| **answer == Answer::Done);
                    if !absent {
                        queue
                            .deletes
                            .push((op.invoked, end.map_or(usize::MAX, |(place, ..)| place)));
                    }
                }
                (Call::CreateQueue { total, .. }, Some((_, _, Answer::Created(_)))) => {
                    queue.total = *total
                }
                (Call::Stat { .. }, Some((_, _, Answer::Stat(stat)))) => {
                    queue.stats.push((op.clone(), stat))
                }
                (Call::Peek { .. }, Some((place, _, Answer::Peeked(peeked)))) => {
                    let parked = peeked
                        .messages
                        .iter()
                        .filter(|row| row.state == MessageState::Parked);
                    queue.parked.extend(parked.map(|row| (place, row.position)));
                }
                (Call::Detach { .. }, Some((place, _, Answer::Done))) => {
                    queue.detached.push((place, op.who));
                }
                _ => {}
            }
            queue.sends.extend(send_of(op));
            queue.settles.extend(settle_of(op));
        }
        for delivery in &self.deliveries {
            queue_entry(&mut queues, delivery.queue)
                .deliveries
                .push(*delivery);
        }
        for (name, position) in &self.parked_at_end {
            if let Some(queue) = queues.get_mut(name.as_str()) {
                queue.parked.push((self.events.len(), *position));
            }
        }
        for queue in queues
            .values_mut()
            .filter(|queue| self.deleted.contains(queue.name))
        {
            queue.mark_refusals_unknown(self);
        }
        queues.into_values().collect()
    }

    /// The transactions, in the order of their invocations.
    pub(super) fn transactions(&self) -> impl Iterator<Item = Transaction<'a>> + '_ {
        self.ops.values().filter_map(transaction_of)
    }

    /// Adds a transaction's acks and publishes to the queues that they affect.
    fn add_transaction(&self, op: &Op<'a>, queues: &mut BTreeMap<&'a str, QueueHistory<'a>>) {
        let Some(transaction) = transaction_of(op) else {
            return;
        };
        let Transaction {
            returned, at, fate, ..
        } = transaction;
        let op_id = op.id;
        let invoked = op.invoked;
        for Acked {
            queue,
            position,
            token,
        } in transaction.acks
        {
            let position = *position;
            let token = *token;
            let how = How::Ack;
            let settle = Settle {
                op: op_id,
                position,
                token,
                how,
                invoked,
                returned,
                at,
                fate,
            };
            queue_entry(queues, queue).settles.push(settle);
        }
        for (nth, Sent { queue, body, bytes }) in transaction.sends.iter().enumerate() {
            let position = match transaction.answer {
                Some(Answer::Transacted { positions, .. }) => positions.get(nth).copied(),
                _ => None,
            };
            let who = op.who;
            let body = *body;
            let bytes = *bytes;
            // Transactions belong to no producer session, so no session order applies.
            let session = "";
            queue_entry(queues, queue).sends.push(Send {
                op: op_id,
                who,
                session,
                body,
                bytes,
                invoked,
                returned,
                at,
                position,
                fate,
            });
        }
    }
}

impl QueueHistory<'_> {
    /// Marks the outcome of each rejected publish or settle as unknown. Call it for a queue that
    /// may have been deleted: an earlier attempt of the same call may have succeeded before the
    /// deletion.
    fn mark_refusals_unknown(&mut self, past: &HistoryIndex<'_>) {
        let is_refused = |op: &OpId| {
            let op = past.ops.get(op);
            op.is_some_and(|op| {
                let refused = matches!(op.returned, Some((_, _, Answer::Refused(_))));
                refused && !matches!(op.call, Call::Transact { .. })
            })
        };
        for send in self.sends.iter_mut().filter(|send| is_refused(&send.op)) {
            send.fate = Fate::Unknown;
        }
        for settle in self
            .settles
            .iter_mut()
            .filter(|settle| is_refused(&settle.op))
        {
            settle.fate = Fate::Unknown;
        }
    }
}

fn queue_entry<'q, 'a>(
    queues: &'q mut BTreeMap<&'a str, QueueHistory<'a>>,
    name: &'a str,
) -> &'q mut QueueHistory<'a> {
    let queue = queues.entry(name).or_default();
    queue.name = name;
    queue.keyed = is_keyed(name);
    queue
}

fn transaction_of<'a>(op: &Op<'a>) -> Option<Transaction<'a>> {
    let Call::Transact { acks, sends, .. } = op.call else {
        return None;
    };
    let answer = op.returned.map(|(_, _, answer)| answer);
    Some(Transaction {
        op: op.id,
        acks,
        sends,
        returned: op.returned.map(|(place, ..)| place),
        at: op.returned.map_or(op.invoked_at, |(_, at, _)| at),
        answer,
        fate: match answer {
            Some(Answer::Transacted { .. }) => Fate::Happened,
            Some(Answer::Refused(_) | Answer::NotDone(_)) => Fate::Absent,
            _ => Fate::Unknown,
        },
    })
}

/// The queue that a call is about.
pub(super) fn queue_of(call: &Call) -> Option<&str> {
    match call {
        Call::CreateQueue { queue, .. }
        | Call::DeleteQueue { queue }
        | Call::Publish { queue, .. }
        | Call::Attach { queue, .. }
        | Call::Credit { queue, .. }
        | Call::Settle { queue, .. }
        | Call::Detach { queue }
        | Call::Stat { queue }
        | Call::Peek { queue, .. }
        | Call::ShowQueue { queue } => Some(queue),
        Call::OpenProducer { .. }
        | Call::CloseProducer { .. }
        | Call::Transact { .. }
        | Call::PublishVia { .. }
        | Call::DeclareQueue { .. }
        | Call::ConsumeRouted { .. }
        | Call::GetKv { .. }
        | Call::ListQueues
        | Call::Members
        | Call::RemoveMember { .. }
        | Call::TransferLeader
        | Call::Backup
        | Call::Upkeep { .. }
        | Call::Drain { .. }
        | Call::Status
        | Call::Version
        | Call::RaiseVersion
        | Call::Manage { .. } => None,
    }
}

/// Whether a publish took effect, according to its response.
pub(super) fn send_outcome(answer: Option<&Answer>) -> Fate {
    match answer {
        Some(Answer::Receipt { .. }) => Fate::Happened,
        // The producer session is gone, so nobody can tell whether an earlier attempt succeeded.
        Some(Answer::Refused(reason))
            if ["RECEIPT_FORGOTTEN", "PRODUCER_FENCED", "UNKNOWN_PRODUCER"]
                .contains(&reason.as_str()) =>
        {
            Fate::Unknown
        }
        Some(Answer::Refused(_) | Answer::NotDone(_)) => Fate::Absent,
        _ => Fate::Unknown,
    }
}

/// Whether a settle took effect, according to its response.
pub(super) fn settle_outcome(answer: Option<&Answer>) -> Fate {
    match answer {
        Some(Answer::Done) => Fate::Happened,
        // `STALE_LEASE` proves nothing: an earlier attempt of this call may have succeeded and
        // ended the lease.
        Some(Answer::Refused(reason)) if reason == "STALE_LEASE" => Fate::Unknown,
        Some(Answer::Refused(_) | Answer::NotDone(_)) => Fate::Absent,
        _ => Fate::Unknown,
    }
}

fn send_of<'a>(op: &Op<'a>) -> Option<Send<'a>> {
    let Call::Publish {
        session,
        body,
        bytes,
        ..
    } = op.call
    else {
        return None;
    };
    let answer = op.returned.map(|(_, _, answer)| answer);
    let position = match answer {
        Some(Answer::Receipt { position, .. }) => Some(*position),
        _ => None,
    };
    Some(Send {
        op: op.id,
        who: op.who,
        session,
        body: *body,
        bytes: *bytes,
        invoked: op.invoked,
        returned: op.returned.map(|(place, ..)| place),
        at: op.returned.map_or(op.invoked_at, |(_, at, _)| at),
        position,
        fate: send_outcome(answer),
    })
}

fn settle_of(op: &Op<'_>) -> Option<Settle> {
    let Call::Settle {
        position,
        token,
        how,
        ..
    } = op.call
    else {
        return None;
    };
    Some(Settle {
        op: op.id,
        position: *position,
        token: *token,
        how: *how,
        invoked: op.invoked,
        returned: op.returned.map(|(place, ..)| place),
        at: op.returned.map_or(op.invoked_at, |(_, at, _)| at),
        fate: settle_outcome(op.returned.map(|(_, _, answer)| answer)),
    })
}

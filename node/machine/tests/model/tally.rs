//! Counts how often the random histories reach each coverage case, such as "key expired".

use std::collections::BTreeMap;

use quorate_machine::command::{Action, Op, Order, Start, StartKind};
use quorate_machine::effect::Effect;
use quorate_machine::reply::{LeftHow, Outcome, Refusal, Reply};
use quorate_model::naive::{At, Naive, Queue, Row, Sub};

use crate::Tally;
use crate::forward;
use crate::retain::{self, QueueBefore};
use crate::settle::sub_of;
use crate::transact;

pub fn add(tally: &mut Tally, case: &'static str, times: u64) {
    *tally.entry(case).or_default() += times;
}

fn refusal_case(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::LimitReached {
            what: "ids of nodes",
            ..
        } => "no node id left",
        Refusal::QueueExists(_) => "queue exists with other settings",
        Refusal::SubscriptionExists(_) => "subscription exists with other settings",
        Refusal::RevisionChanged { .. } => "revision changed",
        Refusal::LastSubscription => "last subscription",
        Refusal::QueueFull {
            what: "messages", ..
        } => "full of messages",
        Refusal::QueueFull { .. } => "full of bytes",
        Refusal::LagReached { .. } => "a subscription is full",
        Refusal::OutOfRange { .. } => "out of range",
        Refusal::UnknownMessage(_) => "message unknown",
        Refusal::UnknownId(_) => "id unknown",
        Refusal::NotDelayed(_) => "not delayed",
        Refusal::ProducerFenced { .. } => "fenced producer",
        Refusal::ProducerTaken { .. } => "taken producer",
        Refusal::ConsumerFenced { .. } => "fenced consumer",
        Refusal::SequenceGap { .. } => "gap",
        Refusal::ReceiptForgotten { .. } => "forgotten receipt",
        Refusal::UnknownProducer => "unknown producer",
        Refusal::StaleLease => "stale lease",
        Refusal::NeverLeased => "never leased",
        Refusal::Invalid { field, .. } => match *field {
            "action" => "invalid action",
            "filter" => "invalid filter",
            "forward" => "invalid forward",
            "id" => "invalid id",
            "key" => "invalid key",
            "name" => "invalid name",
            "on_exhausted" => "invalid on_exhausted",
            "order" => "invalid order",
            "per_key_inflight" => "invalid per_key_inflight",
            "priorities" => "invalid priorities",
            "priority" => "invalid priority",
            "retain" => "invalid retain",
            "routes" => "invalid routes",
            "selector" => "invalid selector",
            "start" => "invalid start",
            "ttl_ms" => "invalid ttl_ms",
            _ => "another invalid field",
        },
        _ => "other refusal",
    }
}

fn reply_case(reply: &Reply) -> &'static str {
    match reply {
        Reply::QueueCreated { created: false, .. } => "queue created again",
        Reply::SubCreated { created: false, .. } => "subscription created again",
        Reply::SubCreated { created: true, .. } => "subscription created",
        Reply::Published { positions } => {
            let is_duplicate: Vec<bool> = positions.iter().map(|run| run.duplicate).collect();
            match (is_duplicate.contains(&true), is_duplicate.contains(&false)) {
                (false, _) => "new messages",
                (true, false) => "known messages",
                // Duplicates detected by sequence number always come first in a batch. So a
                // duplicate that follows a new message must have been detected by its message id.
                _ if is_duplicate.windows(2).any(|pair| !pair[0] && pair[1]) => "known by an id",
                _ => "messages known in part",
            }
        }
        Reply::Attached(attached) if attached.resumed && !attached.leases.is_empty() => {
            "resumed with leases"
        }
        Reply::Settled(settled) => match settled.refused.first().map(|part| &part.refusal) {
            None => "settled whole",
            Some(Refusal::Invalid { .. }) => "invalid range",
            Some(refusal) => refusal_case(refusal),
        },
        Reply::NodeIdsGiven(_) => "node id",
        Reply::Sought { .. } => "sought",
        _ => "other reply",
    }
}

/// The position of the last message, if it reuses the id of an earlier one.
fn reused_id_position(queue: &Queue) -> Option<u64> {
    let (last, earlier) = queue.messages.split_last()?;
    let id = &last.content.id;
    let has_it = !id.is_empty() && earlier.iter().any(|message| message.content.id == *id);
    has_it.then(|| queue.next_position() - 1)
}

/// All subscriptions, by queue id and subscription id.
type Subs = BTreeMap<(u64, u32), Sub>;

fn clone_subs(naive: &Naive) -> Subs {
    let all = naive.queues.values().flat_map(|queue| queue.subs.values());
    all.map(|sub| ((sub.queue, sub.id), sub.clone())).collect()
}

/// The model's state before a command.
pub struct Before {
    subs: Subs,
    revisions: BTreeMap<u64, u64>,
    queues: BTreeMap<u64, QueueBefore>,
    effects: usize,
    now_ms: u64,
}

impl Before {
    pub fn of(naive: &Naive) -> Self {
        let revisions = naive
            .queues
            .values()
            .map(|queue| (queue.id, queue.revision))
            .collect();
        let queues = naive
            .queues
            .values()
            .map(|queue| (queue.id, QueueBefore::of(queue)))
            .collect();
        Self {
            subs: clone_subs(naive),
            revisions,
            queues,
            effects: naive.effects.len(),
            now_ms: naive.now_ms,
        }
    }

    /// Counts the coverage cases that a command reached.
    pub fn count(&self, naive: &Naive, op: &Op, answer: &Outcome, tally: &mut Tally) {
        match answer {
            Ok(reply) => add(tally, reply_case(reply), 1),
            Err(refusal) => add(tally, refusal_case(refusal), 1),
        }
        if let Ok(Reply::Settled(settled)) = answer {
            for left in &settled.left {
                let case = match left.how {
                    LeftHow::Parked => "left as parked",
                    LeftHow::Blocked => "left as blocked",
                    LeftHow::Discarded => "left as discarded",
                    LeftHow::Expired => "left as expired",
                };
                add(tally, case, left.count.into());
            }
        }
        for queue in naive.queues.values() {
            if self
                .revisions
                .get(&queue.id)
                .is_some_and(|revision| *revision < queue.revision)
            {
                add(tally, "queue updated", 1);
            }
            let is_hole = |pair: &[quorate_model::naive::Together]| pair[0].end < pair[1].first;
            add(
                tally,
                "batch gone before others",
                queue.batches.windows(2).any(is_hole).into(),
            );
            if let Op::Publish(command) = op {
                let again = reused_id_position(queue).filter(|_| {
                    naive
                        .queues
                        .get(&command.queue)
                        .is_some_and(|one| one.id == queue.id)
                });
                add(
                    tally,
                    "id given again after its message was done",
                    again.is_some().into(),
                );
            }
        }
        self.count_retention(naive, op, answer, tally);
        for (id, sub) in clone_subs(naive) {
            match self.subs.get(&id) {
                Some(before) => self.count_sub(before, &sub, op, tally),
                None => add(
                    tally,
                    "expired before a new subscription looked",
                    sub.counts.expired,
                ),
            }
        }
        let revoked = self.count_effects(naive, op, tally);
        let case = match (op, answer) {
            (Op::Purge(_), Ok(_)) => "purged",
            (Op::Transact(command), answer) => transact::coverage_case(command, answer),
            (Op::Reschedule(command), Ok(_)) if !command.id.is_empty() => "rescheduled by id",
            (Op::Reschedule(command), Ok(_)) if command.deliver_at_ms == 0 => "cancelled",
            (Op::Reschedule(command), Ok(_)) if command.deliver_at_ms <= self.now_ms => {
                "rescheduled at once"
            }
            (Op::Reschedule(_), Ok(_)) => "moved to another time",
            (Op::Unpark(command), Ok(Reply::Unparked { messages: 2.., .. })) => {
                if command.selector == Default::default() {
                    "all of a selector"
                } else {
                    "some of a selector"
                }
            }
            (Op::UpdateQueue(_) | Op::UpdateSub(_), Ok(_)) if !self.has_changes(naive) => {
                "updated with nothing new"
            }
            (Op::Seek(command), Ok(_)) => start_case(&command.to),
            (Op::CreateSub(command), Ok(Reply::SubCreated { created: true, .. })) => {
                start_case(&command.start)
            }
            _ => "another command",
        };
        add(tally, case, 1);
        add(
            tally,
            "sought with leases",
            (revoked && matches!(op, Op::Seek(_))).into(),
        );
    }

    /// Counts the coverage cases shown by a command's effects, such as key expiries and lease
    /// revocations. Returns whether a lease was revoked.
    fn count_effects(&self, naive: &Naive, op: &Op, tally: &mut Tally) -> bool {
        let mut revoked = false;
        for effect in &naive.effects[self.effects..] {
            let is_expiry = matches!((op, effect), (Op::Tick(_), Effect::KvChanged { .. }));
            add(tally, "key expired", is_expiry.into());
            let Effect::Revoked {
                consumer, lease, ..
            } = effect
            else {
                continue;
            };
            revoked = true;
            let order = sub_of(naive, *consumer).map(Sub::order);
            let case = match op {
                Op::Settle(_) if order == Some(Order::Key) => "revoked by key",
                Op::Settle(_) => "revoked by total",
                Op::Tick(_) if lease.deadline_ms > self.now_ms => {
                    "revoked behind a lease that ended"
                }
                _ => "revoked otherwise",
            };
            add(tally, case, 1);
        }
        revoked
    }

    fn count_retention(&self, naive: &Naive, op: &Op, answer: &Outcome, tally: &mut Tally) {
        for (name, queue) in &naive.queues {
            let Some(was) = self.queues.get(&queue.id) else {
                continue;
            };
            was.count(naive, queue, op, &naive.effects[self.effects..], tally);
            if let Op::Seek(command) = op
                && command.queue == *name
            {
                was.count_seek(queue, &command.name, answer, tally);
            }
            let Op::UpdateQueue(command) = op else {
                continue;
            };
            let differs =
                command.queue.retain.latest_per_key != queue.settings.retain.latest_per_key;
            let is_refused = matches!(
                answer,
                Err(Refusal::Invalid {
                    field: "retain",
                    ..
                })
            );
            let case = "latest per key cannot be changed";
            add(
                tally,
                case,
                (command.name == *name && differs && is_refused).into(),
            );
        }
    }

    /// Whether any queue or subscription has a new revision.
    fn has_changes(&self, naive: &Naive) -> bool {
        let queues = naive
            .queues
            .values()
            .map(|queue| (queue.id, queue.revision))
            .collect();
        let before = self.subs.values().map(|sub| sub.revision);
        self.revisions != queues || before.ne(clone_subs(naive).values().map(|sub| sub.revision))
    }

    fn count_sub(&self, before: &Sub, sub: &Sub, op: &Op, tally: &mut Tally) {
        if matches!(op, Op::UpdateSub(_)) && before.revision < sub.revision {
            add(tally, "subscription updated", 1);
        }
        if matches!(op, Op::Seek(_)) {
            return;
        }
        let case = if matches!(op, Op::Tick(_)) {
            "expired"
        } else {
            "expired as it went back"
        };
        add(tally, case, sub.counts.expired - before.counts.expired);
        let by_hand = matches!(op, Op::Unpark(_));
        let case = if by_hand {
            "discarded by hand"
        } else {
            "discarded when exhausted"
        };
        add(tally, case, sub.counts.discarded - before.counts.discarded);
        add(tally, "dropped", sub.counts.dropped - before.counts.dropped);
        let mut keys_left = before
            .parked_keys
            .iter()
            .filter(|key| !sub.parked_keys.contains(*key))
            .peekable();
        let ended = keys_left.peek().is_some();
        let case = match op {
            Op::Unpark(command) if command.action() == Action::Redrive && ended => {
                let by_one =
                    command.selector.from_position > 0 || command.selector.filter.is_some();
                if by_one {
                    "key redriven by one of its messages"
                } else {
                    "key redriven"
                }
            }
            Op::Unpark(_) if ended => "key discarded",
            Op::Unpark(_)
                if sub.counts.discarded > before.counts.discarded
                    && !sub.parked_keys.is_empty() =>
            {
                "key stays parked after a discard"
            }
            _ => "nothing of a key",
        };
        add(tally, case, 1);
        let new_keys = sub
            .parked_keys
            .iter()
            .filter(|key| !before.parked_keys.contains(*key))
            .count();
        add(tally, "key parked", new_keys as u64);
        for row in &sub.rows {
            match before.find(row.position) {
                Some(old) if old.at != row.at => count_transition(old, row, sub, tally),
                Some(_) => {}
                None => match row.at {
                    At::Delayed => add(tally, "delayed", 1),
                    At::Done => add(tally, "filtered out", 1),
                    _ if sub.is_parked(row) => add(tally, "parked with its key", 1),
                    _ => {}
                },
            }
        }
    }
}

fn start_case(start: &Start) -> &'static str {
    match start.kind() {
        StartKind::Unspecified | StartKind::Earliest => "begun at the earliest",
        StartKind::Latest => "begun at the latest",
        StartKind::Position => "begun at a position",
        StartKind::Time => "begun at a time",
    }
}

/// Counts the coverage cases reached by a message's change of state.
fn count_transition(old: &Row, row: &Row, sub: &Sub, tally: &mut Tally) {
    let noted = row.failures.len() > old.failures.len();
    let reason = row.failures.last().map(|failure| failure.reason.as_str());
    if row.deaths > old.deaths {
        let is_last = row.deaths >= sub.settings.max_deaths;
        add(
            tally,
            if is_last {
                "exhausted by deaths"
            } else {
                "a consumer died"
            },
            1,
        );
    }
    match row.at {
        At::Ready if old.at == At::Delayed => add(tally, "delayed and due", 1),
        At::Retrying { .. } => {
            add(tally, "retrying", 1);
            add(
                tally,
                if noted {
                    "failure with a reason"
                } else {
                    "failure without a reason"
                },
                1,
            );
        }
        At::Parked { blocks: true } => add(tally, "blocked", 1),
        At::Parked { .. } => {
            let is_last = sub.settings.max_attempts > 0 && row.attempt >= sub.settings.max_attempts;
            add(
                tally,
                if is_last {
                    "parked when exhausted"
                } else {
                    "parked on demand"
                },
                1,
            );
        }
        _ => {}
    }
    add(
        tally,
        "lease expired and exhausted",
        (noted && reason == Some("lease expired")).into(),
    );
    let is_full = old.failures.len() == 8 && row.failures != old.failures;
    add(tally, "reasons forgotten", is_full.into());
    add(
        tally,
        "several reasons",
        (noted && row.failures.len() > 1).into(),
    );
}

/// Counts the coverage cases shown by a Raft entry's effects and by the state after it.
pub fn count(naive: &Naive, tally: &mut Tally) {
    for effect in &naive.effects {
        let case = match effect {
            Effect::Assigned { lease, .. } if lease.attempt > 1 => "later delivery",
            Effect::Assigned { .. } => "first delivery",
            Effect::Revoked { .. } => "revoked",
            Effect::Attached { .. } => "session attached",
            Effect::Ended { .. } => "ended",
            Effect::KvChanged { .. } | Effect::StatusChanged { .. } => "kv changed",
            Effect::InTransit | Effect::Moved => continue,
        };
        add(tally, case, 1);
    }
    forward::count(naive, tally);
    naive
        .queues
        .values()
        .for_each(|queue| retain::count_state(queue, tally));
    for sub in naive.queues.values().flat_map(|queue| queue.subs.values()) {
        count_state(naive, sub, tally);
    }
}

fn count_state(naive: &Naive, sub: &Sub, tally: &mut Tally) {
    let is_leased = |row: &Row| matches!(row.at, At::Leased { .. });
    let mut seen = |case, times| add(tally, case, times);
    let ready = || sub.open().filter(|row| row.at == At::Ready);
    seen(
        "paused with something ready",
        (sub.is_paused && ready().next().is_some()).into(),
    );
    let overtaken = |row: &Row| {
        ready().any(|other| other.position < row.position && other.priority < row.priority)
    };
    let has_order = sub.order() != Order::None;
    seen(
        "priority overtakes",
        (!has_order && sub.open().any(|row| is_leased(row) && overtaken(row))).into(),
    );
    for row in sub.open() {
        let has_expired = row
            .expires_ms
            .is_some_and(|expires_ms| expires_ms <= naive.now_ms);
        let is_back = row.is_kept && has_expired && !sub.is_parked(row) && row.at != At::Done;
        seen("redriven and past its time", is_back.into());
        let in_parked_key = sub.parked_keys.contains(&row.key);
        seen(
            "leased past its expiry",
            (is_leased(row) && has_expired).into(),
        );
        seen(
            "kept from expiring",
            (row.is_kept && has_expired && row.at != At::Done).into(),
        );
        seen(
            "lease before a parked key's message",
            (in_parked_key && is_leased(row)).into(),
        );
        seen(
            "delayed in a parked key",
            (in_parked_key && row.at == At::Delayed).into(),
        );
    }
    if sub.order() != Order::Key {
        return;
    }
    let of_key = |row: &Row| {
        sub.open()
            .filter(|other| is_leased(other) && other.key == row.key)
            .count()
    };
    let keyed = |row: &&Row| !row.key.is_empty();
    seen(
        "a key goes on with its holder",
        sub.open().filter(keyed).any(|row| of_key(row) > 1).into(),
    );
    seen(
        "a key waits for its holder",
        ready().filter(keyed).any(|row| of_key(row) > 0).into(),
    );
    let alone = sub.open().any(|row| row.key.is_empty() && is_leased(row));
    seen(
        "a message without a key beside keys",
        (alone && sub.open().any(|row| !row.key.is_empty())).into(),
    );
}

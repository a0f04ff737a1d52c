//! Random changes of queues and subscriptions.

use proptest::prelude::*;
use quorate_machine::command::{
    CreateQueue, CreateSub, DeleteSub, OnFull, Op, Order, Pause, QueueSettings, Seek, Settings,
    Start, StartKind, UpdateQueue, UpdateSub,
};
use quorate_machine::reply::{Outcome, Reply};
use quorate_model::naive::{Naive, Queue, Sub};

use crate::Tally;
use crate::forward;
use crate::ops::{Place, QUEUES, SUBS, find, namespace, pick_by_share, sub_name};
use crate::retain::{RetainChoice, for_create, for_update};
use crate::settings::{Defect, Filtered, default_settings, queue_settings, shape, shape_of};
use crate::tally::add;

/// Where a new subscription starts, or a seek moves to.
#[derive(Clone, Copy, Debug)]
pub enum Begin {
    Earliest,
    Unspecified,
    Latest,
    /// A position in the stored range or just outside it. The value picks it, from 0 for the lowest
    /// position to 255 for the highest.
    Position(u8),
    /// The publish time of a message, plus an offset in milliseconds. The first value picks the
    /// message, from 0 for the oldest to 255 for the newest.
    Time(u8, i64),
    Unknown,
}

/// The revision that an update expects.
#[derive(Clone, Copy, Debug)]
pub enum Revision {
    Any,
    Current,
    Tombstone,
}

pub fn begin() -> impl Strategy<Value = Begin> {
    prop_oneof![
        4 => Just(Begin::Earliest),
        1 => Just(Begin::Unspecified),
        2 => Just(Begin::Latest),
        4 => any::<u8>().prop_map(Begin::Position),
        2 => (any::<u8>(), -1i64..2).prop_map(|(share, off)| Begin::Time(share, off)),
        1 => Just(Begin::Unknown),
    ]
}

pub fn revision() -> impl Strategy<Value = Revision> {
    prop_oneof![3 => Just(Revision::Any), 3 => Just(Revision::Current), 1 => Just(Revision::Tombstone)]
}

impl Begin {
    /// Turns this choice into a subscription's start position. Returns `Latest` if the state
    /// machine may still store obsolete messages that the model has removed. `Latest` does not
    /// depend on those messages.
    fn resolve_start(self, queue: Option<&Queue>) -> Start {
        let of = |kind: StartKind, at| Start {
            kind: kind.into(),
            at,
        };
        let Some(queue) = queue.filter(|queue| !queue.is_unswept) else {
            return of(StartKind::Latest, 0);
        };
        match self {
            Begin::Earliest => of(StartKind::Earliest, 0),
            Begin::Unspecified => of(StartKind::Unspecified, 0),
            Begin::Latest => of(StartKind::Latest, 0),
            Begin::Position(share) => {
                let from = queue.first_stored().saturating_sub(2);
                let positions: Vec<u64> = (from..queue.next_position() + 3).collect();
                of(
                    StartKind::Position,
                    *pick_by_share(&positions, share.into()).expect("there is one"),
                )
            }
            Begin::Time(share, off) => {
                let time = pick_by_share(&queue.messages, share.into())
                    .map_or(0, |row| row.published_at_ms);
                of(StartKind::Time, time.saturating_add_signed(off))
            }
            Begin::Unknown => Start { kind: 9, at: 0 },
        }
    }
}

impl Revision {
    fn resolve(self, current: Option<u64>) -> u64 {
        let current = current.unwrap_or(1);
        match self {
            Revision::Any => 0,
            Revision::Current => current,
            Revision::Tombstone => {
                if current > 1 {
                    current - 1
                } else {
                    7
                }
            }
        }
    }
}

pub fn create_queue(naive: &Naive, queue: usize, defect: Defect, drawn: RetainChoice) -> Op {
    let retain = for_create(naive.queues.get(QUEUES[queue]), drawn);
    let mut own = QueueSettings {
        retain,
        ..queue_settings(queue)
    };
    let mut settings = default_settings(queue, 0);
    match defect {
        Defect::Settings(11) => own.ttl_ms = u64::MAX,
        Defect::Defaults => (own.priorities, settings) = (true, shape(5)),
        _ => settings = defect.settings(settings),
    }
    let filter = if queue == 3 {
        Filtered::Some(0)
    } else {
        Filtered::No
    };
    Op::CreateQueue(CreateQueue {
        namespace: defect.namespace(),
        name: defect.name(QUEUES[queue]),
        settings,
        queue: own,
        filter: defect.filter(filter.filter()),
        routes: defect.routes(initial_routes(queue)),
        forward: defect.forward(forward::default_rules(queue, 0), QUEUES[queue]),
    })
}

/// A queue's initial subject routes.
fn initial_routes(queue: usize) -> Vec<String> {
    let routes: &[&str] = match queue {
        0 => &["orders.>", "orders"],
        1 => &["*.eu"],
        3 => &["orders.eu", "bills.*"],
        _ => &[],
    };
    routes.iter().map(|route| (*route).to_owned()).collect()
}

pub fn update_queue(
    naive: &Naive,
    queue: usize,
    ttl_ms: u64,
    priorities: bool,
    drawn: RetainChoice,
    revision: Revision,
) -> Op {
    let known = naive.queues.get(QUEUES[queue]);
    let revision = revision.resolve(known.map(|row| row.revision));
    // Usually keep priorities enabled for the queue that started with them.
    let priorities = priorities || (queue == 0 && ttl_ms % 4 != 3);
    // Sometimes add a length or byte limit. Later updates usually remove it again.
    let (max_length, max_bytes) = match ttl_ms % 7 {
        1 | 4 => (4 + ttl_ms % 9, 0),
        2 => (0, 60 + ttl_ms % 200),
        3 => (9, 150),
        _ => (0, 0),
    };
    let limited = max_length + max_bytes > 0;
    let on_full = match (limited, ttl_ms % 3) {
        (true, 0) => OnFull::Unspecified,
        (true, 1) => OnFull::Reject,
        (true, _) => OnFull::DropOldest,
        (false, _) if ttl_ms % 11 == 5 => OnFull::Reject,
        (false, _) => OnFull::Unspecified,
    };
    let retain = for_update(known, drawn);
    let on_full = on_full.into();
    let trace_bytes = match ttl_ms % 13 {
        7 => 1 + ttl_ms % 3 * (1 << 29),
        _ => known.map_or(0, |row| row.settings.trace_bytes),
    };
    let compression = if ttl_ms % 7 == 3 {
        (ttl_ms % 5) as i32
    } else {
        0
    };
    let queue_settings = QueueSettings {
        ttl_ms,
        priorities,
        max_length,
        max_bytes,
        on_full,
        retain,
        trace_bytes,
        compression,
        schema_id: ttl_ms.is_multiple_of(3).then_some(ttl_ms % 2),
        ..QueueSettings::default()
    };
    Op::UpdateQueue(UpdateQueue {
        namespace: namespace(),
        name: QUEUES[queue].into(),
        queue: queue_settings,
        revision,
        routes: match ttl_ms % 4 {
            0 => initial_routes((queue + 3) % 5),
            1 => vec![">".into(); 1 + usize::from(!ttl_ms.is_multiple_of(3))],
            _ => known.map_or_else(Vec::new, |row| row.routes.clone()),
        },
    })
}

pub fn create_sub(
    naive: &Naive,
    place: Place,
    shape_at: Option<usize>,
    filtered: Filtered,
    begin: Begin,
    defect: Defect,
) -> Op {
    let queue = naive.queues.get(QUEUES[place.0]);
    let known = find(naive, place).map(|(_, sub)| sub);
    let settings = shape_at.map_or_else(|| default_settings(place.0, place.1), shape);
    // If the subscription exists, usually repeat its settings.
    let (settings, filter, forward) = match known {
        Some(sub) if shape_at.is_none() => (sub.settings, sub.filter.clone(), sub.forward.clone()),
        _ => (
            settings,
            filtered.filter(),
            forward::default_rules(place.0, place.1),
        ),
    };
    Op::CreateSub(CreateSub {
        is_share_group: false,
        namespace: defect.namespace(),
        queue: QUEUES[place.0].into(),
        name: defect.name(SUBS[place.1]),
        settings: defect.settings(settings),
        filter: defect.filter(filter),
        start: begin.resolve_start(queue),
        forward: defect.forward(forward, QUEUES[place.0]),
    })
}

pub fn update_sub(
    naive: &Naive,
    place: Place,
    shape_at: usize,
    filtered: Filtered,
    revision: Revision,
    defect: Defect,
) -> Op {
    let known = find(naive, place).map(|(_, sub)| sub);
    let order = known.map_or(Order::None, Sub::order);
    let per_key_inflight = known.map_or(0, |sub| sub.settings.per_key_inflight);
    let settings = match (defect, known) {
        (Defect::Defaults, Some(sub)) => sub.settings,
        (Defect::Settings(11), _) => shape(shape_at),
        (Defect::Settings(10), _) => Settings {
            per_key_inflight: 5,
            ..shape_of(order, shape_at)
        },
        (defect, _) => defect.settings(Settings {
            per_key_inflight,
            ..shape_of(order, shape_at)
        }),
    };
    let filter = match (defect, known) {
        (Defect::Defaults, Some(sub)) => sub.filter.clone(),
        (defect, _) => defect.filter(filtered.filter()),
    };
    Op::UpdateSub(UpdateSub {
        namespace: defect.namespace(),
        queue: QUEUES[place.0].into(),
        name: sub_name(place.1, shape_at.is_multiple_of(2)),
        settings,
        filter,
        revision: revision.resolve(known.map(|sub| sub.revision)),
        forward: match defect {
            Defect::Defaults => known.map(|sub| sub.forward.clone()).unwrap_or_default(),
            _ => forward::updated(naive, place.0, shape_at, defect, known),
        },
    })
}

pub fn delete_sub(place: Place) -> Op {
    let queue = QUEUES[place.0].into();
    let name = SUBS[place.1].into();
    Op::DeleteSub(DeleteSub {
        namespace: namespace(),
        queue,
        name,
    })
}

pub fn pause(place: Place, paused: bool) -> Op {
    let queue = QUEUES[place.0].into();
    let name = sub_name(place.1, paused);
    Op::Pause(Pause {
        namespace: namespace(),
        queue,
        name,
        paused,
    })
}

pub fn seek(naive: &Naive, place: Place, begin: Begin) -> Op {
    let to = begin.resolve_start(naive.queues.get(QUEUES[place.0]));
    let queue = QUEUES[place.0].into();
    let name = sub_name(place.1, to.at.is_multiple_of(2));
    Op::Seek(Seek {
        namespace: namespace(),
        queue,
        name,
        to,
    })
}

/// The coverage cases for reused queue and subscription names. These cases are rare, because a
/// single history must use a name, delete it and create it again.
pub const RECREATION_CASES: [&str; 2] = [
    "a queue goes on under its name",
    "a subscription goes on with the tokens",
];

/// Counts recreated queues and subscriptions that continue their predecessor's positions or tokens.
pub fn count(naive: &Naive, op: &Op, answer: &Outcome, tally: &mut Tally) {
    match (op, answer) {
        (Op::CreateQueue(command), Ok(Reply::QueueCreated { created: true, .. })) => {
            let goes_on = |queue: &Queue| queue.before > 0 && queue.last_token > 0;
            let case = naive.queues.get(&command.name).is_some_and(goes_on);
            add(tally, RECREATION_CASES[0], case.into());
        }
        (Op::CreateSub(command), Ok(Reply::SubCreated { created: true, .. })) => {
            let sub = naive
                .queues
                .get(&command.queue)
                .and_then(|queue| queue.subs.get(&command.name));
            let case = sub.is_some_and(|sub| sub.last_token > 0);
            add(tally, RECREATION_CASES[1], case.into());
        }
        _ => {}
    }
}

//! Generates random redrives, discards and changes to delayed messages.

use proptest::prelude::*;
use quorate_machine::command::{Op, Reschedule, Selector, Unpark};
use quorate_model::naive::{At, Naive, Queue, Row};

use crate::ops::{Place, QUEUES, find, namespace, pick_by_share, sub_name};
use crate::publish::KEYS;
use crate::settings::Filtered;

/// How a generated redrive or discard selects parked messages.
#[derive(Clone, Copy, Debug)]
pub enum Selection {
    All,
    /// All parked messages with the same key as a randomly picked one.
    Key,
    One,
    Before,
    After,
    KeyAfter,
    Filter(usize),
    NoKey,
    /// A range that ends before it begins.
    Backwards,
    BadFilter,
}

/// The new due time of a delayed message.
#[derive(Clone, Copy, Debug)]
pub enum When {
    Never,
    In(u64),
    Now,
    Ago(u64),
}

pub fn selection() -> impl Strategy<Value = Selection> {
    prop_oneof![
        4 => Just(Selection::All),
        4 => Just(Selection::Key),
        4 => Just(Selection::One),
        1 => Just(Selection::Before),
        1 => Just(Selection::After),
        1 => Just(Selection::KeyAfter),
        2 => (0usize..6).prop_map(Selection::Filter),
        1 => Just(Selection::NoKey),
        1 => Just(Selection::Backwards),
        1 => Just(Selection::BadFilter),
    ]
}

pub fn when() -> impl Strategy<Value = When> {
    prop_oneof![
        1 => Just(When::Never),
        2 => (1u64..600).prop_map(When::In),
        1 => (10u64..11).prop_map(|years: u64| When::In(years * 365 * 24 * 60 * 60 * 1000 + 1)),
        1 => Just(When::Now),
        1 => (1u64..2000).prop_map(When::Ago),
    ]
}

/// Builds a redrive or discard command. It usually targets a subscription that has parked messages.
/// The search for one starts at `place`.
pub fn unpark(naive: &Naive, place: Place, share: u8, action: i32, selection: Selection) -> Op {
    let parked_at = |place: Place| match find(naive, place) {
        Some((_, sub)) => sub.open().filter(|row| sub.is_parked(row)).collect(),
        None => Vec::<&Row>::new(),
    };
    let mut place = place;
    for step in 0..QUEUES.len() * 4 {
        let at = (place.0 * 4 + place.1 + step) % (QUEUES.len() * 4);
        if !share.is_multiple_of(16) && !parked_at((at / 4, at % 4)).is_empty() {
            place = (at / 4, at % 4);
            break;
        }
    }
    let mut parked = parked_at(place);
    // Prefer messages that were parked individually. They are rarer than messages held back by a
    // parked key, and exercise more code.
    let is_single = |row: &&Row| matches!(row.at, At::Parked { .. });
    if !share.is_multiple_of(4) && parked.iter().any(is_single) {
        parked.retain(is_single);
    }
    let one = pick_by_share(&parked, share.into());
    let position = one.map_or(1, |row| row.position);
    let key = one.map_or_else(|| KEYS[1].into(), |row| row.key.clone());
    let all = Selector::default();
    let selector = match selection {
        Selection::All => all,
        Selection::Key => Selector {
            key: Some(key),
            ..all
        },
        Selection::One => Selector {
            from_position: position,
            to_position: position,
            ..all
        },
        Selection::Before => Selector {
            to_position: position,
            ..all
        },
        Selection::After => Selector {
            from_position: position,
            ..all
        },
        Selection::KeyAfter => Selector {
            from_position: position,
            key: Some(key),
            ..all
        },
        Selection::Filter(at) => Selector {
            filter: Filtered::Some(at).filter(),
            ..all
        },
        Selection::NoKey => Selector {
            key: Some(KEYS[0].into()),
            ..all
        },
        Selection::Backwards => Selector {
            from_position: position + 1,
            to_position: position,
            ..all
        },
        Selection::BadFilter => Selector {
            filter: crate::settings::Defect::Filter(0).filter(None),
            ..all
        },
    };
    Op::Unpark(Unpark {
        namespace: namespace(),
        queue: QUEUES[place.0].into(),
        subscription: sub_name(place.1, share.is_multiple_of(2)),
        action,
        selector,
        per_second: 0,
    })
}

/// Reschedules a message, usually one that is delayed in some subscription.
pub fn reschedule(naive: &Naive, queue: usize, share: u8, when: When) -> Op {
    let delayed_in = |queue: &Queue| {
        let rows = queue.subs.values().flat_map(|sub| sub.open());
        rows.filter(|row| row.at == At::Delayed)
            .map(|row| row.position)
            .collect::<Vec<u64>>()
    };
    let name = QUEUES[queue];
    let row = naive.queues.get(name);
    let delayed = row.map(delayed_in).unwrap_or_default();
    let any: Vec<u64> = (0..row.map_or(3, |row| row.next_position() + 2)).collect();
    let position = pick_by_share(&delayed, share.into()).filter(|_| !share.is_multiple_of(8));
    let position = position
        .or_else(|| pick_by_share(&any, share.into()))
        .copied()
        .unwrap_or(1);
    let deliver_at_ms = match when {
        When::Never => 0,
        When::In(ms) => naive.now_ms + ms,
        When::Now => naive.now_ms,
        When::Ago(ms) => naive.now_ms - ms,
    };
    let message = row.and_then(|row| row.find(position));
    let id = match share % 5 {
        0 => message.map_or_else(|| "nobody".into(), |message| message.content.id.clone()),
        _ => String::new(),
    };
    let position = if id.is_empty() || share.is_multiple_of(25) {
        position
    } else {
        0
    };
    Op::Reschedule(Reschedule {
        namespace: namespace(),
        queue: name.into(),
        position,
        deliver_at_ms,
        id,
    })
}

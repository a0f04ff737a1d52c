//! Invariant checks for subscriptions with order `key`: each message key's ordering state (lane),
//! its queued messages and its next deliverable message.

use std::collections::BTreeMap;

use super::view::{ensure, failed, scan};
use crate::store::Read;
use crate::subs::lanes;
use crate::subs::runs::{Run, State};
use crate::tables::row::{Lane, Sub};
use crate::tables::{SubId, Table, key};

pub(super) fn check(store: &impl Read, id: SubId, sub: &Sub, runs: &[Run]) -> Result<(), String> {
    let mut members: BTreeMap<u64, Vec<(u64, State)>> = BTreeMap::new();
    if sub.is_keyed() {
        for run in runs {
            for (position, lane) in
                lanes::lanes_in_range(store, id.queue, run.first, run.end()).map_err(failed)?
            {
                let left = matches!(run.state, State::Delayed { .. } | State::Parked);
                if lane != 0 && !left {
                    members.entry(lane).or_default().push((position, run.state));
                }
            }
        }
    }
    let mut parked = 0;
    let mut next = Vec::new();
    let mut queued = 0;
    for (lane_id, lane) in lanes::list(store, id, usize::MAX).map_err(failed)? {
        let members = members.remove(&lane_id).unwrap_or_default();
        check_lane(id, sub, &lane, &members)
            .map_err(|what| format!("{id:?}, ordering group {lane_id:x}: {what}"))?;
        for (position, _) in members
            .iter()
            .filter(|(position, state)| is_queued(&lane, *position, state))
        {
            let row = store
                .get(&key::queued(id, lane_id, *position))
                .map_err(failed)?;
            ensure(row.is_some(), || {
                format!(
                    "{id:?}: message {position} is missing from the index of ordering group {lane_id:x}"
                )
            })?;
        }
        queued += lane.queued;
        if lane.next != 0 {
            next.push(key::next(id, lane.holder, lane.next).to_vec());
        }
        if lane.parked {
            parked += lane.waiting;
            let row = store.get(&key::parked_lane(id, lane_id)).map_err(failed)?;
            ensure(row.is_some(), || {
                format!("{id:?}: ordering group {lane_id:x} is not listed as parked")
            })?;
        }
    }
    ensure(members.is_empty(), || {
        format!("{id:?}: missing ordering group for {members:?}")
    })?;
    ensure(parked == sub.queued_parked, || {
        format!(
            "{id:?}: the counter of messages behind parked keys is {}, expected {parked}",
            sub.queued_parked
        )
    })?;
    let rows = scan(store, &key::of_sub(Table::Queued, id))?.len() as u64;
    ensure(rows == queued, || {
        format!("{id:?}: the key order index has {rows} entries for {queued} queued messages")
    })?;
    next.sort();
    let rows: Vec<Vec<u8>> = scan(store, &key::of_sub(Table::Next, id))?
        .into_iter()
        .map(|(key, _)| key.to_vec())
        .collect();
    ensure(rows == next, || {
        format!("{id:?}: next messages are {next:02x?}, but the index has {rows:02x?}")
    })
}

/// Whether a message waits in its key's lane: it is neither leased nor offered for delivery.
fn is_queued(lane: &Lane, position: u64, state: &State) -> bool {
    !matches!(state, State::Leased { .. }) && lane.offered != position
}

fn check_lane(_: SubId, sub: &Sub, lane: &Lane, members: &[(u64, State)]) -> Result<(), String> {
    ensure(!lane.is_empty(), || "ordering group is empty".into())?;
    let leased: Vec<u64> = members
        .iter()
        .filter(|(_, state)| matches!(state, State::Leased { .. }))
        .map(|(position, _)| *position)
        .collect();
    ensure(leased == lane.leased, || {
        format!(
            "messages {leased:?} are leased, but the ordering group lists {:?}",
            lane.leased
        )
    })?;
    let foreign = members.iter().find(
        |(_, state)| matches!(state, State::Leased { consumer, .. } if *consumer != lane.holder),
    );
    ensure(foreign.is_none(), || {
        format!(
            "message {foreign:?} is not leased to the group's consumer {}",
            lane.holder
        )
    })?;
    ensure(
        leased.len() <= sub.settings.per_key_inflight as usize,
        || format!("leased messages {leased:?} exceed the per_key_inflight limit"),
    )?;
    let offered: Vec<u64> = members
        .iter()
        .filter(|(_, state)| *state == State::Ready)
        .map(|(position, _)| *position)
        .collect();
    ensure(
        offered == [lane.offered] || lane.offered == 0 && offered.is_empty(),
        || {
            format!(
                "messages {offered:?} are ready, but the group's next to deliver is {}",
                lane.offered
            )
        },
    )?;
    let closed = lane.parked || !leased.is_empty();
    ensure(!closed || lane.offered == 0, || {
        format!(
            "message {} is ready although its group is parked or has a lease",
            lane.offered
        )
    })?;
    let waiting = members
        .iter()
        .filter(|(_, state)| *state == State::Waiting)
        .count() as u64;
    ensure(waiting == lane.waiting, || {
        format!(
            "{waiting} messages are waiting, but the counter is {}",
            lane.waiting
        )
    })?;
    let low = members
        .iter()
        .find(|(position, state)| is_queued(lane, *position, state));
    if let Some((position, state)) = low.filter(|_| !closed) {
        let overtakes = lane.offered > *position;
        ensure(!overtakes, || {
            format!(
                "message {} would be delivered before earlier message {position}",
                lane.offered
            )
        })?;
        ensure(lane.offered != 0 || *state != State::Waiting, || {
            format!("message {position} is waiting although nothing in its group blocks it")
        })?;
    }
    Ok(())
}

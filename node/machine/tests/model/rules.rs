//! Declarative invariants that check the reference model itself.

use std::collections::BTreeMap;

use quorate_machine::command::Order;
use quorate_model::naive::{At, Consumer, Naive, Queue, Row, Sub};

/// The highest position and lease token issued under each queue or subscription name, kept even
/// after its deletion.
#[derive(Default)]
pub struct HighWaterMarks {
    positions: BTreeMap<String, u64>,
    tokens: BTreeMap<(String, String), u64>,
}

impl HighWaterMarks {
    /// Checks that a name's positions and tokens never decrease, even if it is deleted and
    /// recreated.
    pub fn check(&mut self, naive: &Naive) -> Result<(), String> {
        for (name, queue) in &naive.queues {
            let last = queue.next_position() - 1;
            let was = self.positions.insert(name.clone(), last).unwrap_or(0);
            if last < was {
                return Err(format!("{name} was at {was}, and goes on from {last}"));
            }
            for (sub_name, sub) in &queue.subs {
                let key = (name.clone(), sub_name.clone());
                let was = self.tokens.insert(key, sub.last_token).unwrap_or(0);
                if sub.last_token < was {
                    return Err(format!(
                        "{name}/{sub_name} gave out {was}, and goes on from {}",
                        sub.last_token
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Returns the first violated invariant as an error.
pub fn check(naive: &Naive) -> Result<(), String> {
    for (name, queue) in &naive.queues {
        for (sub_name, sub) in &queue.subs {
            let broken = |what: String| format!("{name}/{sub_name}: {what}");
            check_leases(naive, queue, sub).map_err(broken)?;
            check_order(sub).map_err(broken)?;
            check_parked_keys(sub).map_err(broken)?;
            check_deliverable_is_leased(naive, queue, sub).map_err(broken)?;
        }
    }
    Ok(())
}

fn consumer_of(row: &Row) -> Option<u64> {
    match row.at {
        At::Leased { consumer, .. } => Some(consumer),
        _ => None,
    }
}

fn consumers<'a>(
    naive: &'a Naive,
    queue: &'a Queue,
    sub: &'a Sub,
) -> impl Iterator<Item = (u64, &'a Consumer)> + 'a {
    let rows = naive
        .consumers
        .iter()
        .filter(|(_, row)| (row.queue, row.sub) == (queue.id, sub.id));
    rows.map(|(id, row)| (*id, row))
}

fn check_leases(naive: &Naive, queue: &Queue, sub: &Sub) -> Result<(), String> {
    if sub.rows.len() != queue.messages.len() {
        return Err("it has not looked at everything".into());
    }
    let mut tokens: Vec<u64> = Vec::new();
    for row in sub.open() {
        let At::Leased {
            consumer, token, ..
        } = row.at
        else {
            continue;
        };
        if tokens.contains(&token) || token > sub.last_token {
            return Err(format!(
                "the token {token} of {} is no other's, and was given",
                row.position
            ));
        }
        tokens.push(token);
        let is_leaving = naive
            .leaving
            .get(&consumer)
            .is_some_and(|left| (left.0, left.1) == (queue.id, sub.id));
        if !is_leaving && !consumers(naive, queue, sub).any(|(id, _)| id == consumer) {
            return Err(format!(
                "{} is held by {consumer}, who is not attached",
                row.position
            ));
        }
    }
    Ok(())
}

/// Whether `later` may not overtake `earlier`.
fn must_follow(sub: &Sub, earlier: &Row, later: &Row) -> bool {
    let is_same = match sub.order() {
        Order::Total => true,
        Order::Key => !later.key.is_empty() && earlier.key == later.key,
        _ => false,
    };
    is_same && earlier.position < later.position
}

fn check_order(sub: &Sub) -> Result<(), String> {
    let leased: Vec<&Row> = sub
        .open()
        .filter(|row| consumer_of(row).is_some())
        .collect();
    for row in &leased {
        let in_company = leased
            .iter()
            .filter(|other| consumer_of(other) == consumer_of(row))
            .count()
            > 1;
        if is_suspect(row) && in_company {
            return Err(format!(
                "{} is not all that its consumer holds, and two died of it",
                row.position
            ));
        }
        for other in sub.open().filter(|other| must_follow(sub, other, row)) {
            if matches!(other.at, At::Retrying { .. } | At::Parked { blocks: true }) {
                return Err(format!(
                    "{} is leased and {} before it waits",
                    row.position, other.position
                ));
            }
            if consumer_of(other).is_some_and(|holder| Some(holder) != consumer_of(row)) {
                return Err(format!(
                    "{} and {} have two holders",
                    row.position, other.position
                ));
            }
        }
        let of_key = leased.iter().filter(|other| other.key == row.key).count();
        if sub.order() == Order::Key && !row.key.is_empty() {
            let most = sub.settings.per_key_inflight as usize;
            if of_key > most {
                return Err(format!(
                    "{of_key} of one key are leased, and {most} is the most"
                ));
            }
        }
    }
    Ok(())
}

fn check_parked_keys(sub: &Sub) -> Result<(), String> {
    for key in &sub.parked_keys {
        let of_key = || sub.open().filter(|row| row.key == *key);
        if key.is_empty() || sub.order() != Order::Key {
            return Err(format!("{key:?} is parked and no key of it"));
        }
        let kinds = |row: &Row| matches!(row.at, At::Ready) && !sub.is_parked(row);
        if of_key().any(kinds) {
            return Err(format!("{key:?} is parked, and something of it ready"));
        }
    }
    Ok(())
}

/// Whether the message is suspected of crashing consumers, and so must be leased alone.
fn is_suspect(row: &Row) -> bool {
    row.deaths >= 2
}

/// Checks that no message stays ready while a consumer could take it.
fn check_deliverable_is_leased(naive: &Naive, queue: &Queue, sub: &Sub) -> Result<(), String> {
    // Two kinds of consumers get no messages: those on standby, and those whose leases are still
    // being revoked after a seek.
    let is_passive = |id: &u64| naive.consumers[id].role == quorate_machine::command::Role::Passive;
    let oldest = consumers(naive, queue, sub)
        .map(|(id, _)| id)
        .find(|id| !is_passive(id));
    let is_standby = |id: &u64| sub.single_active && !is_passive(id) && Some(*id) != oldest;
    let free: Vec<u64> = consumers(naive, queue, sub)
        .filter(|(id, _)| !sub.following.contains_key(id) && !is_standby(id))
        .filter(|(id, row)| sub.held(*id).len() < row.credit as usize)
        .filter(|(id, row)| {
            let bytes = |position| queue.message(position).bytes.len() as u64;
            sub.held(*id).into_iter().map(bytes).sum::<u64>() < row.credit_bytes
        })
        // A consumer that holds a suspect message gets no other.
        .filter(|(id, _)| {
            sub.held(*id)
                .iter()
                .all(|position| !is_suspect(sub.row(*position)))
        })
        .map(|(id, _)| id)
        .collect();
    let is_idle = |id: &u64| sub.held(*id).is_empty();
    let is_waited_for = sub
        .open()
        .any(|row| row.at == At::Ready && is_suspect(row) && !sub.is_parked(row));
    let mut with_credit =
        consumers(naive, queue, sub).filter(|(id, row)| row.credit > 0 && !is_standby(id));
    let aside = with_credit
        .find(|(id, _)| !sub.following.contains_key(id))
        .filter(|_| is_waited_for);
    let active = consumers(naive, queue, sub).next();
    if naive.unassigned.contains(&(queue.id, sub.id)) || sub.is_limited() {
        return Ok(()); // work is deferred, or `limits.rs` covers it
    }
    for row in sub.open().filter(|row| row.at == At::Ready) {
        let waits = |other: &Row| {
            matches!(
                other.at,
                At::Ready | At::Retrying { .. } | At::Parked { blocks: true }
            )
        };
        let is_held_up = sub
            .open()
            .any(|other| waits(other) && must_follow(sub, other, row));
        let holder = sub
            .open()
            .filter(|other| !row.key.is_empty() && other.key == row.key);
        let holders: Vec<u64> = holder.filter_map(consumer_of).collect();
        let is_taken = match sub.order() {
            Order::Total => active
                .is_none_or(|(id, _)| !free.contains(&id) || (is_suspect(row) && !is_idle(&id))),
            _ if is_suspect(row) => !holders.is_empty() || !free.iter().any(is_idle),
            Order::Key if !holders.is_empty() => {
                !free.contains(&holders[0])
                    || aside.is_some_and(|(aside, _)| aside == holders[0])
                    || holders.len() >= sub.settings.per_key_inflight as usize
            }
            _ => free
                .iter()
                .all(|id| aside.is_some_and(|(aside, _)| aside == *id)),
        };
        if !is_held_up && !is_taken && !sub.is_parked(row) && !sub.is_paused {
            return Err(format!(
                "{} waits, and somebody could have it",
                row.position
            ));
        }
    }
    Ok(())
}

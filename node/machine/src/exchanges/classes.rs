//! Sorts waiting dead letters into classes. Each class waits in its own outbox, so an unroutable
//! dead letter blocks only others of its class.
//!
//! A class is a hash of the routing keys and of the headers that bindings match on. A new binding
//! can match on an additional header. The source queue then appends that header to its
//! `class_headers`, and each class splits into finer classes when its outbox is retried. Until that
//! split, new dead letters still join the coarser class, so that they do not overtake those waiting
//! there.

use std::collections::BTreeSet;

use twox_hash::XxHash3_64;

use super::matching::Headers;
use crate::limits::CLASS_HEADERS_MAX;
use crate::message::Message;
use crate::store::{Read, Store, StoreError};
use crate::tables::key;
use crate::tables::row::{Class, Unsent};
use crate::tx::Tx;

/// Computes a dead letter's routing class (a hash of its routing keys and headers) once for each
/// prefix of the header list `names`. The first class uses no header, and each later one uses one
/// more.
fn routing_classes_of(message: &Message, names: &[String]) -> Vec<Class> {
    let keys = message.routing_keys();
    let mut hash = 0;
    for key in &keys {
        hash = XxHash3_64::oneshot_with_seed(hash, key.as_bytes());
    }
    let class = |hash| Class {
        hash,
        routing_key: Some(keys[0].to_string()),
    };
    let mut all = vec![class(hash)];
    let headers = if names.is_empty() {
        Headers::default()
    } else {
        Headers::of(message, true)
    };
    for name in names {
        let values = headers.values(name);
        hash = XxHash3_64::oneshot_with_seed(!hash, &[u8::from(values.is_some())]);
        for value in values.into_iter().flatten() {
            hash = XxHash3_64::oneshot_with_seed(hash, value);
        }
        all.push(class(hash));
    }
    all
}

/// A dead letter's routing class, computed from its routing keys alone.
pub(crate) fn class_by_routing_keys(message: &Message) -> Class {
    routing_classes_of(message, &[]).swap_remove(0)
}

/// Finds an outbox in which this dead letter must wait behind earlier ones, and returns that
/// outbox's routing class. Only classes more specific than the dead letter's current class,
/// `of.class`, are considered.
pub(crate) fn find_waiting_class<S: Store>(
    tx: &mut Tx<'_, S>,
    of: &Unsent,
    message: &Message,
) -> Result<Option<Class>, StoreError> {
    let mut all = match tx.find_queue(of.source())? {
        Some(queue) if queue.outboxes > 0 && of.staged == 0 => {
            routing_classes_of(message, &queue.class_headers)
        }
        Some(queue) if queue.outboxes > 0 => vec![class_by_routing_keys(message)],
        _ => return Ok(None),
    };
    let finer = all
        .iter()
        .position(|class| of.class.as_ref() == Some(class))
        .map_or(0, |own| own + 1);
    for class in all.split_off(finer) {
        if tx
            .rows
            .get(&key::outbox_of_class(of, Some(&class)))?
            .is_some()
        {
            return Ok(Some(class));
        }
    }
    Ok(None)
}

/// Chooses the routing class of a blocked dead letter. The class selects the outbox in which the
/// dead letter waits. `named` lists the headers that the bindings on its path match on.
pub(crate) fn finest_class<S: Store>(
    tx: &mut Tx<'_, S>,
    of: &Unsent,
    message: &Message,
    named: BTreeSet<String>,
) -> Result<Option<Class>, StoreError> {
    let Some(queue) = tx.find_queue(of.source())? else {
        return Ok(None);
    };
    for name in named {
        if queue.class_headers.len() < CLASS_HEADERS_MAX && !queue.class_headers.contains(&name) {
            queue.class_headers.push(name);
        }
    }
    Ok(routing_classes_of(message, &queue.class_headers).pop())
}

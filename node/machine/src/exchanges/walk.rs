//! Follows bindings from a message's exchange to its queues.

use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::{matching, rows_under};
use crate::command::{ExchangeKind, Permission, Subject};
use crate::error::Stop;
use crate::limits::{COMMAND_ROWS_MAX, ROUTING_KEY_BYTES_MAX, TRANSACTION_REACH_MAX};
use crate::message::Message;
use crate::names::Name;
use crate::owner::Owners;
use crate::reply::Refusal;
use crate::store::{Store, StoreError};
use crate::tables::row::{self, OwnedBinding};
use crate::tables::{QueueId, key};
use crate::tx::Tx;
use crate::versions::OUTBOXES;

/// Queues in the order of their names.
pub(crate) type Targets = Rc<[(String, QueueId)]>;

/// Routes the messages of one command, with a bound on the work for all of them.
pub(crate) struct Walk<'m> {
    namespace: u32,
    until: u64,
    owners: Owners,
    ignores_owners: bool,
    bindings: BTreeMap<Vec<u8>, Vec<OwnedBinding>>,
    /// Results that did not depend on headers, by exchange and routing keys.
    known: BTreeMap<(Cow<'m, str>, Vec<Cow<'m, str>>), Targets>,
}

impl<'m> Walk<'m> {
    pub(crate) fn new<S: Store>(tx: &Tx<'_, S>, namespace: u32) -> Self {
        let until = tx.rows.touched() + COMMAND_ROWS_MAX;
        Self {
            namespace,
            until,
            owners: Owners::default(),
            ignores_owners: false,
            bindings: BTreeMap::new(),
            known: BTreeMap::new(),
        }
    }

    /// Also follows bindings that are stopped because their owners lack permission.
    pub(crate) fn ignoring_owners(self) -> Self {
        Self { ignores_owners: true, ..self }
    }

    /// `is_dead_letter` permits an internal exchange, and more queues, because outboxes spread the work.
    pub(crate) fn targets<S: Store>(
        &mut self,
        tx: &Tx<'_, S>,
        message: &'m Message,
        is_dead_letter: bool,
    ) -> Result<Targets, Stop> {
        let address = (message.exchange(), message.routing_keys());
        if let Some(known) = self.known.get(&address) {
            return Ok(Rc::clone(known));
        }
        let (exchange, keys) = &address;
        Refusal::unless_at_most("exchange", exchange.len(), ROUTING_KEY_BYTES_MAX, "bytes")?;
        for key in keys {
            Refusal::unless_at_most("routing_key", key.len(), ROUTING_KEY_BYTES_MAX, "bytes")?;
        }
        let (names, by_headers) = if exchange.is_empty() {
            (keys.iter().map(Cow::to_string).collect(), false)
        } else if super::get(&tx.rows, self.namespace, exchange)?.exchange.internal && !is_dead_letter {
            let problem = format!("cannot publish to internal exchange {exchange:?}").into();
            return Err(Refusal::Invalid { field: "exchange", problem }.into());
        } else {
            self.follow(tx, exchange, keys, message)?
        };
        if names.len() as u64 > TRANSACTION_REACH_MAX && !(is_dead_letter && tx.version >= OUTBOXES) {
            return Err(Refusal::LimitReached {
                what: "queues for one message",
                limit: TRANSACTION_REACH_MAX,
            }
            .into());
        }
        let (namespace, mut targets) = (self.namespace, Vec::new());
        for name in names {
            let Ok(valid) = Name::queue("queue", &name) else { continue };
            let queue = row::get_u64(&tx.rows, &key::queue_name(namespace, valid))?;
            targets.extend(queue.map(|queue| (name, QueueId { namespace, queue })));
        }
        self.check(tx)?;
        let targets = Targets::from(targets);
        if !by_headers {
            self.known.insert(address, Rc::clone(&targets));
        }
        Ok(targets)
    }

    /// The names of the queues, and whether a headers exchange was on the way.
    fn follow<S: Store>(
        &mut self,
        tx: &Tx<'_, S>,
        first: &str,
        keys: &[Cow<'_, str>],
        message: &Message,
    ) -> Result<(BTreeSet<String>, bool), Stop> {
        let (mut queues, mut by_headers) = (BTreeSet::new(), false);
        let (mut next, mut seen) = (BTreeSet::from([first.to_owned()]), BTreeSet::new());
        while let Some(name) = next.pop_first() {
            if !seen.insert(name.clone()) {
                continue;
            }
            let Some(row) = super::find(&tx.rows, self.namespace, &name)? else { continue };
            let (kind, mut is_routed) = (row.exchange.kind(), false);
            by_headers |= kind == ExchangeKind::Headers;
            for key in keys {
                for lookup in matching::candidates(kind, key) {
                    for OwnedBinding { binding, .. } in self.under(tx, &name, lookup)? {
                        tx.rows.work(1 + (binding.key.len() * key.len() / 2048) as u64);
                        if matching::matches(kind, binding, key, message) {
                            if binding.to_exchange { &mut next } else { &mut queues }
                                .insert(binding.target.clone());
                            is_routed = true;
                        }
                    }
                    self.check(tx)?;
                }
            }
            let alternate = row.exchange.alternate;
            let owner = row.owner.as_ref().filter(|_| !self.ignores_owners);
            if !is_routed
                && !alternate.is_empty()
                && self.owners.may_forward(&tx.rows, owner, (&name, &alternate))?
            {
                next.insert(alternate);
            }
        }
        Ok((queues, by_headers))
    }

    /// The bindings under a lookup key whose owners may still read the exchange.
    fn under<S: Store>(
        &mut self,
        tx: &Tx<'_, S>,
        source: &str,
        lookup: &str,
    ) -> Result<&[OwnedBinding], StoreError> {
        let prefix = key::bindings_under(self.namespace, source, lookup);
        let vacant = match self.bindings.entry(prefix.to_vec()) {
            Entry::Occupied(known) => return Ok(known.into_mut()),
            Entry::Vacant(vacant) => vacant,
        };
        let mut found = Vec::new();
        for (key, value) in rows_under(&tx.rows, &prefix)? {
            let row: OwnedBinding = row::decode(&key, value)?;
            if row.binding.source == source
                && self.owners.may(
                    &tx.rows,
                    row.owner.as_ref().filter(|_| !self.ignores_owners),
                    Permission::Consume,
                    Subject::Queue(source),
                )?
            {
                found.push(row);
            }
        }
        Ok(vacant.insert(found))
    }

    fn check<S: Store>(&self, tx: &Tx<'_, S>) -> Result<(), Refusal> {
        let what = "bindings and exchanges visited to route one batch";
        if tx.rows.touched() <= self.until {
            Ok(())
        } else {
            Err(Refusal::LimitReached { what, limit: COMMAND_ROWS_MAX })
        }
    }
}

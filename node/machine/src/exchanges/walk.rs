//! Follows bindings from a message's exchange to its queues.

use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use quorate_terms::routing::DELAY_HEADER;
use quorate_terms::topics::is_subscriber_queue;

use super::matching::{self, Headers};
use super::{binding_limit, rows_under};
use crate::command::ExchangeKind;
use crate::error::Stop;
use crate::limits::{
    COMMAND_ROWS_MAX, DELAY_MS_MAX, FAN_OUT_MAX, ROUTING_KEY_BYTES_MAX, ROUTING_ROWS_MAX,
    TRANSACTION_REACH_MAX,
};
use crate::message::Message;
use crate::names::Name;
use crate::owner::Owners;
use crate::reply::Refusal;
use crate::store::{Store, StoreError};
use crate::tables::row::{self, OwnedBinding};
use crate::tables::{QueueId, key};
use crate::tx::Tx;
use crate::versions::{JOINS, OUTBOXES};

/// The queues that a message is routed to, sorted by name.
pub(crate) type Targets = Rc<[(String, QueueId)]>;

/// Routes the messages of one command through exchanges, within one work limit for all of them.
pub(crate) struct Walk<'m> {
    namespace: u32,
    touched_at_start: u64,
    owners: Owners,
    ignores_owners: bool,
    has_met_stopped: bool,
    is_dead_letter: bool,
    /// For a dead letter: the headers that are matched by the bindings on its path.
    headers: BTreeSet<String>,
    bindings: BTreeMap<Vec<u8>, Vec<OwnedBinding>>,
    /// Cached routing results, by exchange and routing keys. Results that depend on headers are not
    /// cached.
    known: BTreeMap<(Cow<'m, str>, Vec<Cow<'m, str>>), Targets>,
    /// The exchanges seen so far that delay messages.
    delaying: BTreeSet<String>,
}

impl<'m> Walk<'m> {
    pub(crate) fn new<S: Store>(tx: &Tx<'_, S>, namespace: u32) -> Self {
        Self {
            namespace,
            touched_at_start: tx.rows.touched(),
            owners: Owners::of_topology(tx.version),
            ignores_owners: false,
            has_met_stopped: false,
            is_dead_letter: false,
            headers: BTreeSet::new(),
            bindings: BTreeMap::new(),
            known: BTreeMap::new(),
            delaying: BTreeSet::new(),
        }
    }

    /// Creates the routing state for a dead letter. Unlike a publish, a dead letter may start at an
    /// internal exchange. Since version 6 it may also exceed the limit on queues per message,
    /// because outboxes spread the work over several entries.
    pub(super) fn of_dead_letter<S: Store>(tx: &Tx<'_, S>, namespace: u32) -> Self {
        Self {
            is_dead_letter: true,
            ..Self::new(tx, namespace)
        }
    }

    /// Makes routing also follow bindings that are stopped because their owners lack permission.
    pub(super) fn ignoring_owners(self) -> Self {
        Self {
            ignores_owners: true,
            ..self
        }
    }

    pub(super) fn has_skipped_unpermitted_binding(&self) -> bool {
        self.has_met_stopped
    }

    /// The headers that decide where a dead letter goes. Call this after
    /// [`find_targets`](Self::find_targets).
    pub(super) fn into_headers(self) -> BTreeSet<String> {
        self.headers
    }

    /// Routes a message, and returns the queues that it reaches.
    pub(crate) fn find_targets<S: Store>(
        &mut self,
        tx: &Tx<'_, S>,
        message: &'m Message,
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
        } else {
            let first = super::get(&tx.rows, self.namespace, exchange)?.exchange;
            if first.internal && !self.is_dead_letter {
                let problem = format!("cannot publish to internal exchange {exchange:?}").into();
                return Err(Refusal::Invalid {
                    field: "exchange",
                    problem,
                }
                .into());
            }
            self.delaying
                .extend(first.delays.then(|| exchange.to_string()));
            self.follow_bindings(tx, exchange, keys, message)?
        };
        let limit = if tx.version >= OUTBOXES {
            FAN_OUT_MAX
        } else {
            TRANSACTION_REACH_MAX
        };
        if names.len() as u64 > limit && !(self.is_dead_letter && tx.version >= OUTBOXES) {
            return Err(Refusal::LimitReached {
                what: "queues for one message",
                limit,
            }
            .into());
        }
        let namespace = self.namespace;
        let mut targets = Vec::new();
        for name in names {
            let Ok(valid) = Name::queue("queue", &name) else {
                continue;
            };
            targets.extend(
                crate::lookup::find_queue(&tx.rows, namespace, valid)?.map(|id| (name, id)),
            );
        }
        self.check_work_limit(tx)?;
        let targets = Targets::from(targets);
        if !by_headers {
            self.known.insert(address, Rc::clone(&targets));
        }
        Ok(targets)
    }

    /// The delay for a message that was published to a delaying exchange, if any. Call this after
    /// [`find_targets`](Self::find_targets).
    pub(crate) fn delay_ms(&self, message: &Message) -> Option<u64> {
        if self.delaying.is_empty()
            || message.deliver_at_ms != 0
            || !self.delaying.contains(&*message.exchange())
        {
            return None;
        }
        let given = Headers::of(message, true).value(DELAY_HEADER)?;
        // Some clients send a float. A negative delay becomes 0.
        let delay_ms = str::from_utf8(given)
            .ok()?
            .split('.')
            .next()?
            .parse::<u64>()
            .ok()?;
        Some(delay_ms.min(DELAY_MS_MAX)).filter(|delay_ms| *delay_ms > 0)
    }

    /// Follows the bindings from the exchange `first`. Returns the names of the queues reached, and
    /// whether the path included a headers exchange.
    fn follow_bindings<S: Store>(
        &mut self,
        tx: &Tx<'_, S>,
        first: &str,
        keys: &[Cow<'_, str>],
        message: &Message,
    ) -> Result<(BTreeSet<String>, bool), Stop> {
        let mut queues = BTreeSet::new();
        let mut by_headers = false;
        let mut headers = Headers::default();
        let mut next = BTreeSet::from([first.to_owned()]);
        let mut seen = BTreeSet::new();
        while let Some(name) = next.pop_first() {
            if !seen.insert(name.clone()) {
                continue;
            }
            let Some(row) = super::find(&tx.rows, self.namespace, &name)? else {
                continue;
            };
            let kind = row.exchange.kind();
            let mut is_routed = false;
            if kind == ExchangeKind::Headers && !std::mem::replace(&mut by_headers, true) {
                headers = Headers::of(message, tx.version >= OUTBOXES);
                tx.rows.charge_rows(if tx.version >= OUTBOXES {
                    headers.len() as u64 / 4
                } else {
                    0
                });
            }
            for key in keys {
                for lookup in matching::candidate_lookup_keys(kind, key) {
                    let found = self.permitted_bindings(tx, &name, lookup)?;
                    tx.rows.charge_rows(matching_cost(tx.version, found, key));
                    self.check_work_limit(tx)?;
                    for OwnedBinding { binding, .. } in
                        self.permitted_bindings(tx, &name, lookup)?
                    {
                        if matching::matches(kind, binding, key, &headers) {
                            if binding.to_exchange {
                                &mut next
                            } else {
                                &mut queues
                            }
                            .insert(binding.target.clone());
                            is_routed = true;
                        }
                    }
                }
            }
            if kind == ExchangeKind::Headers && self.is_dead_letter {
                let rules = self
                    .permitted_bindings(tx, &name, "")?
                    .iter()
                    .flat_map(|row| &row.binding.headers);
                let names: BTreeSet<String> = rules.map(|rule| rule.name.clone()).collect();
                self.headers.extend(names);
            }
            let alternate = row.exchange.alternate;
            let owner = row.owner.as_ref().filter(|_| !self.ignores_owners);
            if is_routed || alternate.is_empty() {
                continue;
            }
            match self
                .owners
                .may_forward(&tx.rows, owner, &name, &alternate)?
            {
                true => drop(next.insert(alternate)),
                false => self.has_met_stopped = true,
            }
        }
        Ok((queues, by_headers))
    }

    /// Reads the bindings that are stored under a lookup key, and skips any binding whose owners
    /// now lack permission.
    fn permitted_bindings<S: Store>(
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
        for (key, value) in rows_under(&tx.rows, &prefix, binding_limit(tx.version, FAN_OUT_MAX))? {
            let row: OwnedBinding = row::decode(&key, value)?;
            if row.binding.source != source {
                continue;
            }
            let is_subscriber = tx.version >= JOINS && is_subscriber_queue(&row.binding.target);
            match self.ignores_owners && !is_subscriber || self.owners.may_bind(&tx.rows, &row)? {
                true => found.push(row),
                false => self.has_met_stopped |= !is_subscriber,
            }
        }
        Ok(vacant.insert(found))
    }

    fn check_work_limit<S: Store>(&self, tx: &Tx<'_, S>) -> Result<(), Refusal> {
        let what = "bindings and exchanges visited to route one batch";
        let limit = if tx.version >= OUTBOXES {
            ROUTING_ROWS_MAX
        } else {
            COMMAND_ROWS_MAX
        };
        if tx.rows.touched() - self.touched_at_start <= limit {
            Ok(())
        } else {
            Err(Refusal::LimitReached { what, limit })
        }
    }
}

/// The cost of matching a message against these bindings, in the unit of the work budget: rows.
fn matching_cost(version: u32, bindings: &[OwnedBinding], key: &str) -> u64 {
    let of_keys = bindings
        .iter()
        .map(|row| (row.binding.key.len() * key.len() / 2048) as u64)
        .sum::<u64>();
    if version < OUTBOXES {
        return of_keys + bindings.len() as u64;
    }
    of_keys
        + bindings
            .iter()
            .map(|row| 1 + row.binding.headers.len() as u64)
            .sum::<u64>()
            .div_ceil(4)
}

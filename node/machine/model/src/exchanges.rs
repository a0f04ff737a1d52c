//! Exchanges and bindings: every message is compared with every binding.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{
    Bind, Binding, DeclareExchange, Exchange, ExchangeKind as Kind, Permission, RemoveExchange, Resource,
    Tolerance, Transact,
};
use quorate_machine::message::Message;
use quorate_machine::reply::{Outcome, Placed, PositionRun, Refusal, Reply, Transacted};

use crate::naive::{Naive, invalid};
use crate::namespaces::path;

/// The exchanges and bindings of a namespace, each with its owners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    /// By name.
    pub exchanges: BTreeMap<String, (Exchange, u64)>,
    /// In no order.
    pub bindings: Vec<(Binding, Vec<u64>)>,
}

impl Default for Topology {
    fn default() -> Self {
        let all = [("direct", 0), ("fanout", 1), ("topic", 2), ("headers", 3), ("match", 3)];
        let all =
            all.map(|(name, kind)| (format!("amq.{name}"), (Exchange { kind, ..Exchange::default() }, 0)));
        Self { exchanges: all.into(), bindings: Vec::new() }
    }
}

impl Topology {
    fn get(&self, name: &str) -> Result<&Exchange, Refusal> {
        self.exchanges.get(name).map(|(one, _)| one).ok_or_else(|| Refusal::UnknownExchange(name.into()))
    }

    fn is_used(&self, name: &str) -> bool {
        self.bindings.iter().any(|(one, _)| one.source == name)
    }

    pub(crate) fn unbind(&mut self, is_gone: impl Fn(&Binding) -> bool) {
        for (gone, _) in self.bindings.extract_if(.., |(one, _)| is_gone(one)).collect::<Vec<_>>() {
            if self.get(&gone.source).is_ok_and(|source| source.auto_delete) && !self.is_used(&gone.source) {
                self.delete(&gone.source);
            }
        }
    }

    fn delete(&mut self, name: &str) {
        self.exchanges.remove(name);
        self.unbind(|one| one.source == name || one.to_exchange && one.target == name);
    }
}

fn words(key: &str) -> Vec<&str> {
    if key.is_empty() { Vec::new() } else { key.split('.').collect() }
}

fn is_topic(pattern: &[&str], key: &[&str]) -> bool {
    match (pattern, key) {
        (["#", rest @ ..], _) => (0..=key.len()).any(|skipped| is_topic(rest, &key[skipped..])),
        ([first, rest @ ..], [word, more @ ..]) => ["*", word].contains(first) && is_topic(rest, more),
        _ => pattern.is_empty() && key.is_empty(),
    }
}

fn is_match(kind: Kind, binding: &Binding, message: &Message) -> bool {
    let found = binding
        .headers
        .iter()
        .filter(|rule| message.values(&rule.name).any(|value| rule.value.is_none() || value == rule.value()));
    match kind {
        Kind::Fanout => true,
        Kind::Direct => message.routing_keys().iter().any(|key| *key == binding.key),
        Kind::Topic => message.routing_keys().iter().any(|key| is_topic(&words(&binding.key), &words(key))),
        Kind::Headers => found.count() >= if binding.match_any { 1 } else { binding.headers.len() },
    }
}

impl Naive {
    pub(crate) fn topology(&mut self, namespace: &str) -> Result<&mut Topology, Refusal> {
        Ok(self.topologies.entry(self.space(namespace)?.id).or_default())
    }

    pub(crate) fn declare_exchange(&mut self, command: &DeclareExchange) -> Outcome {
        let new = (command.exchange.clone(), self.owner);
        self.topology(&command.namespace)?.exchanges.entry(command.name.clone()).or_insert(new);
        Ok(Reply::Done)
    }

    pub(crate) fn remove_exchange(&mut self, command: &RemoveExchange) -> Outcome {
        let (topology, name) = (self.topology(&command.namespace)?, &command.name);
        topology.get(name)?;
        if Topology::default().get(name).is_ok() {
            return Err(invalid("name"));
        }
        if command.if_unused && topology.is_used(name) {
            return Err(Refusal::InUse { name: name.clone(), what: "bindings" });
        }
        topology.delete(name);
        Ok(Reply::ExchangeRemoved { is_gone: true })
    }

    pub(crate) fn bind(&mut self, Bind { namespace, binding, remove }: &Bind) -> Outcome {
        let queue = self.queue(namespace, &binding.target).map(drop);
        let before = self.topology(namespace)?.bindings.iter().find(|(one, _)| one == binding).cloned();
        let owners = self.with_owners(&before.map(|(_, owners)| owners).unwrap_or_default());
        let topology = self.topology(namespace)?;
        if *remove {
            topology.unbind(|one| one == binding);
            return Ok(Reply::Done);
        }
        topology.get(&binding.source)?;
        if binding.to_exchange {
            topology.get(&binding.target).map(drop)?
        } else {
            queue?
        }
        topology.bindings.retain(|(one, _)| one != binding);
        topology.bindings.push((binding.clone(), owners));
        Ok(Reply::Done)
    }

    /// Whether a user may read one queue or exchange and publish to another.
    pub(crate) fn may_pass(&self, owner: u64, namespace: &str, from: &str, to: &str) -> bool {
        self.may(owner, namespace, &[Permission::Peek, Permission::Consume], (Resource::Queue, from))
            && self.may(owner, namespace, &[Permission::Publish], (Resource::Queue, to))
    }

    /// The queues that a message reaches; without `checks_owners`, also through stopped bindings.
    pub(crate) fn reached(
        &self,
        namespace: &str,
        message: &Message,
        checks_owners: bool,
    ) -> BTreeSet<String> {
        let topology = self
            .space(namespace)
            .ok()
            .and_then(|space| self.topologies.get(&space.id))
            .cloned()
            .unwrap_or_default();
        let (mut exchanges, mut queues) = (BTreeSet::from([message.exchange().to_string()]), BTreeSet::new());
        if message.exchange().is_empty() {
            queues.extend(message.routing_keys().iter().map(ToString::to_string));
        }
        // No path is longer than there are exchanges.
        for (name, (exchange, owner)) in
            topology.exchanges.iter().cycle().take(topology.exchanges.len().pow(2))
        {
            if !exchanges.contains(name) {
                continue;
            }
            let may_read = |owner: &u64| {
                !checks_owners || self.may(*owner, namespace, &[Permission::Consume], (Resource::Queue, name))
            };
            let own = topology
                .bindings
                .iter()
                .filter(|(one, owners)| one.source == *name && owners.iter().any(may_read));
            let matched: Vec<_> = own.filter(|(one, _)| is_match(exchange.kind(), one, message)).collect();
            if matched.is_empty()
                && (!checks_owners || self.may_pass(*owner, namespace, name, &exchange.alternate))
            {
                exchanges.insert(exchange.alternate.clone());
            }
            for (one, _) in matched {
                if one.to_exchange { &mut exchanges } else { &mut queues }.insert(one.target.clone());
            }
        }
        queues.retain(|name| self.queues.contains_key(&path(namespace, name)));
        queues
    }

    /// Fits messages to a queue, and publishes them.
    pub(crate) fn deliver(
        &mut self,
        to: (&str, &str),
        messages: &[Message],
    ) -> Result<Vec<PositionRun>, Refusal> {
        let queue = self.queue(to.0, to.1)?;
        let (settings, options) = (queue.settings, &queue.declared.options);
        let fitted = |given: &Message| {
            let mut one = given.clone();
            let header = |name| given.values(name).next().cloned().unwrap_or_default();
            if !settings.priorities {
                one.priority = 0;
            } else if (1..one.priority).contains(&options.max_priority) {
                one.priority = options.max_priority;
            }
            if (1..one.ttl_ms).contains(&settings.ttl_ms) {
                one.ttl_ms = settings.ttl_ms;
            }
            if let (true, Some(name)) = (one.key.is_empty(), options.key_header.as_deref()) {
                one.key =
                    if name.is_empty() { given.routing_keys()[0].to_string().into() } else { header(name) };
            }
            if let (true, Some(name)) = (one.id.is_empty(), options.id_header.as_deref()) {
                one.id = String::from_utf8(header(name).into()).unwrap_or_default();
            }
            Bytes::from(one.encode_to_vec())
        };
        let messages: Vec<Bytes> = messages.iter().map(fitted).collect();
        self.publish_to(to, &messages, 0)
    }

    pub(crate) fn publish_to_exchanges(
        &mut self,
        command: &Transact,
        nth: u32,
        messages: &[Bytes],
        done: &mut Transacted,
    ) -> Result<(), Refusal> {
        let namespace = command.namespace.as_str();
        let messages: Vec<Message> =
            messages.iter().map(|one| Message::decode(one.clone()).unwrap_or_default()).collect();
        for name in messages.iter().map(Message::exchange).filter(|name| !name.is_empty()) {
            if self.topology(namespace)?.get(&name)?.internal {
                return Err(invalid("exchange"));
            }
        }
        let first = command.publish.iter().take(nth as usize).map(|one| one.lengths.len() as u32).sum();
        let mut queues: BTreeMap<String, (Vec<u32>, Vec<Message>)> = BTreeMap::new();
        for (index, message) in (first..).zip(messages) {
            let reached = self.reached(namespace, &message, true);
            match (reached.is_empty(), command.tolerance()) {
                (true, Tolerance::None) => {
                    return Err(Refusal::Unroutable(message.routing_keys()[0].to_string()));
                }
                (true, _) => done.unroutable.push(index),
                _ => reached
                    .into_iter()
                    .for_each(|queue| queues.entry(queue).or_default().extend([(index, message.clone())])),
            }
        }
        for (queue, (indexes, messages)) in queues {
            let mut positions = self.deliver((namespace, &queue), &messages);
            if positions.is_err() && command.tolerance() == Tolerance::Rejected {
                let singly = |(index, message)| {
                    self.deliver((namespace, &queue), &[message]).map_err(|_| done.rejected.push(index)).ok()
                };
                positions = Ok(indexes.into_iter().zip(messages).filter_map(singly).flatten().collect());
            }
            done.published.push(Placed { queue, positions: positions?, nth });
        }
        done.rejected.sort_unstable();
        done.rejected.dedup();
        Ok(())
    }
}

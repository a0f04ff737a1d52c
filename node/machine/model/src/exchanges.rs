//! Exchanges and bindings in the reference model, which tests every message against every binding.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{
    Bind, Binding, DeclareExchange, Exchange, ExchangeKind as Kind, Permission, RemoveExchange,
    Resource, Tolerance, Transact,
};
use quorate_machine::limits::DELAY_MS_MAX;
use quorate_machine::message::Message;
use quorate_machine::reply::{Outcome, Placed, PositionRun, Refusal, Reply, Transacted};
use quorate_terms::routing::{DEATH_HEADER, Death, MORE_HEADERS_HEADER, unpack_headers};
use quorate_terms::topics;

use crate::naive::{Naive, invalid};
use crate::namespaces::path;

/// The exchanges and bindings of a namespace, each with the users who declared it (its owners).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    /// Each exchange and the user ids of its owners, by exchange name.
    pub exchanges: BTreeMap<String, (Exchange, Vec<u64>)>,
    /// Each binding and the user ids of its owners, unordered.
    pub bindings: Vec<(Binding, Vec<u64>)>,
}

impl Default for Topology {
    fn default() -> Self {
        let all = [
            ("direct", 0),
            ("fanout", 1),
            ("topic", 2),
            ("headers", 3),
            ("match", 3),
        ];
        let all = all.map(|(name, kind)| {
            (
                format!("amq.{name}"),
                (
                    Exchange {
                        kind,
                        ..Exchange::default()
                    },
                    vec![0],
                ),
            )
        });
        Self {
            exchanges: all.into(),
            bindings: Vec::new(),
        }
    }
}

impl Topology {
    fn get(&self, name: &str) -> Result<&Exchange, Refusal> {
        self.exchanges
            .get(name)
            .map(|(one, _)| one)
            .ok_or_else(|| Refusal::UnknownExchange(name.into()))
    }

    fn has_bindings_from(&self, name: &str) -> bool {
        self.bindings.iter().any(|(one, _)| one.source == name)
    }

    /// Removes the bindings that `is_gone` selects, and each auto-delete exchange that thereby
    /// loses its last binding.
    pub(crate) fn unbind(&mut self, is_gone: impl Fn(&Binding) -> bool) {
        for (gone, _) in self
            .bindings
            .extract_if(.., |(one, _)| is_gone(one))
            .collect::<Vec<_>>()
        {
            if self
                .get(&gone.source)
                .is_ok_and(|source| source.auto_delete)
                && !self.has_bindings_from(&gone.source)
            {
                self.delete(&gone.source);
            }
        }
    }

    fn delete(&mut self, name: &str) {
        self.exchanges.remove(name);
        self.unbind(|one| one.source == name || one.to_exchange && one.target == name);
    }
}

fn split_topic_words(key: &str) -> Vec<&str> {
    if key.is_empty() {
        Vec::new()
    } else {
        key.split('.').collect()
    }
}

fn matches_topic(pattern: &[&str], key: &[&str]) -> bool {
    match (pattern, key) {
        (["#", rest @ ..], _) => {
            (0..=key.len()).any(|skipped| matches_topic(rest, &key[skipped..]))
        }
        ([first, rest @ ..], [word, more @ ..]) => {
            ["*", word].contains(first) && matches_topic(rest, more)
        }
        _ => pattern.is_empty() && key.is_empty(),
    }
}

/// The headers that bindings can match. Since format version 6, these include headers that are
/// packed into another header's value, and the summary of the dead-letter history.
pub(crate) fn matchable_headers(
    message: &Message,
    has_outboxes: bool,
) -> Vec<(&[u8], Option<&[u8]>)> {
    let mut all: Vec<_> = message
        .headers
        .iter()
        .map(|one| (one.name.as_bytes(), Some(&one.value[..])))
        .collect();
    if has_outboxes {
        all.extend(
            message
                .values(MORE_HEADERS_HEADER)
                .flat_map(|packed| unpack_headers(packed)),
        );
        let deaths: Vec<_> = message
            .values(DEATH_HEADER)
            .filter_map(|value| Death::parse(value))
            .collect();
        for (name, value) in Death::summary(&deaths) {
            all.retain(|(other, _)| *other != name.as_bytes());
            all.push((name.as_bytes(), Some(value.as_bytes())));
        }
    }
    all
}

fn matches_binding(kind: Kind, binding: &Binding, message: &Message, has_outboxes: bool) -> bool {
    let all = matchable_headers(message, has_outboxes);
    let found = binding.headers.iter().filter(|rule| {
        let mut named = all.iter().filter(|(name, _)| *name == rule.name.as_bytes());
        named.any(|(_, value)| rule.value.is_none() || *value == Some(rule.value().as_bytes()))
    });
    match kind {
        Kind::Fanout => true,
        Kind::Direct => message.routing_keys().iter().any(|key| *key == binding.key),
        Kind::Topic => message
            .routing_keys()
            .iter()
            .any(|key| matches_topic(&split_topic_words(&binding.key), &split_topic_words(key))),
        Kind::Headers => {
            found.count()
                >= if binding.match_any {
                    1
                } else {
                    binding.headers.len()
                }
        }
    }
}

impl Naive {
    pub(crate) fn topology(&mut self, namespace: &str) -> Result<&mut Topology, Refusal> {
        Ok(self
            .topologies
            .entry(self.space(namespace)?.id)
            .or_default())
    }

    pub(crate) fn declare_exchange(&mut self, command: &DeclareExchange) -> Outcome {
        let new = (command.exchange.clone(), vec![self.owner]);
        if command.replace {
            self.topology(&command.namespace)?.get(&command.name)?;
            if Topology::default().get(&command.name).is_ok() {
                return Err(invalid("name"));
            }
            let (old, owners) = self.topology(&command.namespace)?.exchanges[&command.name].clone();
            let owners = match old.alternate == new.0.alternate {
                true if owners == [0] => owners,
                true => self.merged_owners(&owners),
                false => new.1,
            };
            let changed = Exchange {
                alternate: new.0.alternate,
                labels: new.0.labels,
                ..old
            };
            self.topology(&command.namespace)?
                .exchanges
                .insert(command.name.clone(), (changed, owners));
            return Ok(Reply::Done);
        }
        let known = self
            .topology(&command.namespace)?
            .exchanges
            .get(&command.name)
            .cloned();
        let (exchange, mut owners) = known.unwrap_or(new);
        let is_same =
            !exchange.alternate.is_empty() && exchange.alternate == command.exchange.alternate;
        if self.has_outboxes && is_same && owners != [0] {
            owners = self.merged_owners(&owners);
        }
        self.topology(&command.namespace)?
            .exchanges
            .insert(command.name.clone(), (exchange, owners));
        Ok(Reply::Done)
    }

    pub(crate) fn remove_exchange(&mut self, command: &RemoveExchange) -> Outcome {
        let topology = self.topology(&command.namespace)?;
        let name = &command.name;
        topology.get(name)?;
        if Topology::default().get(name).is_ok() {
            return Err(invalid("name"));
        }
        if command.if_unused && topology.has_bindings_from(name) {
            return Err(Refusal::InUse {
                name: name.clone(),
                what: "bindings",
            });
        }
        topology.delete(name);
        Ok(Reply::ExchangeRemoved { is_gone: true })
    }

    pub(crate) fn bind(
        &mut self,
        Bind {
            namespace,
            binding,
            remove,
        }: &Bind,
    ) -> Outcome {
        let queue = self
            .queue_in_any_partition(namespace, &binding.target)
            .map(drop);
        let before = self
            .topology(namespace)?
            .bindings
            .iter()
            .find(|(one, _)| one == binding)
            .cloned();
        let space = self.space(namespace)?.id;
        let is_new = before.is_none();
        let owners = self.merged_owners(&before.map(|(_, owners)| owners).unwrap_or_default());
        let twin = (
            space,
            Binding {
                labels: Vec::new(),
                ..binding.clone()
            },
        );
        let has_old_twin = self.old_bindings.contains(&twin);
        let topology = self.topology(namespace)?;
        if *remove {
            topology.unbind(|one| one == binding || has_old_twin && *one == twin.1);
            return Ok(Reply::Done);
        }
        topology.get(&binding.source)?;
        if !binding.to_exchange {
            queue?;
        } else if topology.get(&binding.target)?.delays {
            return Err(invalid("target"));
        }
        topology.bindings.retain(|(one, _)| one != binding);
        topology.bindings.push((binding.clone(), owners));
        if is_new {
            self.old_bindings
                .retain(|(of, one)| (*of, one) != (space, binding));
            self.old_bindings
                .extend((!self.has_outboxes).then_some(twin));
        }
        Ok(Reply::Done)
    }

    /// Whether a user may read one queue or exchange and publish to another.
    pub(crate) fn may_forward(&self, owner: u64, namespace: &str, from: &str, to: &str) -> bool {
        self.may(
            owner,
            namespace,
            &[Permission::Peek, Permission::Consume],
            (Resource::Queue, from),
        ) && self.may(
            owner,
            namespace,
            &[Permission::Publish],
            (Resource::Queue, to),
        )
    }

    /// Whether the user `owner` may forward from `from` to `to` through a dead-letter or alternate
    /// exchange.
    pub(crate) fn exchange_owner_may_forward(
        &self,
        owner: u64,
        namespace: &str,
        from: &str,
        to: &str,
    ) -> bool {
        self.is_topology_owner_permitted(
            owner,
            namespace,
            &[Permission::Peek, Permission::Consume],
            from,
        ) && self.is_topology_owner_permitted(owner, namespace, &[Permission::Publish], to)
    }

    /// Applies the `x-delay` header, if the message's exchange supports delays.
    pub(crate) fn with_exchange_delay(&mut self, namespace: &str, message: Message) -> Message {
        let delays = self
            .topology(namespace)
            .is_ok_and(|all| all.get(&message.exchange()).is_ok_and(|one| one.delays));
        let given = matchable_headers(&message, true)
            .into_iter()
            .filter(|(name, _)| *name == b"x-delay");
        let text = String::from_utf8_lossy(
            given
                .filter_map(|(_, value)| value)
                .min()
                .unwrap_or_default(),
        );
        match text
            .split('.')
            .next()
            .and_then(|whole| whole.parse::<u64>().ok())
        {
            Some(ms @ 1..) if delays && message.deliver_at_ms == 0 => Message {
                delay_ms: ms.min(DELAY_MS_MAX),
                ..message
            },
            _ => message,
        }
    }

    /// The names of the headers that bindings inspect while this message is routed.
    pub(crate) fn routing_header_names(
        &self,
        namespace: &str,
        message: &Message,
    ) -> BTreeSet<String> {
        self.route_message(namespace, message, false).1
    }

    /// The queues that a message is routed to. With `checks_owners`, routing skips the bindings
    /// whose owners have lost their permissions.
    pub(crate) fn reached_queues(
        &self,
        namespace: &str,
        message: &Message,
        checks_owners: bool,
    ) -> BTreeSet<String> {
        self.route_message(namespace, message, checks_owners).0
    }

    /// Routes a message. Returns the queues reached, and the names of the headers that bindings
    /// inspected along the way.
    fn route_message(
        &self,
        namespace: &str,
        message: &Message,
        checks_owners: bool,
    ) -> (BTreeSet<String>, BTreeSet<String>) {
        let mut named = BTreeSet::new();
        let topology = self
            .space(namespace)
            .ok()
            .and_then(|space| self.topologies.get(&space.id))
            .cloned()
            .unwrap_or_default();
        let mut exchanges = BTreeSet::from([message.exchange().to_string()]);
        let mut queues = BTreeSet::new();
        if message.exchange().is_empty() {
            queues.extend(message.routing_keys().iter().map(ToString::to_string));
        }
        // A route has at most one hop per exchange, so one pass per exchange finds all routes.
        for (name, (exchange, owners)) in topology
            .exchanges
            .iter()
            .cycle()
            .take(topology.exchanges.len().pow(2))
        {
            if !exchanges.contains(name) {
                continue;
            }
            let works = |one: &Binding, owner: u64| {
                let is_group = self.has_joins
                    && one.source == topics::EXCHANGE
                    && one.target.starts_with("mqtt.share.");
                let enough = [Permission::Manage, Permission::Publish, Permission::Consume];
                let enough = &enough[..if is_group { 3 } else { 2 }];
                let may_write =
                    self.is_topology_owner_permitted(owner, namespace, enough, &one.target);
                let is_subscriber = self.has_joins && topics::is_subscriber_queue(&one.target);
                !checks_owners && !is_subscriber
                    || self.may_read_binding(owner, namespace, one)
                        && (may_write || !self.has_outboxes)
            };
            let own = topology.bindings.iter().filter(|(one, owners)| {
                one.source == *name && owners.iter().any(|owner| works(one, *owner))
            });
            let rules = own
                .clone()
                .filter(|_| exchange.kind() == Kind::Headers)
                .flat_map(|(one, _)| &one.headers);
            named.extend(rules.map(|rule| rule.name.clone()));
            let matched: Vec<_> = own
                .filter(|(one, _)| {
                    matches_binding(exchange.kind(), one, message, self.has_outboxes)
                })
                .collect();
            let may_forward = |owner: &u64| {
                self.exchange_owner_may_forward(*owner, namespace, name, &exchange.alternate)
            };
            if matched.is_empty() && (!checks_owners || owners.iter().any(may_forward)) {
                exchanges.insert(exchange.alternate.clone());
            }
            for (one, _) in matched {
                if one.to_exchange {
                    &mut exchanges
                } else {
                    &mut queues
                }
                .insert(one.target.clone());
            }
        }
        queues.retain(|name| self.queues.contains_key(&path(namespace, name)));
        (queues, named)
    }

    /// Adapts messages to a queue's settings, and publishes them.
    pub(crate) fn adapt_and_publish(
        &mut self,
        namespace: &str,
        name: &str,
        messages: &[Message],
    ) -> Result<Vec<PositionRun>, Refusal> {
        let has_topic_levels = self.has_joins;
        let queue = self.queue_in_any_partition(namespace, name)?;
        let settings = queue.settings;
        let options = &queue.declared.options;
        let fitted = |given: &Message| {
            let mut one = given.clone();
            let header = |name| given.values(name).next().cloned().unwrap_or_default();
            if !settings.priorities || one.priority <= options.normal_priority {
                one.priority = 0;
            } else if (1..one.priority).contains(&options.max_priority) {
                one.priority = options.max_priority;
            }
            if (1..one.ttl_ms).contains(&settings.ttl_ms) {
                one.ttl_ms = settings.ttl_ms;
            }
            if let (true, Some(name)) = (one.key.is_empty(), options.key_header.as_deref()) {
                one.key = if name.is_empty() {
                    given.routing_keys()[0].to_string().into()
                } else if has_topic_levels
                    && let Some(level) = topics::key_level(name, &given.routing_keys()[0])
                {
                    level.into()
                } else {
                    header(name)
                };
            }
            if let (true, Some(name)) = (one.id.is_empty(), options.id_header.as_deref()) {
                one.id = String::from_utf8(header(name).into()).unwrap_or_default();
            }
            Bytes::from(one.encode_to_vec())
        };
        let messages: Vec<Bytes> = messages.iter().map(fitted).collect();
        self.publish_to(namespace, name, &messages, 0)
    }

    /// Finds the messages that did not reach a queue because a binding's owners lack permission.
    /// Returns their indexes, where the first message has the index `first`. Fails if there is such
    /// a message, unless the command tolerates rejections.
    fn indexes_lost_to_stopped_bindings(
        &self,
        command: &Transact,
        first: u32,
        messages: &[Message],
    ) -> Result<Vec<u32>, Refusal> {
        let mut missed = Vec::new();
        for (index, message) in (first..).zip(messages).filter(|_| self.has_joins) {
            let reached = self.reached_queues(&command.namespace, message, true);
            match self
                .reached_queues(&command.namespace, message, false)
                .difference(&reached)
                .next()
            {
                Some(_) if command.tolerance() == Tolerance::Rejected => missed.push(index),
                Some(queue) => return Err(Refusal::Stopped(queue.clone())),
                None => {}
            }
        }
        Ok(missed)
    }

    pub(crate) fn publish_to_exchanges(
        &mut self,
        command: &Transact,
        nth: u32,
        messages: &[Bytes],
        done: &mut Transacted,
    ) -> Result<(), Refusal> {
        let namespace = command.namespace.as_str();
        let messages: Vec<Message> = messages
            .iter()
            .map(|one| Message::decode(one.clone()).unwrap_or_default())
            .collect();
        for name in messages
            .iter()
            .map(Message::exchange)
            .filter(|name| !name.is_empty())
        {
            if self.topology(namespace)?.get(&name)?.internal {
                return Err(invalid("exchange"));
            }
        }
        let first = crate::rules::first_index(command, nth);
        let missed = self.indexes_lost_to_stopped_bindings(command, first, &messages)?;
        done.rejected.extend(&missed);
        let mut queues: BTreeMap<String, (Vec<u32>, Vec<Message>)> = BTreeMap::new();
        let mut shared = BTreeSet::new();
        for (index, message) in (first..).zip(messages) {
            let reached = self.reached_queues(namespace, &message, true);
            shared.extend(
                self.has_shared_body(&message, reached.len())
                    .then_some(index),
            );
            let message = self.with_exchange_delay(namespace, message);
            match (reached.is_empty(), command.tolerance()) {
                (true, _) if missed.contains(&index) => {}
                (true, Tolerance::None) => {
                    return Err(Refusal::Unroutable(message.routing_keys()[0].to_string()));
                }
                (true, _) => done.unroutable.push(index),
                (_, tolerance) => reached.into_iter().for_each(|queue| {
                    let mut all = command.validated.iter();
                    let is_invalid = all.any(|it| it.queue == queue && it.invalid.contains(&index));
                    if is_invalid && tolerance == Tolerance::Rejected {
                        return done.rejected.push(index);
                    }
                    queues
                        .entry(queue)
                        .or_default()
                        .extend([(index, message.clone())])
                }),
            }
        }
        for (queue, (indexes, _)) in &queues {
            self.check_validated(command, queue, indexes)?;
        }
        let tolerates = command.tolerance() == Tolerance::Rejected;
        // Publish to partitioned queues first, and never defer them to a later Raft entry. The
        // response must report which messages are relayed to other partitions.
        let is_plain =
            |own: &Self, queue: &str| own.queues[&path(namespace, queue)].partitioning.is_none();
        let mut queues = Vec::from_iter(queues);
        queues.sort_by_key(|(queue, _)| is_plain(self, queue));
        for (at, (queue, (indexes, messages))) in queues.into_iter().enumerate() {
            let singly = indexes.iter().any(|index| shared.contains(index));
            if is_plain(self, &queue)
                && (at >= self.copies_per_entry_max() || !self.deferred.is_empty())
            {
                match self.defer_publish(namespace, &queue, &messages, singly) {
                    Ok(()) => done.fan_out = 1,
                    Err(_) if tolerates => done.rejected.extend(indexes),
                    Err(refusal) => return Err(refusal),
                }
                continue;
            }
            let mut positions = Vec::new();
            match (!singly).then(|| self.adapt_and_publish(namespace, &queue, &messages)) {
                Some(together) if together.is_ok() || !tolerates => positions = together?,
                _ => {
                    for (index, message) in indexes.into_iter().zip(messages) {
                        match self.adapt_and_publish(namespace, &queue, &[message]) {
                            Err(_) if tolerates => done.rejected.push(index),
                            placed => positions.extend(placed?),
                        }
                    }
                }
            }
            done.published.push(Placed {
                queue,
                positions,
                nth,
            });
        }
        done.rejected.sort_unstable();
        done.rejected.dedup();
        Ok(())
    }
}

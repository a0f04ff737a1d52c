//! A naive model of a partitioned namespace: a list of messages per queue and partition, and outboxes as
//! plain queues. It has no shards, positions, leases, timers, quotas or KV.

use std::collections::{BTreeMap, VecDeque};

use quorate_machine::command::Cargo;
use quorate_machine::message::Message;
use quorate_terms::partitions::of_key;
use quorate_terms::routing::EXCHANGES;

use super::PARTITIONS;

/// The target of forward rules. It always exists and has no limit, so that no copy waits at its source.
pub const DEAD: &str = "dead";
/// Every queue has a route for its own name and for this subject.
pub const EVERYWHERE: &str = "all";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Refused {
    UnknownQueue,
    Unroutable,
    Full,
    Invalid,
    /// The target lacks a definition that the source has.
    Behind,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Settings {
    /// 0: it has none.
    pub partitions: u32,
    pub max_length: u64,
    /// What fails goes to [`DEAD`].
    pub forwards: bool,
    /// A second subscription, which matches nothing, and whether it is paused.
    pub spare: Option<bool>,
}

#[derive(Clone, Debug, Default)]
pub struct Queue {
    /// Tells it from earlier and later queues of its name.
    life: u64,
    /// Grows with each change of its settings.
    pub defined: u64,
    pub settings: Settings,
    pub messages: Vec<Message>,
    turn: u32,
    taken: Taken,
}

/// The last item that arrived, by source and cargo.
type Taken = BTreeMap<(u32, Cargo), u64>;

#[derive(Clone, Debug)]
pub struct Item {
    serial: u64,
    /// That of its queue at the source, if there is one.
    life: u64,
    content: Content,
}

#[derive(Clone, Debug)]
enum Content {
    Message(Message),
    /// An exchange chose its queue.
    Routed(Message),
    /// Without settings, the queue was deleted.
    Definition(String, u64, Option<Settings>),
}

/// Names an outbox. Definitions have the target 0, and messages by subject have no queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Way {
    pub source: u32,
    pub target: u32,
    pub cargo: Cargo,
    pub queue: String,
}

/// How a batch reaches a partition, which decides where its messages go.
#[derive(Clone, Copy, PartialEq)]
pub enum Entry {
    Bound,
    Unbound,
    /// From a partition that lacks the queue.
    Passed,
    /// From a partition that has placed it here.
    Placed,
}

#[derive(Clone, Default)]
pub struct Model {
    pub queues: BTreeMap<(u32, String), Queue>,
    /// Each holds parcels, oldest first.
    pub outboxes: BTreeMap<Way, VecDeque<Vec<Item>>>,
    /// By partition, for what belongs to no queue.
    taken: [Taken; PARTITIONS as usize],
    serial: u64,
}

impl Model {
    pub fn settings(&self, at: u32, name: &str) -> Option<Settings> {
        self.queues.get(&(at, name.into())).map(|queue| queue.settings)
    }

    /// Partition 0 creates, changes or deletes a queue, and tells the others if it has partitions.
    pub fn define(&mut self, name: &str, settings: Option<Settings>) {
        let before = self.queues.get(&(0, name.into())).map(|queue| (queue.life, queue.settings));
        self.serial += 1;
        let life = before.map_or(self.serial, |(life, _)| life);
        let (before, defined) = (before.map(|(_, settings)| settings), self.serial);
        if settings == before {
            return;
        }
        self.adopt(0, name, (life, defined), settings);
        if settings.or(before).is_some_and(|settings| settings.partitions > 0) {
            let way = Way { source: 0, target: 0, cargo: Cargo::Definitions, queue: String::new() };
            self.send(way, life, vec![Content::Definition(name.into(), defined, settings)]);
        }
    }

    fn adopt(&mut self, at: u32, name: &str, (life, defined): (u64, u64), settings: Option<Settings>) {
        let Some(settings) = settings.filter(|settings| at < settings.partitions.max(1)) else {
            self.queues.remove(&(at, name.into()));
            self.outboxes.retain(|way, _| (way.source, way.cargo, &*way.queue) != (at, Cargo::Placed, name));
            return;
        };
        let queue = self.queues.entry((at, name.into())).or_default();
        if queue.settings.partitions != settings.partitions {
            queue.turn = 0;
        }
        (queue.life, queue.defined, queue.settings) = (life, defined, settings);
    }

    fn send(&mut self, way: Way, life: u64, contents: Vec<Content>) {
        let parcel = contents.into_iter().map(|content| {
            self.serial += 1;
            Item { serial: self.serial, life, content }
        });
        let parcel = parcel.collect();
        self.outboxes.entry(way).or_default().push_back(parcel);
    }

    fn atomically(&mut self, work: impl FnOnce(&mut Self) -> Result<(), Refused>) -> Result<(), Refused> {
        let mut changed = self.clone();
        work(&mut changed).map(|()| *self = changed)
    }

    /// Publishes to a queue of this partition.
    pub fn publish(&mut self, at: u32, entry: Entry, name: &str, batch: &[Message]) -> Result<(), Refused> {
        let mut queue = self.queues.get(&(at, name.into())).ok_or(Refused::UnknownQueue)?.clone();
        let (count, mut homes, turn) =
            (queue.settings.partitions, BTreeMap::<u32, Vec<_>>::new(), queue.turn);
        for message in batch {
            let home = match message.partition {
                _ if count == 0 || entry == Entry::Placed => at,
                Some(given) if given >= count && entry != Entry::Passed => return Err(Refused::Invalid),
                Some(given) => given % count,
                None if !message.key.is_empty() => of_key(&message.key, count),
                None if !message.id.is_empty() => of_key(message.id.as_bytes(), count),
                None if entry == Entry::Bound => at,
                None => {
                    queue.turn = (turn + 1) % count;
                    turn
                }
            };
            homes.entry(home).or_default().push(message.clone());
        }
        for message in homes.remove(&at).unwrap_or_default() {
            if !message.id.is_empty() && queue.messages.iter().any(|stored| stored.id == message.id) {
                continue;
            }
            if (1..=queue.messages.len() as u64).contains(&queue.settings.max_length) {
                return Err(Refused::Full);
            }
            queue.messages.push(message);
        }
        for (target, messages) in homes {
            let way = Way { source: at, target, cargo: Cargo::Placed, queue: name.into() };
            self.send(way, queue.life, messages.into_iter().map(Content::Message).collect());
        }
        self.queues.insert((at, name.into()), queue);
        Ok(())
    }

    pub fn transact(&mut self, at: u32, entry: Entry, parts: &[(&str, Vec<Message>)]) -> Result<(), Refused> {
        self.atomically(|model| {
            parts.iter().try_for_each(|(name, batch)| model.enter(at, entry, name, batch))
        })
    }

    /// Publishes to any queue, or by subject.
    fn enter(&mut self, at: u32, entry: Entry, name: &str, batch: &[Message]) -> Result<(), Refused> {
        if name == EXCHANGES {
            return self.route(at, batch);
        }
        if at > 0 && self.settings(at, name).is_none() {
            let way = Way { source: at, target: 0, cargo: Cargo::Unplaced, queue: name.into() };
            self.send(way, 0, batch.iter().cloned().map(Content::Message).collect());
            return Ok(());
        }
        if !name.is_empty() {
            return self.publish(at, entry, name, batch);
        }
        let names: Vec<String> =
            self.queues.keys().filter(|key| key.0 == 0).map(|key| key.1.clone()).collect();
        let goes_to = |message: &Message, name: &str| [name, EVERYWHERE].contains(&message.subject.as_str());
        if !batch.iter().all(|message| names.iter().any(|name| goes_to(message, name))) {
            return Err(Refused::Unroutable);
        }
        names.iter().try_for_each(|name| {
            let some: Vec<Message> = batch.iter().filter(|message| goes_to(message, name)).cloned().collect();
            self.publish(0, entry, name, &some)
        })
    }

    /// Publishes through the default exchange from a later partition. A subject is the name of a queue.
    fn route(&mut self, source: u32, batch: &[Message]) -> Result<(), Refused> {
        let mut queues = BTreeMap::<String, Vec<Content>>::new();
        for message in batch {
            self.settings(0, &message.subject).ok_or(Refused::Unroutable)?;
            queues.entry(message.subject.clone()).or_default().push(Content::Routed(message.clone()));
        }
        for (queue, copies) in queues {
            let life = self.queues[&(0, queue.clone())].life;
            self.send(Way { source, target: 0, cargo: Cargo::Unplaced, queue }, life, copies);
        }
        Ok(())
    }

    /// Takes the oldest messages out of a queue. Those that fail are forwarded, without id and partition.
    pub fn consume(&mut self, at: u32, name: &str, count: usize, fails: bool) -> usize {
        let Some(queue) = self.queues.get_mut(&(at, name.into())) else { return 0 };
        let taken: Vec<Message> = queue.messages.drain(..count.min(queue.messages.len())).collect();
        let forwards = fails && queue.settings.forwards;
        for message in taken.iter().filter(|_| forwards) {
            let copy = Message { id: String::new(), partition: None, ..message.clone() };
            assert_eq!(self.enter(at, Entry::Bound, DEAD, &[copy]), Ok(()));
        }
        taken.len()
    }

    /// A partition takes parcels in order, each item once, up to the first that it cannot take.
    pub fn deliver(
        &mut self,
        way: &Way,
        at: u32,
        defined: u64,
        parcels: &[Vec<Item>],
    ) -> Result<(), Refused> {
        for parcel in parcels {
            if matches!(parcel[0].content, Content::Routed(_)) && self.settings(at, &way.queue).is_none() {
                continue;
            }
            let last = *self.taken(way, at)?;
            if way.cargo == Cargo::Placed && self.queues[&(at, way.queue.clone())].life != parcel[0].life {
                return Err(Refused::UnknownQueue);
            }
            if way.cargo == Cargo::Placed && at > 0 && self.queues[&(at, way.queue.clone())].defined < defined
            {
                return Err(Refused::Behind);
            }
            let new: Vec<Item> = parcel.iter().filter(|item| item.serial > last).cloned().collect();
            if !new.is_empty() && self.atomically(|model| model.take(way, at, &new)).is_err() {
                new.chunks(1).try_for_each(|one| self.atomically(|model| model.take(way, at, one)))?;
            }
        }
        Ok(())
    }

    fn taken(&mut self, way: &Way, at: u32) -> Result<&mut u64, Refused> {
        let taken = match way.queue.as_str() {
            "" => &mut self.taken[at as usize],
            name => &mut self.queues.get_mut(&(at, name.into())).ok_or(Refused::UnknownQueue)?.taken,
        };
        Ok(taken.entry((way.source, way.cargo)).or_default())
    }

    fn take(&mut self, way: &Way, at: u32, items: &[Item]) -> Result<(), Refused> {
        let mut batch = Vec::new();
        for Item { serial, life, content } in items {
            *self.taken(way, at)? = *serial;
            match content {
                Content::Definition(name, defined, settings) => {
                    self.adopt(at, name, (*life, *defined), *settings)
                }
                Content::Routed(_) if self.queues[&(at, way.queue.clone())].life != *life => {}
                Content::Message(message) | Content::Routed(message) => batch.push(message.clone()),
            }
        }
        match way.cargo {
            Cargo::Definitions => Ok(()),
            Cargo::Unplaced => self.enter(at, Entry::Passed, &way.queue, &batch),
            Cargo::Placed => self.publish(at, Entry::Placed, &way.queue, &batch),
        }
    }
}

//! Namespaces in the reference model. The model does not count stored bytes, because the count
//! depends on when the real state machine collects garbage.

use quorate_machine::command::{PutNamespace, Quotas, REFUSED_TOPIC_PREFIX, SCHEMA_STATE_KEY};
use quorate_machine::effect::{Effect, key_hash};
use quorate_machine::reply::{Outcome, Refusal, Reply};

use crate::naive::{Ends, Naive, Space};

/// The name under which a namespace or partition is stored. Partition 0 is the namespace itself.
pub fn stored(namespace: &str) -> &str {
    if namespace.is_empty() {
        "default"
    } else {
        quorate_terms::partitions::stored(namespace)
    }
}

/// The map key for a name in a namespace. In `default`, it is the name alone.
pub fn path(namespace: &str, name: &str) -> String {
    match stored(namespace) {
        "default" => name.into(),
        other => format!("{other}\0{name}"),
    }
}

/// Splits a [`path`] into its namespace and name.
pub fn parts(path: &str) -> (&str, &str) {
    path.split_once('\0').unwrap_or(("default", path))
}

/// A namespace's resource counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// The number of queues.
    pub queues: u64,
    /// The number of subscriptions.
    pub subscriptions: u64,
    /// The number of consumer sessions.
    pub consumers: u64,
    /// The number of producer sessions.
    pub producers: u64,
}

/// Refuses a total above the quota. A quota of 0 is unlimited.
pub(crate) fn check(what: &'static str, would_be: u64, quota: u64) -> Result<(), Refusal> {
    if quota > 0 && would_be > quota {
        Err(Refusal::QuotaReached { what, limit: quota })
    } else {
        Ok(())
    }
}

impl Naive {
    /// A namespace by its name.
    pub fn space(&self, name: &str) -> Result<Space, Refusal> {
        let name = stored(name);
        match self.spaces.get(name) {
            Some(space) => Ok(*space),
            None if name == "default" => Ok(Space {
                id: 1,
                revision: 1,
                ..Space::default()
            }),
            None if self.splitting.names.contains(name) => Err(Refusal::Moved),
            None => Err(Refusal::UnknownNamespace(name.into())),
        }
    }

    /// Stores a namespace's state.
    pub(crate) fn set_space(&mut self, name: &str, space: Space) {
        self.spaces.insert(stored(name).into(), space);
    }

    /// Counts a namespace's resources.
    pub fn held_in(&self, name: &str, id: u32) -> Held {
        let name = stored(name);
        let queues = || {
            self.queues
                .iter()
                .filter(|(path, _)| parts(path).0 == name)
                .map(|(_, queue)| queue)
        };
        let consumers = self.consumers.values().chain(self.ending.values());
        Held {
            queues: queues().count() as u64,
            subscriptions: queues().map(|queue| queue.subs.len() as u64).sum(),
            consumers: consumers.filter(|row| row.namespace == id).count() as u64,
            producers: self
                .producers
                .values()
                .filter(|row| row.namespace == id)
                .count() as u64,
        }
    }

    pub(crate) fn put_namespace(&mut self, command: &PutNamespace) -> Outcome {
        let name = command.name.as_str();
        let given = command.revision;
        let known = self.space(name).ok();
        let revision = given + 1;
        match (known, command.quotas) {
            (Some(_), _) if given == 0 => return Err(Refusal::NamespaceExists(name.into())),
            (
                Some(Space {
                    revision: current, ..
                }),
                _,
            ) if given != current => {
                return Err(Refusal::RevisionChanged { given, current });
            }
            (Some(space), Some(quotas)) => self.set_space(
                name,
                Space {
                    revision,
                    quotas,
                    ..space
                },
            ),
            (Some(space), None) => self.delete_space(name, space)?,
            (None, Some(quotas)) if given == 0 => self.create_space(name, quotas),
            (None, _) => return Err(Refusal::UnknownNamespace(name.into())),
        }
        Ok(Reply::Updated { revision })
    }

    pub(crate) fn create_space(&mut self, name: &str, quotas: Quotas) {
        let (floor, last_version) = self.former_spaces.remove(name).unwrap_or_default();
        self.last_space = self.last_space.max(1) + 1;
        let id = self.last_space;
        let top = floor;
        self.set_space(
            name,
            Space {
                id,
                revision: 1,
                quotas,
                floor,
                top,
                last_version,
                key_partitions: 0,
            },
        );
    }

    pub(crate) fn delete_space(&mut self, name: &str, space: Space) -> Result<(), Refusal> {
        let queues = self.held_in(name, space.id).queues;
        let keys = self.kv.keys().filter(|path| parts(path).0 == name).count() as u64;
        let is_kept = |key: &str| {
            !self.has_joins || !key.starts_with(REFUSED_TOPIC_PREFIX) && key != SCHEMA_STATE_KEY
        };
        if queues > 0
            || self
                .kv
                .keys()
                .any(|path| parts(path).0 == name && is_kept(parts(path).1))
        {
            return Err(Refusal::NamespaceInUse { queues, keys });
        }
        if *self.topology(name)? != Default::default() {
            return Err(Refusal::InUse {
                name: name.into(),
                what: "exchanges",
            });
        }
        if self.has_pending_relays(name) {
            return Err(Refusal::InUse {
                name: name.into(),
                what: "messages in transit",
            });
        }
        let ends = Ends {
            position: space.floor.position.max(space.top.position),
            token: space.floor.token.max(space.top.token),
        };
        self.spaces.remove(name);
        for (path, _) in self.kv.extract_if(.., |path, _| parts(path).0 == name) {
            self.effects.push(Effect::KvChanged {
                namespace: space.id,
                key: key_hash(parts(&path).1),
            });
        }
        let tombstones = self.former.len();
        self.former.retain(|path, _| parts(path).0 != name);
        self.unswept |= self.former.len() < tombstones;
        self.former_spaces
            .insert(name.into(), (ends, space.last_version));
        Ok(())
    }
}

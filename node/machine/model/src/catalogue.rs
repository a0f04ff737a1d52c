//! The catalogue (cluster metadata) in the reference model, and its copies in other shards.

use prost::Message as _;
use quorate_machine::catalogue::Catalogue;
use quorate_machine::command::{
    ClosePlacement, Floor, HeirCopy, Layout, Op, PlaceNamespace, Placement, PutNamespace, PutUser,
    SyncCatalogue, UserCopy,
};
use quorate_machine::limits::{GRANTS_MAX, LAYOUT_BYTES_MAX, SYNC_RECORDS_MAX};
use quorate_machine::reply::{Outcome, Refusal, Reply};

use crate::fields::require;
use crate::naive::{Ends, Known, Naive, Space};
use crate::partitions::is_stored_namespace;

impl Naive {
    /// The cluster metadata that the catalogue currently holds.
    pub fn catalogue(&self) -> Catalogue {
        let user = |(name, Known { id, revision, user }): (&String, &Known)| UserCopy {
            name: name.clone(),
            id: *id,
            revision: *revision,
            user: Some(user.clone()),
        };
        let heirs = self
            .heirs
            .clone()
            .into_iter()
            .map(|(id, (heir, grants))| HeirCopy { id, heir, grants });
        Catalogue {
            revision: self.progress.complete,
            layout: self.layout.clone(),
            users: self.users.iter().map(user).collect(),
            heirs: heirs.collect(),
            placements: self.placements.values().cloned().collect(),
        }
    }

    /// Applies a change to the catalogue (cluster metadata). Only shard 0 accepts such changes, and
    /// only while it is not recovering.
    pub(crate) fn change_catalogue(
        &mut self,
        change: impl FnOnce(&mut Self) -> Outcome,
    ) -> Outcome {
        if self.progress.shard > 0 || self.progress.is_recovering {
            return Err(Refusal::AccessChanged);
        }
        let reply = change(self)?;
        if self.progress.begun > 0 {
            self.raise_revision();
        }
        Ok(reply)
    }

    fn raise_revision(&mut self) {
        self.progress.begun += 1;
        self.progress.complete = self.progress.begun;
    }

    pub(crate) fn put_layout(&mut self, layout: &Layout) -> Outcome {
        if self.progress.shard > 0 {
            return Err(Refusal::AccessChanged);
        }
        if layout.revision != self.layout.revision {
            return Err(Refusal::RevisionChanged {
                given: layout.revision,
                current: self.layout.revision,
            });
        }
        let served = |layout: &Layout| {
            Vec::from_iter(
                layout
                    .shards
                    .iter()
                    .filter(|it| it.is_active || it.was_lost)
                    .map(|it| it.id),
            )
        };
        require(
            served(&self.layout)
                .iter()
                .all(|id| served(layout).contains(id)),
            "shards",
        )?;
        self.record_split(layout)?;
        if self.progress.is_recovering {
            self.progress.is_recovering = false;
            self.progress.begun = self.progress.begun.max(self.numbers_from);
            self.last_user = self.last_user.max(self.numbers_from);
        }
        self.layout = Layout {
            revision: layout.revision + 1,
            ..layout.clone()
        };
        self.raise_revision();
        Ok(Reply::Updated {
            revision: self.layout.revision,
        })
    }

    pub(crate) fn place_namespace(&mut self, command: &PlaceNamespace) -> Outcome {
        let PlaceNamespace {
            name,
            quotas,
            shard,
        } = command.clone();
        if self.space(&name).is_ok() || self.placements.contains_key(&name) {
            return Err(Refusal::NamespaceExists(name));
        }
        require(
            self.layout
                .shards
                .iter()
                .any(|it| it.id == shard && it.is_active),
            "shard",
        )?;
        let (Ends { position, token }, version) =
            self.former_spaces.remove(&name).unwrap_or_default();
        let floor = Floor {
            position,
            token,
            version,
        };
        let shards = vec![shard];
        let placement = Placement {
            name: name.clone(),
            revision: 1,
            quotas,
            shards,
            is_closing: false,
            floor,
            was_split: false,
        };
        self.placements.insert(name, placement);
        Ok(Reply::Updated { revision: 1 })
    }

    pub(crate) fn put_placed_namespace(&mut self, command: &PutNamespace) -> Outcome {
        let placement = self
            .placements
            .get_mut(&command.name)
            .expect("the caller has found it");
        if command.revision == 0 {
            return Err(Refusal::NamespaceExists(command.name.clone()));
        }
        if command.revision != placement.revision || placement.is_closing {
            return Err(Refusal::RevisionChanged {
                given: command.revision,
                current: placement.revision,
            });
        }
        match command.quotas {
            Some(quotas) => placement.quotas = quotas,
            None => placement.is_closing = true,
        }
        placement.revision += 1;
        Ok(Reply::Updated {
            revision: placement.revision,
        })
    }

    pub(crate) fn close_placement(&mut self, command: &ClosePlacement) -> Outcome {
        let name = &command.name;
        let given = command.revision;
        let placement = self
            .placements
            .get_mut(name)
            .ok_or_else(|| Refusal::UnknownNamespace(name.clone()))?;
        if given != placement.revision || !placement.is_closing {
            return Err(Refusal::RevisionChanged {
                given,
                current: placement.revision,
            });
        }
        placement.is_closing = false;
        placement.revision = given + 1;
        if let Some(ended_at) = command.ended_at {
            let floor = placement.floor;
            self.placements.remove(name);
            self.raise_namespace_floor(name, floor);
            self.raise_namespace_floor(name, ended_at);
        }
        Ok(Reply::Updated {
            revision: given + 1,
        })
    }

    fn raise_namespace_floor(&mut self, name: &str, floor: Floor) {
        let (ends, version) = self.former_spaces.entry(name.into()).or_default();
        ends.position = ends.position.max(floor.position);
        ends.token = ends.token.max(floor.token);
        *version = floor.version.max(*version);
    }

    pub(crate) fn sync_catalogue(&mut self, command: &SyncCatalogue) -> Outcome {
        let progress = self.progress;
        match command.shard {
            0 if progress.is_recovering => {}
            1.. if progress.begun == 0 || progress.shard == command.shard => {}
            _ => return Err(Refusal::AccessChanged),
        }
        if command.revision < progress.begun {
            return Err(Refusal::RevisionChanged {
                given: command.revision,
                current: progress.begun,
            });
        }
        if command.step != progress.steps {
            return Err(Refusal::RevisionChanged {
                given: command.step,
                current: progress.steps,
            });
        }
        self.heirs.extend(
            command
                .heirs
                .iter()
                .map(|it| (it.id, (it.heir, it.grants.clone()))),
        );
        for UserCopy {
            name,
            id,
            revision,
            user,
        } in command.users.clone()
        {
            self.users.remove(&name);
            if let Some(user) = user {
                self.users.retain(|_, known| known.id != id);
                self.users.insert(name, Known { id, revision, user });
                self.last_user = self.last_user.max(id);
                self.had_users = true;
            }
        }
        let from = if command.numbers_from > self.numbers_from {
            command.numbers_from
        } else {
            0
        };
        self.last_producer = self.last_producer.max(from);
        self.last_consumer = self.last_consumer.max(from);
        command
            .placements
            .iter()
            .for_each(|placement| self.copy_placement(command.shard, placement, from));
        self.progress.begun = command.revision;
        self.progress.shard = command.shard;
        self.progress.steps += 1;
        if let Some(layout) = &command.layout {
            self.layout = layout.clone();
            self.progress.complete = command.revision;
            self.update_import_role();
        }
        Ok(Reply::Done)
    }

    pub(crate) fn copy_placement(&mut self, shard: u32, placement: &Placement, from: u64) {
        let name = &placement.name;
        if placement.was_split && placement.shards != [shard] && self.spaces.contains_key(name) {
            self.hand_over_namespaces(&[name.clone()].into());
        }
        let local = self.space(&placement.name).ok();
        if shard == 0 && local.is_some() {
            return;
        }
        self.placements.insert(name.clone(), placement.clone());
        self.placements
            .retain(|_, placement| !placement.shards.is_empty());
        if self.splitting.importing.is_some() {
            if placement.shards == [shard] && !placement.was_split {
                self.splitting.placed.push((placement.clone(), from));
            }
            return;
        }
        if placement.shards != [shard] || placement.is_closing {
            let _kept_if_in_use = local.map(|space| self.delete_space(name, space));
            return;
        }
        if local.is_none() {
            self.raise_namespace_floor(name, placement.floor);
            self.raise_namespace_floor(
                name,
                Floor {
                    position: from,
                    token: from,
                    version: from,
                },
            );
            self.create_space(name, placement.quotas);
        }
        let space = self.space(name).expect("it exists");
        self.set_space(
            name,
            Space {
                revision: placement.revision,
                quotas: placement.quotas,
                ..space
            },
        );
    }
}

pub(crate) fn validate(op: &Op) -> Result<(), Refusal> {
    let name = |name: &str| require(is_stored_namespace(name) && name != "default", "name");
    let number = |number: u64, field| require(number > 0 && number <= 1 << 62, field);
    let floor = |it: Floor| {
        require(
            [it.position, it.token, it.version]
                .iter()
                .all(|n| *n <= 1 << 62),
            "floor",
        )
    };
    let layout = |layout: &Layout| require(layout.encoded_len() <= LAYOUT_BYTES_MAX, "layout");
    match op {
        Op::PutLayout(one) => layout(&one.layout),
        Op::PlaceNamespace(one) => name(&one.name),
        Op::ClosePlacement(one) => {
            name(&one.name).and_then(|()| floor(one.ended_at.unwrap_or_default()))
        }
        Op::SyncCatalogue(one) => {
            require(
                one.users.len() + one.heirs.len() + one.placements.len() <= SYNC_RECORDS_MAX,
                "records",
            )?;
            number(one.revision, "revision")?;
            require(one.numbers_from <= 1 << 62, "numbers_from")?;
            for UserCopy {
                name,
                id,
                revision,
                user,
            } in one.users.clone()
            {
                crate::users::validate(&PutUser {
                    name,
                    revision,
                    user,
                })?;
                number(id, "id").and_then(|()| number(revision, "revision"))?;
            }
            require(
                one.heirs.iter().all(|heir| heir.grants.len() <= GRANTS_MAX),
                "grants",
            )?;
            for it in &one.placements {
                name(&it.name)
                    .and_then(|()| number(it.revision, "revision"))
                    .and_then(|()| floor(it.floor))?;
                require(matches!(it.shards[..], [] | [1..=u32::MAX]), "shards")?;
            }
            one.layout.as_ref().map_or(Ok(()), layout)
        }
        _ => Ok(()),
    }
}

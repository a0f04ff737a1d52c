//! Users in the reference model.

use prost::Message as _;
use quorate_machine::command::{Binding, Command, Grant, Permission, PutUser, Resource, User};
use quorate_machine::limits::{
    GRANTS_MAX, KV_KEY_BYTES_MAX, PASSWORD_HASH_BYTES_MAX, SUBJECT_BYTES_MAX, TOKEN_HASH_BYTES,
    TOKENS_MAX, USER_BYTES_MAX, USERS_MAX,
};
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_terms::topics;

use crate::fields::{is_name, require};
use crate::filter::{is_pattern, matches_route};
use crate::naive::{Known, Naive};

const ALL: &str = "*";
const ADMIN: i32 = 6;

impl Naive {
    /// Applies a command. Rejects it if its sender's user account has changed since the command was
    /// authorized.
    pub fn carry_out_for(&mut self, command: &Command) -> Option<Outcome> {
        let op = command.op.as_ref()?;
        (self.hint, self.undone) = self.hints.pop_front().unwrap_or_default();
        let is_same = command.caller.is_none_or(|caller| match caller.user {
            0 => caller.revision == u64::from(self.had_users),
            id => self
                .users
                .values()
                .any(|user| user.id == id && user.revision == caller.revision),
        });
        self.owner = command
            .caller
            .filter(|_| !self.is_first_version)
            .map_or(0, |caller| caller.user);
        let outcome = if is_same {
            self.carry_out(op)
        } else {
            Err(Refusal::AccessChanged)
        };
        self.owner = 0;
        self.record_audit(command, &outcome);
        Some(outcome)
    }

    /// Whether the user `owner` has any of these permissions on a queue or a subject.
    pub fn may(
        &self,
        owner: u64,
        namespace: &str,
        any_of: &[Permission],
        on: (Resource, &str),
    ) -> bool {
        let (resource, name) = on;
        let mut known = self.users.values().filter(|known| known.id == owner);
        owner == 0
            || known.any(|known| permits(&known.user.grants, namespace, any_of, resource, name))
    }

    /// Whether the owner of an exchange or binding has any of these permissions. A deleted owner
    /// keeps each of its last permissions only if the user who deleted it has that permission too.
    pub(crate) fn is_topology_owner_permitted(
        &self,
        owner: u64,
        namespace: &str,
        any_of: &[Permission],
        name: &str,
    ) -> bool {
        any_of.iter().any(|one| {
            self.has_topology_grants(owner, |grants| {
                permits(grants, namespace, &[*one], Resource::Queue, name)
            })
        })
    }

    /// Whether a binding's owner may consume from its source exchange, or from the topics that its
    /// binding key matches.
    pub(crate) fn may_read_binding(&self, owner: u64, namespace: &str, binding: &Binding) -> bool {
        let covers_topics = |grant: &Grant| {
            [ALL, crate::partitions::plain(namespace)].contains(&grant.namespace.as_str())
                && (grant.permissions.contains(&ADMIN)
                    || grant.permissions.contains(&(Permission::Consume as i32))
                        && grant.resource() == Resource::Subject
                        && topics::is_granted(&grant.pattern, &binding.key))
        };
        self.is_topology_owner_permitted(owner, namespace, &[Permission::Consume], &binding.source)
            || self.has_joins
                && binding.source == topics::EXCHANGE
                && self.has_topology_grants(owner, |grants| grants.iter().any(covers_topics))
    }

    fn has_topology_grants(&self, owner: u64, suffice: impl Fn(&[Grant]) -> bool) -> bool {
        let has = |user: u64| {
            let mut known = self.users.values().filter(|known| known.id == user);
            user == 0 || known.any(|known| suffice(&known.user.grants))
        };
        let Some((first, grants)) = self.heirs.get(&owner).filter(|_| self.has_outboxes) else {
            return has(owner);
        };
        let chain = std::iter::successors(Some(*first), |user| {
            self.heirs.get(user).map(|(next, _)| *next)
        });
        let living = chain
            .take(16)
            .find(|user| self.users.values().any(|known| known.id == *user));
        suffice(grants) && has(living.unwrap_or(0))
    }

    pub(crate) fn put_user(&mut self, command: &PutUser) -> Outcome {
        let name = command.name.clone();
        let known = self.users.get(&name).cloned();
        match &known {
            Some(_) if command.revision == 0 => return Err(Refusal::UserExists(name)),
            Some(Known { revision, .. }) if *revision != command.revision => {
                return Err(Refusal::RevisionChanged {
                    given: command.revision,
                    current: *revision,
                });
            }
            None if command.revision > 0 || command.user.is_none() => {
                return Err(Refusal::UnknownUser(name));
            }
            _ => {}
        }
        let mut users = self.users.clone();
        users.remove(&name);
        let revision = command.revision + 1;
        if let Some(user) = command.user.clone() {
            let id = known.as_ref().map_or(self.last_user + 1, |known| known.id);
            users.insert(name, Known { id, revision, user });
        }
        if users.len() as u64 > USERS_MAX {
            return Err(Refusal::LimitReached {
                what: "users",
                limit: USERS_MAX,
            });
        }
        if !users.values().any(|known| is_cluster_admin(&known.user)) {
            return Err(Refusal::LastAdmin);
        }
        self.last_user += u64::from(known.is_none());
        if let Some(deleted) = known.filter(|_| self.has_outboxes && command.user.is_none()) {
            let heir = if self.owner == deleted.id {
                0
            } else {
                self.owner
            };
            self.heirs.insert(deleted.id, (heir, deleted.user.grants));
        }
        self.users = users;
        self.had_users = true;
        Ok(Reply::Updated { revision })
    }
}

fn permits(
    grants: &[Grant],
    namespace: &str,
    any_of: &[Permission],
    resource: Resource,
    name: &str,
) -> bool {
    let namespace = crate::partitions::plain(namespace);
    let matches = |grant: &Grant| match (resource, grant.pattern.strip_suffix(ALL)) {
        _ if resource != grant.resource() => false,
        (Resource::Subject, _) => matches_route(&grant.pattern, name),
        (_, Some(prefix)) => name.starts_with(prefix),
        (_, None) => name == grant.pattern,
    };
    let mut here = grants
        .iter()
        .filter(|grant| [ALL, namespace].contains(&grant.namespace.as_str()));
    let has = |grant: &Grant| {
        any_of
            .iter()
            .any(|one| grant.permissions.contains(&(*one as i32)))
    };
    here.any(|grant| grant.permissions.contains(&ADMIN) || has(grant) && matches(grant))
}

fn is_cluster_admin(user: &User) -> bool {
    let can_log_in =
        !user.password.is_empty() || user.tokens.iter().any(|token| token.expires_ms == 0);
    can_log_in
        && user
            .grants
            .iter()
            .any(|grant| grant.namespace == ALL && grant.permissions.contains(&ADMIN))
}

pub(crate) fn validate(command: &PutUser) -> Result<(), Refusal> {
    let name = &command.name;
    let is_printable = name.chars().all(|c| c == ' ' || c.is_ascii_graphic());
    let is_trimmed = !name.starts_with(' ') && !name.ends_with(' ');
    require(
        is_printable && is_trimmed && !name.is_empty() && name.len() <= 253,
        "name",
    )?;
    let Some(user) = &command.user else {
        return Ok(());
    };
    require(user.encoded_len() <= USER_BYTES_MAX, "user")?;
    require(user.password.len() <= PASSWORD_HASH_BYTES_MAX, "password")?;
    require(user.tokens.len() <= TOKENS_MAX, "tokens")?;
    require(user.grants.len() <= GRANTS_MAX, "grants")?;
    for token in &user.tokens {
        require(is_name(&token.name), "token")?;
        require(token.hash.len() == TOKEN_HASH_BYTES, "tokens")?;
    }
    for (at, token) in user.tokens.iter().enumerate() {
        require(
            user.tokens[..at]
                .iter()
                .all(|other| other.name != token.name),
            "tokens",
        )?;
    }
    user.grants.iter().try_for_each(validate_grant)
}

fn validate_grant(grant: &Grant) -> Result<(), Refusal> {
    let Grant {
        namespace,
        resource,
        pattern,
        permissions,
    } = grant;
    require(namespace == ALL || is_name(namespace), "namespace")?;
    let each_once = (0..permissions.len()).all(|at| !permissions[..at].contains(&permissions[at]));
    let are_known = permissions.iter().all(|one| (1..=ADMIN).contains(one));
    require(
        !permissions.is_empty() && each_once && are_known,
        "permissions",
    )?;
    require(
        !permissions.contains(&ADMIN) || *resource == 0 && pattern == ALL,
        "pattern",
    )?;
    let is_fine = match resource {
        0 | 2 => {
            let stars = pattern.matches(ALL).count();
            let named = pattern.len() - stars;
            !pattern.is_empty()
                && (stars == 0 || stars == 1 && pattern.ends_with(ALL))
                && named <= KV_KEY_BYTES_MAX
        }
        1 => !pattern.is_empty() && pattern.len() <= SUBJECT_BYTES_MAX && is_pattern(pattern),
        _ => return require(false, "resource"),
    };
    require(is_fine, "pattern")
}

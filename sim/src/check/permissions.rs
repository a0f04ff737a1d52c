//! Checks that the user who sent each committed command had permission for it at that point in the
//! log. Commands with outdated credentials are skipped here; the `replay` module checks that they
//! are rejected.

use std::collections::BTreeMap;

use quorate_machine::command::{Caller, Grant, Op, Permission, PutUser, User, UserCopy};
use quorate_machine::versions;

use super::log::CommittedLog;
use super::report::Report;
use crate::world::NEXT;

const CHECK: &str = "permitted";

/// Users by their names, with their ids and revisions.
#[derive(Default)]
struct Users {
    all: BTreeMap<String, (u64, u64, User)>,
    last_id: u64,
    /// Every version of each user that this data shard has copied from shard 0, by user id and
    /// revision. Empty for shard 0.
    copies: BTreeMap<(u64, u64), (String, User)>,
}

/// Checks every command in the log. Returns how many were sent by a known user.
pub(super) fn check(log: &CommittedLog, report: &mut Report) -> u64 {
    let mut users = Users::default();
    let mut judged = 0;
    if log.first() > 1 {
        return 0; // the earlier entries are unknown
    }
    for index in log.first()..log.end() {
        let Some(entry) = log.get(index) else {
            continue;
        };
        let Some(bytes) = &entry.bytes else { continue };
        let commands =
            versions::read(NEXT, bytes).map_or_else(|_| Vec::new(), |batch| batch.commands);
        for command in commands {
            let Some(op) = command.op else { continue };
            match users.requester(command.caller) {
                Requester::Rejected => continue, // the state machine refuses the command
                Requester::Unrestricted => {}
                Requester::Known(name, user) => {
                    judged += 1;
                    if !is_permitted(user, &op) {
                        let what =
                            format!("entry {index}: user {name} has no permission for {op:?}");
                        report.safety("P13", CHECK, entry.at, what);
                    }
                }
            }
            match op {
                Op::PutUser(command) => users.apply_put_user(command),
                Op::SyncCatalogue(command) => users.add_user_copies(command.users),
                _ => {}
            }
        }
    }
    judged
}

enum Requester<'a> {
    Rejected,
    Unrestricted,
    Known(&'a str, &'a User),
}

impl Users {
    fn requester(&self, caller: Option<Caller>) -> Requester<'_> {
        match caller {
            None => Requester::Unrestricted,
            Some(Caller { user: 0, .. }) if self.all.is_empty() => Requester::Unrestricted,
            Some(Caller { user, revision }) => {
                let found = self
                    .all
                    .iter()
                    .find(|(_, known)| (known.0, known.1) == (user, revision));
                let copy = || {
                    self.copies
                        .get(&(user, revision))
                        .map(|(name, user)| (name, user))
                };
                let found = found.map(|(name, (_, _, user))| (name, user)).or_else(copy);
                found.map_or(Requester::Rejected, |(name, user)| {
                    Requester::Known(name, user)
                })
            }
        }
    }

    fn add_user_copies(&mut self, users: Vec<UserCopy>) {
        let copies = users
            .into_iter()
            .filter_map(|it| Some(((it.id, it.revision), (it.name, it.user?))));
        self.copies.extend(copies);
    }

    fn apply_put_user(&mut self, command: PutUser) {
        let PutUser {
            name,
            revision,
            user,
        } = command;
        let known = self
            .all
            .get(&name)
            .map_or((0, 0), |known| (known.0, known.1));
        if known.1 != revision || revision == 0 && user.is_none() {
            return;
        }
        let before = self.all.clone();
        match user {
            Some(user) => {
                self.last_id += u64::from(revision == 0);
                let id = if revision == 0 { self.last_id } else { known.0 };
                self.all.insert(name, (id, revision + 1, user));
            }
            None => drop(self.all.remove(&name)),
        }
        // A change that would leave no administrator has no effect.
        if !self.all.values().any(|(_, _, user)| user.is_admin()) {
            self.last_id -= u64::from(revision == 0);
            self.all = before;
        }
    }
}

/// Whether `user` may run `op`. Only the operations that the simulated guest user sends are
/// modelled in detail. All others require a cluster administrator.
fn is_permitted(user: &User, op: &Op) -> bool {
    let (permission, namespace, queue) = match op {
        Op::CreateQueue(one) => (Permission::Manage, &one.namespace, one.name.as_str()),
        Op::DeleteQueue(one) => (Permission::Manage, &one.namespace, one.name.as_str()),
        Op::Purge(one) => (Permission::Manage, &one.namespace, one.name.as_str()),
        Op::Publish(one) => (Permission::Publish, &one.namespace, one.queue.as_str()),
        Op::Attach(one) => (Permission::Consume, &one.namespace, one.queue.as_str()),
        // A user may open its own producer sessions.
        Op::OpenProducer(one) => {
            return user
                .grants
                .iter()
                .filter(|grant| covers_namespace(grant, &one.namespace))
                .any(|grant| {
                    grant.permissions.contains(&Permission::Publish.into())
                        || grant.permissions.contains(&Permission::Admin.into())
                });
        }
        Op::CloseProducer(_) | Op::Credit(_) | Op::Detach(_) | Op::Settle(_) => return true,
        // Everything else requires cluster-wide admin permission.
        _ => (Permission::Admin, &"*".to_owned(), ""),
    };
    user.grants
        .iter()
        .filter(|grant| covers_namespace(grant, namespace))
        .any(|grant| {
            let is_named = match grant.pattern.split_once('*') {
                Some((begin, _)) => queue.starts_with(begin),
                None => grant.pattern == queue,
            };
            let gives = |permission: Permission| grant.permissions.contains(&permission.into());
            gives(Permission::Admin) || gives(permission) && is_named
        })
}

fn covers_namespace(grant: &Grant, namespace: &str) -> bool {
    let namespace = quorate_model::partitions::plain(namespace);
    ["*", namespace].contains(&grant.namespace.as_str())
}

#[cfg(test)]
mod tests {
    use quorate_machine::command::Purge;

    use super::*;

    #[test]
    fn commands_require_a_matching_grant() {
        let grant = |pattern: &str, permission: Permission| Grant {
            namespace: "*".into(),
            pattern: pattern.into(),
            permissions: vec![permission.into()],
            ..Grant::default()
        };
        let purge = |name: &str| {
            Op::Purge(Purge {
                name: name.into(),
                ..Purge::default()
            })
        };
        let user = User {
            grants: vec![grant("a*", Permission::Manage)],
            ..User::default()
        };
        assert!(is_permitted(&user, &purge("ab")) && !is_permitted(&user, &purge("b")));
        let other = User {
            grants: vec![grant("a*", Permission::Peek)],
            ..User::default()
        };
        assert!(!is_permitted(&other, &purge("ab")));
        let elsewhere = Grant {
            namespace: "shop".into(),
            ..grant("a*", Permission::Manage)
        };
        assert!(!is_permitted(
            &User {
                grants: vec![elsewhere],
                ..User::default()
            },
            &purge("ab")
        ));
        assert!(is_permitted(
            &User {
                grants: vec![grant("*", Permission::Admin)],
                ..User::default()
            },
            &purge("b")
        ));
    }
}

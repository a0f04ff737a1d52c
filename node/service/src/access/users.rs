//! Manages users, their tokens and their grants.

use bytes::Bytes;
use quorate_machine::check_name;
use quorate_machine::command::{ApiToken, Grant, Permission, PutUser, Resource, User, UserCopy};
use quorate_machine::limits::{GRANTS_MAX, PAGE_MAX, PASSWORD_BYTES_MAX, TOKENS_MAX};
use quorate_machine::read::{self, UserInfo};
use quorate_machine::reply::Refusal;
use quorate_machine::versions::OWNERS;

use super::credentials::{Secret, TOKEN_PREFIX};
use super::{Need, Principal, Proof, Subject};
use crate::error::{CommandError, Overload, QueryError, Unavailable};
use crate::{Context, Service, checked_count, or_default};

/// How many times to attempt a change to a user that conflicts with concurrent changes.
const ATTEMPTS_MAX: u32 = 8;
/// The minimum password length in bytes, from NIST SP 800-63B.
const PASSWORD_BYTES_MIN: usize = 8;

/// A browser session's token name is this prefix followed by 12 hexadecimal digits.
pub const SESSION_PREFIX: &str = "session-";

fn is_session(token: &ApiToken) -> bool {
    let is_id = |id: &str| id.len() == 12 && id.bytes().all(|digit| digit.is_ascii_hexdigit());
    token.expires_ms != 0 && token.name.strip_prefix(SESSION_PREFIX).is_some_and(is_id)
}

/// Changes to a user.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Change {
    /// Replaces the password; an empty one removes it.
    pub password: Option<Secret>,
    /// Permissions to add.
    pub grant: Vec<Grant>,
    /// Permissions to remove.
    pub revoke: Vec<Grant>,
}

impl Service {
    /// Creates a user, optionally with a first token, given as its name and hash.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn create_user(
        &self,
        context: &Context,
        name: String,
        token: Option<(String, Bytes)>,
        change: Change,
    ) -> Result<(), CommandError> {
        context.permit(Need::Admin)?;
        if check_name("name", &name).is_err() && !self.is_version_active(context, OWNERS).await? {
            let problem = "may have only the characters a-z A-Z 0-9 . _ - until the upgrade is finalized: run \
                           `quorate cluster upgrade finalize`";
            return Err(Refusal::Invalid {
                field: "name",
                problem: problem.into(),
            }
            .into());
        }
        check_permission_count(&change)?;
        let mut user = User {
            password: self.hash_password(&name, change.password).await?,
            ..User::default()
        };
        change
            .grant
            .into_iter()
            .for_each(|one| add_grant(&mut user.grants, one));
        user.tokens.extend(token.map(|(name, hash)| ApiToken {
            name,
            hash,
            expires_ms: 0,
        }));
        let done = self
            .propose(
                context,
                PutUser {
                    name,
                    revision: 0,
                    user: Some(user),
                },
            )
            .await
            .map(drop);
        // Creating the first user revokes anonymous access.
        self.await_propagation(context, done, *context.principal() == Principal::Anyone)
            .await
    }

    /// Changes the password or the grants of a user. A new password ends the user's browser
    /// sessions.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn update_user(
        &self,
        context: &Context,
        name: &str,
        change: Change,
    ) -> Result<(), CommandError> {
        check_permission_count(&change)?;
        let Change {
            password,
            grant: more,
            revoke: less,
        } = change;
        let is_own = more.is_empty() && less.is_empty();
        context.permit(if is_own {
            Need::Self_(name)
        } else {
            Need::Admin
        })?;
        let password = match password {
            Some(password) => Some(self.hash_password(name, Some(password)).await?),
            None => None,
        };
        let changed = |user: &mut User| {
            if let Some(password) = &password {
                user.password.clone_from(password);
                user.scram.clear();
                user.tokens.retain(|token| !is_session(token));
            }
            less.iter()
                .for_each(|one| remove_grant(&mut user.grants, one));
            more.iter()
                .cloned()
                .for_each(|one| add_grant(&mut user.grants, one));
            Ok(())
        };
        let done = self.change_user(context, name, changed).await;
        self.await_propagation(context, done, password.is_some() || !less.is_empty())
            .await
    }

    /// Deletes a user.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn delete_user(&self, context: &Context, name: &str) -> Result<(), CommandError> {
        context.permit(Need::Admin)?;
        let delete = async {
            let found = self.read_user(context, Need::Admin, name).await?;
            self.propose(
                context,
                PutUser {
                    name: found.name,
                    revision: found.revision,
                    user: None,
                },
            )
            .await
        };
        self.await_propagation(context, delete.await.map(drop), true)
            .await
    }

    /// Users by name, and whether there are more.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn users(
        &self,
        context: &Context,
        after: &str,
        limit: u32,
    ) -> Result<(Vec<UserInfo>, bool), QueryError> {
        let limit = checked_count("limit", limit, PAGE_MAX, PAGE_MAX)?;
        let (found, _) = self
            .query(context, [Need::Admin], |state| {
                read::users(state, after, limit)
            })
            .await?;
        Ok(found)
    }

    /// Adds a token, given as its name and hash, to a user. If the user is at the token limit, the
    /// new token replaces the oldest browser session.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn create_token(
        &self,
        context: &Context,
        user: &str,
        (name, hash): (String, Bytes),
        ttl_ms: u64,
    ) -> Result<(), CommandError> {
        context.permit(Need::Self_(user))?;
        let time = &self.shard(context)?.time;
        let changed = |user: &mut User| {
            // This runs after a linearizable read of the user, so this node is the leader and knows
            // the replicated time.
            let now_ms = time.now_ms();
            let expires_ms = if ttl_ms == 0 {
                0
            } else {
                now_ms.saturating_add(ttl_ms)
            };
            user.tokens
                .retain(|token| token.expires_ms == 0 || now_ms < token.expires_ms);
            // Tokens are stored in creation order, so the first browser session is the oldest.
            if user.tokens.len() >= TOKENS_MAX
                && let Some(oldest) = user.tokens.iter().position(is_session)
            {
                user.tokens.remove(oldest);
            }
            user.tokens.push(ApiToken {
                name: name.clone(),
                hash: hash.clone(),
                expires_ms,
            });
            Ok(())
        };
        self.await_propagation(
            context,
            self.change_user(context, user, changed).await,
            false,
        )
        .await
    }

    /// Generates a token for a user, in the same format as clients use. The token is valid once its
    /// hash is stored.
    pub fn draw_token(&self, user: &str) -> Secret {
        let secret = quorate_raft::hex(&[self.random_id(), self.random_id()].concat());
        Secret::new(format!("{TOKEN_PREFIX}{secret}_{user}"))
    }

    /// Revokes a token of a user.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn revoke_token(
        &self,
        context: &Context,
        user: &str,
        name: &str,
    ) -> Result<(), CommandError> {
        context.permit(Need::Self_(user))?;
        let changed = |user: &mut User| {
            let before = user.tokens.len();
            user.tokens.retain(|token| token.name != name);
            if user.tokens.len() < before {
                Ok(())
            } else {
                Err(Refusal::UnknownToken(name.to_owned()))
            }
        };
        self.await_propagation(
            context,
            self.change_user(context, user, changed).await,
            true,
        )
        .await
    }

    /// Revokes the token that the caller presented, which needs no permission.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn revoke_own_token(&self, context: &Context) -> Result<(), CommandError> {
        let Principal::User(me) = context.principal() else {
            return Ok(());
        };
        let Proof::Token(name) = &me.by else {
            return Ok(());
        };
        let changed = |user: &mut User| {
            user.tokens.retain(|token| token.name != *name);
            Ok(())
        };
        self.await_propagation(
            context,
            self.change_user(&context.preauthorized(true), &me.name, changed)
                .await,
            true,
        )
        .await
    }

    /// The caller's current user record; `None` if there are no users.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn who_am_i(
        &self,
        context: &Context,
    ) -> Result<Option<(UserInfo, Proof)>, QueryError> {
        let Principal::User(me) = context.principal() else {
            return Ok(None);
        };
        if !self.has_data_shards() {
            return Ok(Some((
                self.read_user(context, Need::Nothing, &me.name).await?,
                me.by.clone(),
            )));
        }
        // Use this node's copy of the catalogue, because logins to data shards must work while
        // shard 0 has no leader.
        let copy = self
            .0
            .directory
            .catalogue()
            .user(&me.name)
            .filter(|copy| copy.id == me.caller.user)
            .cloned();
        let Some(UserCopy {
            name,
            id,
            revision,
            user: Some(user),
        }) = copy
        else {
            return Err(Unavailable::AccessChanged.into());
        };
        Ok(Some((
            UserInfo {
                id,
                revision,
                name,
                user,
            },
            me.by.clone(),
        )))
    }

    /// Whether a user has a permission. The caller must be that user or an administrator.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn can(
        &self,
        context: &Context,
        user: &str,
        permission: Permission,
        (resource, name): (Resource, &str),
    ) -> Result<bool, QueryError> {
        let is_own = matches!(context.principal(), Principal::User(me) if me.name == user);
        let need = if is_own { Need::Nothing } else { Need::Admin };
        let somebody = Principal::user(
            self.read_user(context, need, user).await?,
            Proof::Password,
            0,
        );
        let subject = match resource {
            Resource::Queue => Subject::Queue(name),
            Resource::Subject => Subject::Subject(name),
            Resource::Key => Subject::Key(name),
        };
        let need = if permission == Permission::Admin {
            Need::Admin
        } else {
            Need::To(permission, subject)
        };
        Ok(somebody
            .permit(&or_default(context.namespace().into()), need)
            .is_ok())
    }

    /// Returns one user. The caller must be an administrator.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn show_user(&self, context: &Context, name: &str) -> Result<UserInfo, QueryError> {
        self.read_user(context, Need::Admin, name).await
    }

    async fn read_user(
        &self,
        context: &Context,
        need: Need<'_>,
        name: &str,
    ) -> Result<UserInfo, QueryError> {
        let (found, _) = self
            .query(context, [need], |state| read::user(state, name))
            .await?;
        found.ok_or_else(|| Refusal::UnknownUser(name.to_owned()).into())
    }

    /// Reads, changes and writes a user, retrying on concurrent changes.
    pub(crate) async fn change_user(
        &self,
        context: &Context,
        name: &str,
        change: impl Fn(&mut User) -> Result<(), Refusal>,
    ) -> Result<(), CommandError> {
        let mut attempts = 0;
        loop {
            let UserInfo {
                revision,
                name,
                mut user,
                ..
            } = self.read_user(context, Need::Nothing, name).await?;
            change(&mut user)?;
            attempts += 1;
            match self
                .propose(
                    context,
                    PutUser {
                        name,
                        revision,
                        user: Some(user),
                    },
                )
                .await
            {
                Err(CommandError::Refused(Refusal::RevisionChanged { .. }))
                    if attempts < ATTEMPTS_MAX => {}
                done => return done.map(drop),
            }
        }
    }

    /// Waits until a change to a user has reached the other nodes, then returns `done`, the result
    /// of proposing that change. Set `revokes` if the change takes access away. The call then waits
    /// until every data shard has the change.
    pub(crate) async fn await_propagation(
        &self,
        context: &Context,
        done: Result<(), CommandError>,
        revokes: bool,
    ) -> Result<(), CommandError> {
        // A retried revocation finds nothing left to revoke, but must still wait until the first
        // attempt has reached every shard.
        let is_repeated = matches!(
            done,
            Err(CommandError::Refused(
                Refusal::UnknownUser(_) | Refusal::UnknownToken(_)
            ))
        );
        let directory = &self.0.directory;
        let first = self.shard(context)?;
        if revokes && (done.is_ok() || is_repeated && directory.is_revoking()) {
            Box::pin(directory.await_revoked(first)).await?;
        } else if done.is_ok() {
            Box::pin(directory.await_spread(first)).await;
        }
        done
    }

    /// Validates and hashes a new password. Returns an empty string if there is no password.
    async fn hash_password(
        &self,
        user: &str,
        password: Option<Secret>,
    ) -> Result<String, CommandError> {
        let Some(password) = password.filter(|password| !password.expose().is_empty()) else {
            return Ok(String::new());
        };
        if user.contains(':') {
            let problem = "cannot be used by a user with a colon in the name; use a token".into();
            return Err(Refusal::Invalid {
                field: "password",
                problem,
            }
            .into());
        }
        let bytes = password.expose().len();
        if !(PASSWORD_BYTES_MIN..=PASSWORD_BYTES_MAX).contains(&bytes) {
            let problem =
                format!("must be {PASSWORD_BYTES_MIN} to {PASSWORD_BYTES_MAX} bytes, got {bytes}")
                    .into();
            return Err(Refusal::Invalid {
                field: "password",
                problem,
            }
            .into());
        }
        let hash = self.0.proofs.passwords.hash(password).await;
        hash.map_err(|_| Overload::Passwords.into())
    }
}

fn is_same_resource(a: &Grant, b: &Grant) -> bool {
    (&a.namespace, a.resource, &a.pattern) == (&b.namespace, b.resource, &b.pattern)
}

/// Limits the number of permissions in a change, because merging grants takes quadratic time. The
/// limit still lets a caller list each permission of a grant separately.
fn check_permission_count(change: &Change) -> Result<(), Refusal> {
    let count: usize = change
        .grant
        .iter()
        .chain(&change.revoke)
        .map(|it| it.permissions.len().max(1))
        .sum();
    Refusal::unless_at_most(
        "grants",
        count,
        16 * GRANTS_MAX,
        "permissions in one change",
    )
}

/// Adds a grant, merging it into an existing one for the same resource.
fn add_grant(grants: &mut Vec<Grant>, more: Grant) {
    match grants.iter_mut().find(|one| is_same_resource(one, &more)) {
        Some(one) => {
            one.permissions.extend(more.permissions);
            one.permissions.sort_unstable();
            one.permissions.dedup();
        }
        None => grants.push(more),
    }
}

fn remove_grant(grants: &mut Vec<Grant>, less: &Grant) {
    for one in grants.iter_mut().filter(|one| is_same_resource(one, less)) {
        one.permissions
            .retain(|permission| !less.permissions.contains(permission));
    }
    grants.retain(|one| !one.permissions.is_empty());
}

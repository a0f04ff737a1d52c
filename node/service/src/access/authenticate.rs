//! Resolves credentials to a user, and detects when an open stream's user changes or its token
//! expires.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_machine::catalogue::Catalogue;
use quorate_machine::command::{ApiToken, Caller, UserCopy};
use quorate_machine::read::{self, ReadError, UserInfo};
use quorate_machine::store::Read;
use quorate_simpoint::{Bug, planted};
use quorate_storage::state::StateReader;
use tokio_util::sync::CancellationToken;

use super::credentials::{Credentials, Secret, user_of};
use super::{Principal, Proof, Unauthenticated, jwt};
use crate::error::{AdmitError, Overload, Unavailable};
use crate::shards::{FIRST, Shard};
use crate::{Context, Service};

/// How often to check whether the user of an open stream has changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The periodic checks for changed users. All streams with the same user, revision and expiry share
/// one check, so that idle streams cost nothing.
#[derive(Default)]
pub(crate) struct Watches(Mutex<BTreeMap<WatchKey, Weak<CancellationToken>>>);

/// Identifies a shared check: the replica's address in memory, then the user's id, revision and
/// token expiry.
type WatchKey = (usize, (u64, u64, u64));

/// The result of looking up credentials.
enum Lookup {
    Authenticated(Principal),
    /// The caller is authenticated only if the given password matches this user's.
    NeedsPassword(Option<UserInfo>, Secret),
    Rejected(Unauthenticated),
    /// The token cannot be verified until the JWT issuer's keys are fetched.
    KeysPending,
}

/// Where users are looked up.
enum Users<'a, R> {
    State(&'a R),
    Copy(&'a Catalogue),
}

impl<R: Read> Users<'_, R> {
    fn exist(&self) -> Result<bool, ReadError> {
        Ok(match self {
            Self::State(state) => read::revision_of(*state, 0)? != 0,
            Self::Copy(catalogue) => !catalogue.users.is_empty(),
        })
    }

    /// Looks up a user by name. An invalid name is treated as an unknown user.
    fn find(&self, name: &str) -> Result<Option<UserInfo>, ReadError> {
        match self {
            Self::State(state) => read::user(*state, name).or_else(|e| match e {
                ReadError::Refused(_) => Ok(None),
                e @ ReadError::Store(_) => Err(e),
            }),
            Self::Copy(catalogue) => Ok(catalogue.user(name).cloned().and_then(
                |UserCopy {
                     name,
                     id,
                     revision,
                     user,
                 }| {
                    Some(UserInfo {
                        id,
                        revision,
                        name,
                        user: user?,
                    })
                },
            )),
        }
    }
}

impl Service {
    /// Authenticates the caller against the users in shard 0. If `by_copy` is set, or on a data
    /// node, the node's copy of the catalogue is used instead. Reading the copy needs no leader.
    pub(crate) async fn authenticate(
        &self,
        credentials: &Credentials,
        by_copy: bool,
    ) -> Result<Principal, AdmitError> {
        let directory = &self.0.directory;
        let has_catalogue = directory.catalogue().revision > 0;
        if let Some(first) = self.served(FIRST).filter(|_| !by_copy || !has_catalogue) {
            return self.authenticate_in(&first.shard, credentials).await;
        }
        if !has_catalogue {
            return Err(Unavailable::Forming.into());
        }
        let lookup = || {
            let catalogue = directory.catalogue();
            let found = self.look_up_credentials(
                Users::<StateReader<'_>>::Copy(&catalogue),
                credentials,
                directory.now_ms(),
            );
            found.map(|found| (found, catalogue.revision))
        };
        let (found, revision) = lookup()?;
        let mut decided = self.finish_authentication(found).await?;
        if decided.is_err() && *credentials != Credentials::None {
            directory.await_current().await;
            if directory.catalogue().revision != revision {
                decided = self.finish_authentication(lookup()?.0).await?;
            }
        }
        if matches!(decided, Err(Unauthenticated::Wrong)) {
            self.0.meters.failed_login();
        }
        Ok(decided?)
    }

    /// Authenticates against a shard's state. A follower may not have applied a new user yet, so
    /// only the leader rejects credentials.
    async fn authenticate_in(
        &self,
        shard: &Shard,
        credentials: &Credentials,
    ) -> Result<Principal, AdmitError> {
        let now_ms = shard.time.likely_ms();
        let first =
            self.look_up_credentials(Users::State(&shard.state().read()), credentials, now_ms)?;
        match self.finish_authentication(first).await? {
            Ok(principal) => return Ok(principal),
            Err(why) => {
                shard.check_leader()?;
                tracing::debug!(
                    "authentication failed, retrying with a linearizable read: {why:?}"
                );
            }
        }
        // Retry with a linearizable read, because a new leader may not have applied all entries
        // yet.
        let again = shard
            .read(|state| self.look_up_credentials(Users::State(state), credentials, now_ms))
            .await?
            .0?;
        let decided = self.finish_authentication(again).await?;
        if matches!(decided, Err(Unauthenticated::Wrong)) {
            self.0.meters.failed_login();
        }
        Ok(decided?)
    }

    /// The name of the user with these credentials, used to pick the user's share of a budget.
    /// Returns an empty name if there are no users.
    ///
    /// # Errors
    /// The credentials are rejected, or cannot be checked now.
    pub async fn user_name_for(&self, credentials: &Credentials) -> Result<String, AdmitError> {
        Ok(match self.authenticate(credentials, true).await? {
            Principal::User(user) => user.name.to_string(),
            Principal::Node | Principal::Anyone => String::new(),
        })
    }

    /// Whether requests may be served without credentials, as far as this node knows.
    pub fn is_open(&self) -> bool {
        let has_users = match self.served(FIRST) {
            Some(first) => {
                read::revision_of(&first.shard.state().read(), 0).is_ok_and(|it| it != 0)
            }
            None => !self.0.directory.catalogue().users.is_empty(),
        };
        self.0.proofs.first_token.is_none() && !has_users
    }

    /// Returns when the context's user has changed or its token has expired.
    pub(crate) async fn access_changed(&self, context: &Context) -> Unavailable {
        let key = match context.principal() {
            Principal::Node => return std::future::pending().await,
            Principal::Anyone => (0, 0, 0),
            Principal::User(user) => (user.caller.user, user.caller.revision, user.until_ms),
        };
        let replica = context
            .served()
            .map_or(0, |served| Arc::as_ptr(served).addr());
        self.watch_access(context, (replica, key)).cancelled().await;
        Unavailable::AccessChanged
    }

    fn watch_access(&self, context: &Context, key: WatchKey) -> Arc<CancellationToken> {
        let mut all = self.0.access_watches.0.lock();
        if let Some(known) = all.get(&key).and_then(Weak::upgrade) {
            return known;
        }
        let changed = Arc::new(CancellationToken::new());
        all.insert(key, Arc::downgrade(&changed));
        let service = self.clone();
        let context = context.clone();
        let own = Arc::clone(&changed);
        self.0.background.spawn(
            self.0
                .stopping
                .clone()
                .run_until_cancelled_owned(async move {
                    loop {
                        tokio::time::sleep(CHECK_INTERVAL).await;
                        let has_changed =
                            !service.is_current(&context) && !planted(Bug::StreamsOutliveAccess);
                        let mut all = service.0.access_watches.0.lock();
                        if has_changed || Arc::strong_count(&own) == 1 {
                            all.remove(&key);
                            return own.cancel();
                        }
                    }
                }),
        );
        changed
    }

    /// Whether the caller's authentication is still valid. The user must be unchanged in the local
    /// state, its token unexpired, and a data shard's catalogue not outdated. An unreadable state
    /// counts as unchanged.
    fn is_current(&self, context: &Context) -> bool {
        let Ok(shard) = self.shard(context) else {
            return true;
        };
        let is_over = match context.principal() {
            Principal::User(user) => user.until_ms != 0 && user.until_ms <= shard.time.now_ms(),
            Principal::Node | Principal::Anyone => false,
        };
        let is_outdated = context.shard() != FIRST && self.0.directory.is_outdated();
        !is_over
            && !is_outdated
            && context
                .principal()
                .is_current(&shard.state().read())
                .unwrap_or(true)
    }

    fn look_up_credentials(
        &self,
        users: Users<'_, impl Read>,
        credentials: &Credentials,
        now_ms: u64,
    ) -> Result<Lookup, ReadError> {
        if !users.exist()? {
            return Ok(match (&self.0.proofs.first_token, credentials) {
                (None, _) => Lookup::Authenticated(Principal::Anyone),
                (Some(first), Credentials::Token(given)) if given.has_hash(first) => {
                    Lookup::Authenticated(Principal::Anyone)
                }
                (Some(_), Credentials::None) => Lookup::Rejected(Unauthenticated::Missing),
                (Some(_), _) => Lookup::Rejected(Unauthenticated::Wrong),
            });
        }
        let user = |name: &str| users.find(name);
        Ok(match credentials {
            Credentials::None => Lookup::Rejected(Unauthenticated::Missing),
            Credentials::Certificate(name) => match user(name)? {
                Some(info) => Lookup::Authenticated(Principal::user(info, Proof::Certificate, 0)),
                None => Lookup::Rejected(Unauthenticated::Missing),
            },
            Credentials::Scram(name, key) => {
                let found = user(name)?
                    .filter(|info| info.user.scram.iter().any(|it| it.stored_key == key));
                found.map_or(Lookup::Rejected(Unauthenticated::Wrong), |info| {
                    Lookup::Authenticated(Principal::user(info, Proof::Password, 0))
                })
            }
            Credentials::Unreadable => Lookup::Rejected(Unauthenticated::Wrong),
            Credentials::Password(name, password) => {
                Lookup::NeedsPassword(user(name)?, password.clone())
            }
            Credentials::Token(given) if jwt::is_one(given) => {
                let Some(jwt) = &self.0.proofs.jwt else {
                    return Ok(Lookup::Rejected(Unauthenticated::Wrong));
                };
                let (shown, issuer) = match jwt.shown(given, now_ms) {
                    Ok(shown) => (shown, jwt.issuer()),
                    Err(jwt::Rejected::Invalid) => {
                        return Ok(Lookup::Rejected(Unauthenticated::Wrong));
                    }
                    Err(jwt::Rejected::KeysPending) => return Ok(Lookup::KeysPending),
                };
                match user(&shown.user)? {
                    Some(info) => Lookup::Authenticated(Principal::user(
                        info,
                        Proof::Token(issuer.to_owned()),
                        shown.until_ms,
                    )),
                    None => Lookup::Rejected(Unauthenticated::Wrong),
                }
            }
            Credentials::Token(given) => {
                let info = user_of(given).map(user).transpose()?.flatten();
                let is_it = |token: &&ApiToken| {
                    given.has_hash(&token.hash)
                        && (token.expires_ms == 0 || now_ms < token.expires_ms)
                };
                let found = info
                    .and_then(|info| Some((info.user.tokens.iter().find(is_it)?.clone(), info)));
                match found {
                    Some((token, info)) => Lookup::Authenticated(Principal::user(
                        info,
                        Proof::Token(token.name),
                        token.expires_ms,
                    )),
                    None => Lookup::Rejected(Unauthenticated::Wrong),
                }
            }
        })
    }

    async fn finish_authentication(
        &self,
        found: Lookup,
    ) -> Result<Result<Principal, Unauthenticated>, AdmitError> {
        let (info, password) = match found {
            Lookup::Authenticated(principal) => return Ok(Ok(principal)),
            Lookup::Rejected(why) => return Ok(Err(why)),
            Lookup::KeysPending => return Err(Overload::JwtKeys.into()),
            Lookup::NeedsPassword(info, password) => (info, password),
        };
        let info = info.filter(|info| !info.user.password.is_empty());
        let caller = info.as_ref().map_or_else(Caller::default, |info| Caller {
            user: info.id,
            revision: info.revision,
        });
        let hash = info.as_ref().map(|info| info.user.password.clone());
        let is_right = self
            .0
            .proofs
            .passwords
            .is_right(caller, hash, &password)
            .await;
        Ok(match (info, is_right.map_err(|_| Overload::Passwords)?) {
            (Some(info), true) => Ok(Principal::user(info, Proof::Password, 0)),
            _ => Err(Unauthenticated::Wrong),
        })
    }
}

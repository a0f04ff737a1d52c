//! Password hashing with argon2id (19 MiB, two passes), as OWASP's Password Storage Cheat Sheet
//! recommends. A hash takes about 20 ms of CPU, so hashes run one at a time and successful
//! verifications are cached.

use std::collections::BTreeMap;
use std::sync::Arc;

use argon2::password_hash::phc::PasswordHash;
use argon2::{Algorithm, Argon2, Params, PasswordHasher, PasswordVerifier, Version};
use parking_lot::Mutex;
use quorate_machine::command::Caller;
use quorate_storage::disk::DiskRunner;
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;

use super::credentials::Secret;
use crate::budgets::blocking;

/// Memory used by one hash, in KiB.
const MEMORY_KIB: u32 = 19 * 1024;
const PASSES: u32 = 2;
/// Maximum concurrent password verifications.
const CONCURRENT_HASHES_MAX: usize = 1;
/// The maximum number of pending hashes and verifications; more are rejected.
const WAITING_MAX: usize = 64;
/// The maximum number of cached passwords.
const CACHED_MAX: usize = 1024;

/// A user id, and a hash of the password under a key that is private to this process.
type CacheKey = (u64, [u8; 32]);

/// Hashes and verifies passwords.
pub struct Passwords {
    runner: Arc<dyn DiskRunner>,
    random_bytes: Box<dyn Fn() -> [u8; 16] + Send + Sync>,
    running: Semaphore,
    waiting: Semaphore,
    /// Caches the result for each password that was once correct. Each value holds the user's
    /// password hash at the last check, and whether the password matched that hash.
    cache: Mutex<BTreeMap<CacheKey, (Option<String>, bool)>>,
    key: [u8; 16],
}

/// Too many password operations are pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Busy;

impl Passwords {
    /// Creates the hasher. `runner` runs each hash on its own thread; `random_bytes` supplies the
    /// salts and the cache's private key.
    pub fn new(
        runner: Arc<dyn DiskRunner>,
        random_bytes: impl Fn() -> [u8; 16] + Send + Sync + 'static,
    ) -> Self {
        let running = Semaphore::new(CONCURRENT_HASHES_MAX);
        let waiting = Semaphore::new(WAITING_MAX);
        let cache = Mutex::default();
        let key = random_bytes();
        Self {
            runner,
            random_bytes: Box::new(random_bytes),
            running,
            waiting,
            cache,
            key,
        }
    }

    /// Whether `password` matches `hash`. A `hash` of `None` means that the user does not exist.
    /// That check takes just as long, so timing does not reveal which users exist.
    ///
    /// # Errors
    /// Too many password operations are pending.
    pub async fn is_right(
        &self,
        caller: Caller,
        hash: Option<String>,
        password: &Secret,
    ) -> Result<bool, Busy> {
        let Self {
            running,
            waiting,
            cache,
            key,
            ..
        } = self;
        let quick: [u8; 32] = Sha256::new()
            .chain_update(key)
            .chain_update(password.expose())
            .finalize()
            .into();
        let cache_key = (caller.user, quick);
        let cached = || {
            cache
                .lock()
                .get(&cache_key)
                .filter(|it| it.0 == hash)
                .map(|it| it.1)
        };
        if let Some(is_right) = cached() {
            return Ok(is_right);
        }
        let _waiting = waiting.try_acquire().map_err(|_| Busy)?;
        let _running = running.acquire().await.map_err(|_| Busy)?;
        // Check the cache again, because another connection may have just verified this password.
        // That is likely after a change to a user, when all its connections authenticate at once.
        if let Some(is_right) = cached() {
            return Ok(is_right);
        }
        let password = password.clone();
        let verified = hash.clone();
        let is_right = blocking::run(self.runner(), "quorate-password", move || match &hash {
            Some(hash) => PasswordHash::new(hash).is_ok_and(|hash| {
                Argon2::default()
                    .verify_password(password.expose().as_bytes(), &hash)
                    .is_ok()
            }),
            None => argon2_hash(&password, [0; 16]).is_none(),
        });
        let Some(is_right) = is_right.await else {
            return Ok(false);
        };
        let mut cache = cache.lock();
        // Cache a wrong password only if it was once correct. Caching other wrong passwords would
        // reveal through timing which users exist.
        if is_right || cache.contains_key(&cache_key) {
            if cache.len() >= CACHED_MAX {
                cache.pop_first(); // evicts the oldest user, whose next login is hashed again
            }
            cache.insert(cache_key, (verified, is_right));
        }
        Ok(is_right)
    }

    /// The hash of a new password.
    ///
    /// # Errors
    /// Too many password operations are pending.
    pub async fn hash(&self, password: Secret) -> Result<String, Busy> {
        let _waiting = self.waiting.try_acquire().map_err(|_| Busy)?;
        let _running = self.running.acquire().await.map_err(|_| Busy)?;
        let salt = (self.random_bytes)();
        blocking::run(self.runner(), "quorate-password", move || {
            argon2_hash(&password, salt)
        })
        .await
        .flatten()
        .ok_or(Busy)
    }

    /// The runner that provides the hashing threads.
    pub(crate) fn runner(&self) -> &dyn DiskRunner {
        &*self.runner
    }
}

fn argon2_hash(password: &Secret, salt: [u8; 16]) -> Option<String> {
    let params = Params::new(MEMORY_KIB, PASSES, 1, None).ok()?;
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    let hash: PasswordHash = argon2
        .hash_password_with_salt(password.expose().as_bytes(), &salt)
        .ok()?;
    Some(hash.to_string())
}

#[cfg(test)]
mod tests {
    use quorate_storage::disk::Threads;

    use super::*;

    #[tokio::test]
    async fn current_and_former_passwords_are_verified_once_for_each_hash() {
        let passwords = Passwords::new(Arc::new(Threads), || [9; 16]);
        let right = Secret::new("correct horse".into());
        let wrong = Secret::new("correct house".into());
        let Ok(hash) = passwords.hash(right.clone()).await else {
            panic!("nobody waits")
        };
        assert!(
            hash.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"),
            "{hash}"
        );
        let check = async |revision, hash: &str, password| {
            passwords
                .is_right(Caller { user: 7, revision }, Some(hash.into()), password)
                .await
        };
        for (hash, is_right) in [(&*hash, true), ("$argon2id$nonsense", false)] {
            assert_eq!(check(1, hash, &wrong).await, Ok(false));
            assert_eq!(check(1, hash, &right).await, Ok(is_right));
            let _all = passwords.waiting.acquire_many(WAITING_MAX as u32).await;
            assert_eq!(check(2, hash, &right).await, Ok(is_right));
            assert_eq!(check(2, hash, &wrong).await, Err(Busy));
        }
        assert_eq!(
            passwords
                .is_right(
                    Caller {
                        user: 7,
                        revision: 3
                    },
                    None,
                    &right
                )
                .await,
            Ok(false)
        );
    }
}

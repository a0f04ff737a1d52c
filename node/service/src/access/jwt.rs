//! JWT authentication (RFC 7519). One claim, `sub` by default, names the Quorate user.
//!
//! Verified tokens are cached by hash until the issuer's keys change.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk, JwkSet, KeyAlgorithm};
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use parking_lot::Mutex;
use quorate_tls::{Error, Live};
use serde::Deserialize;
use tokio::sync::Notify;

use super::credentials::Secret;

/// The tolerated skew of the issuer's clock, in seconds.
const SKEW_SECONDS: u64 = 60;
/// The maximum number of cached tokens.
const CACHED_TOKENS_MAX: usize = 4096;
/// The accepted signature algorithms. All are asymmetric: with a symmetric one, anyone who can
/// verify could also sign.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
];

/// The issuer whose tokens are accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issuer {
    /// The required value of the `iss` claim.
    pub name: String,
    /// The required value of the `aud` claim.
    pub audience: String,
    /// The issuer's public keys, as a JWK set (RFC 7517).
    pub keys: Keys,
    /// The claim that holds the user name.
    pub user_claim: String,
}

/// Where an issuer's keys come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Keys {
    /// In a file, which is read again when it changes.
    File(PathBuf),
    /// At a URL of the issuer, which is polled.
    Url(String),
}

/// The keys fetched from an issuer's URL; initially empty.
pub struct Fetched {
    keys: Mutex<Arc<JwkSet>>,
    unknown: Notify,
    fetches: Mutex<Fetches>,
}

#[derive(Default)]
struct Fetches {
    /// How many fetches of the keys have started.
    begun: u64,
    /// The sequence number of the last successful fetch.
    succeeded: u64,
    /// Hashes of tokens that no known key verifies. Each maps to the value of `begun` at the
    /// token's first use, which tells whether the keys have been fetched since.
    waiting: BTreeMap<[u8; 32], u64>,
}

/// Why a token is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejected {
    /// It is malformed, forged, expired, or from another issuer or for another audience.
    Invalid,
    /// No known key verifies it, but the issuer may have a new one. The client should retry.
    KeysPending,
}

impl Fetched {
    /// Records the start of a fetch. Call this before each request to the issuer.
    pub fn begin(&self) {
        self.fetches.lock().begun += 1;
    }

    /// Decides how to reject a token that no known key verifies. It is `Invalid` if the keys were
    /// fetched after the token's first use. Otherwise it is `KeysPending`, and a new fetch is
    /// requested.
    fn classify_unverified(&self, token: [u8; 32]) -> Rejected {
        let mut fetches = self.fetches.lock();
        if fetches.waiting.len() >= CACHED_TOKENS_MAX && !fetches.waiting.contains_key(&token) {
            fetches.waiting.pop_first();
        }
        let begun = fetches.begun;
        if *fetches.waiting.entry(token).or_insert(begun) < fetches.succeeded {
            return Rejected::Invalid;
        }
        self.unknown.notify_one();
        Rejected::KeysPending
    }

    /// Replaces the keys if they have changed.
    ///
    /// # Errors
    /// The text is not a JWK set, or contains no supported key. The previous keys are kept.
    pub fn replace(&self, text: &[u8]) -> Result<(), String> {
        let new = parse_key_set(text)?;
        let mut keys = self.keys.lock();
        if **keys != new {
            tracing::info!("loaded new JWT signing keys from the issuer");
            *keys = Arc::new(new);
        }
        let mut fetches = self.fetches.lock();
        fetches.succeeded = fetches.begun;
        Ok(())
    }

    /// Waits until a token arrives that none of these keys verifies.
    pub async fn unknown_key(&self) {
        self.unknown.notified().await;
    }
}

/// Parses a JWK set. Skips keys of unknown kinds, as RFC 7517 section 5 asks.
fn parse_key_set(text: &[u8]) -> Result<JwkSet, String> {
    #[derive(Deserialize)]
    struct Unparsed {
        keys: Vec<serde_json::Value>,
    }
    let Unparsed { keys } = serde_json::from_slice(text).map_err(|e| e.to_string())?;
    let keys: Vec<_> = keys
        .into_iter()
        .filter_map(|key| serde_json::from_value::<Jwk>(key).ok())
        .filter(|key| !matches!(key.algorithm, AlgorithmParameters::Other(_)))
        .filter(|key| key.common.key_algorithm != Some(KeyAlgorithm::UNKNOWN_ALGORITHM))
        .collect();
    if keys.is_empty() {
        Err("the JWKS contains no keys of a supported kind".into())
    } else {
        Ok(JwkSet { keys })
    }
}

enum Source {
    File(Live<JwkSet>),
    Url(Arc<Fetched>),
}

/// Verifies JWTs.
pub struct Jwt {
    issuer: Issuer,
    keys: Source,
    cache: Mutex<TokenCache>,
}

#[derive(Default)]
struct TokenCache {
    /// The keys that verified the cached tokens.
    verified_by: Option<Arc<JwkSet>>,
    tokens: BTreeMap<[u8; 32], Shown>,
}

/// The claims of a verified token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shown {
    /// Name of the user.
    pub user: String,
    /// When the token expires, in milliseconds since 1970.
    pub until_ms: u64,
    /// When the token becomes valid, in milliseconds since 1970.
    from_ms: u64,
}

#[derive(Deserialize)]
struct Claims {
    /// The expiry time in seconds since 1970, possibly with a fraction.
    exp: f64,
    #[serde(default)]
    nbf: f64,
    #[serde(flatten)]
    others: serde_json::Map<String, serde_json::Value>,
}

impl Jwt {
    /// Creates a verifier for an issuer's tokens.
    ///
    /// # Errors
    /// The keys cannot be read.
    pub fn new(issuer: Issuer) -> Result<Self, Error> {
        super::jwt_signature::install_provider();
        let keys = match issuer.keys.clone() {
            Keys::Url(_) => {
                let none = Mutex::new(Arc::new(JwkSet { keys: Vec::new() }));
                Source::Url(Arc::new(Fetched {
                    keys: none,
                    unknown: Notify::new(),
                    fetches: Mutex::default(),
                }))
            }
            Keys::File(path) => {
                let file = path.clone();
                let read = move || {
                    let text = quorate_tls::text_file(&path)?;
                    parse_key_set(text.as_bytes()).map_err(|problem| Error::of(&path, problem))
                };
                Source::File(Live::new("JWT signing keys", [file.as_path()], read)?)
            }
        };
        Ok(Self {
            issuer,
            keys,
            cache: Mutex::default(),
        })
    }

    /// The URL from which the caller must fetch the keys, and where to store them; `None` if the
    /// keys are in a file.
    pub fn to_fetch(&self) -> Option<(String, Arc<Fetched>)> {
        match (&self.issuer.keys, &self.keys) {
            (Keys::Url(url), Source::Url(fetched)) => Some((url.clone(), Arc::clone(fetched))),
            _ => None,
        }
    }

    /// The name of the issuer.
    pub fn issuer(&self) -> &str {
        &self.issuer.name
    }

    /// Returns the token's claims if it is valid at `now_ms`.
    ///
    /// # Errors
    /// See [`Rejected`].
    pub fn shown(&self, token: &Secret, now_ms: u64) -> Result<Shown, Rejected> {
        let keys = match &self.keys {
            Source::File(live) => live.get(),
            Source::Url(fetched) => Arc::clone(&fetched.keys.lock()),
        };
        let hash = token.hash();
        let mut cache = self.cache.lock();
        if !cache
            .verified_by
            .as_ref()
            .is_some_and(|verified_by| Arc::ptr_eq(verified_by, &keys))
        {
            *cache = TokenCache {
                verified_by: Some(Arc::clone(&keys)),
                tokens: BTreeMap::new(),
            };
        }
        let shown = match cache.tokens.get(&hash) {
            Some(shown) => shown.clone(),
            None => {
                drop(cache);
                let shown =
                    self.verify(token.expose(), &keys)
                        .map_err(|why| match (why, &self.keys) {
                            (Rejected::KeysPending, Source::Url(fetched)) => {
                                fetched.classify_unverified(hash)
                            }
                            _ => Rejected::Invalid,
                        })?;
                let mut cache = self.cache.lock();
                if cache.tokens.len() >= CACHED_TOKENS_MAX {
                    cache.tokens.retain(|_, shown| now_ms < shown.until_ms);
                }
                if cache.tokens.len() >= CACHED_TOKENS_MAX {
                    cache.tokens.pop_first(); // the evicted token is verified again on its next use
                }
                // Do not cache the result if the keys changed during verification.
                if cache
                    .verified_by
                    .as_ref()
                    .is_some_and(|verified_by| Arc::ptr_eq(verified_by, &keys))
                {
                    cache.tokens.insert(hash, shown.clone());
                }
                shown
            }
        };
        (shown.from_ms <= now_ms && now_ms < shown.until_ms)
            .then_some(shown)
            .ok_or(Rejected::Invalid)
    }

    fn verify(&self, token: &str, keys: &JwkSet) -> Result<Shown, Rejected> {
        let header = decode_header(token)
            .ok()
            .filter(|header| ALGORITHMS.contains(&header.alg));
        let header = header.ok_or(Rejected::Invalid)?;
        let mut rule = Validation::new(header.alg);
        rule.set_issuer(&[&self.issuer.name]);
        rule.set_audience(&[&self.issuer.audience]);
        rule.set_required_spec_claims(&["exp", "iss", "aud"]);
        rule.validate_exp = false; // checked on every use, against the cluster's clock
        let key = match &header.kid {
            Some(id) => keys.find(id),
            None => keys.keys.first().filter(|_| keys.keys.len() == 1),
        };
        let key = key
            .and_then(|key| DecodingKey::from_jwk(key).ok())
            .ok_or(Rejected::KeysPending)?;
        let decoded = decode::<Claims>(token, &key, &rule).map_err(|error| match error.kind() {
            // The issuer may have rotated the key and kept its id, so fetch the keys again before
            // rejecting the token.
            ErrorKind::InvalidSignature | ErrorKind::InvalidAlgorithm => Rejected::KeysPending,
            _ => Rejected::Invalid,
        });
        let Claims { exp, nbf, others } = decoded?.claims;
        let user = others
            .get(&self.issuer.user_claim)
            .and_then(|name| name.as_str())
            .ok_or(Rejected::Invalid)?;
        let ms = |seconds: f64| (seconds.max(0.0) * 1000.0) as u64;
        let skew_ms = SKEW_SECONDS * 1000;
        let until_ms = ms(exp).saturating_add(skew_ms);
        let from_ms = ms(nbf).saturating_sub(skew_ms);
        Ok(Shown {
            user: user.to_owned(),
            until_ms,
            from_ms,
        })
    }
}

/// Whether a token may be a JWT. Counting dots is not enough: Quorate's own tokens end in a user
/// name, and a name may contain dots.
pub fn is_one(token: &Secret) -> bool {
    !token.expose().starts_with(super::credentials::TOKEN_PREFIX)
        && token.expose().matches('.').count() == 2
}

#[cfg(test)]
#[path = "jwt_test.rs"]
mod tests;

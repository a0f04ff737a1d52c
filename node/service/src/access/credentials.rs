//! Request credentials: tokens, passwords and client certificates.

use std::fmt;

use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

/// The prefix of every API token, so that a leaked one is easy to recognize.
pub(crate) const TOKEN_PREFIX: &str = "qrt_";

/// A secret string. `Debug` hides it, and it is wiped from memory on drop.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Zeroizing<String>);

impl Secret {
    /// Takes ownership of the string.
    pub fn new(secret: String) -> Self {
        Self(Zeroizing::new(secret))
    }

    /// The secret.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// The secret's SHA-256 hash. That is strong enough for random tokens, but not for passwords.
    pub fn hash(&self) -> [u8; 32] {
        Sha256::digest(self.0.as_bytes()).into()
    }

    /// Whether the secret has this hash, compared in constant time.
    pub fn has_hash(&self, hash: &[u8]) -> bool {
        self.hash().as_slice().ct_eq(hash).into()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// The credentials that came with a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Credentials {
    /// No credentials.
    #[default]
    None,
    /// A complete token.
    Token(Secret),
    /// A user name and its password.
    Password(String, Secret),
    /// A certificate that names a user, and was verified when the connection was made.
    Certificate(String),
    /// A user name, and the stored key of the SCRAM verifier that its login matched.
    Scram(String, bytes::Bytes),
    /// Malformed credentials.
    Unreadable,
}

/// The user name embedded in a token. The token is not verified.
pub fn user_of(token: &Secret) -> Option<&str> {
    token
        .expose()
        .strip_prefix(TOKEN_PREFIX)?
        .split_once('_')
        .map(|(_, user)| user)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_identifies_its_user_and_is_redacted() {
        let token = Secret::new("qrt_0123abcd_ada_l".into());
        assert_eq!(user_of(&token), Some("ada_l"));
        assert!(token.has_hash(&token.hash()) && !token.has_hash(&[0; 32]) && !token.has_hash(b""));
        let credentials = Credentials::Password("ada".into(), token);
        assert!(!format!("{credentials:?}").contains("qrt_"));
        assert_eq!(user_of(&Secret::new("hunter2".into())), None);
    }
}

//! Request credentials: tokens, passwords and client certificates.

use std::fmt;

use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

/// What every token begins with, so that it is known for what it is where it should not be.
pub(in crate::service) const TOKEN_PREFIX: &str = "qrt_";

/// Something that is not to be seen: it is in no `Debug`, and wiped from memory when it is dropped.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Zeroizing<String>);

impl Secret {
    /// Takes it over.
    pub fn new(secret: String) -> Self {
        Self(Zeroizing::new(secret))
    }

    /// The secret.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// SHA-256 of it. That is enough for what was drawn at random, and not for passwords.
    pub fn hash(&self) -> [u8; 32] {
        Sha256::digest(self.0.as_bytes()).into()
    }

    /// Whether it has this hash. Takes as long whatever the difference is.
    pub fn has_hash(&self, hash: &[u8]) -> bool {
        self.hash().as_slice().ct_eq(hash).into()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// What a request says of who asks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Credentials {
    /// Nothing.
    #[default]
    None,
    /// A token, whole.
    Token(Secret),
    /// A name and its password.
    Password(String, Secret),
    /// A certificate that names a user, and was verified when the connection was made.
    Certificate(String),
    /// A name, and the stored key of the SCRAM verifier that its login has satisfied.
    Scram(String, bytes::Bytes),
    /// Something that cannot be read.
    Unreadable,
}

/// Whose token it is, by what it says.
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

//! Authentication and authorization.
//!
//! Until the first user is created, every authenticated request is allowed, and authentication is
//! required only if a bootstrap token is set. After that, each request must carry [`credentials`].
//! The node verifies them against the replicated state (`authenticate.rs`) and checks the operation
//! against the user's grants ([`Principal::permit`]). A command carries the revision of the user
//! record that authorized it, and is rejected if the user has changed by the time it is applied.

pub(crate) mod admit;
pub(crate) mod authenticate;
pub mod credentials;
pub mod jwt;
mod jwt_signature;
pub mod passwords;
mod permit;
mod scram;
mod user_id;
pub mod users;

pub use permit::{Denied, Need};
pub use quorate_machine::command::Subject;

use std::sync::Arc;

use quorate_machine::command::{Actor, Caller, Grant};
use quorate_machine::read;
use quorate_machine::store::{Read, StoreError};

use crate::random::Random;
use jwt::Jwt;
use passwords::Passwords;

/// The identity behind a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Principal {
    /// The node itself.
    Node,
    /// An anonymous caller, while there are no users.
    Anyone,
    /// An authenticated user.
    User(Arc<Identified>),
}

/// A snapshot of a user at the time of authentication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identified {
    /// The user's id and revision.
    pub caller: Caller,
    /// The user's name.
    pub name: String,
    /// How the user authenticated.
    pub by: Proof,
    /// When the authentication expires, in milliseconds since 1970. 0 means never.
    pub until_ms: u64,
    /// The user's grants.
    pub grants: Vec<Grant>,
}

/// How a user authenticated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof {
    /// With the password.
    Password,
    /// With a token of this name.
    Token(String),
    /// With the connection's client certificate.
    Certificate,
}

/// What authentication needs in addition to the replicated state.
pub struct Proofs {
    /// Hashes and verifies passwords.
    pub passwords: Passwords,
    /// The hash of the bootstrap token. While there are no users, this token grants full access and
    /// all other requests are rejected. With `None`, everyone has full access until the first user
    /// is created.
    pub first_token: Option<[u8; 32]>,
    /// Verifies JWTs from an external issuer.
    pub jwt: Option<Jwt>,
    /// The source of secrets and session names.
    pub random: Arc<dyn Random>,
}

/// Why authentication failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unauthenticated {
    /// There are users, and no credentials came with the request.
    Missing,
    /// The user does not exist, or the password or token is wrong, revoked or expired. The cause is
    /// deliberately not revealed.
    Wrong,
}

impl Principal {
    /// Builds the principal for a stored user, authenticated until `until_ms`. 0 means no expiry.
    pub(super) fn user(info: read::UserInfo, by: Proof, until_ms: u64) -> Self {
        let read::UserInfo {
            id,
            revision,
            name,
            user,
        } = info;
        let caller = Caller { user: id, revision };
        Self::User(Arc::new(Identified {
            caller,
            name,
            by,
            until_ms,
            grants: user.grants,
        }))
    }

    /// The user id and revision that a command is checked against when it is applied.
    pub fn caller(&self) -> Option<Caller> {
        match self {
            Self::Node => None,
            Self::Anyone => Some(Caller::default()),
            Self::User(user) => Some(user.caller),
        }
    }

    /// The user name and token name, for the audit log.
    pub(super) fn audit_actor(&self) -> Actor {
        let Self::User(user) = self else {
            return Actor::default();
        };
        let token = if let Proof::Token(name) = &user.by {
            name.clone()
        } else {
            String::new()
        };
        Actor {
            user: user.name.clone(),
            token,
        }
    }

    /// Whether the user is unchanged in `state` since authentication.
    pub(super) fn is_current(&self, state: &impl Read) -> Result<bool, StoreError> {
        match self.caller() {
            Some(Caller { user, revision }) => Ok(read::revision_of(state, user)? == revision),
            None => Ok(true),
        }
    }
}

//! Authentication and authorization.
//!
//! Until the first user is created, every authenticated request is allowed, and authentication is required
//! only if a bootstrap token is set. After that, each request must carry [`credentials`]. The node verifies
//! them against the replicated state (`authenticate.rs`) and checks the operation against the user's grants
//! ([`Principal::permit`]). A command carries the revision of the user record that authorized it, and is
//! rejected if the user has changed by the time it is applied.

pub mod credentials;
pub mod jwt;
pub mod passwords;
mod permit;
mod scram;
mod user_id;

pub use permit::{Denied, Need};
pub use quorate_machine::command::Subject;

use std::sync::Arc;

use quorate_machine::command::{Actor, Caller, Grant};
use quorate_machine::read;
use quorate_machine::store::{Read, StoreError};

use crate::random::Random;
use jwt::Jwt;
use passwords::Passwords;

/// Who asks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Principal {
    /// The node itself.
    Node,
    /// Nobody in particular: there are no users.
    Anyone,
    /// A user, who has shown who it is.
    User(Arc<Identified>),
}

/// A user as it was when it showed who it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identified {
    /// Id and revision.
    pub caller: Caller,
    /// Its name.
    pub name: String,
    /// How it has shown who it is.
    pub by: Proof,
    /// When that is over, in milliseconds since 1970; 0: never.
    pub until_ms: u64,
    /// What it may do.
    pub grants: Vec<Grant>,
}

/// How somebody has shown who it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof {
    /// With the password.
    Password,
    /// With a token of this name.
    Token(String),
    /// With a certificate of the connection.
    Certificate,
}

/// By what somebody can show who it is, besides what the state knows.
pub struct Proofs {
    /// Looks at passwords.
    pub passwords: Passwords,
    /// Hash of a token: as long as there are no users, whoever shows it may do everything, and nobody else
    /// anything; `None`: everybody.
    pub first_token: Option<[u8; 32]>,
    /// Looks at tokens that another service signs.
    pub jwt: Option<Jwt>,
    /// The source of secrets and session names.
    pub random: Arc<dyn Random>,
}

/// Why a request was not admitted: it does not say who asks, or not in a way that holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unauthenticated {
    /// There are users, and no credentials came with the request.
    Missing,
    /// There is no such user, or the password or token is not right, was revoked, or is over. Which of these
    /// is nobody's business who does not know.
    Wrong,
}

impl Principal {
    /// A stored user, authenticated until a time; 0: without an end.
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

    /// What commands are held against.
    pub fn caller(&self) -> Option<Caller> {
        match self {
            Self::Node => None,
            Self::Anyone => Some(Caller::default()),
            Self::User(user) => Some(user.caller),
        }
    }

    /// The name of the user, and of the token that it has shown, for the record of what it does.
    pub(super) fn by(&self) -> Actor {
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

    /// Whether a state knows the user as it was. Fails like the store.
    pub(super) fn is_current(&self, state: &impl Read) -> Result<bool, StoreError> {
        match self.caller() {
            Some(Caller { user, revision }) => Ok(read::revision_of(state, user)? == revision),
            None => Ok(true),
        }
    }
}

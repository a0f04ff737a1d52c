//! Commands for users, their credentials and their permissions.

use std::fmt;

use bytes::Bytes;
use quorate_terms::{pattern, topics};

/// Creates, changes or deletes a user.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PutUser {
    /// Name of the user.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The user's current revision, or 0 if the user does not exist yet. Any other value is
    /// refused.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// The complete user record; `None` deletes the user.
    #[prost(message, optional, tag = "3")]
    pub user: Option<User>,
}

/// A user's credentials and grants. Credentials are stored only as hashes, which `Debug` omits.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct User {
    /// Hash of the password, as a PHC string; empty if the user has no password.
    #[prost(string, tag = "1")]
    pub password: String,
    /// API tokens, in order of creation.
    #[prost(message, repeated, tag = "2")]
    pub tokens: Vec<ApiToken>,
    /// Everything that the user may do.
    #[prost(message, repeated, tag = "3")]
    pub grants: Vec<Grant>,
    /// Credentials for Kafka's SASL/SCRAM, at most one for each hash function. Since version 6.
    #[prost(message, repeated, tag = "4")]
    pub scram: Vec<Scram>,
}

/// The stored credentials that verify a SCRAM login (RFC 5802).
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[prost(skip_debug)]
pub struct Scram {
    /// The size of the SHA-2 hash: 256 or 512.
    #[prost(uint32, tag = "1")]
    pub bits: u32,
    /// The PBKDF2 iteration count.
    #[prost(uint32, tag = "2")]
    pub iterations: u32,
    /// The PBKDF2 salt.
    #[prost(bytes = "bytes", tag = "3")]
    pub salt: Bytes,
    /// SCRAM's `StoredKey`, which verifies the client's proof.
    #[prost(bytes = "bytes", tag = "4")]
    pub stored_key: Bytes,
    /// SCRAM's `ServerKey`, which signs the server's answer.
    #[prost(bytes = "bytes", tag = "5")]
    pub server_key: Bytes,
}

impl fmt::Debug for Scram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scram")
            .field("bits", &self.bits)
            .finish_non_exhaustive()
    }
}

/// A secret that a program presents instead of a password.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
#[prost(skip_debug)]
pub struct ApiToken {
    /// The token's name, unique among the user's tokens.
    #[prost(string, tag = "1")]
    pub name: String,
    /// SHA-256 of the secret.
    #[prost(bytes = "bytes", tag = "2")]
    pub hash: Bytes,
    /// When the token expires, in milliseconds since 1970. 0 means never.
    #[prost(uint64, tag = "3")]
    pub expires_ms: u64,
}

/// Permissions on the resources that match a pattern.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Grant {
    /// The namespace, or `*` for all.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The kind of resource that the pattern matches.
    #[prost(enumeration = "Resource", tag = "2")]
    pub resource: i32,
    /// Which resources the grant covers. For queues and KV keys: a name, or a prefix followed by
    /// `*`. For subjects: a subject pattern with `*` and `>` wildcards.
    #[prost(string, tag = "3")]
    pub pattern: String,
    /// The permissions, without duplicates.
    #[prost(enumeration = "Permission", repeated, tag = "4")]
    pub permissions: Vec<i32>,
}

/// The kinds of resource that a grant can apply to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Resource {
    /// Queues.
    Queue = 0,
    /// Subjects that messages are published to.
    Subject = 1,
    /// Keys of the KV.
    Key = 2,
}

/// An action that a user may be granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Permission {
    /// The default for an unset field. It permits nothing.
    Unspecified = 0,
    /// Permits publishing messages and writing KV keys.
    Publish = 1,
    /// Permits receiving and settling messages, and routing a subject's messages to a queue.
    Consume = 2,
    /// Permits looking at messages without receiving them, and reading KV keys.
    Peek = 3,
    /// Redrive and discard parked messages.
    Redrive = 4,
    /// Create, change, purge and delete queues and subscriptions.
    Manage = 5,
    /// Includes every other permission, on every resource. If granted in all namespaces, it also
    /// permits managing users and cluster members.
    Admin = 6,
}

/// The user that a command was proposed for, and the revision of the user record against which the
/// command was authorized.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct Caller {
    /// The user's id. 0 means anonymous, which is allowed while the cluster has no users.
    #[prost(uint64, tag = "1")]
    pub user: u64,
    /// The user's revision.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
}

/// The resource that a permission is checked against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject<'a> {
    /// A queue.
    Queue(&'a str),
    /// A subject that is published to.
    Subject(&'a str),
    /// Every subject that a pattern matches.
    Subjects(&'a str),
    /// A routing key or binding key of the exchange `amq.topic`.
    Topic(&'a str),
    /// A key of the KV.
    Key(&'a str),
    /// Every key with this prefix.
    Keys(&'a str),
    /// Any resource in the namespace: a grant on at least one is enough.
    Some,
}

impl Grant {
    /// Whether this grant permits an action in a namespace.
    pub fn permits(&self, namespace: &str, permission: Permission, subject: Subject<'_>) -> bool {
        self.applies_in(namespace)
            && (self.gives(Permission::Admin) || self.gives(permission) && self.covers(subject))
    }

    /// Whether this grant applies to `namespace`, ignoring any partition suffix in the name.
    pub fn applies_in(&self, namespace: &str) -> bool {
        self.namespace == "*" || self.namespace == quorate_terms::partitions::split(namespace).0
    }

    /// Whether this grant's pattern matches `subject`, regardless of its permissions.
    pub fn covers(&self, subject: Subject<'_>) -> bool {
        let is = |resource: Resource| self.resource == resource as i32;
        let begins = |name: &str| {
            self.pattern
                .strip_suffix('*')
                .is_some_and(|begin| name.starts_with(begin))
        };
        match subject {
            Subject::Queue(name) => is(Resource::Queue) && (self.pattern == name || begins(name)),
            Subject::Key(name) => is(Resource::Key) && (self.pattern == name || begins(name)),
            Subject::Keys(prefix) => is(Resource::Key) && begins(prefix),
            Subject::Subject(name) => {
                is(Resource::Subject) && pattern::matches(&self.pattern, name)
            }
            Subject::Subjects(other) => {
                is(Resource::Subject) && pattern::covers(&self.pattern, other)
            }
            Subject::Topic(key) => is(Resource::Subject) && topics::is_granted(&self.pattern, key),
            Subject::Some => true,
        }
    }

    /// Whether this grant includes the permission.
    pub fn gives(&self, permission: Permission) -> bool {
        self.permissions.contains(&permission.into())
    }
}

impl User {
    /// Whether the user is a cluster administrator with a credential that never expires.
    pub fn is_admin(&self) -> bool {
        let may_all = self
            .grants
            .iter()
            .any(|one| one.namespace == "*" && one.gives(Permission::Admin));
        may_all
            && (!self.password.is_empty() || self.tokens.iter().any(|token| token.expires_ms == 0))
    }
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            password,
            tokens,
            grants,
            scram: _,
        } = self;
        let has_password = !password.is_empty();
        f.debug_struct("User")
            .field("has_password", &has_password)
            .field("tokens", tokens)
            .field("grants", grants)
            .finish()
    }
}

impl fmt::Debug for ApiToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            hash: _,
            expires_ms,
        } = self;
        f.debug_struct("ApiToken")
            .field("name", name)
            .field("expires_ms", expires_ms)
            .finish_non_exhaustive()
    }
}

//! User administration: passwords, tokens and permissions.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use quorate_proto::v1;
use sha2::{Digest as _, Sha256};

use crate::calls::Caller;
use crate::credentials::CredentialSource;
use crate::error::Error;
use crate::settings::millis;

/// A permission that a [`Grant`] gives on its resources.
///
/// ```
/// # use quorate_client::Permission;
/// assert_eq!("redrive".parse(), Ok(Permission::Redrive));
/// assert_eq!(Permission::Redrive.to_string(), "redrive");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Permission {
    /// Publish messages; write keys.
    Publish,
    /// Receive and settle messages; add a route that binds a subject to a queue.
    Consume,
    /// Inspect messages without leasing them; read keys.
    Peek,
    /// Redrive and discard parked messages.
    Redrive,
    /// Create, change, purge and delete queues and subscriptions.
    Manage,
    /// All permissions in a namespace. If granted on all namespaces, also manage users and cluster
    /// members.
    Admin,
}

/// The type of resource that a [`Grant`] applies to.
///
/// ```
/// # use quorate_client::Resource;
/// assert_eq!(Resource::default(), Resource::Queue);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Resource {
    /// Queues.
    #[default]
    Queue,
    /// Subjects that messages are published to.
    Subject,
    /// Keys in the KV store.
    Key,
}

/// Permissions on the resources that match a pattern.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Grant, Permission};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let orders = Grant::queue("orders*", [Permission::Publish, Permission::Peek]);
/// client.users().grant("shop", orders).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Grant {
    /// Namespace of the resources. Empty means the client's namespace, and `*` means all.
    pub namespace: String,
    /// Type of resource that the pattern matches.
    pub resource: Resource,
    /// For queues and keys, an exact name or a prefix followed by `*`. For subjects, a pattern with
    /// the same syntax as queue routes.
    pub pattern: String,
    /// The permissions granted, without duplicates.
    pub permissions: Vec<Permission>,
}

/// A user account, without its secrets.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for user in client.users().list().await? {
///     println!("{} has {} tokens", user.name, user.tokens.len());
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// User name.
    pub name: String,
    /// Whether the user can authenticate with a password.
    pub has_password: bool,
    /// Name and expiry time of each token, in Unix milliseconds; 0 means never.
    pub tokens: Vec<(String, u64)>,
    /// The user's permissions.
    pub grants: Vec<Grant>,
}

/// A secret bearer token for authentication. The client generates it, and the cluster stores only
/// its hash. Save the token before registering it: the registration may succeed even if its
/// response is lost.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let token = client.users().new_token("shop");
/// std::fs::write("shop.token", token.as_str()).expect("a file that others may not read");
/// client.users().add_token("shop", "server-7", &token, None).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Token(String);

impl Token {
    /// Builds a user's token from a secret, which must be unguessable.
    pub fn new(user: &str, secret: [u8; 32]) -> Self {
        use fmt::Write as _;
        let mut token = String::from("qrt_");
        for byte in secret {
            let _ = write!(token, "{byte:02x}"); // writing to a `String` cannot fail
        }
        Self(format!("{token}_{user}"))
    }

    /// The full token, for [`crate::ClientBuilder::token`].
    pub fn as_str(&self) -> &str {
        &self.0
    }

    fn to_wire(&self, name: &str) -> v1::NewToken {
        v1::NewToken {
            name: name.to_owned(),
            hash: Sha256::digest(&self.0).to_vec().into(),
        }
    }
}

impl From<String> for Token {
    /// Wraps a previously saved token.
    fn from(token: String) -> Self {
        Self(token)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

/// The authentication method that a client used.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Proof};
/// # async fn example(client: Client) -> Result<(), Error> {
/// if let Some((user, Proof::Password)) = client.users().who_am_i().await? {
///     println!("{} should use a token", user.name);
/// }
/// # Ok(())
/// # }
/// ```
#[doc(alias = "AuthMethod")]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Proof {
    /// A password.
    Password,
    /// The token with this name.
    Token(String),
    /// A TLS client certificate.
    Certificate,
}

/// Credentials and permissions of a new user.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Grant, NewUser};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let token = client.users().new_token("ada");
/// let admin =
///     NewUser { token: Some(("laptop".into(), token)), grants: vec![Grant::admin()], ..NewUser::default() };
/// client.users().create("ada", admin).await?; // from now on every call must authenticate
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
pub struct NewUser {
    /// Optional password, 8 to 256 bytes.
    pub password: Option<String>,
    /// Optional initial token and its name. The token does not expire.
    pub token: Option<(String, Token)>,
    /// The user's permissions.
    pub grants: Vec<Grant>,
}

/// Manages users. The first user must be an administrator. Once it exists, every call must
/// authenticate; see [`crate::ClientBuilder::token`].
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// match client.users().who_am_i().await? {
///     Some((user, _)) => println!("{} may do {} things", user.name, user.grants.len()),
///     None => println!("there are no users: everybody may do everything"),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Users {
    calls: Caller,
}

impl Users {
    pub(crate) fn new(calls: Caller) -> Self {
        Self {
            calls: calls.at_shard(0),
        }
    }

    /// Generates a token locally. It is not valid until registered with [`Users::add_token`] or
    /// [`Users::create`].
    pub fn new_token(&self, user: &str) -> Token {
        let mut secret = [0; 32];
        self.calls.router.random().fill(&mut secret);
        Token::new(user, secret)
    }

    /// Creates a user.
    ///
    /// # Errors
    /// - [`Error::Refused`] with reason `USER_EXISTS`, `INVALID`, `PERMISSION_DENIED`,
    ///   `LIMIT_REACHED`, or `LAST_ADMIN` if the first user is not an administrator.
    /// - [`Error::NoLeader`].
    /// - [`Error::Unknown`].
    pub async fn create(&self, name: &str, user: NewUser) -> Result<(), Error> {
        let token = user
            .token
            .as_ref()
            .map(|(_, token)| CredentialSource::Token(token.as_str().into()));
        let password = user
            .password
            .clone()
            .map(|password| CredentialSource::Password(name.into(), password));
        let request = v1::CreateUserRequest {
            name: name.to_owned(),
            password: user.password.unwrap_or_default(),
            grants: user
                .grants
                .into_iter()
                .map(|grant| self.to_wire(grant))
                .collect(),
            token: user.token.map(|(name, token)| token.to_wire(&name)),
        };
        self.calls
            .register_credentials(request, token.or(password))
            .await
    }

    /// Adds permissions to a user.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_USER`, `INVALID` or `PERMISSION_DENIED`;
    /// [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn grant(&self, user: &str, grant: Grant) -> Result<(), Error> {
        let grant = vec![self.to_wire(grant)];
        self.update(v1::UpdateUserRequest {
            name: user.to_owned(),
            grant,
            ..Default::default()
        })
        .await
    }

    /// Removes permissions from the user's grant with exactly this pattern.
    ///
    /// # Errors
    /// Same as [`Users::grant`], plus reason `LAST_ADMIN`.
    pub async fn revoke(&self, user: &str, grant: Grant) -> Result<(), Error> {
        let revoke = vec![self.to_wire(grant)];
        self.update(v1::UpdateUserRequest {
            name: user.to_owned(),
            revoke,
            ..Default::default()
        })
        .await
    }

    /// Replaces a user's password; `None` removes it. Users can change their own password if they
    /// authenticated with the current one.
    ///
    /// # Errors
    /// Same as [`Users::revoke`].
    pub async fn set_password(&self, user: &str, password: Option<&str>) -> Result<(), Error> {
        let password = Some(password.unwrap_or_default().to_owned());
        self.update(v1::UpdateUserRequest {
            name: user.to_owned(),
            password,
            ..Default::default()
        })
        .await
    }

    async fn update(&self, request: v1::UpdateUserRequest) -> Result<(), Error> {
        self.calls.write(request).await.map(drop)
    }

    /// Deletes a user and closes the user's streams.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_USER`, `PERMISSION_DENIED` or `LAST_ADMIN`;
    /// [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn delete(&self, user: &str) -> Result<(), Error> {
        let request = v1::DeleteUserRequest {
            name: user.to_owned(),
        };
        self.calls.write(request).await.map(drop)
    }

    /// Lists all users, sorted by name.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `PERMISSION_DENIED`; [`Error::NoLeader`].
    pub async fn list(&self) -> Result<Vec<User>, Error> {
        let mut users: Vec<User> = Vec::new();
        loop {
            let after = users
                .last()
                .map(|user| user.name.clone())
                .unwrap_or_default();
            let page = self
                .calls
                .read(v1::ListUsersRequest { after, limit: 0 })
                .await?;
            users.extend(page.users.into_iter().map(user_from_wire));
            if !page.more {
                return Ok(users);
            }
        }
    }

    /// Registers a token for a user. `ttl` is its lifetime, with millisecond precision; `None`
    /// means until revoked.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_USER`, `INVALID` or `PERMISSION_DENIED`;
    /// [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn add_token(
        &self,
        user: &str,
        name: &str,
        token: &Token,
        ttl: Option<Duration>,
    ) -> Result<(), Error> {
        let credentials = Some(CredentialSource::Token(token.as_str().into()));
        let user = user.to_owned();
        let token = Some(token.to_wire(name));
        let ttl_ms = millis("ttl", ttl)?;
        self.calls
            .register_credentials(
                v1::CreateTokenRequest {
                    user,
                    token,
                    ttl_ms,
                },
                credentials,
            )
            .await
    }

    /// Revokes a token. Streams that were opened with it end within 2 s.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_USER`, `PERMISSION_DENIED` or `LAST_ADMIN`;
    /// [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn revoke_token(&self, user: &str, name: &str) -> Result<(), Error> {
        let request = v1::RevokeTokenRequest {
            user: user.to_owned(),
            name: name.to_owned(),
        };
        self.calls.write(request).await.map(drop)
    }

    /// Returns the authenticated user and the authentication method; `None` if no users exist.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNAUTHENTICATED`; [`Error::NoLeader`].
    pub async fn who_am_i(&self) -> Result<Option<(User, Proof)>, Error> {
        let v1::WhoAmIResponse {
            user,
            token,
            certificate,
        } = self.calls.read(v1::WhoAmIRequest {}).await?;
        let by = match (certificate, token.is_empty()) {
            (true, _) => Proof::Certificate,
            (false, true) => Proof::Password,
            (false, false) => Proof::Token(token),
        };
        Ok(user.map(|user| (user_from_wire(user), by)))
    }

    /// Checks whether a user has a permission on the named queue, subject or key in the client's
    /// namespace.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_USER` or `PERMISSION_DENIED`; [`Error::NoLeader`].
    pub async fn can(
        &self,
        user: &str,
        permission: Permission,
        resource: Resource,
        name: &str,
    ) -> Result<bool, Error> {
        let request = v1::CanRequest {
            user: user.to_owned(),
            namespace: self.calls.namespace(),
            permission: permission.to_wire().into(),
            resource: resource.to_wire().into(),
            name: name.to_owned(),
        };
        Ok(self
            .calls
            .in_namespace(&self.calls.namespace)
            .read(request)
            .await?
            .can)
    }

    fn to_wire(&self, grant: Grant) -> v1::Grant {
        let Grant {
            namespace,
            resource,
            pattern,
            permissions,
        } = grant;
        v1::Grant {
            namespace: if namespace.is_empty() {
                self.calls.namespace()
            } else {
                namespace
            },
            resource: resource.to_wire().into(),
            pattern,
            permissions: permissions
                .into_iter()
                .map(|one| one.to_wire().into())
                .collect(),
        }
    }
}

impl Grant {
    /// Creates a grant on queues in the client's namespace. The pattern is an exact name or a
    /// prefix followed by `*`.
    pub fn queue(
        pattern: impl Into<String>,
        permissions: impl IntoIterator<Item = Permission>,
    ) -> Self {
        Self {
            pattern: pattern.into(),
            permissions: permissions.into_iter().collect(),
            ..Self::default()
        }
    }

    /// Creates a cluster administrator grant, which includes managing users and members.
    pub fn admin() -> Self {
        Self {
            namespace: "*".into(),
            ..Self::queue("*", [Permission::Admin])
        }
    }
}

const PERMISSIONS: [(Permission, v1::Permission, &str); 6] = [
    (Permission::Publish, v1::Permission::Publish, "publish"),
    (Permission::Consume, v1::Permission::Consume, "consume"),
    (Permission::Peek, v1::Permission::Peek, "peek"),
    (Permission::Redrive, v1::Permission::Redrive, "redrive"),
    (Permission::Manage, v1::Permission::Manage, "manage"),
    (Permission::Admin, v1::Permission::Admin, "admin"),
];

impl Permission {
    /// Iterates over all permissions.
    pub fn all() -> impl Iterator<Item = Self> {
        PERMISSIONS.into_iter().map(|(one, ..)| one)
    }

    fn to_wire(self) -> v1::Permission {
        PERMISSIONS
            .into_iter()
            .find(|(one, ..)| *one == self)
            .map(|(_, wire, _)| wire)
            .unwrap_or_default()
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            PERMISSIONS
                .into_iter()
                .find(|(one, ..)| one == self)
                .map_or("", |(.., name)| name),
        )
    }
}

impl FromStr for Permission {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = || PERMISSIONS.map(|(.., name)| name).join(", ");
        let found = PERMISSIONS.into_iter().find(|(.., name)| *name == text);
        found
            .map(|(one, ..)| one)
            .ok_or_else(|| format!("permission must be one of {}", names()))
    }
}

impl Resource {
    fn to_wire(self) -> v1::Resource {
        match self {
            Self::Queue => v1::Resource::Unspecified,
            Self::Subject => v1::Resource::Subject,
            Self::Key => v1::Resource::Key,
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Queue => "queue",
            Self::Subject => "subject",
            Self::Key => "key",
        })
    }
}

fn user_from_wire(user: v1::User) -> User {
    let grant = |grant: v1::Grant| Grant {
        resource: match grant.resource() {
            v1::Resource::Unspecified => Resource::Queue,
            v1::Resource::Subject => Resource::Subject,
            v1::Resource::Key => Resource::Key,
        },
        // Skip permissions unknown to this client version.
        permissions: grant
            .permissions()
            .filter_map(|wire| {
                PERMISSIONS
                    .into_iter()
                    .find(|(_, known, _)| *known == wire)
                    .map(|(one, ..)| one)
            })
            .collect(),
        namespace: grant.namespace,
        pattern: grant.pattern,
    };
    User {
        name: user.name,
        has_password: user.has_password,
        tokens: user
            .tokens
            .into_iter()
            .map(|token| (token.name, token.expires_at_ms))
            .collect(),
        grants: user.grants.into_iter().map(grant).collect(),
    }
}

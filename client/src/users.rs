//! Users, their tokens, and what they may do.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use quorate_proto::v1;
use sha2::{Digest as _, Sha256};

use crate::calls::Caller;
use crate::error::Error;
use crate::settings::millis;

/// What a user may do, for what a [`Grant`] names.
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
    /// Receive and settle messages; give a queue routes for a subject.
    Consume,
    /// Look at messages without receiving them; read keys.
    Peek,
    /// Redrive and discard parked messages.
    Redrive,
    /// Create, change, purge and delete queues and subscriptions.
    Manage,
    /// All of that in a namespace; in all of them, users and members, too.
    Admin,
}

/// What a [`Grant`] is for.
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
    /// Keys of the KV.
    Key,
}

/// Permissions for what a pattern names.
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
    /// Empty: the client's. `*`: all of them.
    pub namespace: String,
    /// What the pattern names.
    pub resource: Resource,
    /// Of queues and keys: a name, or its beginning and a `*`. Of subjects: a pattern as routes have it.
    pub pattern: String,
    /// Each once.
    pub permissions: Vec<Permission>,
}

/// A user. There are no secrets in it.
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
    /// Its name.
    pub name: String,
    /// Whether it can show who it is by a password.
    pub has_password: bool,
    /// Name of each token, and when it ends, in milliseconds since 1970; 0: not by itself.
    pub tokens: Vec<(String, u64)>,
    /// What it may do.
    pub grants: Vec<Grant>,
}

/// A secret by which a program shows who it is. It is drawn here, and the cluster gets nothing but its hash:
/// keep it before it is handed in, so that it is there whatever becomes of the answer.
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
    /// The token of a user with this secret, which nobody else may guess.
    pub fn new(user: &str, secret: [u8; 32]) -> Self {
        use fmt::Write as _;
        let mut token = String::from("qrt_");
        for byte in secret {
            let _ = write!(token, "{byte:02x}"); // writing to a text cannot fail
        }
        Self(format!("{token}_{user}"))
    }

    /// The token, whole: for [`crate::ClientBuilder::token`].
    pub fn as_str(&self) -> &str {
        &self.0
    }

    fn to_wire(&self, name: &str) -> v1::NewToken {
        v1::NewToken { name: name.to_owned(), hash: Sha256::digest(&self.0).to_vec().into() }
    }
}

impl From<String> for Token {
    /// One that was kept.
    fn from(token: String) -> Self {
        Self(token)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

/// How a client has shown who it is.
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
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Proof {
    /// By the password.
    Password,
    /// By the token of this name.
    Token(String),
    /// By the certificate of its connections.
    Certificate,
}

/// A user that is to be created.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Grant, NewUser};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let token = client.users().new_token("ada");
/// let admin =
///     NewUser { token: Some(("laptop".into(), token)), grants: vec![Grant::admin()], ..NewUser::default() };
/// client.users().create("ada", admin).await?; // from now on everybody has to say who asks
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
pub struct NewUser {
    /// 8 to 256 bytes; `None`: it has none.
    pub password: Option<String>,
    /// A first token with its name; it does not end by itself.
    pub token: Option<(String, Token)>,
    /// What it may do.
    pub grants: Vec<Grant>,
}

/// Administration of users. The first one has to be an administrator; from then on every call says who asks:
/// [`crate::ClientBuilder::token`].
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
        Self { calls }
    }

    /// Draws a token for a user. Nobody knows of it before it is handed in.
    pub fn new_token(&self, user: &str) -> Token {
        let mut secret = [0; 32];
        self.calls.router.random().fill(&mut secret);
        Token::new(user, secret)
    }

    /// Creates a user.
    ///
    /// # Errors
    /// Reasons `USER_EXISTS`, `INVALID`, `PERMISSION_DENIED`, `LIMIT_REACHED`, and `LAST_ADMIN` if it is the
    /// first user and no administrator; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn create(&self, name: &str, user: NewUser) -> Result<(), Error> {
        let request = v1::CreateUserRequest {
            name: name.to_owned(),
            password: user.password.unwrap_or_default(),
            grants: user.grants.into_iter().map(|grant| self.to_wire(grant)).collect(),
            token: user.token.map(|(name, token)| token.to_wire(&name)),
        };
        self.calls.change(request).await.map(drop)
    }

    /// Gives a user permissions besides those that it has.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_USER`, `INVALID`, `PERMISSION_DENIED`; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn grant(&self, user: &str, grant: Grant) -> Result<(), Error> {
        let grant = vec![self.to_wire(grant)];
        self.update(v1::UpdateUserRequest { name: user.to_owned(), grant, ..Default::default() }).await
    }

    /// Takes permissions from a user that it has for just this pattern.
    ///
    /// # Errors
    /// As [`Users::grant`], and `LAST_ADMIN`.
    pub async fn revoke(&self, user: &str, grant: Grant) -> Result<(), Error> {
        let revoke = vec![self.to_wire(grant)];
        self.update(v1::UpdateUserRequest { name: user.to_owned(), revoke, ..Default::default() }).await
    }

    /// Replaces the password of a user; `None`: it has none any more. A user may change its own, if it has
    /// shown who it is by the one before.
    ///
    /// # Errors
    /// As [`Users::revoke`].
    pub async fn set_password(&self, user: &str, password: Option<&str>) -> Result<(), Error> {
        let password = Some(password.unwrap_or_default().to_owned());
        self.update(v1::UpdateUserRequest { name: user.to_owned(), password, ..Default::default() }).await
    }

    async fn update(&self, request: v1::UpdateUserRequest) -> Result<(), Error> {
        self.calls.change(request).await.map(drop)
    }

    /// Deletes a user. Its streams end.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_USER`, `PERMISSION_DENIED`, `LAST_ADMIN`; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn delete(&self, user: &str) -> Result<(), Error> {
        let request = v1::DeleteUserRequest { name: user.to_owned() };
        self.calls.change(request).await.map(drop)
    }

    /// All users by name.
    ///
    /// # Errors
    /// Reason `PERMISSION_DENIED`; [`Error::NoLeader`].
    pub async fn list(&self) -> Result<Vec<User>, Error> {
        let mut users: Vec<User> = Vec::new();
        loop {
            let after = users.last().map(|user| user.name.clone()).unwrap_or_default();
            let page = self.calls.read(v1::ListUsersRequest { after, limit: 0 }).await?;
            users.extend(page.users.into_iter().map(user_in));
            if !page.more {
                return Ok(users);
            }
        }
    }

    /// Lets a user show itself by a token. `ttl`: how long it holds, in whole milliseconds; `None`: until it
    /// is revoked.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_USER`, `INVALID`, `PERMISSION_DENIED`; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn add_token(
        &self,
        user: &str,
        name: &str,
        token: &Token,
        ttl: Option<Duration>,
    ) -> Result<(), Error> {
        let (user, token, ttl_ms) = (user.to_owned(), Some(token.to_wire(name)), millis("ttl", ttl)?);
        self.calls.change(v1::CreateTokenRequest { user, token, ttl_ms }).await.map(drop)
    }

    /// Revokes a token. Streams that were opened with it end within 2 s.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_USER`, `PERMISSION_DENIED`, `LAST_ADMIN`; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn revoke_token(&self, user: &str, name: &str) -> Result<(), Error> {
        let request = v1::RevokeTokenRequest { user: user.to_owned(), name: name.to_owned() };
        self.calls.change(request).await.map(drop)
    }

    /// The user that this client shows itself as, and how; `None` if there are no users.
    ///
    /// # Errors
    /// Reason `UNAUTHENTICATED`; [`Error::NoLeader`].
    pub async fn who_am_i(&self) -> Result<Option<(User, Proof)>, Error> {
        let v1::WhoAmIResponse { user, token, certificate } = self.calls.read(v1::WhoAmIRequest {}).await?;
        let by = match (certificate, token.is_empty()) {
            (true, _) => Proof::Certificate,
            (false, true) => Proof::Password,
            (false, false) => Proof::Token(token),
        };
        Ok(user.map(|user| (user_in(user), by)))
    }

    /// Whether a user may do something in the client's namespace, to a queue, a subject or a key of this
    /// name.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_USER`, `PERMISSION_DENIED`; [`Error::NoLeader`].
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
        Ok(self.calls.read(request).await?.can)
    }

    fn to_wire(&self, grant: Grant) -> v1::Grant {
        let Grant { namespace, resource, pattern, permissions } = grant;
        v1::Grant {
            namespace: if namespace.is_empty() { self.calls.namespace() } else { namespace },
            resource: resource.to_wire().into(),
            pattern,
            permissions: permissions.into_iter().map(|one| one.to_wire().into()).collect(),
        }
    }
}

impl Grant {
    /// For queues of the client's namespace: a name, or its beginning and a `*`.
    pub fn queue(pattern: impl Into<String>, permissions: impl IntoIterator<Item = Permission>) -> Self {
        Self { pattern: pattern.into(), permissions: permissions.into_iter().collect(), ..Self::default() }
    }

    /// For everything, users and members included.
    pub fn admin() -> Self {
        Self { namespace: "*".into(), ..Self::queue("*", [Permission::Admin]) }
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
    /// Each there is.
    pub fn all() -> impl Iterator<Item = Self> {
        PERMISSIONS.into_iter().map(|(one, ..)| one)
    }

    fn to_wire(self) -> v1::Permission {
        PERMISSIONS.into_iter().find(|(one, ..)| *one == self).map(|(_, wire, _)| wire).unwrap_or_default()
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(PERMISSIONS.into_iter().find(|(one, ..)| one == self).map_or("", |(.., name)| name))
    }
}

impl FromStr for Permission {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = || PERMISSIONS.map(|(.., name)| name).join(", ");
        let found = PERMISSIONS.into_iter().find(|(.., name)| *name == text);
        found.map(|(one, ..)| one).ok_or_else(|| format!("a permission is one of {}", names()))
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

fn user_in(user: v1::User) -> User {
    let grant = |grant: v1::Grant| Grant {
        resource: match grant.resource() {
            v1::Resource::Unspecified => Resource::Queue,
            v1::Resource::Subject => Resource::Subject,
            v1::Resource::Key => Resource::Key,
        },
        // What this version does not know it cannot show.
        permissions: grant
            .permissions()
            .filter_map(|wire| {
                PERMISSIONS.into_iter().find(|(_, known, _)| *known == wire).map(|(one, ..)| one)
            })
            .collect(),
        namespace: grant.namespace,
        pattern: grant.pattern,
    };
    User {
        name: user.name,
        has_password: user.has_password,
        tokens: user.tokens.into_iter().map(|token| (token.name, token.expires_at_ms)).collect(),
        grants: user.grants.into_iter().map(grant).collect(),
    }
}

//! Users, their grants and their tokens.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use quorate_machine::command;
use quorate_machine::limits::GRANTS_MAX;
use quorate_machine::read::UserInfo;
use quorate_service::access::credentials::Secret;
use quorate_service::access::users::Change;
use serde::{Deserialize, Serialize};

use crate::extract::{After, Caller, JsonBody, Path, Query};
use crate::json::bounded;
use crate::json::values::Time;
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![
    list_users,
    show_user,
    create_user,
    update_user,
    delete_user,
    create_token,
    revoke_token
];

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
enum Resource {
    #[default]
    Queue,
    Subject,
    Key,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
enum Permission {
    Publish,
    Consume,
    Peek,
    Redrive,
    Manage,
    Admin,
}

const RESOURCES: [(Resource, command::Resource); 3] = [
    (Resource::Queue, command::Resource::Queue),
    (Resource::Subject, command::Resource::Subject),
    (Resource::Key, command::Resource::Key),
];

const PERMISSIONS: [(Permission, command::Permission); 6] = [
    (Permission::Publish, command::Permission::Publish),
    (Permission::Consume, command::Permission::Consume),
    (Permission::Peek, command::Permission::Peek),
    (Permission::Redrive, command::Permission::Redrive),
    (Permission::Manage, command::Permission::Manage),
    (Permission::Admin, command::Permission::Admin),
];

/// Permissions on what a pattern names. `admin` in the namespace `*` makes a cluster administrator.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct Grant {
    /// A namespace, or `*` for all.
    namespace: String,
    /// Default: `queue`.
    #[serde(default)]
    resource: Resource,
    /// A name, a prefix followed by `*`, or a subject pattern.
    pattern: String,
    permissions: Vec<Permission>,
}

impl Grant {
    fn of(stored: command::Grant) -> Self {
        let resource = RESOURCES
            .into_iter()
            .find(|(_, own)| *own == stored.resource());
        let given = PERMISSIONS
            .into_iter()
            .filter(|(_, own)| stored.gives(*own));
        let permissions = given.map(|(permission, _)| permission).collect();
        let resource = resource.map_or(Resource::Queue, |(resource, _)| resource);
        Self {
            namespace: stored.namespace,
            resource,
            pattern: stored.pattern,
            permissions,
        }
    }

    fn into_stored(self) -> command::Grant {
        command::Grant {
            namespace: self.namespace,
            resource: RESOURCES[self.resource as usize].1.into(),
            pattern: self.pattern,
            permissions: self
                .permissions
                .iter()
                .map(|one| PERMISSIONS[*one as usize].1.into())
                .collect(),
        }
    }
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Token {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<Time>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct User {
    name: String,
    has_password: bool,
    tokens: Vec<Token>,
    grants: Vec<Grant>,
}

impl From<UserInfo> for User {
    fn from(UserInfo { name, user, .. }: UserInfo) -> Self {
        let token = |it: command::ApiToken| Token {
            name: it.name,
            expires_at: Time::unless_zero(it.expires_ms),
        };
        Self {
            name,
            has_password: !user.password.is_empty(),
            tokens: user.tokens.into_iter().map(token).collect(),
            grants: user.grants.into_iter().map(Grant::of).collect(),
        }
    }
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Users {
    users: Vec<User>,
    /// Whether there are more after the last one.
    more: bool,
}

/// List users
#[cfg_attr(test, utoipa::path(get, path = "/v1/users", tag = "users", params(After),
    responses((status = OK, description = "Sorted by name.", body = Users))))]
async fn list_users(caller: Caller, Query(After { after }): Query<After>) -> Result<Response> {
    let (found, more) = caller
        .service()
        .users(&caller.context, &after.unwrap_or_default(), 0)
        .await?;
    caller.json_response(&Users {
        users: found.into_iter().map(User::from).collect(),
        more,
    })
}

/// Show a user
#[cfg_attr(test, utoipa::path(get, path = "/v1/users/{user}", tag = "users",
    responses((status = OK, description = "The user.", body = User))))]
async fn show_user(caller: Caller, Path(name): Path<String>) -> Result<Json<User>> {
    Ok(Json(
        caller
            .service()
            .show_user(&caller.context, &name)
            .await?
            .into(),
    ))
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct NewUser {
    /// At least 8 bytes. Without one, the user needs a token or a certificate.
    password: Option<String>,
    #[serde(default, deserialize_with = "bounded::list::<_, _, GRANTS_MAX>")]
    grants: Vec<Grant>,
}

/// Create a user
///
/// The first user has to be a cluster administrator with a password. From then on, requests need
/// credentials.
#[cfg_attr(test, utoipa::path(put, path = "/v1/users/{user}", tag = "users", request_body = Option<NewUser>,
    responses((status = CREATED, description = "Created."))))]
async fn create_user(
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(given): JsonBody<NewUser>,
) -> Result<StatusCode> {
    let change = to_change(UserChange {
        password: given.password,
        grant: given.grants,
        revoke: Vec::new(),
    });
    caller
        .service()
        .create_user(&caller.context, name, None, change)
        .await?;
    Ok(StatusCode::CREATED)
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct UserChange {
    /// Replaces the password; an empty one removes it.
    password: Option<String>,
    /// Permissions to add.
    #[serde(default, deserialize_with = "bounded::list::<_, _, GRANTS_MAX>")]
    grant: Vec<Grant>,
    /// Permissions to remove, from the grant with the same namespace, resource and pattern.
    #[serde(default, deserialize_with = "bounded::list::<_, _, GRANTS_MAX>")]
    revoke: Vec<Grant>,
}

fn to_change(
    UserChange {
        password,
        grant,
        revoke,
    }: UserChange,
) -> Change {
    let [grant, revoke] =
        [grant, revoke].map(|all| all.into_iter().map(Grant::into_stored).collect());
    Change {
        password: password.map(Secret::new),
        grant,
        revoke,
    }
}

/// Change a user's password or grants
#[cfg_attr(test, utoipa::path(patch, path = "/v1/users/{user}", tag = "users", request_body = UserChange,
    responses((status = NO_CONTENT, description = "Changed."))))]
async fn update_user(
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(given): JsonBody<UserChange>,
) -> Result<StatusCode> {
    let change = to_change(given);
    if !change.revoke.is_empty() {
        check_grants_exist(
            &caller.service().show_user(&caller.context, &name).await?,
            &change.revoke,
        )?;
    }
    caller
        .service()
        .update_user(&caller.context, &name, change)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Rejects a revocation that matches no grant. Such a request would otherwise report success and
/// change nothing.
fn check_grants_exist(info: &UserInfo, revoked: &[command::Grant]) -> Result<()> {
    let is_held = |less: &&command::Grant| {
        info.user.grants.iter().any(|held| {
            (&held.namespace, held.resource, &held.pattern)
                == (&less.namespace, less.resource, &less.pattern)
                && less
                    .permissions
                    .iter()
                    .all(|permission| held.permissions.contains(permission))
        })
    };
    match revoked.iter().find(|less| !is_held(less)) {
        Some(less) => Err(Problem::field(
            "revoke",
            format!("the user has no such grant on {:?}", less.pattern),
        )),
        None => Ok(()),
    }
}

/// Delete a user
#[cfg_attr(test, utoipa::path(delete, path = "/v1/users/{user}", tag = "users",
    responses((status = NO_CONTENT, description = "Deleted."))))]
async fn delete_user(caller: Caller, Path(name): Path<String>) -> Result<StatusCode> {
    caller.service().delete_user(&caller.context, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct NewToken {
    /// The token's name, unique for its user.
    name: String,
    /// The token's lifetime. Default: it never expires.
    #[serde(default)]
    ttl_ms: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct TokenSecret {
    /// The secret, which is shown only this once.
    token: String,
}

/// Creates a token, and returns its secret.
pub async fn issue_token(caller: &Caller, user: &str, name: String, ttl_ms: u64) -> Result<Secret> {
    let secret = caller.service().draw_token(user);
    let hash = Bytes::copy_from_slice(&secret.hash());
    caller
        .service()
        .create_token(&caller.context, user, (name, hash), ttl_ms)
        .await?;
    Ok(secret)
}

/// Create a token
///
/// Requires an administrator, or the user's own password.
#[cfg_attr(test, utoipa::path(post, path = "/v1/users/{user}/tokens", tag = "users", request_body = NewToken,
    responses((status = CREATED, description = "Created.", body = TokenSecret))))]
async fn create_token(
    caller: Caller,
    Path(user): Path<String>,
    JsonBody(given): JsonBody<NewToken>,
) -> Result<(StatusCode, Json<TokenSecret>)> {
    let secret = issue_token(&caller, &user, given.name, given.ttl_ms).await?;
    Ok((
        StatusCode::CREATED,
        Json(TokenSecret {
            token: secret.expose().into(),
        }),
    ))
}

/// Revoke a token
#[cfg_attr(test, utoipa::path(delete, path = "/v1/users/{user}/tokens/{token}", tag = "users",
    responses((status = NO_CONTENT, description = "Revoked."))))]
async fn revoke_token(
    caller: Caller,
    Path((user, name)): Path<(String, String)>,
) -> Result<StatusCode> {
    caller
        .service()
        .revoke_token(&caller.context, &user, &name)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

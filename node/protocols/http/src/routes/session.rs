//! The caller's identity, and browser sessions. A session is a token in a cookie, so every node
//! accepts it.

use axum::Json;
use axum::http::header::SET_COOKIE;
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::IntoResponse;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_service::access::credentials::Credentials;
use quorate_service::access::users::SESSION_PREFIX;
use quorate_service::access::{Principal, Proof};
use serde::Serialize;

use super::users::{User, issue_token};
use crate::extract::{Caller, SESSION_COOKIE};
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![who_am_i, log_in, log_out];

const LIFETIME_SECONDS: u64 = 12 * 60 * 60;
/// The largest cookie that is set. Browsers silently drop larger ones.
const COOKIE_BYTES_MAX: usize = 4000;

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
enum Method {
    None,
    Password,
    Token,
    Certificate,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Identity {
    /// Absent while the cluster has no users.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<User>,
    authenticated_by: Method,
}

/// Show who the caller is
#[cfg_attr(test, utoipa::path(get, path = "/v1/session", tag = "users",
    responses((status = OK, description = "The caller.", body = Identity))))]
async fn who_am_i(caller: Caller) -> Result<Json<Identity>> {
    let found = caller.service().who_am_i(&caller.context).await?;
    let authenticated_by = match found.as_ref().map(|(_, proof)| proof) {
        None => Method::None,
        Some(Proof::Password) => Method::Password,
        Some(Proof::Token(_)) => Method::Token,
        Some(Proof::Certificate) => Method::Certificate,
    };
    Ok(Json(Identity {
        user: found.map(|(user, _)| user.into()),
        authenticated_by,
    }))
}

/// Builds the `Set-Cookie` header of a session. The cookie has no `Path`, so it applies to `/v1`
/// under any prefix that a proxy adds.
fn set_cookie_header(
    caller: &Caller,
    headers: &HeaderMap,
    value: &str,
    seconds: u64,
) -> [(HeaderName, String); 1] {
    // A proxy may terminate TLS in front of this node.
    let says_https = |name| {
        headers
            .get(name)
            .is_some_and(|value| value.as_bytes().starts_with(b"https"))
    };
    let secure =
        if caller.node.is_encrypted || says_https("origin") || says_https("x-forwarded-proto") {
            "; Secure"
        } else {
            ""
        };
    [(
        SET_COOKIE,
        format!("{SESSION_COOKIE}={value}; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}"),
    )]
}

/// Start a browser session
///
/// Exchanges the request's password or token for a cookie that lasts 12 hours. The cookie counts
/// only in requests that also have an `X-Requested-With` header.
#[cfg_attr(test, utoipa::path(post, path = "/v1/session", tag = "users",
    responses((status = NO_CONTENT, description = "The cookie is set."))))]
async fn log_in(caller: Caller, headers: HeaderMap) -> Result<impl IntoResponse> {
    let token = match (&caller.credentials, caller.context.principal()) {
        (Credentials::Token(token), _) => token.clone(),
        (Credentials::Password(..), Principal::User(user)) => {
            let name = format!(
                "{SESSION_PREFIX}{}",
                quorate_raft::hex(&caller.service().random_id()[..6])
            );
            issue_token(&caller, &user.name, name, LIFETIME_SECONDS * 1000).await?
        }
        _ => {
            return Err(Problem::invalid(
                "a session needs a user's password or a token",
            ));
        }
    };
    let value = URL_SAFE_NO_PAD.encode(token.expose());
    if value.len() > COOKIE_BYTES_MAX {
        return Err(Problem::invalid(
            "the token is too long for a cookie; log in with a password",
        ));
    }
    Ok((
        StatusCode::NO_CONTENT,
        set_cookie_header(&caller, &headers, &value, LIFETIME_SECONDS),
    ))
}

/// End a browser session
///
/// Clears the cookie, and revokes its token if a login with a password created it.
#[cfg_attr(test, utoipa::path(delete, path = "/v1/session", tag = "users",
    responses((status = NO_CONTENT, description = "The cookie is cleared."))))]
async fn log_out(caller: Caller, headers: HeaderMap) -> Result<impl IntoResponse> {
    if let Principal::User(user) = caller.context.principal()
        && user.until_ms != 0
        && matches!(&user.by, Proof::Token(name) if name.starts_with(SESSION_PREFIX))
    {
        caller.service().revoke_own_token(&caller.context).await?;
    }
    Ok((
        StatusCode::NO_CONTENT,
        set_cookie_header(&caller, &headers, "", 0),
    ))
}

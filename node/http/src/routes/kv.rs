//! A namespace's key-value store.

use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use quorate_machine::command::{Condition, Put, Require, RequireVersion};
use quorate_machine::limits::KV_VALUE_BYTES_MAX;
use quorate_machine::read::KvEntry;
use quorate_machine::reply::Transacted;
use quorate_node::service::reason::Reason;
use quorate_node::service::transactions::Transaction;
use serde::{Deserialize, Serialize};

#[cfg(test)]
use super::publish::Raw;
#[cfg(test)]
use crate::extract::conditions::IdempotencyKey;
use crate::extract::conditions::{etag, idempotency, if_match, replayed, single_text};
use crate::extract::{Caller, Path, Query, RawBody};
use crate::json::values::{Time, text_or_base64};
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![list_keys, get_key, put_key, delete_key];

/// A key with its value. It has one of `value` and `value_base64`.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Entry {
    key: String,
    /// Grows with every write. It is also the ETag.
    version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<Time>,
}

fn shown(KvEntry { key, version, value, expires_ms }: KvEntry) -> Entry {
    let (value, value_base64) = text_or_base64(&value);
    Entry { key, version, value, value_base64, expires_at: Time::unless_zero(expires_ms) }
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct KeysQuery {
    /// Only keys that begin with this.
    prefix: Option<String>,
    /// Only keys after this one.
    after: Option<String>,
    /// Default: 1000.
    #[cfg_attr(test, param(minimum = 1, maximum = 1000))]
    limit: Option<u32>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Entries {
    entries: Vec<Entry>,
    /// Whether there may be more after the last one.
    more: bool,
}

/// List keys
#[cfg_attr(test, utoipa::path(get, path = "/v1/kv", tag = "kv", params(KeysQuery),
    responses((status = OK, description = "Sorted by key.", body = Entries))))]
async fn list_keys(caller: Caller, Query(query): Query<KeysQuery>) -> Result<Response> {
    let (prefix, after) = (query.prefix.unwrap_or_default(), query.after.unwrap_or_default());
    let page = caller.service().list_keys(&caller.context, &prefix, &after, query.limit.unwrap_or(0));
    let ((found, more), _) = page.await?;
    caller.large(&Entries { entries: found.into_iter().map(shown).collect(), more })
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct Watch {
    /// Waits until the key's version is not this one; 0 waits for it to exist.
    version: Option<u64>,
    /// How long to wait. Afterwards the key is returned as it is.
    #[cfg_attr(test, param(maximum = 60000))]
    wait_ms: Option<u64>,
}

/// Get a key, or wait for it to change
///
/// The key may contain slashes. If it does not exist, the reason is `UNKNOWN_KEY`.
#[cfg_attr(test, utoipa::path(get, path = "/v1/kv/{*key}", tag = "kv", params(Watch),
    responses((status = OK, description = "The key.", body = Entry))))]
async fn get_key(
    caller: Caller,
    Path(key): Path<String>,
    Query(watch): Query<Watch>,
) -> Result<impl IntoResponse> {
    let (version, wait_ms) = (watch.version.unwrap_or(0), watch.wait_ms.unwrap_or(0));
    let (found, _) = caller.service().await_key(&caller.context, key.clone(), version, wait_ms).await?;
    let found =
        found.ok_or_else(|| Problem::new(Reason::UnknownKey, format!("key {key:?} does not exist")))?;
    Ok((etag(found.version), caller.large(&shown(found))?))
}

#[cfg(test)]
#[derive(utoipa::IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only its description is used")]
struct Conditions {
    /// Writes only if the key's version is this ETag.
    #[param(rename = "If-Match", nullable = false)]
    version: Option<String>,
    /// `*`: writes only if the key does not exist.
    #[param(rename = "If-None-Match", nullable = false)]
    absent: Option<String>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct Lifetime {
    /// The key is deleted after this time.
    ttl_ms: Option<u64>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Written {
    /// The key's new version.
    version: u64,
}

/// Write a key
///
/// The request's body, of at most 64 KiB, becomes the value.
#[cfg_attr(test, utoipa::path(put, path = "/v1/kv/{*key}", tag = "kv", params(Lifetime, Conditions, IdempotencyKey),
    request_body(content = Raw, content_type = "*/*"),
    responses((status = OK, description = "Written.", body = Written))))]
async fn put_key(
    caller: Caller,
    Path(key): Path<String>,
    Query(lifetime): Query<Lifetime>,
    body: RawBody<KV_VALUE_BYTES_MAX>,
) -> Result<impl IntoResponse> {
    let put = Put { key, value: body.bytes.clone(), delete: false, ttl_ms: lifetime.ttl_ms.unwrap_or(0) };
    let done = write(&caller, &body.headers, put).await?;
    let version = done.versions.first().copied().unwrap_or(0);
    Ok((etag(version), replayed(done.duplicate), Json(Written { version })))
}

/// Delete a key
#[cfg_attr(test, utoipa::path(delete, path = "/v1/kv/{*key}", tag = "kv", params(Conditions, IdempotencyKey),
    responses((status = NO_CONTENT, description = "There is no such key now."))))]
async fn delete_key(
    caller: Caller,
    Path(key): Path<String>,
    headers: HeaderMap,
) -> Result<impl IntoResponse> {
    let done = write(&caller, &headers, Put { key, delete: true, ..Put::default() }).await?;
    Ok((StatusCode::NO_CONTENT, replayed(done.duplicate), ()))
}

async fn write(caller: &Caller, headers: &HeaderMap, put: Put) -> Result<Transacted> {
    let version = match (if_match(headers)?, single_text(headers, "If-None-Match")?) {
        (Some(0), _) => return Err(Problem::field("If-Match", "must be the key's version, not *")),
        (version, None) => version,
        (None, Some("*")) => Some(0),
        _ => return Err(Problem::field("If-None-Match", "must be *, and cannot be combined with If-Match")),
    };
    let options = format!("kv {version:?} {} {}", put.delete, put.ttl_ms);
    let once = idempotency(caller, headers, [options.as_bytes(), put.key.as_bytes(), &put.value])?;
    let condition =
        version.map(|version| Condition::Version(RequireVersion { key: put.key.clone(), version }));
    let transaction = Transaction {
        bytes: put.key.len() + put.value.len(),
        require: condition.map(|condition| Require { condition: Some(condition) }).into_iter().collect(),
        put: vec![put],
        ..Transaction::default()
    };
    Ok(caller.service().transact_once(&caller.context, transaction, once.as_ref()).await?)
}

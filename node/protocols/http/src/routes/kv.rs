//! A namespace's key-value store.

use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use quorate_machine::command::{Condition, Put, Require, RequireVersion};
use quorate_machine::limits::KV_VALUE_BYTES_MAX;
use quorate_machine::read::KvEntry;
use quorate_machine::reply::Transacted;
use quorate_service::error::reason::Reason;
use quorate_service::messages::transactions::Transaction;
use serde::{Deserialize, Serialize};

#[cfg(test)]
use super::publish::Raw;
#[cfg(test)]
use crate::extract::conditions::IdempotencyKey;
use crate::extract::conditions::{
    etag, idempotency, if_match, replayed_header, single_header_text, tags, try_each_tag,
};
use crate::extract::{Caller, Path, Query, RawBody};
use crate::json::values::{Time, text_or_base64};
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![list_keys, delete_keys, get_key, put_key, delete_key];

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

fn to_entry(
    KvEntry {
        key,
        version,
        value,
        expires_ms,
    }: KvEntry,
) -> Entry {
    let (value, value_base64) = text_or_base64(&value);
    Entry {
        key,
        version,
        value,
        value_base64,
        expires_at: Time::unless_zero(expires_ms),
    }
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
    let prefix = query.prefix.unwrap_or_default();
    let after = query.after.unwrap_or_default();
    let page =
        caller
            .service()
            .list_keys(&caller.context, &prefix, &after, query.limit.unwrap_or(0));
    let ((found, more), _) = page.await?;
    caller.json_response(&Entries {
        entries: found.into_iter().map(to_entry).collect(),
        more,
    })
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct Prefix {
    /// Deletes the keys that begin with this.
    #[cfg_attr(test, param(min_length = 1))]
    prefix: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Deleted {
    /// How many keys were deleted.
    deleted: u64,
    /// Whether there may be more. Repeat the request then.
    more: bool,
}

/// Delete keys by prefix
///
/// It is not atomic, and one request deletes a limited number of keys. Schedules and AMQP policies
/// stay.
#[cfg_attr(test, utoipa::path(delete, path = "/v1/kv", tag = "kv", params(Prefix),
    responses((status = OK, description = "What was deleted.", body = Deleted))))]
async fn delete_keys(
    caller: Caller,
    Query(Prefix { prefix }): Query<Prefix>,
) -> Result<Json<Deleted>> {
    // Reject an empty prefix. It may come from an unset shell variable, and would delete every key.
    if prefix.is_empty() {
        return Err(Problem::field("prefix", "must not be empty"));
    }
    let (deleted, more) = caller
        .service()
        .delete_keys(&caller.context, &prefix)
        .await?;
    Ok(Json(Deleted { deleted, more }))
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
    responses((status = OK, description = "The key.", body = Entry),
        (status = NOT_MODIFIED, description = "`If-None-Match` has the key's ETag."))))]
async fn get_key(
    caller: Caller,
    Path(key): Path<String>,
    Query(watch): Query<Watch>,
    headers: HeaderMap,
) -> Result<Response> {
    let version = watch.version.unwrap_or(0);
    let wait_ms = watch.wait_ms.unwrap_or(0);
    let _counted = if wait_ms > 0 {
        caller.count_connection()?
    } else {
        Vec::new()
    };
    let (found, _) = caller
        .service()
        .await_key(&caller.context, key.clone(), version, wait_ms)
        .await?;
    let found = found
        .ok_or_else(|| Problem::new(Reason::UnknownKey, format!("key {key:?} does not exist")))?;
    let has_tag = |all: Vec<&str>| {
        all.iter()
            .any(|tag| *tag == "*" || tag.parse() == Ok(found.version))
    };
    if tags(&headers, "If-Match")?.map(has_tag) == Some(false) {
        return Err(Problem::new(
            Reason::PreconditionFailed,
            "the key has another version",
        ));
    }
    if tags(&headers, "If-None-Match")?.is_some_and(has_tag) {
        return Ok((StatusCode::NOT_MODIFIED, etag(found.version)).into_response());
    }
    Ok((etag(found.version), caller.json_response(&to_entry(found))?).into_response())
}

#[cfg(test)]
#[derive(utoipa::IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only its description is used")]
struct Conditions {
    /// Writes only if the key's version is one of these ETags; `*`: only if the key exists.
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
    request_body(content((Raw = "application/octet-stream"), (Raw = "*/*"))),
    responses((status = OK, description = "Written.", body = Written))))]
async fn put_key(
    caller: Caller,
    Path(key): Path<String>,
    Query(lifetime): Query<Lifetime>,
    body: RawBody<KV_VALUE_BYTES_MAX>,
) -> Result<impl IntoResponse> {
    let put = Put {
        key,
        value: body.bytes.clone(),
        delete: false,
        ttl_ms: lifetime.ttl_ms.unwrap_or(0),
    };
    let done = write(&caller, &body.headers, put).await?;
    let version = done.versions.first().copied().unwrap_or(0);
    Ok((
        etag(version),
        replayed_header(done.duplicate),
        Json(Written { version }),
    ))
}

/// Delete a key
#[cfg_attr(test, utoipa::path(delete, path = "/v1/kv/{*key}", tag = "kv", params(Conditions, IdempotencyKey),
    responses((status = NO_CONTENT, description = "There is no such key now."))))]
async fn delete_key(
    caller: Caller,
    Path(key): Path<String>,
    headers: HeaderMap,
) -> Result<impl IntoResponse> {
    let done = write(
        &caller,
        &headers,
        Put {
            key,
            delete: true,
            ..Put::default()
        },
    )
    .await?;
    Ok((StatusCode::NO_CONTENT, replayed_header(done.duplicate), ()))
}

async fn write(caller: &Caller, headers: &HeaderMap, put: Put) -> Result<Transacted> {
    match (
        if_match(headers)?,
        single_header_text(headers, "If-None-Match")?,
    ) {
        (Some(tags), None) => {
            try_each_tag(tags, |tag| {
                write_if_match(caller, headers, &put, tag.number)
            })
            .await
        }
        (None, None) => write_at_version(caller, headers, put, None, "None").await,
        (None, Some("*")) => write_at_version(caller, headers, put, Some(0), "Some(0)").await,
        _ => Err(Problem::field(
            "If-None-Match",
            "must be *, and cannot be combined with If-Match",
        )),
    }
}

async fn write_if_match(
    caller: &Caller,
    headers: &HeaderMap,
    put: &Put,
    version: u64,
) -> Result<Transacted> {
    if version != 0 {
        return write_at_version(
            caller,
            headers,
            put.clone(),
            Some(version),
            &format!("Some({version})"),
        )
        .await;
    }
    let (found, _) = caller
        .service()
        .keys(&caller.context, std::slice::from_ref(&put.key))
        .await?;
    // If the key is absent, require version `u64::MAX`, which never matches. The write is sent
    // although it must fail, so that a retry with an idempotency key gets its original result.
    write_at_version(
        caller,
        headers,
        put.clone(),
        Some(found.first().map_or(u64::MAX, |it| it.version)),
        "*",
    )
    .await
}

/// Writes or deletes a key. If `version` is given, the key must have that version. `condition` is a
/// text form of the request's precondition, which goes into the idempotency fingerprint.
async fn write_at_version(
    caller: &Caller,
    headers: &HeaderMap,
    put: Put,
    version: Option<u64>,
    condition: &str,
) -> Result<Transacted> {
    let options = format!("kv {condition} {} {}", put.delete, put.ttl_ms);
    let once = idempotency(
        caller,
        headers,
        [options.as_bytes(), put.key.as_bytes(), &put.value],
    )?;
    let condition = version.map(|version| {
        Condition::Version(RequireVersion {
            key: put.key.clone(),
            version,
        })
    });
    let transaction = Transaction {
        bytes: put.key.len() + put.value.len(),
        require: condition
            .map(|condition| Require {
                condition: Some(condition),
            })
            .into_iter()
            .collect(),
        put: vec![put],
        ..Transaction::default()
    };
    Ok(caller
        .service()
        .transact_once(&caller.context, transaction, once.as_ref())
        .await?)
}

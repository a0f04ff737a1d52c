//! The routes under `/subjects` and `/compatibility`.

use std::collections::BTreeSet;

use axum::Json;
use axum::response::Response;
use quorate_service::schemas::{Deleted, Import, SchemaError, Source, Subject, Version};
use serde_json::{Value, json};

use super::json::NewSchema;
use super::schemas::text_response;
use super::{Error, Params, Result, json};
use crate::extract::{Caller, JsonBody};

pub(super) async fn list(caller: Caller, params: Params) -> Result<Response> {
    let prefix = params.option("subjectPrefix").unwrap_or_default();
    // The prefix `:*:` selects all of Confluent's schema contexts, so ignore it.
    let prefix = prefix.strip_prefix(":*:").unwrap_or(&prefix);
    let deleted = params.deleted();
    let is_only_deleted = params.flag("deletedOnly");
    let is_listed = |it: &Subject| match is_only_deleted {
        true => !it.versions.is_empty() && it.versions.iter().all(|it| it.is_deleted),
        false => it.versions.iter().any(|it| deleted.shows(it)),
    };
    let mut names = BTreeSet::new();
    let mut next = Some(String::new());
    while let Some(cursor) = next {
        let page = caller
            .service()
            .schema_subjects(&caller.context, &cursor)
            .await?;
        let listed = page.subjects.into_iter().filter(is_listed);
        names.extend(listed.map(|it| it.name).filter(|it| it.starts_with(prefix)));
        next = page.next;
    }
    Ok(caller.json_response(&params.paginate(names))?)
}

pub(super) async fn versions(caller: Caller, params: Params) -> Result<Response> {
    let (subject, _) = caller
        .service()
        .schema_subject(&caller.context, params.subject())
        .await?;
    let deleted = params.deleted();
    let is_only_deleted = params.flag("deletedOnly");
    let mut versions = subject.versions;
    versions.retain(|it| {
        if is_only_deleted {
            it.is_deleted
        } else {
            deleted.shows(it)
        }
    });
    if versions.is_empty() {
        return Err(SchemaError::UnknownSubject(subject.name).into());
    }
    Ok(caller.json_response(&params.paginate(versions.iter().map(|it| it.number)))?)
}

pub(super) async fn register(
    caller: Caller,
    params: Params,
    JsonBody(new): JsonBody<NewSchema>,
) -> Result<Json<Value>> {
    let import = new.id().map(|id| Import {
        id,
        number: new.version(),
        is_deleted: false,
        needs_mode: true,
    });
    let Caller { context, .. } = &caller;
    let subject = params.subject();
    let source = new.into_source()?;
    let registered = match import {
        Some(import) => {
            caller
                .service()
                .import_schema(context, subject, source, import)
                .await?
        }
        None => {
            caller
                .service()
                .register_schema(context, subject, source)
                .await?
        }
    };
    Ok(Json(json!({ "id": registered.version.id })))
}

pub(super) async fn find(
    caller: Caller,
    params: Params,
    JsonBody(new): JsonBody<NewSchema>,
) -> Result<Response> {
    let source = new.into_source()?;
    let found =
        caller
            .service()
            .find_schema(&caller.context, params.subject(), source, params.deleted());
    version_response(&caller, &params, found.await?).await
}

pub(super) async fn version(caller: Caller, params: Params) -> Result<Response> {
    version_response(
        &caller,
        &params,
        fetch(&caller, &params, params.deleted()).await?,
    )
    .await
}

pub(super) async fn text(caller: Caller, params: Params) -> Result<Response> {
    let (version, source) = fetch(&caller, &params, params.deleted()).await?;
    text_response(
        &caller,
        json::text(&caller, &params, version.id, &source).await?,
    )
}

async fn fetch(caller: &Caller, params: &Params, deleted: Deleted) -> Result<(Version, Source)> {
    let found = caller.service().schema_version(
        &caller.context,
        params.subject(),
        params.version()?,
        deleted,
    );
    Ok(found.await?)
}

async fn version_response(
    caller: &Caller,
    params: &Params,
    (version, source): (Version, Source),
) -> Result<Response> {
    let mut object = json::object(caller, params, version.id, &source).await?;
    object["subject"] = params.subject().into();
    object["version"] = version.number.into();
    object["id"] = version.id.into();
    Ok(caller.json_response(&object)?)
}

pub(super) async fn referrers(caller: Caller, params: Params) -> Result<Response> {
    let found =
        caller
            .service()
            .schema_referrers(&caller.context, params.subject(), params.version()?);
    let live = found.await?.into_iter().filter(|(_, it)| !it.is_deleted);
    let ids = BTreeSet::from_iter(live.map(|(_, it)| it.id));
    Ok(caller.json_response(&params.paginate(ids))?)
}

/// Deletes a subject or, if the path has one, a version.
pub(super) async fn delete(caller: Caller, params: Params) -> Result<Json<Value>> {
    let is_permanent = params.flag("permanent");
    let number = match (params.segment("version"), params.version()?) {
        (Some(_), None) => {
            let deleted = if is_permanent {
                Deleted::Included
            } else {
                Deleted::Hidden
            };
            Some(fetch(&caller, &params, deleted).await?.0.number)
        }
        (_, number) => number,
    };
    let done =
        caller
            .service()
            .delete_schema(&caller.context, params.subject(), number, is_permanent);
    match (done.await.map_err(Error::from), number) {
        (Ok(numbers), None) => Ok(Json(numbers.into())),
        (Ok(_), Some(number)) => Ok(Json(number.into())),
        // The error codes for "soft-deleted" and "not soft-deleted" refer to a subject. The
        // corresponding codes for a version are higher by 2.
        (Err(Error::Coded(code @ (40404 | 40405), message)), Some(_)) => {
            Err(Error::new(code + 2, message))
        }
        (Err(error), _) => Err(error),
    }
}

pub(super) async fn check(
    caller: Caller,
    params: Params,
    JsonBody(new): JsonBody<NewSchema>,
) -> Result<Json<Value>> {
    let Caller { context, .. } = &caller;
    let against = match (params.segment("version"), params.version()?) {
        (Some(_), None) => {
            let (subject, _) = caller
                .service()
                .schema_subject(context, params.subject())
                .await?;
            subject
                .versions
                .iter()
                .rfind(|it| !it.is_deleted)
                .map(|it| it.number)
        }
        (_, number) => number,
    };
    let checked =
        caller
            .service()
            .check_schema(context, params.subject(), new.into_source()?, against);
    let messages = match checked.await {
        Ok(()) => Vec::new(),
        Err(SchemaError::Incompatible(_, conflict)) => vec![conflict.to_string()],
        Err(error) => return Err(error.into()),
    };
    let mut verdict = json!({ "is_compatible": messages.is_empty() });
    if params.flag("verbose") {
        verdict["messages"] = messages.into();
    }
    Ok(Json(verdict))
}

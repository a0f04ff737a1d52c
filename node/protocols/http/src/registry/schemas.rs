//! The routes under `/schemas`, which find a schema by its id.

use axum::Json;
use axum::response::Response;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_service::schemas::Version;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Error, Params, Result, json};
use crate::extract::{Caller, JsonBody};
use crate::json::respond::large_response;

/// Tools probe this route to see whether the registry is up.
pub(super) async fn root(caller: Caller) -> Result<Json<Value>> {
    caller.service().schema_config(&caller.context).await?;
    Ok(Json(json!({})))
}

pub(super) async fn types(_: Caller) -> Json<Value> {
    Json(json!(["JSON", "PROTOBUF", "AVRO"]))
}

pub(super) async fn schema(caller: Caller, params: Params) -> Result<Response> {
    let id = params.id()?;
    let source = caller.service().schema(&caller.context, id).await?;
    Ok(caller.json_response(&json::object(&caller, &params, id, &source).await?)?)
}

pub(super) async fn text(caller: Caller, params: Params) -> Result<Response> {
    let id = params.id()?;
    let source = caller.service().schema(&caller.context, id).await?;
    text_response(&caller, json::text(&caller, &params, id, &source).await?)
}

pub(super) fn text_response(caller: &Caller, text: String) -> Result<Response> {
    Ok(large_response(
        caller.service(),
        &caller.context,
        "text/plain",
        text.into(),
    )?)
}

pub(super) async fn subjects(caller: Caller, params: Params) -> Result<Response> {
    let uses = find_versions_using(&caller, &params).await?;
    let mut names = Vec::from_iter(uses.into_iter().map(|(name, _)| name));
    names.dedup();
    Ok(caller.json_response(&params.paginate(names))?)
}

pub(super) async fn versions(caller: Caller, params: Params) -> Result<Response> {
    let uses = find_versions_using(&caller, &params).await?.into_iter();
    let all = uses.map(|(name, it)| json!({ "subject": name, "version": it.number }));
    Ok(caller.json_response(&params.paginate(all))?)
}

#[derive(Deserialize)]
pub(super) struct Encoded {
    /// The message body, in Base64.
    body: String,
    /// The queue that the body came from. If the queue has a `schema_id`, that schema decodes the
    /// body.
    #[serde(default)]
    queue: String,
}

/// Converts a body to JSON text, for the console. Confluent's API has no such route.
pub(super) async fn decode(caller: Caller, JsonBody(given): JsonBody<Encoded>) -> Result<Response> {
    let body = BASE64_STANDARD.decode(given.body);
    let body = body.map_err(|_| Error::new(422, "the body is not Base64"))?;
    let service = caller.service();
    let body = service.with_queue_prefix(&caller.context, &given.queue, body)?;
    let mut texts = service
        .decode_bodies(&caller.context, vec![body.into()])
        .await?;
    Ok(caller.json_response(&json!({ "json": texts.pop().flatten() }))?)
}

async fn find_versions_using(caller: &Caller, params: &Params) -> Result<Vec<(String, Version)>> {
    let mut uses = caller
        .service()
        .schema_uses(&caller.context, params.id()?)
        .await?;
    let deleted = params.deleted();
    uses.retain(|(_, version)| deleted.shows(version));
    Ok(uses)
}

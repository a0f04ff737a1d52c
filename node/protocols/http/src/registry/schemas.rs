//! The routes under `/schemas`, which find a schema by its id.

use axum::Json;
use axum::response::Response;
use quorate_service::schemas::Version;
use serde_json::{Value, json};

use super::{Params, Result, json};
use crate::extract::Caller;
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
    let uses = uses(&caller, &params).await?;
    let mut names = Vec::from_iter(uses.into_iter().map(|(name, _)| name));
    names.dedup();
    Ok(caller.json_response(&params.window(names))?)
}

pub(super) async fn versions(caller: Caller, params: Params) -> Result<Response> {
    let uses = uses(&caller, &params).await?.into_iter();
    let all = uses.map(|(name, it)| json!({ "subject": name, "version": it.number }));
    Ok(caller.json_response(&params.window(all))?)
}

async fn uses(caller: &Caller, params: &Params) -> Result<Vec<(String, Version)>> {
    let mut uses = caller
        .service()
        .schema_uses(&caller.context, params.id()?)
        .await?;
    let deleted = params.deleted();
    uses.retain(|(_, version)| deleted.shows(version));
    Ok(uses)
}

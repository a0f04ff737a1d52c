//! The routes under `/config` and `/mode`, for a subject or the whole namespace.

use axum::Json;
use quorate_service::schemas::{Config, Level, Mode};
use serde_json::{Map, Value, json};

use super::{Error, Params, Result};
use crate::extract::{Caller, JsonBody};

type Fields = JsonBody<Map<String, Value>>;

pub(super) async fn level(caller: Caller, params: Params) -> Result<Json<Value>> {
    let level = read_config(&caller, &params)
        .await?
        .level
        .ok_or_else(|| no_level_error(&params))?;
    Ok(Json(json!({ "compatibilityLevel": level.name() })))
}

pub(super) async fn set_level(
    caller: Caller,
    params: Params,
    JsonBody(fields): Fields,
) -> Result<Json<Value>> {
    let names = Level::ALL.map(Level::name).join(", ");
    let level = require_only_field(&fields, "compatibility")?.and_then(Level::from_name);
    let level =
        level.ok_or_else(|| Error::new(42203, format!("compatibility must be one of {names}")))?;
    update_config(&caller, &params, |config| config.level = Some(level)).await?;
    Ok(Json(json!({ "compatibility": level.name() })))
}

pub(super) async fn delete_level(caller: Caller, params: Params) -> Result<Json<Value>> {
    let before = update_config(&caller, &params, |config| config.level = None).await?;
    let level = before.level.ok_or_else(|| no_level_error(&params))?;
    Ok(Json(json!({ "compatibilityLevel": level.name() })))
}

pub(super) async fn mode(caller: Caller, params: Params) -> Result<Json<Value>> {
    let mode = read_config(&caller, &params)
        .await?
        .mode
        .ok_or_else(|| no_mode_error(&params))?;
    Ok(Json(json!({ "mode": mode.name() })))
}

pub(super) async fn set_mode(
    caller: Caller,
    params: Params,
    JsonBody(fields): Fields,
) -> Result<Json<Value>> {
    let mode = require_only_field(&fields, "mode")?.and_then(Mode::from_name);
    let mode =
        mode.ok_or_else(|| Error::new(42204, "mode must be READWRITE, READONLY or IMPORT"))?;
    update_config(&caller, &params, |config| config.mode = Some(mode)).await?;
    Ok(Json(json!({ "mode": mode.name() })))
}

pub(super) async fn delete_mode(caller: Caller, params: Params) -> Result<Json<Value>> {
    let before = update_config(&caller, &params, |config| config.mode = None).await?;
    let mode = before.mode.ok_or_else(|| no_mode_error(&params))?;
    Ok(Json(json!({ "mode": mode.name() })))
}

/// Returns the text of the field `name`, and rejects any other field that is set. Unsupported
/// settings, such as aliases and default rules, must not be dropped silently.
fn require_only_field<'a>(fields: &'a Map<String, Value>, name: &str) -> Result<Option<&'a str>> {
    let is_set = |value: &Value| !value.is_null() && *value != false;
    match fields
        .iter()
        .find(|(key, value)| *key != name && is_set(value))
    {
        Some((key, _)) => Err(Error::new(
            422,
            format!("the setting {key:.64} is not supported"),
        )),
        None => Ok(fields.get(name).and_then(Value::as_str)),
    }
}

async fn read_config(caller: &Caller, params: &Params) -> Result<Config> {
    let Some(name) = params.segment("subject") else {
        return Ok(with_defaults(
            caller.service().schema_config(&caller.context).await?,
        ));
    };
    let (subject, namespace) = caller
        .service()
        .schema_subject(&caller.context, name)
        .await?;
    Ok(match params.flag("defaultToGlobal") {
        true => with_defaults(subject.config.or(namespace)),
        false => subject.config,
    })
}

/// Edits the registry settings of a subject or the namespace, and returns the previous ones.
async fn update_config(
    caller: &Caller,
    params: &Params,
    edit: impl FnOnce(&mut Config),
) -> Result<Config> {
    let subject = params.segment("subject");
    let before = caller
        .service()
        .configure_schemas(&caller.context, subject, edit)
        .await?;
    Ok(subject.map_or_else(|| with_defaults(before), |_| before))
}

fn with_defaults(config: Config) -> Config {
    config.or(Config {
        level: Some(Level::default()),
        mode: Some(Mode::default()),
    })
}

fn no_level_error(params: &Params) -> Error {
    Error::new(
        40408,
        format!("subject {:?} has no level of its own", params.subject()),
    )
}

fn no_mode_error(params: &Params) -> Error {
    Error::new(
        40409,
        format!("subject {:?} has no mode of its own", params.subject()),
    )
}

//! Generates `openapi.json` from the handlers, and adds what all routes share. This module and the
//! `utoipa` attributes are compiled only for tests, since they would be a third of the crate's
//! code.

use serde_json::{Value, json};
use utoipa::OpenApi;
use utoipa_axum::router::OpenApiRouter;

use crate::gate::Accepts;
use crate::openapi::{DOCUMENT, operations};
use crate::problem::{MEDIA_TYPE, ProblemBody};

/// The root of the OpenAPI document, with the schemas that no handler's body refers to.
#[derive(OpenApi)]
#[openapi(components(schemas(ProblemBody)))]
struct Base;

/// Routes that do not belong to a namespace.
const GLOBAL: [&str; 7] = [
    "/v1/cluster",
    "/v1/shards",
    "/v1/audit",
    "/v1/users",
    "/v1/session",
    "/v1/namespaces",
    "/v1/openapi.json",
];

const ERRORS: [(&str, &str); 14] = [
    (
        "202",
        "Committed, but another partition has not taken it yet (`IN_TRANSIT`). Do not send it again.",
    ),
    ("400", "The request is invalid."),
    ("401", "Credentials are missing or invalid."),
    (
        "403",
        "The user lacks a permission, or the request comes from another web site.",
    ),
    ("404", "Something that the request names does not exist."),
    ("408", "The body did not arrive in time."),
    (
        "409",
        "The request conflicts with the current state, or a limit is reached.",
    ),
    ("412", "A precondition does not hold."),
    ("413", "The body is too large."),
    (
        "422",
        "The Idempotency-Key cannot be used for this request.",
    ),
    (
        "429",
        "A rate or memory limit is reached. Nothing happened.",
    ),
    ("503", "There is no leader at the moment. Nothing happened."),
    (
        "504",
        "The leader changed, and the request may or may not have taken effect.",
    ),
    ("507", "Disk space is low. Nothing happened."),
];

/// The document that `/v1/openapi.json` serves.
fn render_document() -> String {
    let mut document = build_document();
    if let Some(paths) = document["paths"].as_object_mut() {
        // Remove axum's `*` from the paths. OpenAPI has no syntax for a parameter that spans
        // segments.
        *paths = std::mem::take(paths)
            .into_iter()
            .map(|(path, item)| (path.replace('*', ""), item))
            .collect();
    }
    format!("{document:#}\n")
}

fn build_document() -> Value {
    let routes = crate::routes::ALL
        .iter()
        .copied()
        .flatten()
        .map(|route| (route.describe)());
    let router = routes.fold(
        OpenApiRouter::with_openapi(Base::openapi()),
        OpenApiRouter::routes,
    );
    let mut document = json!(router.into_openapi());
    document["info"] = json!({
        "title": "Quorate HTTP API",
        "version": "1",
        "description": "Every node answers every request. Durations are milliseconds, and times are RFC 3339. \
                        Bytes that are not UTF-8 appear in a field whose name ends in `_base64`.",
        "license": { "name": env!("CARGO_PKG_LICENSE"), "identifier": env!("CARGO_PKG_LICENSE") },
    });
    document["security"] = json!([{ "token": [] }, { "password": [] }, {}]);
    document["components"]["securitySchemes"] = json!({
        "token": { "type": "http", "scheme": "bearer" },
        "password": { "type": "http", "scheme": "basic" },
    });
    for (status, description) in ERRORS {
        let content =
            json!({ MEDIA_TYPE: { "schema": { "$ref": "#/components/schemas/Problem" } } });
        document["components"]["responses"][status] =
            json!({ "description": description, "content": content });
    }
    for (path, item) in document["paths"].as_object_mut().into_iter().flatten() {
        for (method, operation) in item.as_object_mut().into_iter().flatten() {
            add_parameters(path, operation);
            add_errors(path, method, operation);
            // utoipa describes an optional body as one of its schema or `null`. Keep only the
            // schema.
            if let Some(schema) =
                operation.pointer_mut("/requestBody/content/application~1json/schema")
                && let Some(object) = schema.pointer("/oneOf/0").cloned()
            {
                *schema = object;
            }
        }
    }
    document
}

fn add_parameters(path: &str, operation: &mut Value) {
    let names = path
        .split('/')
        .filter_map(|part| part.strip_circumfix('{', '}'));
    let in_path = names.map(|name| {
        let schema = match name {
            "shard" => json!({ "type": "integer", "format": "int32", "minimum": 1 }),
            "position" => json!({ "type": "integer", "format": "int64", "minimum": 1 }),
            _ => json!({ "type": "string", "minLength": 1 }),
        };
        json!({ "name": name.trim_start_matches('*'), "in": "path", "required": true, "schema": schema })
    });
    let own = operation["parameters"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    let namespace = (!GLOBAL.iter().any(|global| path.starts_with(global))).then(|| {
        let schema = json!({ "type": "string", "default": "default" });
        json!({ "name": "namespace", "in": "query", "description": "The namespace.", "schema": schema })
    });
    let partition = namespace.is_some().then(|| {
        let schema = json!({ "type": "integer", "format": "int32", "minimum": 0, "maximum": 1023 });
        let description = "Acts in this partition of the namespace alone.";
        json!({ "name": "partition", "in": "query", "description": description, "schema": schema })
    });
    operation["parameters"] = in_path
        .chain(own)
        .chain(namespace)
        .chain(partition)
        .collect();
}

fn add_errors(path: &str, method: &str, operation: &mut Value) {
    let has_body = operation["requestBody"].is_object();
    for (status, _) in ERRORS {
        let applies = match status {
            "202" => method != "get" && !GLOBAL.iter().any(|global| path.starts_with(global)),
            "408" | "413" => has_body,
            "412" | "422" | "507" => method != "get",
            _ => true,
        };
        if applies {
            operation["responses"][status] =
                json!({ "$ref": format!("#/components/responses/{status}") });
        }
    }
}

#[path = "../../../../tests/released/check.rs"]
mod released;

mod tests {
    use super::*;

    /// The checked-in `openapi.json` must be current, because the router and the console's types
    /// are built from it.
    #[test]
    fn checked_in_openapi_spec_is_up_to_date() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");
        if std::env::var("QUORATE_GOLDEN").is_ok_and(|mode| mode == "write") {
            std::fs::write(path, render_document()).unwrap();
        }
        assert!(
            std::fs::read_to_string(path).unwrap() == render_document(),
            "run this test with QUORATE_GOLDEN=write"
        );
    }

    /// Lists a schema's properties with their types, and its enum values.
    fn list_schema(name: &str, schema: &Value, found: &mut Vec<String>) {
        for (key, property) in schema["properties"].as_object().into_iter().flatten() {
            let kind = ["/$ref", "/oneOf/0/$ref", "/items/$ref", "/type/0", "/type"]
                .iter()
                .find_map(|at| property.pointer(at));
            found.push(format!(
                "{name}.{key}: {}",
                kind.and_then(Value::as_str).unwrap_or("any")
            ));
        }
        found.extend(
            schema["enum"]
                .as_array()
                .into_iter()
                .flatten()
                .map(|value| format!("{name} = {value}")),
        );
        for part in ["allOf", "oneOf"]
            .iter()
            .filter_map(|list| schema[list].as_array())
            .flatten()
        {
            list_schema(name, part, found);
        }
    }

    #[test]
    fn http_routes_parameters_and_json_keys_of_earlier_releases_still_exist() {
        let document = build_document();
        let mut found = Vec::new();
        for (path, methods) in operations() {
            for (method, Accepts { query, headers, .. }) in methods {
                found.push(format!("{method} {path}"));
                found.extend(
                    query
                        .iter()
                        .chain(&headers)
                        .map(|name| format!("{method} {path} {name}")),
                );
            }
        }
        for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
            list_schema(name, schema, &mut found);
        }
        released::assert_kept(
            "http",
            found
                .into_iter()
                .map(|line| line.replace("#/components/schemas/", "")),
        );
    }

    #[test]
    fn openapi_spec_has_no_dangling_references_or_duplicate_operation_ids() {
        let document: Value = serde_json::from_str(DOCUMENT).unwrap();
        let values = |key: &'static str| {
            DOCUMENT
                .split(key)
                .skip(1)
                .map(|rest| rest.split('"').next().unwrap())
        };
        for target in values("\"$ref\": \"#") {
            assert!(document.pointer(target).is_some(), "{target}");
        }
        let ids: Vec<&str> = values("\"operationId\": \"").collect();
        assert_eq!(
            ids.iter().collect::<std::collections::BTreeSet<_>>().len(),
            ids.len()
        );
        assert!(document["openapi"].as_str().unwrap().starts_with("3.1"));
    }
}

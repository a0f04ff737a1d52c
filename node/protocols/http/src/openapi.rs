//! Reads the committed OpenAPI description, which gives each handler its path, method and
//! parameters.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::Router;
use axum::http::Method;
use serde_json::Value;

use crate::gate::Accepts;
use crate::route::{Node, Route};

pub const DOCUMENT: &str = include_str!("../openapi.json");

/// Each operation, with its path as axum matches it and its method in lower case.
fn documented_operations() -> impl Iterator<Item = (String, &'static String, &'static Value)> {
    static PARSED: LazyLock<Value> =
        LazyLock::new(|| serde_json::from_str(DOCUMENT).expect("it is JSON"));
    let members = |object: &'static Value| object.as_object().into_iter().flatten();
    members(&PARSED["paths"]).flat_map(move |(path, item)| {
        // A key, an id or an event's name may contain slashes. OpenAPI has no syntax for that, so
        // add axum's wildcard here.
        let path = path
            .replace("/kv/{key}", "/kv/{*key}")
            .replace("/ids/{id}", "/ids/{*id}")
            .replace("/events/{name}", "/events/{*name}");
        members(item).map(move |(method, operation)| (path.clone(), method, operation))
    })
}

pub fn router(routes: &[&[Route]]) -> Router<Node> {
    let described: Vec<_> = documented_operations().collect();
    routes
        .iter()
        .copied()
        .flatten()
        .fold(Router::new(), |router, route| {
            let found = described
                .iter()
                .find(|(.., operation)| operation["operationId"] == route.operation_id);
            let (path, method, _) = found.expect("openapi.json is current");
            let method: Method = method.to_uppercase().parse().expect("an HTTP method");
            router.route(
                path,
                (route.serve)(method.try_into().expect("a standard method")),
            )
        })
}

/// What each route accepts, by path and method.
pub fn operations() -> BTreeMap<String, BTreeMap<String, Accepts>> {
    let accepts = |operation: &Value| {
        let names = |place: &str| {
            let all = operation["parameters"].as_array().into_iter().flatten();
            all.filter(|one| one["in"] == place)
                .filter_map(|one| one["name"].as_str().map(str::to_owned))
                .collect()
        };
        Accepts {
            query: names("query"),
            headers: names("header"),
            has_body: operation["requestBody"].is_object(),
        }
    };
    let mut all = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (path, method, operation) in documented_operations() {
        all.entry(path)
            .or_default()
            .insert(method.clone(), accepts(operation));
    }
    all
}

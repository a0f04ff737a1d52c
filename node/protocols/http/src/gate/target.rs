//! Decides which shard a request is for.

use axum::http::Uri;
use percent_encoding::percent_decode_str;
use quorate_service::{FIRST, Target};
use quorate_terms::names::namespace_of_vhost;
use quorate_terms::partitions::{PARTITIONS_MAX, bind};

use crate::problem::{Problem, Result};

/// Routes that every node serves itself, so they work without a leader.
const NODE_ROUTES: [&str; 3] = ["/v1/cluster", "/v1/shards", "/v1/openapi.json"];
/// Route prefixes that read or change the catalogue, whichever namespace they name.
const CATALOGUE_ROUTES: [&str; 6] = [
    "/v1/cluster/",
    "/v1/shards/",
    "/v1/users",
    "/v1/namespaces",
    "/v1/session",
    "/api/",
];
/// Routes for the shard in the `shard` query parameter.
const SHARD_ROUTES: [&str; 2] = ["/v1/audit", "/v1/cluster/leader"];

/// The request's target. `route` is the pattern that its path matched.
pub fn of(route: &str, uri: &Uri) -> Result<Target> {
    let parameter = |wanted: &str| {
        let mut query = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        query
            .find(|(name, _)| name == wanted)
            .map(|(_, value)| value.into_owned())
    };
    let segment = |nth| {
        let encoded = uri.path().split('/').nth(nth).unwrap_or_default();
        percent_decode_str(encoded).decode_utf8_lossy()
    };
    Ok(if NODE_ROUTES.contains(&route) {
        Target::Node
    } else if SHARD_ROUTES.contains(&route) {
        // The handler rejects a value that is not a number.
        Target::Shard(
            parameter("shard")
                .and_then(|id| id.parse().ok())
                .unwrap_or(FIRST),
        )
    } else if route.starts_with("/api/queues/{vhost}") {
        Target::Namespace(namespace_of_vhost(&segment(3)).into())
    } else if route.starts_with(crate::registry::PREFIX) {
        Target::Namespace(segment(2).into())
    } else if CATALOGUE_ROUTES
        .iter()
        .any(|prefix| route.starts_with(prefix))
    {
        Target::Shard(FIRST)
    } else if let Some(partition) = parameter("partition") {
        let invalid = || {
            Problem::field(
                "partition",
                format!("must be a number below {PARTITIONS_MAX}"),
            )
        };
        let partition = partition
            .parse()
            .ok()
            .filter(|it| *it < PARTITIONS_MAX)
            .ok_or_else(invalid)?;
        Target::Namespace(bind(&parameter("namespace").unwrap_or_default(), partition))
    } else {
        Target::Namespace(parameter("namespace").unwrap_or_default())
    })
}

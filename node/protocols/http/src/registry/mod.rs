//! The API of Confluent's schema registry, under `/registry/{namespace}`.
//!
//! Unlike `/v1`, it ignores unknown query parameters and fields, as its clients expect.

mod config;
mod error;
mod json;
mod schemas;
mod subjects;

use axum::Router;
use axum::extract::{FromRequestParts, RawPathParams};
use axum::http::request::Parts;
use axum::routing::{any, get, post};
use quorate_service::schemas::Deleted;

use crate::problem::Problem;
use crate::route::Node;
pub use error::to_confluent_response;
use error::{Error, Result};

/// The path prefix of every registry route.
pub const PREFIX: &str = "/registry/{namespace}";

pub fn routes() -> Router<Node> {
    let config = || {
        get(config::level)
            .put(config::set_level)
            .delete(config::delete_level)
    };
    let mode = || {
        get(config::mode)
            .put(config::set_mode)
            .delete(config::delete_mode)
    };
    let subject = post(subjects::find).delete(subjects::delete);
    let versions = get(subjects::versions).post(subjects::register);
    let version = get(subjects::version).delete(subjects::delete);
    let all = [
        ("", get(schemas::root)),
        ("/", get(schemas::root)),
        ("/schemas/types", get(schemas::types)),
        ("/schemas/ids/{id}", get(schemas::schema)),
        ("/schemas/ids/{id}/schema", get(schemas::text)),
        ("/schemas/ids/{id}/subjects", get(schemas::subjects)),
        ("/schemas/ids/{id}/versions", get(schemas::versions)),
        ("/subjects", get(subjects::list)),
        ("/subjects/", get(subjects::list)),
        ("/subjects/{subject}", subject),
        ("/subjects/{subject}/versions", versions),
        ("/subjects/{subject}/versions/{version}", version),
        (
            "/subjects/{subject}/versions/{version}/schema",
            get(subjects::text),
        ),
        (
            "/subjects/{subject}/versions/{version}/referencedby",
            get(subjects::referrers),
        ),
        (
            "/compatibility/subjects/{subject}/versions",
            post(subjects::check),
        ),
        (
            "/compatibility/subjects/{subject}/versions/{version}",
            post(subjects::check),
        ),
        ("/decode", post(schemas::decode)),
        ("/config", config()),
        ("/config/{subject}", config()),
        ("/mode", mode()),
        ("/mode/{subject}", mode()),
        // Answer unknown routes with a 404. Python's serializers first call the unsupported
        // associations route, and tolerate no other error.
        ("/{*rest}", any(async || Error::new(404, "no such route"))),
    ];
    all.into_iter()
        .fold(Router::new(), |router, (path, route)| {
            router.route(&format!("{PREFIX}{path}"), route)
        })
}

/// The parameters of a request's path and query string.
struct Params {
    path: RawPathParams,
    query: String,
}

impl FromRequestParts<Node> for Params {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, node: &Node) -> Result<Self> {
        let path = RawPathParams::from_request_parts(parts, node).await;
        Ok(Self {
            path: path.map_err(|rejection| Problem::invalid(rejection.body_text()))?,
            query: parts.uri.query().unwrap_or_default().into(),
        })
    }
}

impl Params {
    fn segment(&self, name: &str) -> Option<&str> {
        let found = self.path.iter().find(|(key, _)| *key == name);
        found.map(|(_, value)| value)
    }

    fn subject(&self) -> &str {
        self.segment("subject").unwrap_or_default()
    }

    fn id(&self) -> Result<u32> {
        let id = self.segment("id").unwrap_or_default();
        id.parse()
            .map_err(|_| Error::new(40403, format!("no schema has the id {id:?}")))
    }

    /// The version's number; `None` for the latest.
    fn version(&self) -> Result<Option<u32>> {
        match self.segment("version") {
            None | Some("latest" | "-1") => Ok(None),
            Some(text) => match text.parse() {
                Ok(number @ 1..) => Ok(Some(number)),
                _ => Err(Error::new(
                    42202,
                    "the version must be a positive number or \"latest\"",
                )),
            },
        }
    }

    fn option(&self, name: &str) -> Option<String> {
        let mut pairs = form_urlencoded::parse(self.query.as_bytes());
        pairs
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.into())
    }

    /// Reads a boolean query parameter, ignoring case because Python writes `True`.
    fn flag(&self, name: &str) -> bool {
        self.option(name)
            .is_some_and(|it| it.eq_ignore_ascii_case("true"))
    }

    fn deleted(&self) -> Deleted {
        match self.flag("deleted") {
            true => Deleted::Included,
            false => Deleted::Hidden,
        }
    }

    /// The part of a list that `offset` and `limit` select. A negative limit means none.
    fn paginate<T>(&self, all: impl IntoIterator<Item = T>) -> Vec<T> {
        let number = |name| self.option(name).and_then(|text| text.parse().ok());
        let rest = all.into_iter().skip(number("offset").unwrap_or(0));
        rest.take(number("limit").unwrap_or(usize::MAX)).collect()
    }
}

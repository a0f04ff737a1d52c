//! Serves the console's bundle, which is built from `node/console` and committed.

use std::sync::LazyLock;

use axum::Router;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_NONE_MATCH, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use sha2::{Digest as _, Sha256};

use crate::route::Node;

/// The Content Security Policy: it forbids inline code, other origins and embedding in a frame.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Path, content type and content.
type File = (&'static str, &'static str, &'static str);

const FILES: [File; 4] = [
    (
        "/",
        "text/html; charset=utf-8",
        include_str!("../../../console/dist/index.html"),
    ),
    (
        "/console.js",
        "text/javascript; charset=utf-8",
        include_str!("../../../console/dist/console.js"),
    ),
    (
        "/console.css",
        "text/css; charset=utf-8",
        include_str!("../../../console/dist/console.css"),
    ),
    (
        "/favicon.svg",
        "image/svg+xml",
        include_str!("../../../console/dist/favicon.svg"),
    ),
];

/// One ETag for all files, since they change together.
static TAG: LazyLock<String> = LazyLock::new(|| {
    let hash = FILES.iter().fold(Sha256::new(), |hash, (_, _, content)| {
        hash.chain_update(content)
    });
    format!("\"{}\"", quorate_raft::hex(&hash.finalize()[..12]))
});

pub fn routes() -> Router<Node> {
    FILES.into_iter().fold(Router::new(), |router, file| {
        router.route(
            file.0,
            get(move |headers: HeaderMap| async move { serve(file, &headers) }),
        )
    })
}

fn serve((_, content_type, content): File, request: &HeaderMap) -> Response {
    let headers = [
        (ETAG, TAG.as_str()),
        (CACHE_CONTROL, "no-cache"),
        (CONTENT_TYPE, content_type),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "same-origin"),
    ];
    match request
        .get(IF_NONE_MATCH)
        .is_some_and(|tag| tag == TAG.as_str())
    {
        true => (StatusCode::NOT_MODIFIED, headers).into_response(),
        false => (headers, content).into_response(),
    }
}

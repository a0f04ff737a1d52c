//! Keeps other web sites from using the API through a user's browser.

use std::time::Duration;

use axum::http::header::{ETAG, HOST, RETRY_AFTER};
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use quorate_net::http::port::Port;
use quorate_net::origin::{is_allowed_host, is_allowed_origin};
use quorate_service::error::reason::Reason;
use tower_http::cors::{AllowHeaders, AllowMethods, AllowOrigin, CorsLayer};

use crate::problem::{Problem, Result};

/// Builds the CORS layer; `None` unless origins are configured. Cookies are never allowed across
/// origins.
pub fn cors(origins: &[String]) -> Option<CorsLayer> {
    let allowed = origins
        .iter()
        .filter_map(|origin| HeaderValue::from_str(origin).ok());
    let layer = CorsLayer::new()
        .allow_origin(AllowOrigin::list(allowed))
        .allow_methods(AllowMethods::mirror_request())
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers([
            ETAG,
            RETRY_AFTER,
            HeaderName::from_static("idempotency-replayed"),
        ])
        .max_age(Duration::from_secs(600));
    (!origins.is_empty()).then_some(layer)
}

/// Checks the `Host` header to prevent DNS rebinding, where a web site points its own name at this
/// node. Such a site has no credentials, so only a cluster without users is at risk. The check
/// applies if the port listens on loopback, or if `--http-hosts` is set.
pub(super) fn check_host(port: &Port, headers: &HeaderMap) -> Result<()> {
    let hosts = &port.settings.hosts;
    let Some(host) = headers
        .get(HOST)
        .filter(|_| port.is_loopback || !hosts.is_empty())
    else {
        return Ok(());
    };
    let host = String::from_utf8_lossy(host.as_bytes());
    if is_allowed_host(&host, hosts) || !port.service.is_open() {
        return Ok(());
    }
    let message = format!("a cluster without users does not serve requests for the host {host:?}");
    Err(Problem::new(Reason::PermissionDenied, message)
        .action("use localhost, or add the name to --http-hosts"))
}

/// Rejects cross-origin requests. Only browsers send `Origin` and `Sec-Fetch-Site`.
pub(super) fn check_origin(allowed: &[String], headers: &HeaderMap) -> Result<()> {
    if is_allowed_origin(allowed, headers) {
        return Ok(());
    }
    let problem = Problem::new(
        Reason::PermissionDenied,
        "requests from other web sites are not allowed",
    );
    Err(problem.action("add the site's origin to --http-cors-origins"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_and_configured_hosts_are_accepted() {
        let hosts = ["queue.test".to_owned()];
        for host in [
            "localhost",
            "LOCALHOST:7402",
            "127.0.0.1:1",
            "[::1]",
            "[::1]:7402",
            "a.localhost",
            "Queue.test:80",
        ] {
            assert!(is_allowed_host(host, &hosts), "{host}");
        }
        for host in [
            "",
            "other.test:7402",
            "localhost.other.test",
            "127.0.0.1.other.test",
            "notlocalhost",
        ] {
            assert!(!is_allowed_host(host, &hosts), "{host}");
        }
    }

    #[test]
    fn only_same_origin_and_configured_origins_are_accepted() {
        let passes = |origin: Option<&'static str>, site: Option<&'static str>| {
            let given = [
                ("host", Some("localhost:7402")),
                ("origin", origin),
                ("sec-fetch-site", site),
            ];
            let header = |(name, value): (_, Option<_>)| {
                Some((
                    HeaderName::from_static(name),
                    HeaderValue::from_static(value?),
                ))
            };
            check_origin(
                &["https://app.test".into()],
                &given.into_iter().filter_map(header).collect(),
            )
            .is_ok()
        };
        assert!(passes(None, None) && passes(None, Some("none")));
        assert!(passes(Some("http://localhost:7402"), None));
        assert!(passes(Some("https://proxy.test"), Some("same-origin")));
        assert!(passes(Some("https://app.test"), Some("cross-site")));
        assert!(!passes(Some("http://localhost:3000"), None) && !passes(Some("null"), None));
        assert!(!passes(Some("http://localhost:3000"), Some("same-site")));
        assert!(!passes(None, Some("cross-site")));
    }
}

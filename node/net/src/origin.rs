//! Decides which web sites may reach a node through their visitors' browsers.

use std::net::IpAddr;

use http::HeaderMap;
use http::header::{HOST, ORIGIN};

/// Checks a `Host` header, to prevent DNS rebinding. Allows the names in `hosts`. Also allows IP
/// addresses and names under `localhost`, since neither involves a DNS lookup.
pub fn is_allowed_host(host: &str, hosts: &[String]) -> bool {
    let name = host
        .rsplit_once(':')
        .filter(|(_, port)| !port.contains(']'))
        .map_or(host, |(name, _)| name);
    let name = name.to_ascii_lowercase();
    name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || name == "localhost"
        || name.ends_with(".localhost")
        || hosts.iter().any(|known| known.eq_ignore_ascii_case(&name))
}

/// Whether a request's origin is allowed: it has none, is the node's own site, or is in `allowed`.
pub fn is_allowed_origin(allowed: &[String], headers: &HeaderMap) -> bool {
    let text = |name: &str| {
        headers
            .get(name)
            .map(|value| value.to_str().unwrap_or("null"))
    };
    let origin = text(ORIGIN.as_str());
    let is_own_host = |origin: &str| {
        let host = origin
            .split_once("://")
            .map(|(_, host)| host)
            .zip(text(HOST.as_str()));
        host.is_some_and(|(one, other)| one.eq_ignore_ascii_case(other))
    };
    let is_own = match text("sec-fetch-site") {
        // Trust the browser's `Sec-Fetch-Site` header. It stays correct even behind a proxy that
        // rewrites `Host`.
        Some("same-origin") => true,
        Some("none") | None => origin.is_none_or(is_own_host),
        Some(_) => false,
    };
    is_own || origin.is_some_and(|origin| allowed.iter().any(|one| one == origin))
}

//! The settings of the HTTP API.

use std::time::Duration;

use quorate_node::config::Invalid;
use quorate_node::http;

use super::settings::{Settings, parse_millis};

/// Valid range of the idempotency window. Receipts are kept for twice the window, and a producer
/// session lasts at most 30 days.
const WINDOW_MS: std::ops::RangeInclusive<u64> = 1000..=14 * 24 * 3_600_000;

impl Settings {
    pub(super) fn http(&self) -> Result<http::Settings, Invalid> {
        let window_ms = parse_millis("idempotency-window", self.text("idempotency-window"))?;
        if !WINDOW_MS.contains(&window_ms) {
            return Err(Invalid {
                key: "idempotency-window",
                problem: "must be from 1s to 14d".into(),
            });
        }
        Ok(http::Settings {
            is_enabled: !self.is_on("no-http-api")?,
            hosts: self.parse_list("http-hosts", "a host name without a port", is_host)?,
            cors_origins: self.parse_list(
                "http-cors-origins",
                "an origin such as https://app.example.com",
                is_origin,
            )?,
            idempotency_window: Duration::from_millis(window_ms),
        })
    }

    fn parse_list(
        &self,
        key: &'static str,
        what: &str,
        is_valid: fn(&str) -> bool,
    ) -> Result<Vec<String>, Invalid> {
        let items = self
            .text(key)
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty());
        let check = |item: &str| match is_valid(item) {
            true => Ok(item.to_ascii_lowercase()),
            false => Err(Invalid {
                key,
                problem: format!("{item:?} is not {what}"),
            }),
        };
        items.map(check).collect()
    }
}

fn is_host(text: &str) -> bool {
    text.bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

/// Accepts an origin only in the form that browsers send, since any other would never match.
fn is_origin(text: &str) -> bool {
    reqwest::Url::parse(text).is_ok_and(|url| {
        url.origin()
            .ascii_serialization()
            .eq_ignore_ascii_case(text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cors_origin_must_not_contain_a_path_or_a_wildcard_or_a_default_port() {
        assert!(is_origin("https://app.example.com") && is_origin("http://localhost:3000"));
        for text in [
            "*",
            "null",
            "app.example.com",
            "https://app.example.com/",
            "https://app.example.com:443",
        ] {
            assert!(!is_origin(text), "{text}");
        }
    }
}

//! Sends requests to the endpoint, and classifies its responses.

use std::path::Path;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use quorate_terms::limits::RESULT_BYTES_MAX;
use reqwest::{Response, Url, redirect, retry};

use super::headers::{is_reserved, wall_clock};
use crate::Error;
use crate::error::with_causes;
use crate::tls::{self, Check};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an idle connection is kept. Node.js and Uvicorn servers close idle connections after
/// five seconds, so this stays below that.
const IDLE_TIMEOUT: Duration = Duration::from_millis(1500);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);

/// The URL that messages are posted to.
pub struct Endpoint {
    client: reqwest::Client,
    url: Url,
    headers: HeaderMap,
    pub(super) timeout: Duration,
}

/// The outcome of a request. Each `String` is a failure reason.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// A 2xx response: its body, and whether the body is declared as plain text.
    Accepted(Bytes, bool),
    /// A 2xx whose body did not arrive.
    Truncated(String),
    /// The endpoint's handler has declined the message.
    Declined(String),
    /// Repeating the request cannot help.
    Rejected(String, StatusCode),
    /// The handler has failed.
    Failed(String, Option<Duration>),
    /// The request was not sent.
    Unreachable(String),
    /// The endpoint asks for a pause.
    Busy(String, Option<Duration>),
    /// The credentials, the URL or a proxy are at fault, probably for all messages.
    Denied(String, Option<Duration>),
    /// No handler has answered. Either the endpoint or the message is the cause.
    Unanswered(String),
}

impl Reply {
    /// The reason of a failure, and its `Retry-After`.
    pub(super) fn failure(&self) -> (&str, Option<Duration>) {
        match self {
            Self::Accepted(..) => ("", None),
            Self::Failed(reason, after)
            | Self::Busy(reason, after)
            | Self::Denied(reason, after) => (reason, *after),
            Self::Truncated(reason)
            | Self::Declined(reason)
            | Self::Rejected(reason, _)
            | Self::Unreachable(reason)
            | Self::Unanswered(reason) => (reason, None),
        }
    }
}

impl Endpoint {
    /// Creates an endpoint. `headers` has lines such as `Authorization: Bearer …`, and `ca_cert`
    /// replaces the system's CAs.
    ///
    /// # Errors
    /// The URL, a header or the CA file is invalid.
    pub fn new(
        url: &str,
        headers: &str,
        ca_cert: Option<&Path>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let url = Url::parse(url)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https"))
            .ok_or_else(|| Error::Config("--to must be an http:// or https:// URL".into()))?;
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls::build_config(Check::Name, ca_cert, None)?)
            .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
            .redirect(redirect::Policy::none())
            .retry(retry::never())
            // Shorter than the request timeout, so that an unreachable host gives a connect error.
            .connect_timeout(CONNECT_TIMEOUT.min(timeout / 2))
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build()
            .map_err(|error| Error::Config(format_without_url(error)))?;
        Ok(Self {
            client,
            url,
            headers: parse_headers(headers)?,
            timeout,
        })
    }

    /// The scheme, host and port. The rest of the URL may be secret.
    pub(super) fn origin(&self) -> String {
        self.url.origin().ascii_serialization()
    }

    pub(super) async fn post(&self, headers: HeaderMap, body: Bytes) -> Reply {
        let request = self.client.post(self.url.clone()).timeout(self.timeout);
        let request = request.headers(headers).headers(self.headers.clone());
        // Set `Content-Length` explicitly. An empty body would otherwise get none, and some servers
        // require it.
        let request = request.header(CONTENT_LENGTH, body.len());
        match request.body(body).send().await {
            Ok(response) => self.read_reply(response).await,
            Err(error) if error.is_connect() => Reply::Unreachable(format_without_url(error)),
            Err(error) if error.is_timeout() => {
                Reply::Unanswered(format!("no response within {:?}", self.timeout))
            }
            Err(error) => Reply::Unanswered(format_without_url(error)),
        }
    }

    /// The status of a `HEAD` request, if it is answered.
    pub(super) async fn probe_status(&self) -> Option<StatusCode> {
        let request = self
            .client
            .head(self.url.clone())
            .headers(self.headers.clone());
        let response = request
            .timeout(PROBE_TIMEOUT.min(self.timeout))
            .send()
            .await;
        response.ok().map(|response| response.status())
    }

    /// Whether a server answers at the URL. A proxy's gateway error does not count as an answer.
    pub(super) async fn is_alive(&self) -> bool {
        let status = self.probe_status().await;
        status.is_some_and(|status| !matches!(status.as_u16(), 502..=504 | 520..=530))
    }

    async fn read_reply(&self, mut response: Response) -> Reply {
        let status = response.status();
        let retry_after = response
            .headers()
            .get(RETRY_AFTER)
            .and_then(parse_retry_after);
        let mut body = BytesMut::new();
        while body.len() <= RESULT_BYTES_MAX {
            match response.chunk().await {
                Ok(Some(chunk)) => body.extend_from_slice(&chunk),
                Err(error) if status.is_success() => {
                    return Reply::Truncated(format_without_url(error));
                }
                Ok(None) | Err(_) => break,
            }
        }
        if !status.is_success() {
            return classify(status, retry_after, &body);
        }
        let content_type = response.headers().get(CONTENT_TYPE);
        let is_text = content_type.is_some_and(|it| it.as_bytes().starts_with(b"text/"));
        Reply::Accepted(body.freeze(), is_text)
    }
}

fn classify(status: StatusCode, given: Option<Duration>, body: &[u8]) -> Reply {
    // `Retry-After: 0` is treated as no delay given, so the usual backoff applies.
    let retry_after = given.filter(|delay| !delay.is_zero());
    let text = String::from_utf8_lossy(body).replace(char::is_control, " ");
    let reason = format!("{status}: {}", text.trim());
    let reason = quorate_terms::failure::cut_reason(reason.trim_end_matches([':', ' '])).to_owned();
    match (status.as_u16(), retry_after) {
        (300..400, _) => {
            Reply::Denied(format!("{status}: redirects are not followed"), retry_after)
        }
        (401 | 407, _) | (502 | 504, Some(_)) => Reply::Denied(reason, retry_after),
        (429 | 503, _) => Reply::Busy(reason, retry_after),
        // The codes from 520 are Cloudflare's.
        (502 | 504 | 520..=530, _) => Reply::Unanswered(reason),
        (408 | 425, _) => Reply::Failed(reason, retry_after),
        _ if given.is_some() => Reply::Failed(reason, retry_after),
        (402 | 422, _) => Reply::Declined(reason),
        (400..500, _) => Reply::Rejected(reason, status),
        _ => Reply::Failed(reason, None),
    }
}

/// Parses `Retry-After`, which has seconds or a date.
fn parse_retry_after(value: &HeaderValue) -> Option<Duration> {
    let text = value.to_str().ok()?.trim();
    let delay = match text.parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds.clamp(0.0, u32::MAX.into())).ok()?,
        Err(_) => {
            let time = httpdate::parse_http_date(text).ok()?;
            time.duration_since(wall_clock()).unwrap_or_default()
        }
    };
    Some(delay.min(RETRY_AFTER_MAX))
}

/// Formats an error without the URL, which may be secret.
fn format_without_url(error: reqwest::Error) -> String {
    with_causes(&error.without_url())
}

fn parse_headers(text: &str) -> Result<HeaderMap, Error> {
    let mut headers = HeaderMap::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let parsed = line.split_once(':').and_then(|(name, value)| {
            let name = HeaderName::try_from(name.trim()).ok()?;
            Some((name, HeaderValue::try_from(value.trim()).ok()?))
        });
        let Some((name, value)) = parsed else {
            return Err(Error::Config(
                "a request header must look like `Name: value`".into(),
            ));
        };
        if is_reserved(&name) {
            return Err(Error::Config(format!(
                "the request header {name} cannot be set"
            )));
        }
        headers.append(name, value);
    }
    Ok(headers)
}

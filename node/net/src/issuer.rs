//! Keeps the JWT issuer's public keys (JWKS) up to date.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_service::access::jwt::Fetched;

/// How often to fetch the keys, unless a token with an unknown key triggers an earlier fetch.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// The minimum time between two fetches of the keys, even if tokens with unknown keys keep
/// arriving.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Fetches the key set at a URL. An error is a message for the log.
pub type FetchKeys = Arc<dyn Fn(&str) -> BoxFuture<'static, Result<Bytes, String>> + Send + Sync>;

/// Keeps refreshing the keys from `url`. While the issuer is unreachable, the last keys stay valid.
pub async fn keep(url: String, fetch: FetchKeys, to: Arc<Fetched>) {
    let mut logged = None;
    loop {
        to.begin();
        let answer = tokio::time::timeout(TIMEOUT, fetch(&url)).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("request timed out after {TIMEOUT:?}")));
        let problem = answer.and_then(|text| to.replace(&text)).err();
        if let Some(problem) = problem.as_ref().filter(|_| problem != logged) {
            tracing::warn!("failed to fetch the JWKS from --jwt-keys, will retry: {problem}");
        }
        logged = problem;
        tokio::time::sleep(FETCH_INTERVAL_MIN).await;
        if logged.is_none() {
            drop(tokio::time::timeout(REFRESH_INTERVAL, to.unknown_key()).await);
        }
    }
}

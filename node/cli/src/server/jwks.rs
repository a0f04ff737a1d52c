//! Fetches a JWT issuer's key set over HTTPS. Redirects and `HTTPS_PROXY` are followed.

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use reqwest::header::ACCEPT;

/// Accepted media types. Kubernetes serves only the first type, and most others the second.
const TYPES: &str = "application/jwk-set+json, application/json";
const BYTES_MAX: usize = 1 << 20;

pub(super) fn fetch(url: &str) -> BoxFuture<'static, Result<Bytes, String>> {
    let url = url.to_owned();
    Box::pin(async move {
        download_key_set(&url)
            .await
            .map_err(describe_error)?
            .ok_or_else(|| "the response exceeds 1 MiB".into())
    })
}

async fn download_key_set(url: &str) -> reqwest::Result<Option<Bytes>> {
    crate::backup::install_crypto();
    let client = reqwest::Client::builder().https_only(true).build()?;
    let mut response = client
        .get(url)
        .header(ACCEPT, TYPES)
        .send()
        .await?
        .error_for_status()?;
    let mut body = BytesMut::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > BYTES_MAX {
            return Ok(None);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(Some(body.freeze()))
}

/// Formats an error with its causes, but without the URL, which may contain a password.
fn describe_error(error: reqwest::Error) -> String {
    let error = error.without_url();
    let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| {
        error.source()
    });
    causes
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(": ")
}

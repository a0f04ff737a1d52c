//! Builds a client from the options that the host language passes. Environment variables supply the
//! defaults.

use quorate_client::{Client, Error, Tls};
use serde::Deserialize;

use crate::wire::{Millis, With as _};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    endpoints: Option<Vec<String>>,
    namespace: Option<String>,
    timeout_ms: Option<Millis>,
    token: Option<String>,
    token_file: Option<String>,
    user: Option<String>,
    password: Option<String>,
    ca_cert: Option<String>,
    client_cert: Option<String>,
    client_key: Option<String>,
}

pub(crate) fn build_client(options: Options) -> Result<Client, Error> {
    // Environment variables apply only if the caller names no endpoints, so that one cluster's
    // credentials are never sent to another.
    let from_env = options.endpoints.is_none();
    let env = |name| {
        std::env::var(name)
            .ok()
            .filter(|value| from_env && !value.is_empty())
    };
    let listed = || {
        Some(
            env("QUORATE_ENDPOINT")?
                .split(',')
                .map(|one| one.trim().to_owned())
                .collect(),
        )
    };
    let tls = Tls::of_files([
        options.ca_cert.or_else(|| env("QUORATE_CA_CERT")),
        options.client_cert.or_else(|| env("QUORATE_CLIENT_CERT")),
        options.client_key.or_else(|| env("QUORATE_CLIENT_KEY")),
    ])?;
    let builder = Client::builder()
        .with(options.endpoints.or_else(listed), |builder, endpoints| {
            builder.endpoints(endpoints)
        })
        .with(
            options.namespace.or_else(|| env("QUORATE_NAMESPACE")),
            |builder, name| builder.namespace(name),
        )
        .with(options.timeout_ms, |builder, timeout| {
            builder.timeout(timeout.0)
        })
        .with(tls, |builder, tls| builder.tls(tls));
    let builder = match (
        options.token,
        options.token_file,
        options.user,
        options.password,
    ) {
        (None, None, None, None) => builder.with(env("QUORATE_TOKEN_FILE"), |builder, file| {
            builder.token_file(file)
        }),
        (Some(token), None, None, None) => builder.token(token),
        (None, Some(file), None, None) => builder.token_file(file),
        (None, None, Some(user), Some(password)) => builder.password(user, password),
        _ => {
            return Err(Error::Config(
                "set one of: a token, a token file, or a user with a password".into(),
            ));
        }
    };
    builder.build()
}

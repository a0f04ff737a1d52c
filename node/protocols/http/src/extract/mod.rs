//! Request extractors that reject with a [`Problem`].

mod body;
mod caller;
pub mod conditions;
pub mod raw_message;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use serde::de::DeserializeOwned;

use crate::problem::{Problem, Result};
pub use body::{JsonBody, MessagesBody, RawBody, SettingsBody, parse_borrowed, parse_json};
pub use caller::{Caller, SESSION_COOKIE};

/// Path parameters.
pub struct Path<T>(pub T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let found = axum::extract::Path::from_request_parts(parts, state).await;
        found
            .map(|path| Self(path.0))
            .map_err(|rejection| Problem::invalid(rejection.body_text()))
    }
}

/// Query parameters. The `gate` middleware has already rejected unknown ones.
pub struct Query<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let query = parts.uri.query().unwrap_or_default();
        if percent_encoding::percent_decode_str(query)
            .decode_utf8()
            .is_err()
        {
            return Err(Problem::invalid("the query string is not valid UTF-8"));
        }
        let pairs = serde_urlencoded::Deserializer::new(form_urlencoded::parse(query.as_bytes()));
        let found = serde_path_to_error::deserialize(pairs);
        found
            .map(Self)
            .map_err(|error| Problem::field(&error.path().to_string(), error.inner()))
    }
}

/// The query parameter that continues a paginated list.
#[derive(serde::Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub struct After {
    /// Only names after this one.
    pub after: Option<String>,
}

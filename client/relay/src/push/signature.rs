//! Signs requests as the Standard Webhooks specification says.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use ring::hmac;

use crate::Error;

/// The minimum secret length in the Standard Webhooks specification.
const SECRET_BYTES_MIN: usize = 24;

/// The signing keys. A request has one signature per key, so that keys can be rotated.
#[derive(Default)]
pub struct Secrets(Vec<hmac::Key>);

impl Secrets {
    /// Parses secrets such as `whsec_BASE64`, separated by white space.
    ///
    /// # Errors
    /// The text has no secret, or a secret is invalid.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let invalid = |problem: &str| {
            Error::Config(format!(
                "{problem}; create one with: echo whsec_$(openssl rand -base64 32)"
            ))
        };
        let mut keys = Vec::new();
        for secret in text.split_whitespace() {
            let encoded = secret.strip_prefix("whsec_").unwrap_or(secret);
            let bytes = STANDARD_NO_PAD
                .decode(encoded.trim_end_matches('='))
                .map_err(|_| invalid("the signing secret is not whsec_ followed by Base64"))?;
            if bytes.len() < SECRET_BYTES_MIN {
                return Err(invalid(&format!(
                    "the signing secret has fewer than {SECRET_BYTES_MIN} bytes"
                )));
            }
            keys.push(hmac::Key::new(hmac::HMAC_SHA256, &bytes));
        }
        match keys.is_empty() {
            true => Err(invalid("the signing secret is empty")),
            false => Ok(Self(keys)),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The value of `webhook-signature`; `None` without secrets.
    pub(super) fn sign(&self, id: &str, timestamp: u64, body: &[u8]) -> Option<String> {
        let signatures = self.0.iter().map(|key| {
            let mut context = hmac::Context::with_key(key);
            context.update(format!("{id}.{timestamp}.").as_bytes());
            context.update(body);
            format!("v1,{}", STANDARD.encode(context.sign()))
        });
        signatures.reduce(|all, next| format!("{all} {next}"))
    }
}

//! Adds token or password authentication to every request.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::error::Error;

/// How often the token file is reread, so that rotating a token needs no new client.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// The `authorization` header sent with each call. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Credentials(Option<Arc<AuthHeader>>);

struct AuthHeader {
    file: Option<PathBuf>,
    value: Mutex<(Instant, MetadataValue<Ascii>)>,
}

/// The credentials that the application configured.
#[derive(Clone)]
pub(crate) enum CredentialSource {
    Token(String),
    TokenFile(PathBuf),
    Password(String, String),
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Credentials")
    }
}

impl Credentials {
    pub(crate) fn adopt(&self, other: &Self) {
        if let (Some(own), Some(other)) = (&self.0, &other.0) {
            let value = other.value.lock().clone();
            *own.value.lock() = value;
        }
    }

    pub(crate) fn new(given: Option<CredentialSource>) -> Result<Self, Error> {
        let (value, file) = match given {
            None => return Ok(Self::default()),
            Some(CredentialSource::Token(token)) => (bearer_header_value(&token)?, None),
            // Keep the path for rereading only if it is a regular file: a pipe can be read only
            // once.
            Some(CredentialSource::TokenFile(path)) => {
                (read_token_header(&path)?, path.is_file().then_some(path))
            }
            Some(CredentialSource::Password(name, password)) => (
                sensitive_header_value(&format!(
                    "Basic {}",
                    STANDARD.encode(format!("{name}:{password}"))
                ))?,
                None,
            ),
        };
        Ok(Self(Some(Arc::new(AuthHeader {
            file,
            value: Mutex::new((Instant::now(), value)),
        }))))
    }
}

impl Interceptor for Credentials {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(shared) = &self.0 {
            let mut value = shared.value.lock();
            if let Some(file) = &shared.file
                && value.0.elapsed() >= READ_INTERVAL
            {
                value.0 = Instant::now();
                // Keep the previous token while the file is being replaced.
                if let Some(new) = read_token_header(file).ok().filter(|new| new != "Bearer ") {
                    value.1 = new;
                }
            }
            request
                .metadata_mut()
                .insert("authorization", value.1.clone());
        }
        Ok(request)
    }
}

fn read_token_header(path: &std::path::Path) -> Result<MetadataValue<Ascii>, Error> {
    bearer_header_value(
        quorate_tls::secret(path)
            .map_err(|e| Error::Config(e.to_string()))?
            .trim(),
    )
}

fn bearer_header_value(token: &str) -> Result<MetadataValue<Ascii>, Error> {
    sensitive_header_value(&format!("Bearer {token}"))
}

fn sensitive_header_value(value: &str) -> Result<MetadataValue<Ascii>, Error> {
    let mut value: MetadataValue<Ascii> = value
        .parse()
        .map_err(|_| Error::Config("the token must be a single line of ASCII".into()))?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn auth_header(credentials: &mut Credentials) -> Option<String> {
        let request = credentials.call(Request::new(())).unwrap();
        request
            .metadata()
            .get("authorization")
            .map(|value| value.to_str().unwrap().to_owned())
    }

    #[tokio::test(start_paused = true)]
    async fn token_file_changes_are_picked_up() {
        let dir = tempfile::TempDir::new().unwrap();
        let path = dir.path().join("token");
        let write = |text: &str| {
            std::fs::write(&path, text).unwrap();
            let mode = std::os::unix::fs::PermissionsExt::from_mode(0o600);
            std::fs::set_permissions(&path, mode).unwrap();
        };
        write("one\n");
        let mut credentials =
            Credentials::new(Some(CredentialSource::TokenFile(path.clone()))).unwrap();
        assert_eq!(auth_header(&mut credentials).as_deref(), Some("Bearer one"));
        write("two\n");
        tokio::time::advance(READ_INTERVAL).await;
        assert_eq!(auth_header(&mut credentials).as_deref(), Some("Bearer two"));
        write("");
        tokio::time::advance(READ_INTERVAL).await;
        assert_eq!(auth_header(&mut credentials).as_deref(), Some("Bearer two"));
        std::fs::remove_file(&path).unwrap();
        tokio::time::advance(READ_INTERVAL).await;
        assert_eq!(auth_header(&mut credentials).as_deref(), Some("Bearer two"));
        assert!(Credentials::new(Some(CredentialSource::TokenFile(path))).is_err());
    }

    #[tokio::test]
    async fn debug_output_of_credentials_omits_the_password() {
        assert_eq!(auth_header(&mut Credentials::default()), None);
        let mut credentials = Credentials::new(Some(CredentialSource::Password(
            "Aladdin".into(),
            "open sesame".into(),
        )))
        .unwrap();
        assert_eq!(
            auth_header(&mut credentials).as_deref(),
            Some("Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==")
        );
        assert!(!format!("{credentials:?}").contains("open"));
        assert!(Credentials::new(Some(CredentialSource::Token("a\nb".into()))).is_err());
    }
}

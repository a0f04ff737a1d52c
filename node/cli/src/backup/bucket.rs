//! Reads and writes backups in S3 or an S3-compatible store. The `AWS_…` environment variables
//! supply the endpoint and credentials.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use object_store::aws::{
    AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider,
};
use object_store::path::Path;
use object_store::{
    ClientConfigKey, CredentialProvider, ObjectStore as _, ObjectStoreExt as _, RetryConfig,
    WriteMultipart,
};

/// Minimum size of an upload part. Each part is a request with its own timeout.
const PART_BYTES: u64 = 8 << 20;
/// The number of parts that an upload aims not to exceed. It is half of S3's limit, because a
/// backup's size is only an estimate.
const PARTS_MAX: u64 = 5_000;

/// Timeout of a whole download. A stalled download fails much sooner.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);

/// An S3 object or folder.
pub(super) struct Object {
    store: AmazonS3,
    path: Path,
}

impl Object {
    pub(super) fn at(bucket: &str, key: &str) -> io::Result<Self> {
        Self::from_builder(AmazonS3Builder::from_env(), bucket, key)
    }

    fn from_builder(builder: AmazonS3Builder, bucket: &str, key: &str) -> io::Result<Self> {
        super::install_crypto();
        check_settings(bucket).map_err(io::Error::other)?;
        // Disable bulk deletes, because some S3-compatible stores lack them.
        let builder = builder
            .with_bucket_name(bucket)
            .with_disable_bulk_delete(true);
        let credentials = Checked(builder.clone().build()?.credentials().clone());
        let store = builder.with_credentials(Arc::new(credentials)).build()?;
        Ok(Self {
            store,
            path: Path::parse(key).map_err(io::Error::other)?,
        })
    }

    /// Starts an upload of roughly `bytes` bytes. The object appears only when the upload is
    /// finished.
    pub(super) async fn start_upload(&self, bytes: u64) -> io::Result<WriteMultipart> {
        let upload = self.store.put_multipart(&self.path).await?;
        Ok(WriteMultipart::new_with_chunk_size(
            upload,
            PART_BYTES.max(bytes / PARTS_MAX) as usize,
        ))
    }

    /// Downloads an object in one request, because some stores mishandle `Range`. `Range` is used
    /// only to resume a broken download.
    pub(super) async fn read(
        bucket: &str,
        key: &str,
    ) -> io::Result<impl Stream<Item = io::Result<Bytes>> + use<>> {
        let [whole, silence] =
            [ClientConfigKey::Timeout, ClientConfigKey::ReadTimeout].map(AmazonS3ConfigKey::Client);
        let builder = AmazonS3Builder::from_env();
        let timeout = builder
            .get_config_value(&silence)
            .or_else(|| builder.get_config_value(&whole));
        let builder = builder
            .with_config(silence, timeout.unwrap_or_else(|| "30s".into()))
            .with_config(whole, format!("{}s", DOWNLOAD_TIMEOUT.as_secs()))
            .with_retry(RetryConfig {
                retry_timeout: DOWNLOAD_TIMEOUT,
                ..RetryConfig::default()
            });
        let Self { store, path } = Self::from_builder(builder, bucket, key)?;
        Ok(store
            .get(&path)
            .await?
            .into_stream()
            .map_err(io::Error::from))
    }

    pub(super) async fn list_names(&self) -> io::Result<Vec<String>> {
        let found = self
            .store
            .list_with_delimiter(Some(&self.path))
            .await?
            .objects;
        Ok(found
            .iter()
            .filter_map(|object| object.location.filename())
            .map(str::to_owned)
            .collect())
    }

    pub(super) async fn delete(&self) -> io::Result<()> {
        Ok(self.store.delete(&self.path).await?)
    }
}

/// Wraps a credential provider, and rejects credentials that contain control characters. This
/// covers credentials from a metadata or token service. The `AWS_…` variables are checked
/// separately.
#[derive(Debug)]
struct Checked(AwsCredentialProvider);

#[async_trait::async_trait]
impl CredentialProvider for Checked {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let found = self.0.get_credential().await?;
        if [Some(&found.key_id), found.token.as_ref()]
            .into_iter()
            .flatten()
            .any(|text| text.contains(char::is_control))
        {
            let source = "the credentials contain a line break or another control character".into();
            return Err(object_store::Error::Generic {
                store: "S3",
                source,
            });
        }
        Ok(found)
    }
}

/// Rejects the settings that would make `object_store` panic when it builds a request.
pub(super) fn check_settings(bucket: &str) -> Result<(), String> {
    if !bucket
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
    {
        return Err(format!("{bucket:?} is not a valid bucket name"));
    }
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().try_for_each(|(name, value)| check_variable(&text(name), &text(value)))
}

/// Validates an `AWS_…` variable. The error does not quote the value, which may be a secret.
fn check_variable(name: &str, value: &str) -> Result<(), String> {
    let is_name = |value: &str| {
        value
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
    };
    let is_url = |url: reqwest::Url| ["http", "https"].contains(&url.scheme()) && url.has_host();
    let problem = match name {
        "AWS_ACCESS_KEY_ID" | "AWS_SESSION_TOKEN" | "AWS_TOKEN" | "AWS_SECRET_ACCESS_KEY" => value
            .contains(char::is_control)
            .then_some("contains a line break or another control character"),
        "AWS_REGION" | "AWS_DEFAULT_REGION" => {
            (!is_name(value)).then_some("is not a valid region name")
        }
        "AWS_ENDPOINT" | "AWS_ENDPOINT_URL" | "AWS_ENDPOINT_URL_S3" => {
            let is_valid = value.bytes().all(|byte| byte.is_ascii_graphic())
                && value.parse().is_ok_and(is_url);
            (!is_valid).then_some("must be an http:// or https:// URL")
        }
        _ => None,
    };
    problem.map_or(Ok(()), |problem| Err(format!("{name} {problem}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn aws_credentials_containing_line_breaks_are_rejected() {
        for (key_id, token, is_good) in [
            ("id", "t", true),
            ("id\n", "t", false),
            ("id", "t\r", false),
        ] {
            let found = AwsCredential {
                key_id: key_id.into(),
                secret_key: "s".into(),
                token: Some(token.into()),
            };
            let checked = Checked(Arc::new(object_store::StaticCredentialProvider::new(found)));
            assert_eq!(checked.get_credential().await.is_ok(), is_good);
        }
    }

    #[test]
    fn malformed_aws_variable_is_rejected_with_its_name() {
        for (name, good, bad) in [
            ("AWS_ACCESS_KEY_ID", "id", "id\n"),
            ("AWS_SESSION_TOKEN", "a+b/c=", "a\r"),
            ("AWS_REGION", "us-east-1", "us east"),
            ("AWS_ENDPOINT", "http://127.0.0.1:9000", "localhost:9000"),
        ] {
            assert_eq!(check_variable(name, good), Ok(()));
            assert!(check_variable(name, bad).unwrap_err().starts_with(name));
        }
        assert!(check_settings("a b").is_err());
    }
}

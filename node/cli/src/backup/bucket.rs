//! Reads and writes backups in S3 or an S3-compatible store. The `AWS_…` environment variables supply the
//! endpoint and credentials.

use std::io;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::{ObjectStore as _, ObjectStoreExt as _, WriteMultipart};

/// Bytes of one request, so that each has a deadline of its own.
const PART_BYTES: u64 = 8 << 20;
/// Half of the parts that S3 takes for an object: the length of a backup is only estimated.
const PARTS_MAX: u64 = 5_000;

/// An object, or a folder of them.
pub(super) struct Object {
    store: AmazonS3,
    path: Path,
}

impl Object {
    pub(super) fn at(bucket: &str, key: &str) -> io::Result<Self> {
        // It fails if that was done before.
        #[expect(deprecated, reason = "said of ring for its lack of post-quantum key exchange")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        check_settings(bucket).map_err(io::Error::other)?;
        let store = AmazonS3Builder::from_env().with_bucket_name(bucket).build()?;
        Ok(Self { store, path: Path::parse(key).map_err(io::Error::other)? })
    }

    /// Begins to write about so many bytes. The object is there only when that is finished.
    pub(super) async fn write(&self, bytes: u64) -> io::Result<WriteMultipart> {
        let upload = self.store.put_multipart(&self.path).await?;
        Ok(WriteMultipart::new_with_chunk_size(upload, PART_BYTES.max(bytes / PARTS_MAX) as usize))
    }

    pub(super) async fn read(self) -> io::Result<impl Stream<Item = io::Result<Bytes>>> {
        let size = self.store.head(&self.path).await?.size;
        Ok(stream::iter((0..size).step_by(PART_BYTES as usize)).then(move |from| {
            let (store, path) = (self.store.clone(), self.path.clone());
            async move { Ok(store.get_range(&path, from..size.min(from + PART_BYTES)).await?) }
        }))
    }

    pub(super) async fn names(&self) -> io::Result<Vec<String>> {
        let found = self.store.list_with_delimiter(Some(&self.path)).await?.objects;
        Ok(found.iter().filter_map(|object| object.location.filename()).map(str::to_owned).collect())
    }

    pub(super) async fn delete(&self) -> io::Result<()> {
        Ok(self.store.delete(&self.path).await?)
    }
}

/// Rejects the settings on which object_store panics when it builds a request.
pub(super) fn check_settings(bucket: &str) -> Result<(), String> {
    if !bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte)) {
        return Err(format!("{bucket:?} is not a valid bucket name"));
    }
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().try_for_each(|(name, value)| check_variable(&text(name), &text(value)))
}

/// The error does not quote the value, which may be a secret.
fn check_variable(name: &str, value: &str) -> Result<(), String> {
    let is_name =
        |value: &str| value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    let is_url = |url: reqwest::Url| ["http", "https"].contains(&url.scheme()) && url.has_host();
    let problem = match name {
        "AWS_ACCESS_KEY_ID" | "AWS_SESSION_TOKEN" | "AWS_TOKEN" | "AWS_SECRET_ACCESS_KEY" => {
            value.contains(char::is_control).then_some("contains a line break or another control character")
        }
        "AWS_REGION" | "AWS_DEFAULT_REGION" => (!is_name(value)).then_some("is not a valid region name"),
        "AWS_ENDPOINT" | "AWS_ENDPOINT_URL" | "AWS_ENDPOINT_URL_S3" => {
            let is_valid =
                value.bytes().all(|byte| byte.is_ascii_graphic()) && value.parse().is_ok_and(is_url);
            (!is_valid).then_some("must be an http:// or https:// URL")
        }
        _ => None,
    };
    problem.map_or(Ok(()), |problem| Err(format!("{name} {problem}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_would_abort_the_node_are_named() {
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

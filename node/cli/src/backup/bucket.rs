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

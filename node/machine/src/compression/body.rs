//! Reads messages from a chunk's body row, and decompresses only the blocks that hold them.

use std::cell::{OnceCell, RefCell};
use std::ops::Range;

use bytes::Bytes;

use super::block::{Block, Head};
use super::{blocks, is_compressed};
use crate::store::{Read, StoreError};

/// The stored messages of one chunk, compressed or not.
#[derive(Clone, Default)]
pub(crate) struct Body {
    stored: Bytes,
    /// Caches the last block that was read only in part: its offset in the uncompressed bytes, and
    /// its decompressed contents. Readers fetch one message at a time, so they often need the same
    /// block again.
    last: RefCell<Option<(usize, Bytes)>>,
    heads: OnceCell<Vec<Head>>,
}

impl Body {
    pub(crate) fn new(stored: Bytes) -> Self {
        Self {
            stored,
            ..Self::default()
        }
    }

    pub(crate) fn stored(&self) -> &Bytes {
        &self.stored
    }

    pub(crate) fn is_compressed(&self) -> bool {
        is_compressed(&self.stored)
    }

    /// The fields of the message at `index`, except its body and content type. A compressed row
    /// stores these fields uncompressed too. `None` if the row is not compressed.
    pub(crate) fn head(&self, index: usize) -> Option<Bytes> {
        let heads = self
            .heads
            .get_or_init(|| super::heads(&self.stored).collect());
        heads.get(index).map(|head| head.fields.clone())
    }

    /// Returns a range of the uncompressed bytes. This is a slice of the row if the row is plain,
    /// and a new buffer otherwise.
    pub(crate) fn read_plain(&self, range: Range<usize>) -> Result<Bytes, StoreError> {
        self.read(range, |offset, block| {
            let mut last = self.last.borrow_mut();
            let known = last.take().filter(|(at, _)| *at == offset);
            let plain = known.map_or_else(|| decompress_block(block), |(_, plain)| Ok(plain))?;
            Ok(last.insert((offset, plain)).1.clone())
        })
    }

    /// Returns a range of the uncompressed bytes like [`Self::read_plain`], but uses the store's
    /// cache of decompressed blocks. For readers that fetch one message per call.
    pub(crate) fn plain_cached(
        &self,
        store: &impl Read,
        range: Range<usize>,
    ) -> Result<Bytes, StoreError> {
        self.read(range, |_, block| {
            store.decompressed(block.stored, &|| decompress_block(block))
        })
    }

    /// Reads a range of the uncompressed bytes. `load` decompresses the blocks that the range
    /// covers only in part.
    fn read(
        &self,
        range: Range<usize>,
        load: impl Fn(usize, Block<'_>) -> Result<Bytes, StoreError>,
    ) -> Result<Bytes, StoreError> {
        let too_short = || StoreError("the body of a message block is too short".into());
        if !self.is_compressed() {
            return self
                .stored
                .get(range)
                .map(|bytes| self.stored.slice_ref(bytes))
                .ok_or_else(too_short);
        }
        let mut out = Vec::with_capacity(range.len().min(crate::limits::PUBLISH_BYTES_MAX));
        for (offset, block) in blocks(&self.stored).take_while(|(offset, _)| *offset < range.end) {
            let part =
                range.start.saturating_sub(offset)..block.plain_bytes.min(range.end - offset);
            if part.len() == block.plain_bytes {
                block.decompress(&mut out)?;
            } else if !part.is_empty() {
                out.extend_from_slice(&load(offset, block)?[part]);
            }
        }
        if out.len() == range.len() {
            Ok(out.into())
        } else {
            Err(too_short())
        }
    }
}

fn decompress_block(block: Block<'_>) -> Result<Bytes, StoreError> {
    let mut plain = Vec::new();
    block.decompress(&mut plain)?;
    Ok(plain.into())
}

//! A small cache of decompressed blocks of messages. Some consumers lease one message at a time,
//! for example in a subscription ordered by key. Without the cache, a block would be decompressed
//! once for each of its messages.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;

/// The cache's size limit, counting both the compressed and the decompressed form.
const BYTES_MAX: usize = 4 << 20;
/// The maximum number of cached blocks, which bounds the linear search.
const BLOCKS_MAX: usize = 64;

/// Compressed blocks with their contents, the most recently used last. Lookups compare the whole
/// compressed block and not a checksum, because a user could craft two blocks with the same
/// checksum.
#[derive(Default)]
pub(crate) struct Decompressed(Mutex<VecDeque<(Box<[u8]>, Bytes)>>);

impl Decompressed {
    pub fn get<E>(
        &self,
        block: &[u8],
        decompress: impl Fn() -> Result<Bytes, E>,
    ) -> Result<Bytes, E> {
        let mut all = self.0.lock();
        let known = all
            .iter()
            .rposition(|(stored, _)| **stored == *block)
            .and_then(|at| all.remove(at));
        if let Some((stored, plain)) = known {
            all.push_back((stored, plain.clone()));
            return Ok(plain);
        }
        drop(all);
        let plain = decompress()?;
        let mut all = self.0.lock();
        all.push_back((block.into(), plain.clone()));
        while all.len() > BLOCKS_MAX
            || all
                .iter()
                .map(|(stored, plain)| stored.len() + plain.len())
                .sum::<usize>()
                > BYTES_MAX
        {
            all.pop_front();
        }
        Ok(plain)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn cached_block_is_not_decompressed_again_until_evicted() {
        let cache = Decompressed::default();
        let calls = Cell::new(0);
        let calls_after = |block: u8| {
            let decompress = || {
                calls.set(calls.get() + 1);
                Ok::<_, ()>(Bytes::from(vec![block; BYTES_MAX / 3]))
            };
            assert_eq!(cache.get(&[block], decompress).unwrap()[0], block);
            calls.get()
        };
        assert_eq!(
            [1, 1, 2, 1, 3, 1, 2].map(calls_after),
            [1, 1, 2, 2, 3, 3, 4]
        );
    }
}

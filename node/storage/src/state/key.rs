//! The in-memory row key. Applying an entry mostly searches trees of keys, so the leading bytes are
//! stored inline to avoid allocations and pointer chasing.

use std::cmp::Ordering;
use std::ops::Deref;

/// The number of key bytes that are stored inline. Only keys that contain names are longer.
const HEAD_BYTES: usize = 40;

/// A row key, ordered bytewise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Key {
    /// The leading bytes, padded with zeros.
    head: [u8; HEAD_BYTES],
    whole: Whole,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Whole {
    /// The key fits in `head` and has this length.
    Short(u8),
    Long(Box<[u8]>),
}

impl Key {
    pub fn new(bytes: &[u8]) -> Self {
        let mut head = [0; HEAD_BYTES];
        let len = bytes.len().min(HEAD_BYTES);
        head[..len].copy_from_slice(&bytes[..len]);
        Self {
            head,
            whole: if len == bytes.len() {
                Whole::Short(len as u8)
            } else {
                Whole::Long(bytes.into())
            },
        }
    }
}

impl Deref for Key {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.whole {
            Whole::Short(len) => &self.head[..usize::from(*len)],
            Whole::Long(bytes) => bytes,
        }
    }
}

impl Ord for Key {
    #[inline(always)]
    fn cmp(&self, other: &Self) -> Ordering {
        for (own, other) in self.head.as_chunks().0.iter().zip(other.head.as_chunks().0) {
            let own = u64::from_be_bytes(*own);
            let other = u64::from_be_bytes(*other);
            if own != other {
                return own.cmp(&other);
            }
        }
        match (&self.whole, &other.whole) {
            (Whole::Short(own), Whole::Short(other)) => own.cmp(other),
            _ => self[..].cmp(&other[..]),
        }
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Both keys share a prefix of around `HEAD_BYTES`, and often differ only by trailing
        /// zeros. Short keys are padded with zeros, so a wrong comparison would treat such keys as
        /// equal.
        #[test]
        fn keys_sort_bytewise(
            both in vec(0..2_u8, 0..48),
            ends in [vec(0..2_u8, 0..4), vec(0..2_u8, 0..4)],
        ) {
            let [a, b] = ends.map(|end| [both.clone(), end].concat());
            prop_assert_eq!(&Key::new(&a)[..], &a[..]);
            prop_assert_eq!(Key::new(&a).cmp(&Key::new(&b)), a.cmp(&b));
            prop_assert_eq!(Key::new(&a) == Key::new(&b), a == b);
        }
    }
}

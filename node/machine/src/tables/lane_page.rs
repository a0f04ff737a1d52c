//! A page of lanes (per-key ordering state): records in ascending order of their hashes, back to
//! back. A record is the hash of the key (u64), a length (u16) and an encoded
//! [`Lane`](super::row::Lane).

use bytes::BufMut as _;

use crate::store::StoreError;

/// The maximum size of a page; longer pages are split. LMDB stores a value of this size without an
/// overflow page. The limit is part of the stored format.
pub(crate) const BYTES_MAX: usize = 1920;
const HEAD_BYTES: usize = 10;

/// Consumes the first record of a page of lanes (per-key ordering state). Returns the hash of its
/// message key and its encoded lane.
#[inline(always)]
pub(crate) fn take_record<'a>(page: &mut &'a [u8]) -> Result<Option<(u64, &'a [u8])>, StoreError> {
    if page.is_empty() {
        return Ok(None);
    }
    let (hash, rest) = page.split_first_chunk().ok_or_else(truncated_page_error)?;
    let (length, rest) = rest.split_first_chunk().ok_or_else(truncated_page_error)?;
    let (lane, rest) = rest
        .split_at_checked(u16::from_be_bytes(*length).into())
        .ok_or_else(truncated_page_error)?;
    *page = rest;
    Ok(Some((u64::from_be_bytes(*hash), lane)))
}

#[cold]
fn truncated_page_error() -> StoreError {
    StoreError("a page of ordering groups is truncated".into())
}

/// A page of lanes (per-key ordering state), divided around the record for one key hash.
pub(crate) struct Around<'a> {
    pub(crate) before: &'a [u8],
    pub(crate) lane: Option<&'a [u8]>,
    pub(crate) after: &'a [u8],
}

pub(crate) fn split_at_hash(page: &[u8], hash: u64) -> Result<Around<'_>, StoreError> {
    let mut rest = page;
    loop {
        let (before, after) = page.split_at(page.len() - rest.len());
        match take_record(&mut rest)? {
            Some((found, _)) if found < hash => {}
            Some((found, lane)) if found == hash => {
                return Ok(Around {
                    before,
                    lane: Some(lane),
                    after: rest,
                });
            }
            _ => {
                return Ok(Around {
                    before,
                    lane: None,
                    after,
                });
            }
        }
    }
}

/// Applies changes, sorted by key hash, to a page of lanes (per-key ordering state). `None` removes
/// a lane.
pub(crate) fn apply_changes(
    mut page: &[u8],
    changes: &[(u64, Option<Vec<u8>>)],
) -> Result<Vec<u8>, StoreError> {
    let added: usize = changes
        .iter()
        .flat_map(|(_, lane)| lane)
        .map(|lane| HEAD_BYTES + lane.len())
        .sum();
    let mut edited = Vec::with_capacity(page.len() + added);
    for (hash, lane) in changes {
        let Around { before, after, .. } = split_at_hash(page, *hash)?;
        edited.put_slice(before);
        if let Some(lane) = lane {
            let too_long = |_| StoreError("an ordering group is too large for its page".into());
            edited.put_u64(*hash);
            edited.put_u16(lane.len().try_into().map_err(too_long)?);
            edited.put_slice(lane);
        }
        page = after;
    }
    edited.put_slice(page);
    Ok(edited)
}

/// Splits a half-full page off the front of a page that is too long. Returns the new page's last
/// hash and its records.
pub(crate) fn split_off<'a>(page: &mut &'a [u8]) -> Result<Option<(u64, &'a [u8])>, StoreError> {
    let whole = *page;
    let mut rest = *page;
    while whole.len() > BYTES_MAX
        && let Some((hash, _)) = take_record(&mut rest)?
        && !rest.is_empty()
    {
        let taken = whole.len() - rest.len();
        if taken >= BYTES_MAX / 2 {
            *page = rest;
            return Ok(Some((hash, &whole[..taken])));
        }
    }
    Ok(None)
}

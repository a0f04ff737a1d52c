//! Validates an LMDB file before LMDB opens it. LMDB has no checksums: it crashes with SIGBUS on a
//! truncated file, treats an empty file as new, and silently rolls back one transaction if a meta
//! page is corrupt.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::error::Error;

const PAGE_HEADER: usize = 16;
const META_BYTES: usize = PAGE_HEADER + 136;
const MAGIC: u32 = 0xBEEF_C0DE;
const VERSION: u32 = 1;
const PAGE_IS_META: u16 = 0x08;

struct Meta {
    page_bytes: u32,
    last_page: u64,
    txn: u64,
}

/// Validates the file at `path` and returns the size that its newest transaction uses. Fails with
/// [`Error::Corrupt`] if the file is truncated, has an invalid meta page or was never committed to.
pub(crate) fn check(path: &Path) -> Result<u64, Error> {
    let file = File::open(path).map_err(|e| Error::io("opening", path, &e))?;
    let length = file
        .metadata()
        .map_err(|e| Error::io("inspecting", path, &e))?
        .len();
    let bad = |what: String| Error::corrupt(path.display().to_string(), what);
    let first = read_meta(&file, path, 0)?;
    if !first.page_bytes.is_power_of_two() || !(512..=65536).contains(&first.page_bytes) {
        return Err(bad(format!(
            "invalid page size of {} bytes",
            first.page_bytes
        )));
    }
    let second = read_meta(&file, path, u64::from(first.page_bytes))?;
    if second.page_bytes != first.page_bytes {
        return Err(bad("its two meta pages disagree about the page size".into()));
    }
    // The two transaction numbers must be consecutive: commits alternate between the meta pages,
    // and an environment gets its final name only after its first commit.
    if first.txn.abs_diff(second.txn) != 1 {
        return Err(bad(format!(
            "non-consecutive meta transactions {} and {}",
            first.txn, second.txn
        )));
    }
    let newest = if first.txn > second.txn {
        &first
    } else {
        &second
    };
    let claimed = newest
        .last_page
        .checked_add(1)
        .and_then(|n| n.checked_mul(u64::from(first.page_bytes)));
    match claimed {
        Some(claimed) if claimed <= length => Ok(claimed),
        Some(claimed) => Err(bad(format!(
            "it is truncated: {length} bytes, expected at least {claimed}"
        ))),
        None => Err(bad("its last page number is out of range".into())),
    }
}

fn read_meta(file: &File, path: &Path, at: u64) -> Result<Meta, Error> {
    let bad = |what: &str| {
        Error::corrupt(
            path.display().to_string(),
            format!("meta page at byte {at}: {what}"),
        )
    };
    let mut page = [0u8; META_BYTES];
    match file.read_exact_at(&mut page, at) {
        Ok(()) => {}
        Err(e) if e.kind() == std::io::ErrorKind::UnexpectedEof => {
            return Err(bad("the file is truncated"));
        }
        Err(e) => return Err(Error::io("reading", path, &e)),
    }
    let u16_at = |i: usize| u16::from_ne_bytes([page[i], page[i + 1]]);
    let u32_at = |i: usize| u32::from(u16_at(i)) | u32::from(u16_at(i + 2)) << 16;
    let u64_at = |i: usize| u64::from(u32_at(i)) | u64::from(u32_at(i + 4)) << 32;
    if u16_at(10) & PAGE_IS_META == 0 || u32_at(PAGE_HEADER) != MAGIC {
        return Err(bad("not an LMDB meta page"));
    }
    if u32_at(PAGE_HEADER + 4) != VERSION {
        return Err(bad("unsupported LMDB format version"));
    }
    Ok(Meta {
        page_bytes: u32_at(PAGE_HEADER + 24),
        last_page: u64_at(PAGE_HEADER + 120),
        txn: u64_at(PAGE_HEADER + 128),
    })
}

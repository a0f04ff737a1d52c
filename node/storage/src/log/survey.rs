//! Determines the order of the segments from their first batches.
//!
//! Verifying a batch costs one read per large record, so a segment's first batch is not verified if
//! checksummed summaries confirm it. That is the case if the previous segment's summary points to
//! this batch, and this segment's summary points to the next segment. The batch must then have been
//! written completely. If it was corrupted later, reading its records detects that.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::batch::{Link, Window};
use super::open_files::OpenFiles;
use super::segment::{self, Segment};
use super::summary::{self, Summary};
use super::types::ShardId;
use crate::error::Error;

/// A segment file that has been written to: it begins with a batch.
pub(crate) struct Used {
    pub segment: Arc<Segment>,
    /// The first batch's number, and the checksum of the batch before it.
    pub begins: Link,
    /// The segment's summary, which may be left over from an earlier use of the segment.
    pub summary: Option<Summary>,
}

impl Used {
    /// Whether this segment's summary expects the next batch to have the number and previous
    /// checksum in `begins`.
    pub fn leads_to(&self, begins: Link) -> bool {
        self.summary
            .as_ref()
            .is_some_and(|summary| summary.next.link() == begins)
    }
}

/// The segments found on disk.
#[derive(Default)]
pub(crate) struct Survey {
    /// The segments that begin with a batch, by their number in the log.
    pub used: BTreeMap<u32, Used>,
    pub free: Vec<Arc<Segment>>,
    /// The highest number in a segment file's name.
    pub named: u64,
}

/// Opens the segments in `dir`.
///
/// # Errors
/// [`Error::Corrupt`], [`Error::NewerFormat`], [`Error::Disk`].
pub(crate) fn survey(
    dir: &Path,
    shard: ShardId,
    seed: u64,
    open: &OpenFiles,
) -> Result<Survey, Error> {
    let mut survey = Survey::default();
    let mut claims = Vec::new();
    for (name, path) in segment::list(dir)? {
        survey.named = survey.named.max(name);
        let segment = Arc::new(Segment::open(&path, open)?);
        match Window::new(&segment).unverified_link()? {
            Some((number, begins)) => {
                let summary = summary::read(&segment, shard, number, seed)?;
                claims.push((
                    number,
                    Used {
                        segment,
                        begins,
                        summary,
                    },
                ));
            }
            None => survey.free.push(segment),
        }
    }
    claims.sort_by_key(|(number, _)| *number);
    let mut claims = claims.into_iter().peekable();
    while let Some((number, used)) = claims.next() {
        let before = number
            .checked_sub(1)
            .and_then(|before| survey.used.get(&before));
        let is_vouched = before.is_some_and(|before| before.leads_to(used.begins))
            && claims
                .peek()
                .is_some_and(|(_, after)| used.leads_to(after.begins));
        if !is_vouched && Window::new(&used.segment).batch(0, seed)?.is_none() {
            survey.free.push(used.segment);
            continue;
        }
        let path = used.segment.path().display().to_string();
        if let Some(other) = survey.used.insert(number, used) {
            let what = format!(
                "log segment {} has the same segment number",
                other.segment.path().display()
            );
            return Err(Error::corrupt(path, what));
        }
    }
    Ok(survey)
}

//! The memory of a message that is still arriving.
//!
//! Its beginning is charged as it arrives, to a small separate budget, so that announcing a size
//! costs nothing. Nobody waits for that budget, since incomplete messages could fill it and wait
//! for each other. A message that outgrows it waits for its whole size in the main budget.

use crate::{Budget, Permit, Priority, Share};

const BEGINNINGS_BYTES_MAX: usize = 32 << 20;
/// A beginning must leave this many times its size free, so that shorter messages still fit.
const FREE_PER_BYTE: usize = 8;

/// Covers the part of a message that has arrived.
pub struct UploadPermit {
    share: Share,
    /// The most that the message can need.
    total: usize,
    beginning: Option<Permit>,
    whole: Option<Permit>,
}

impl Share {
    /// Begins a message that needs at most `total` bytes. Nothing is held yet.
    pub fn upload(&self, total: usize) -> UploadPermit {
        UploadPermit {
            share: self.clone(),
            total,
            beginning: None,
            whole: None,
        }
    }

    fn of_beginnings(&self) -> Self {
        let mut state = self.budget.0.lock();
        let bytes = BEGINNINGS_BYTES_MAX.min(state.total / 3);
        let budget = state.beginnings.get_or_insert_with(|| Budget::new(bytes));
        budget.share(self.owner.clone())
    }
}

impl UploadPermit {
    /// Waits until it covers at least `needed` bytes, and returns how many it covers. Cancel safe.
    pub async fn cover(&mut self, needed: usize) -> usize {
        self.cover_with(Priority::Upload, needed).await
    }

    /// Like [`Self::cover`], but ahead of other uploads. It is for a caller whose wait also holds
    /// up a message that is [fully covered](Self::is_whole).
    pub async fn cover_urgently(&mut self, needed: usize) -> usize {
        self.cover_with(Priority::Normal, needed).await
    }

    /// Whether it holds the message's whole size in the main budget.
    pub fn is_whole(&self) -> bool {
        self.whole.is_some()
    }

    async fn cover_with(&mut self, priority: Priority, needed: usize) -> usize {
        if !self.is_whole() {
            if let Some(covered) = self.extend_beginning(needed.min(self.total)) {
                return covered;
            }
            self.whole = Some(self.share.acquire_with(priority, self.total).await);
            self.beginning = None;
        }
        self.total
    }

    fn extend_beginning(&mut self, needed: usize) -> Option<usize> {
        let held = self.beginning.as_ref().map_or(0, |it| it.bytes);
        if held >= needed {
            return Some(held);
        }
        let target = needed.max(2 * held).min(self.total);
        let share = self.share.of_beginnings();
        let mut state = share.budget.0.lock();
        let with_free = (1 + FREE_PER_BYTE) * target;
        let fits = with_free <= state.total && state.fits(&share.owner, with_free);
        let larger = fits.then(|| state.take(&share, target))?;
        drop(state);
        self.beginning = Some(larger);
        Some(target)
    }

    /// Waits for the permit of the complete message, which needs `bytes`. Cancel safe.
    pub async fn finish(&mut self, bytes: usize) -> Permit {
        let permit = match self.whole.take() {
            Some(whole) => whole,
            None => self.share.acquire(bytes).await,
        };
        self.beginning = None;
        permit
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{FutureExt as _, poll};

    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn a_beginning_doubles_until_the_whole_size_is_reserved() {
        let budget = Budget::new(96 * MIB);
        let mut upload = budget.share("a").upload(16 * MIB);
        let covered = [10, 5, 11, MIB].map(|needed| upload.cover(needed).now_or_never());
        assert_eq!(covered, [10, 10, 20, MIB].map(Some));
        assert_eq!(budget.used(), 0);
        assert_eq!(upload.cover(4 * MIB).now_or_never(), Some(16 * MIB));
        let _permit = upload.finish(16 * MIB).now_or_never().unwrap();
        assert_eq!(budget.used(), 16 * MIB);
        assert_eq!(budget.share("a").of_beginnings().budget.used(), 0);
    }

    #[tokio::test]
    async fn large_uploads_go_on_together_and_let_other_messages_pass() {
        let share = Budget::new(96 * MIB).share("a");
        let mut uploads = Vec::from_iter((0..30).map(|_| share.upload(8 * MIB)));
        for needed in (10..=23).map(|bits| 1 << bits) {
            for upload in &mut uploads {
                upload.cover(needed).now_or_never();
            }
        }
        assert_eq!(uploads.iter().filter(|it| it.is_whole()).count(), 6);
        let mut last = share.upload(8 * MIB);
        let mut waiting = pin!(last.cover(8 * MIB));
        assert!(poll!(&mut waiting).is_pending());

        let mut short = share.upload(100_000);
        assert_eq!(short.cover(100_000).now_or_never(), Some(100_000));
        assert!(short.finish(100_000).now_or_never().is_some());
        let mut urgent = share.upload(16 * MIB);
        assert!(urgent.cover_urgently(16 * MIB).now_or_never().is_some());
        drop((uploads, urgent));
        assert!(poll!(&mut waiting).is_ready());
    }
}

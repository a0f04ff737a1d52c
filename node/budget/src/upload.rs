//! The memory of a message that is still arriving. It comes from separate budgets, so that a slow
//! sender never delays a complete message.
//!
//! A message's beginning is charged as it arrives, so announcing a size costs nothing. Nobody waits
//! for that budget, since incomplete messages could fill it and wait for each other. A message that
//! outgrows it waits for its whole size, in the budget for short or for long uploads.

use crate::{Budget, Permit, Share};

const MIB: usize = 1 << 20;
const SHORT_BYTES_MAX: usize = MIB;
/// A beginning must leave this many times its size free, so that shorter messages still fit.
const FREE_PER_BYTE: usize = 8;

pub(crate) struct UploadBudgets {
    beginnings: Budget,
    short: Budget,
    long: Budget,
}

impl UploadBudgets {
    fn beside(main_bytes: usize) -> Self {
        let bytes = main_bytes.min(96 * MIB);
        Self {
            beginnings: Budget::new(bytes / 3),
            short: Budget::new(bytes / 3),
            long: Budget::new(bytes),
        }
    }

    pub(crate) fn is_contended(&self, owner: &str) -> bool {
        [&self.short, &self.long]
            .iter()
            .any(|budget| budget.0.lock().is_contended(owner))
    }
}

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

    fn of_uploads(&self, choose: impl Fn(&UploadBudgets) -> &Budget) -> Self {
        let mut state = self.budget.0.lock();
        let bytes = state.total;
        let budgets = (state.uploads).get_or_insert_with(|| UploadBudgets::beside(bytes));
        choose(budgets).share(self.owner.clone())
    }

    /// Takes the bytes ahead of all waiters, if `free` more would fit too.
    fn take_leaving(&self, bytes: usize, free: usize) -> Option<Permit> {
        let mut state = self.budget.0.lock();
        let fits = bytes + free <= state.total && state.fits(&self.owner, bytes + free);
        fits.then(|| state.take(self, bytes))
    }
}

impl UploadPermit {
    /// Waits until it covers at least `needed` bytes, and returns how many it covers. Cancel safe.
    pub async fn cover(&mut self, needed: usize) -> usize {
        match self.cover_beginning(needed) {
            Some(covered) => covered,
            None => self.set_whole(self.share_of_whole().acquire(self.total).await),
        }
    }

    /// Like [`Self::cover`], for a caller whose wait would hold up a message that is
    /// [fully covered](Self::is_whole). It overtakes other uploads, and may use the main budget.
    pub fn try_cover_urgently(&mut self, needed: usize) -> Option<usize> {
        self.cover_beginning(needed).or_else(|| {
            let whole = self.share_of_whole().take_leaving(self.total, 0);
            let whole = whole.or_else(|| self.share.take_leaving(self.total, 8 * MIB))?;
            Some(self.set_whole(whole))
        })
    }

    /// Whether it holds the message's whole size.
    pub fn is_whole(&self) -> bool {
        self.whole.is_some()
    }

    /// See [`Share::is_contended`].
    pub fn is_contended(&self) -> bool {
        self.share.is_contended()
    }

    fn share_of_whole(&self) -> Share {
        match self.total <= SHORT_BYTES_MAX {
            true => self.share.of_uploads(|it| &it.short),
            false => self.share.of_uploads(|it| &it.long),
        }
    }

    fn set_whole(&mut self, whole: Permit) -> usize {
        self.whole = Some(whole);
        self.beginning = None;
        self.total
    }

    /// `None` if the whole size must be reserved now.
    fn cover_beginning(&mut self, needed: usize) -> Option<usize> {
        if self.is_whole() {
            return Some(self.total);
        }
        let held = self.beginning.as_ref().map_or(0, |it| it.bytes);
        if held >= needed.min(self.total) {
            return Some(held);
        }
        let target = needed.max(2 * held).min(self.total);
        let share = self.share.of_uploads(|it| &it.beginnings);
        self.beginning = Some(share.take_leaving(target, FREE_PER_BYTE * target)?);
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

    #[test]
    fn a_beginning_doubles_until_the_whole_size_is_reserved() {
        let share = Budget::new(96 * MIB).share("a");
        let long = share.of_uploads(|it| &it.long).budget;
        let mut upload = share.upload(16 * MIB);
        let covered = [10, 5, 11, MIB].map(|needed| upload.cover(needed).now_or_never());
        assert_eq!(covered, [10, 10, 20, MIB].map(Some));
        assert_eq!(long.used(), 0);
        assert_eq!(upload.cover(4 * MIB).now_or_never(), Some(16 * MIB));
        let _permit = upload.finish(16 * MIB).now_or_never().unwrap();
        assert_eq!(long.used(), 16 * MIB);
        assert_eq!(share.of_uploads(|it| &it.beginnings).budget.used(), 0);
    }

    #[tokio::test]
    async fn long_uploads_go_on_together_and_let_short_ones_pass() {
        let share = Budget::new(96 * MIB).share("a");
        let mut uploads = Vec::from_iter((0..200).map(|_| share.upload(8 * MIB)));
        for upload in &mut uploads {
            for bits in 10..=23 {
                upload.cover(1 << bits).now_or_never();
            }
        }
        assert_eq!(uploads.iter().filter(|it| it.is_whole()).count(), 9);
        let mut last = share.upload(8 * MIB);
        let mut waiting = pin!(last.cover(8 * MIB));
        assert!(poll!(&mut waiting).is_pending() && share.is_contended());

        let mut short = share.upload(500_000);
        assert_eq!(short.cover(500_000).now_or_never(), Some(500_000));
        assert!(short.finish(500_000).now_or_never().is_some());
        let urgent = share.upload(16 * MIB).try_cover_urgently(16 * MIB);
        assert_eq!(urgent, Some(16 * MIB));
        drop(uploads);
        assert!(poll!(&mut waiting).is_ready());
    }

    #[tokio::test]
    async fn complete_messages_do_not_starve_a_long_upload() {
        let share = Budget::new(96 * MIB).share("a");
        let _held = share.charge(72 * MIB);
        let mut waiting = pin!(share.acquire(MIB));
        assert!(poll!(&mut waiting).is_pending());
        let mut upload = share.upload(16 * MIB);
        assert!(upload.cover(16 * MIB).now_or_never().is_some());
        assert!(upload.finish(16 * MIB).now_or_never().is_some());
    }
}

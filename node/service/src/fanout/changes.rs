//! Changes that reach several partitions. A failure in one does not stop the others.

use std::collections::BTreeMap;

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use quorate_terms::merge;
use tokio::time::Instant;

use super::{AskError, Question, TIMEOUT, collect, concurrently};

impl<E: AskError> Question<(), (), E> {
    /// Applies a change in every partition, such as a purge.
    ///
    /// # Errors
    /// See [`merge::changed_all`].
    pub async fn change_all(&self, partitions: u32) -> Result<(), E> {
        merge::changed_all(collect(self.ask_each(0..partitions, ())).await).map(drop)
    }

    /// Changes a message by its id, in whichever partitions have it.
    ///
    /// # Errors
    /// See [`merge::changed_any`].
    pub async fn change_any(&self, partitions: u32) -> Result<(), E> {
        merge::changed_any(collect(self.ask_each(0..partitions, ())).await)
    }
}

impl<Item, T, E> Question<Vec<Item>, Vec<T>, E>
where
    Item: Clone + Send + 'static,
    T: Send + 'static,
    E: AskError,
{
    /// Sends each item to its partition, and returns the results in the order of the items.
    ///
    /// # Errors
    /// Every partition failed.
    pub async fn change_each(&self, items: Vec<(u32, Item)>) -> Result<Vec<Result<T, E>>, E> {
        let order = Vec::from_iter(items.iter().map(|(partition, _)| *partition));
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (partition, item) in items {
            groups.entry(partition).or_default().push(item);
        }
        let partitions = Vec::from_iter(groups.keys().copied());
        let question = self.clone();
        let deadline = Instant::now() + TIMEOUT;
        let mut sent = concurrently(partitions.into_iter(), move |partition| {
            let group = groups.remove(&partition).unwrap_or_default();
            question.ask_with_deadline(partition, group, deadline)
        });
        let mut answers = BTreeMap::new();
        while let Some((partition, answer)) = sent.next().await {
            answers.insert(partition, answer.map(Vec::into_iter));
        }
        if answers.values().all(Result::is_err)
            && let Some((_, Err(error))) = answers.pop_first()
        {
            return Err(error);
        }
        let result = |partition| match answers.get_mut(&partition)? {
            Ok(results) => results.next().map(Ok),
            Err(error) => Some(Err(error.clone())),
        };
        Ok(order.into_iter().filter_map(result).collect())
    }
}

/// Where a partition resumes redriving or discarding parked messages, and at what rate.
#[derive(Clone, Copy)]
pub struct UnparkCursor {
    /// Where to resume the scan: the previous page's `next`, or 0 to start at the beginning.
    pub resume: u64,
    /// The partition's share of the rate limit, in messages per second. 0 means no limit.
    pub per_second: u32,
}

/// The result of redriving or discarding a page of parked messages.
#[derive(Default)]
pub struct UnparkPage {
    /// How many messages were affected.
    pub messages: u64,
    /// Whether the cluster continues to redrive or discard further messages in the background.
    pub background: bool,
    /// Where to resume, if the scan stopped early.
    pub next: Option<u64>,
}

impl UnparkPage {
    fn plus(self, other: &Self) -> Self {
        Self {
            messages: self.messages + other.messages,
            background: self.background || other.background,
            next: None,
        }
    }
}

impl<E: AskError> Question<UnparkCursor, UnparkPage, E> {
    /// Redrives or discards parked messages in every partition. The partitions share the rate.
    ///
    /// # Errors
    /// See [`merge::changed_all`].
    pub async fn unpark_all(
        &self,
        partitions: u32,
        per_second: u32,
        is_dry_run: bool,
    ) -> Result<UnparkPage, E> {
        let question = self.clone();
        let per_second = per_second.div_ceil(partitions);
        let answers = concurrently(0..partitions, move |partition| {
            question.clone().unpark(partition, per_second).boxed()
        });
        let pages: Vec<_> = match is_dry_run {
            // A dry run changes nothing, so it can stop at the first error.
            true => answers.map(|(_, answer)| answer).try_collect().await?,
            false => merge::changed_all(collect(answers).await)?,
        };
        Ok(pages.iter().fold(UnparkPage::default(), UnparkPage::plus))
    }

    /// Redrives or discards one partition's parked messages, page by page to the end. The client
    /// cannot do the paging, because its single cursor cannot resume several partitions.
    async fn unpark(self, partition: u32, per_second: u32) -> Result<UnparkPage, E> {
        let mut sum = UnparkPage::default();
        let mut next = Some(0);
        while let Some(resume) = next {
            let cursor = UnparkCursor { resume, per_second };
            let page = self.ask(partition, cursor).await?;
            sum = sum.plus(&page);
            next = page.next;
        }
        Ok(sum)
    }
}

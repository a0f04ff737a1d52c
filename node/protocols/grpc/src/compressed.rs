//! Decompresses the batches of a publish stream.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_budget::node::RequestBudgets;
use quorate_budget::{Permit, Share};
use quorate_proto::compressed;
use quorate_proto::v1::PublishRequest;
use quorate_proto::v1::publish_request::Request;
use quorate_service::error::describe::Description;
use quorate_service::error::reason::Reason;
use tonic::Status;

use super::request_stream::Requests;
use super::status::Failure;

struct Decompressor {
    requests: Requests<PublishRequest>,
    memory: Share,
    threads: Share,
    /// Memory permits for the last decompressed batch. They are held until the next batch is read.
    /// By then, admission control has charged the earlier batch to the admission budget.
    held: Vec<Permit>,
}

/// Whether `owner` has enough of the read-ahead memory budget left for a new publish stream to send
/// compressed batches. A decompressed batch is charged to that budget for as long as it waits for a
/// rate limit. Batches that are sent uncompressed do not use the budget.
pub(super) fn has_decompression_memory(budgets: &RequestBudgets, owner: &str) -> bool {
    (budgets.read_ahead.share(owner)).fits(4 * compressed::PLAIN_BYTES_MAX)
}

fn overloaded() -> Status {
    let text = "no memory to decompress the batch; reopen the stream, and send it again";
    Failure::new(Description::new(Reason::Overloaded, text)).into()
}

/// Decompresses each compressed batch of a publish stream. The memory and threads for that are
/// charged to `owner`.
pub(super) fn decompressed(
    requests: Requests<PublishRequest>,
    budgets: &RequestBudgets,
    owner: &str,
) -> Requests<PublishRequest> {
    let owner = Arc::<str>::from(owner);
    let decompressor = Decompressor {
        requests,
        // Use the read-ahead budget, because a batch that waits for a rate limit must not hold up
        // the owner's other requests.
        memory: budgets.read_ahead.share(owner.clone()),
        threads: budgets.threads.share(owner),
        held: Vec::new(),
    };
    let next = |mut it: Decompressor| async move { Ok(it.next().await?.map(|next| (next, it))) };
    futures::stream::try_unfold(decompressor, next).boxed()
}

impl Decompressor {
    async fn next(&mut self) -> Result<Option<PublishRequest>, Status> {
        self.held.clear();
        let mut next = self.requests.try_next().await?;
        if let Some(request) = next.as_mut().and_then(|it| it.request.as_mut())
            && let Request::CompressedBatch(bytes) = request
        {
            let permit = self.memory.try_acquire(compressed::plain_bytes(bytes)?);
            self.held.push(permit.ok_or_else(overloaded)?);
            // Limit the owner's concurrent decompressions, since even a tiny batch can be slow to
            // decompress.
            let _thread = self.threads.acquire(1).await;
            let batch = compressed::decompress(bytes)?;
            let list_bytes = batch.messages.capacity() * size_of::<Bytes>();
            self.held.push(self.memory.charge(list_bytes));
            *request = Request::Batch(batch);
            tokio::task::yield_now().await;
        }
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;
    use quorate_proto::v1::PublishBatch;

    use super::*;

    fn stream(budgets: &RequestBudgets, owner: &str) -> Requests<PublishRequest> {
        let batch = PublishBatch {
            messages: vec![vec![0; 500_000].into()],
            ..PublishBatch::default()
        };
        let request = Some(Request::CompressedBatch(compressed::compress(&batch)));
        let requests = futures::stream::iter([Ok(PublishRequest { request })]);
        decompressed(requests.boxed(), budgets, owner)
    }

    #[tokio::test]
    async fn a_batch_is_charged_at_its_plain_size_until_the_next_is_read() {
        let budgets = RequestBudgets::new(1);
        let mut requests = stream(&budgets, "shop");
        assert!(requests.next().await.unwrap().is_ok());
        assert!(budgets.read_ahead.used() > 500_000);
        assert!(requests.next().await.is_none());
        assert_eq!(budgets.read_ahead.used(), 0);
    }

    fn exhaust(share: &Share, step: usize) -> Vec<Permit> {
        std::iter::from_fn(|| share.try_acquire(step)).collect()
    }

    #[tokio::test]
    async fn an_owner_without_memory_is_told_to_reopen_and_send_plain_batches() {
        let budgets = RequestBudgets::new(1);
        let _held = exhaust(&budgets.read_ahead.share("shop"), 100_000);
        let status = stream(&budgets, "shop").next().await.unwrap().unwrap_err();
        let failure = Failure::unreadable(&status).unwrap();
        assert_eq!(failure.told.reason, Reason::Overloaded);
        assert!(
            !has_decompression_memory(&budgets, "shop")
                && has_decompression_memory(&budgets, "bank")
        );
        assert!(stream(&budgets, "bank").next().await.unwrap().is_ok());
    }

    #[tokio::test]
    async fn an_owner_without_a_thread_waits_and_delays_no_other() {
        let budgets = RequestBudgets::new(1);
        let held = exhaust(&budgets.threads.share("shop"), 1);
        let mut waiting = stream(&budgets, "shop");
        for _ in 0..3 {
            assert!(poll!(waiting.next()).is_pending());
        }
        assert!(stream(&budgets, "bank").next().await.unwrap().is_ok());
        drop(held);
        assert!(waiting.next().await.unwrap().is_ok());
    }
}

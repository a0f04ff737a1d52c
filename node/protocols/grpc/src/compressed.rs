//! Decompresses the batches of a publish stream.

use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _};
use quorate_budget::node::RequestBudgets;
use quorate_budget::{Permit, Share};
use quorate_proto::compressed;
use quorate_proto::v1::PublishRequest;
use quorate_proto::v1::publish_request::Request;
use tonic::Status;

use super::request_stream::Requests;

struct Decompressor {
    requests: Requests<PublishRequest>,
    memory: Share,
    threads: Share,
    /// Covers the last batch until the next is read, by when admission control has charged it.
    held: Option<Permit>,
}

/// Replaces each compressed batch by its content, within the owner's share of the budgets.
pub(super) fn decompressed(
    requests: Requests<PublishRequest>,
    budgets: &RequestBudgets,
    owner: &str,
) -> Requests<PublishRequest> {
    let owner = Arc::<str>::from(owner);
    let decompressor = Decompressor {
        requests,
        // A batch may wait for a rate limit, which must not delay the owner's other requests.
        memory: budgets.read_ahead.share(owner.clone()),
        threads: budgets.threads.share(owner),
        held: None,
    };
    let next = |mut it: Decompressor| async move { Ok(it.next().await?.map(|next| (next, it))) };
    futures::stream::try_unfold(decompressor, next).boxed()
}

impl Decompressor {
    async fn next(&mut self) -> Result<Option<PublishRequest>, Status> {
        self.held = None;
        let mut next = self.requests.try_next().await?;
        if let Some(request) = next.as_mut().and_then(|it| it.request.as_mut())
            && let Request::CompressedBatch(bytes) = request
        {
            self.held = Some(self.memory.acquire(compressed::plain_bytes(bytes)?).await);
            // A few bytes can take long to decompress.
            let _thread = self.threads.acquire(1).await;
            *request = Request::Batch(compressed::decompress(bytes)?);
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

    #[tokio::test]
    async fn an_owner_at_its_share_waits_and_delays_no_other() {
        let budgets = RequestBudgets::new(1);
        for (budget, step) in [(&budgets.read_ahead, 100_000), (&budgets.threads, 1)] {
            let shop = budget.share("shop");
            let held = Vec::from_iter(std::iter::from_fn(|| shop.try_acquire(step)));
            let mut waiting = stream(&budgets, "shop");
            for _ in 0..3 {
                assert!(poll!(waiting.next()).is_pending());
            }
            assert!(stream(&budgets, "bank").next().await.unwrap().is_ok());
            drop(held);
            assert!(waiting.next().await.unwrap().is_ok());
        }
    }
}

//! Lets many consumers share one limit on the memory of their prefetched messages.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use quorate_proto::v1;
use quorate_proto::v1::receive_response::Response;
use tonic::{Status, Streaming};

/// How often a consumer that has stopped reading checks the limit.
const RETRY: Duration = Duration::from_millis(100);

/// Limits prefetched messages; see
/// [`ConsumerBuilder::buffer_limit`](super::ConsumerBuilder::buffer_limit).
pub trait BufferLimit: Send + Sync {
    /// Whether the consumer may read more from the server. `is_awaited` means that the application
    /// takes no messages until it gets a response. That response may be queued behind unread
    /// messages.
    fn has_room(&self, is_awaited: bool) -> bool;

    /// Charges received bytes to the limit. The returned guard is dropped once all of those bytes
    /// are freed.
    fn charge(&self, bytes: usize) -> Box<dyn Send + Sync>;
}

struct Charged {
    message: Bytes,
    _charge: std::sync::Arc<dyn Send + Sync>,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.message
    }
}

/// The next response. Cancel safe.
pub(super) async fn read_response(
    responses: &mut Streaming<v1::ReceiveResponse>,
    limit: Option<&dyn BufferLimit>,
    is_awaited: bool,
) -> Result<Option<v1::ReceiveResponse>, Status> {
    let Some(limit) = limit else {
        return responses.message().await;
    };
    loop {
        // Check the limit at every poll, or each idle consumer could exceed it by one message of
        // any size.
        let next = poll_fn(|cx| match limit.has_room(is_awaited) {
            true => responses.poll_next_unpin(cx).map(Some),
            false => Poll::Ready(None),
        });
        let Some(mut next) = next.await else {
            tokio::time::sleep(RETRY).await;
            continue;
        };
        if let Some(Ok(v1::ReceiveResponse {
            response: Some(Response::Deliveries(all)),
        })) = &mut next
        {
            let bytes = all.deliveries.iter().map(|one| one.message.len()).sum();
            let charge = std::sync::Arc::from(limit.charge(bytes));
            for v1::Delivery { message, .. } in &mut all.deliveries {
                let _charge = std::sync::Arc::clone(&charge);
                *message = Bytes::from_owner(Charged {
                    message: std::mem::take(message),
                    _charge,
                });
            }
        }
        return next.transpose();
    }
}

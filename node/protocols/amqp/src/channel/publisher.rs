//! Stores a channel's publishes and confirms them.
//!
//! All waiting publishes go into one transaction, and only one transaction is in flight. That keeps
//! the order across queues and exchanges. The producer session ensures that each transaction is
//! applied exactly once, even if the leader changes.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_client::{Error, Reason, Skipped, Tolerance, Transaction};
use quorate_simpoint::{Bug, planted};
use quorate_terms::limits::TRANSACTION_MESSAGES_MAX;
use tokio::sync::OwnedSemaphorePermit;

use crate::exception::{Exception, INTERNAL_ERROR, PUBLISH, Result};
use crate::limits::BATCH_BYTES;
use crate::message::Published;
use crate::method;
use crate::shared::{ConnectionState, Ticket};

/// How often a channel retries while the cluster has no disk space.
const BLOCKED_RETRY: Duration = Duration::from_millis(500);

pub(super) struct Outgoing {
    pub(super) message: Published,
    /// The channel's queue for direct reply-to.
    pub(super) replies: Option<Arc<str>>,
    pub(super) share: OwnedSemaphorePermit,
    pub(super) ticket: Option<Arc<Ticket>>,
}

/// Why a transaction was not committed.
pub(super) struct Failed {
    pub(super) why: Exception,
    /// The transaction was definitely not applied.
    is_certain: bool,
}

type Stored = std::result::Result<Skipped, Failed>;

pub(super) struct Publisher {
    channel: u16,
    shared: Arc<ConnectionState>,
    /// In confirm mode, the number of the last publish that was acked or nacked.
    pub(super) confirmed: Option<u64>,
    waiting: VecDeque<Outgoing>,
    in_flight: Option<BoxFuture<'static, (Vec<Outgoing>, Stored)>>,
    /// The maximum messages per batch. The limit is halved after the cluster rejects a batch. That
    /// isolates a faulty message, or shrinks a batch that is too costly to route.
    batch_max: usize,
}

impl Publisher {
    pub(super) fn new(channel: u16, shared: Arc<ConnectionState>) -> Self {
        Self {
            channel,
            shared,
            confirmed: None,
            waiting: VecDeque::new(),
            in_flight: None,
            batch_max: TRANSACTION_MESSAGES_MAX,
        }
    }

    pub(super) fn push(&mut self, message: Outgoing) {
        if planted(Bug::ConfirmBeforeCommit) {
            self.confirm(1, true);
        }
        self.waiting.push_back(message);
    }

    /// Commits and confirms one batch of publishes, or waits forever if there are none. Cancel
    /// safe.
    pub(super) async fn complete_batch(&mut self) -> Result {
        if self.in_flight.is_none() && !self.waiting.is_empty() {
            let batch = self.take_next_batch();
            let shared = Arc::clone(&self.shared);
            self.in_flight = Some(Box::pin(async move {
                let stored = commit(&shared, &batch, Tolerance::Rejected, |all| all).await;
                (batch, stored)
            }));
        }
        let Some(in_flight) = &mut self.in_flight else {
            return std::future::pending().await;
        };
        let (batch, stored) = in_flight.await;
        self.in_flight = None;
        match stored {
            Ok(skipped) => {
                self.batch_max =
                    (self.batch_max + self.batch_max / 16 + 1).min(TRANSACTION_MESSAGES_MAX);
                self.confirm_batch(&batch, &skipped);
            }
            Err(failed) if failed.is_certain && batch.len() > 1 => {
                self.batch_max = batch.len() / 2;
                batch
                    .into_iter()
                    .rev()
                    .for_each(|message| self.waiting.push_front(message));
            }
            Err(failed) => {
                self.waiting.clear();
                return Err(failed.why.caused_by(PUBLISH));
            }
        }
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> Result {
        let _hurry = self.shared.interrupt_publish_waits();
        while self.in_flight.is_some() || !self.waiting.is_empty() {
            self.complete_batch().await?;
        }
        Ok(())
    }

    fn take_next_batch(&mut self) -> Vec<Outgoing> {
        let mut bytes = 0;
        let fits = |one: &&Outgoing| {
            bytes += one.message.bytes();
            bytes <= BATCH_BYTES
        };
        let count = self
            .waiting
            .iter()
            .take(self.batch_max)
            .take_while(fits)
            .count()
            .max(1);
        self.waiting.drain(..count).collect()
    }

    fn confirm_batch(&mut self, batch: &[Outgoing], skipped: &Skipped) {
        // Other protocols, such as STOMP, turn a returned message into a fatal error. Confirm the
        // earlier messages before returning one.
        let is_returned = |at: &usize| batch[*at].message.method.mandatory;
        let returned = (skipped.unroutable.iter().map(|at| *at as usize)).find(is_returned);
        if let Some(at) = returned.filter(|_| self.shared.outbox.has_encoder()) {
            let rejected = skipped
                .rejected
                .first()
                .map_or(at, |it| at.min(*it as usize));
            self.confirm(rejected as u64, true);
        }
        send_returns(self.channel, &self.shared, batch, skipped);
        if planted(Bug::ConfirmBeforeCommit) {
            return;
        }
        let mut next = 0;
        for rejected in skipped.rejected.iter().copied().map(u64::from) {
            self.confirm(rejected - next, true);
            self.confirm(1, false);
            next = rejected + 1;
        }
        self.confirm(batch.len() as u64 - next, true);
    }

    fn confirm(&mut self, count: u64, is_stored: bool) {
        let Some(confirmed) = self.confirmed.as_mut().filter(|_| count > 0) else {
            return;
        };
        *confirmed += count;
        let delivery_tag = *confirmed;
        let multiple = count > 1;
        let answer = match is_stored {
            true => method!(
                Basic,
                basic::Ack {
                    delivery_tag,
                    multiple
                }
            ),
            false => method!(
                Basic,
                basic::Nack {
                    delivery_tag,
                    multiple,
                    requeue: false
                }
            ),
        };
        self.shared.outbox.send(self.channel, &answer);
    }
}

/// Commits the messages and any further operations that `more` adds to the transaction. Waits while
/// the cluster has no disk space.
pub(super) async fn commit(
    shared: &Arc<ConnectionState>,
    batch: &[Outgoing],
    tolerance: Tolerance,
    more: impl Fn(Transaction) -> Transaction,
) -> Stored {
    let mut blocked = None;
    loop {
        let empty = shared.publisher.lock().transaction();
        let mut transaction = more(empty);
        for Outgoing {
            message, replies, ..
        } in batch
        {
            let (converted, content_type) = message
                .convert(
                    &shared.user,
                    replies.as_deref(),
                    shared.vhost.has_current_format(),
                )
                .map_err(|why| Failed {
                    why,
                    is_certain: true,
                })?;
            transaction =
                transaction.publish_via(message.method.exchange.as_str(), converted, content_type);
        }
        let hurried = Arc::clone(shared).wait_until_interrupted();
        let transaction = transaction.wait_for_blocked_arrival(hurried);
        match transaction.commit_skipping(tolerance).await {
            Ok((_, skipped)) => return Ok(skipped),
            Err(Error::Refused(refusal))
                if refusal.reason == Reason::NoSpace && !shared.closing.is_cancelled() =>
            {
                blocked.get_or_insert_with(|| shared.enter_blocked());
                tokio::time::sleep(BLOCKED_RETRY).await;
            }
            Err(error @ Error::Refused(_)) => {
                return Err(Failed {
                    why: Exception::of(&error, &shared.vhost.name),
                    is_certain: true,
                });
            }
            // The outcome is unknown. AMQP can report that only by closing the connection, which
            // `INTERNAL_ERROR` does.
            Err(error) => {
                return Err(Failed {
                    why: INTERNAL_ERROR.with(error.to_string()),
                    is_certain: false,
                });
            }
        }
    }
}

/// Sends `basic.return` for each mandatory message that reached no queue.
pub(super) fn send_returns(
    channel: u16,
    shared: &ConnectionState,
    batch: &[Outgoing],
    skipped: &Skipped,
) {
    let unroutable = skipped
        .unroutable
        .iter()
        .filter_map(|at| Some(&batch.get(*at as usize)?.message));
    for message in unroutable.filter(|message| message.method.mandatory) {
        let Published { method, body, .. } = message;
        let exchange = method.exchange.clone();
        let routing_key = method.routing_key.clone();
        let reply_text = "NO_ROUTE".into();
        let returned = method!(
            Basic,
            basic::Return {
                reply_code: 312,
                reply_text,
                exchange,
                routing_key
            }
        );
        shared
            .outbox
            .send_message(channel, &returned, &message.visible_properties(), body);
    }
}

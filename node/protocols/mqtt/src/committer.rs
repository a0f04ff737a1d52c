//! Commits what a client sends, in order: its messages, and each step of a QoS 2 exchange.
//!
//! All waiting steps go into one transaction, and only one transaction is in flight. A transaction
//! is applied once even if the leader changes. It fails if another connection has taken over the
//! MQTT session.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_client::{Delivery, Error, Reason, Tolerance, Transaction, Unmet};
use quorate_gateway::Memory;
use quorate_gateway::limits::BATCH_BYTES;
use quorate_simpoint::{Bug, planted};
use quorate_terms::limits::{TRANSACTION_MESSAGES_MAX, TRANSACTION_PARTS_MAX};
use quorate_terms::mqtt::{PACKETS_PREFIX, RETAINED_PREFIX};
use quorate_terms::topics;

use crate::exchanges::{Exchanges, packet_id};
use crate::fault::{Fault, Result};
use crate::message::Stored;
use crate::packet::{Code, Version};
use crate::reader::Charge;
use crate::stored::StoredSession;

/// How often a commit is retried while a queue, a quota or the disk is full.
const BLOCKED_RETRY: Duration = Duration::from_millis(500);
/// Limits the bytes per second spent on retrying a blocked message. Each attempt is written to the
/// Raft log, so a large message is retried less often.
const BLOCKED_BYTES_PER_SECOND: u32 = 1 << 20;
/// How long a blocked commit is retried. The time is limited because the connection may stop
/// reading meanwhile, and then cannot notice that the client is gone.
const BLOCKED_MAX: Duration = Duration::from_secs(30);

pub(crate) enum Step {
    Publish(Box<Publication>),
    /// A refused publish. It commits nothing, but is queued as a step so that its error is sent in
    /// order with the other acknowledgements.
    Refuse {
        qos: u8,
        id: u16,
        fault: Fault,
    },
    /// The client's `PUBREL`, for a QoS 2 message that it published.
    Release(u16),
    /// The client's `PUBREC`, for a QoS 2 message delivered to it.
    Received(u16, Box<Delivery<Bytes>>),
    /// The client's `PUBCOMP`, for a QoS 2 message delivered to it.
    Complete(u16),
    /// Stores the positions of QoS 2 messages before they are sent, replacing
    /// [`Exchanges::unreceived`].
    Sending(BTreeSet<u64>),
}

impl Step {
    /// How long to wait before a blocked commit is retried.
    fn retry_interval(&self) -> Duration {
        let Self::Publish(message) = self else {
            return BLOCKED_RETRY;
        };
        let bytes = message.stored.message.value.len() as u64;
        BLOCKED_RETRY.max(Duration::from_secs(bytes) / BLOCKED_BYTES_PER_SECOND)
    }

    /// Whether this step is part of a delivery to the client, rather than a publish from it.
    fn is_outbound(&self) -> bool {
        !matches!(
            self,
            Self::Publish(_) | Self::Refuse { .. } | Self::Release(_)
        )
    }
}

pub(crate) struct Publication {
    pub(crate) stored: Stored,
    pub(crate) qos: u8,
    pub(crate) id: u16,
    /// The topic, if the message is retained.
    pub(crate) retained_for: Option<String>,
}

/// One client action (a `Step`) with the reason code to acknowledge it with.
pub(crate) struct Done {
    pub(crate) step: Step,
    pub(crate) code: Code,
    _charge: Option<Charge>,
}

/// The result of a commit: its batch, the session's QoS 2 state after it, and the transaction's
/// outcome.
type Attempt = (Vec<Done>, Exchanges, std::result::Result<(), Error>);

pub(crate) struct Committer {
    session: Arc<StoredSession>,
    memory: Arc<Memory>,
    protocol: Version,
    /// The version of the session's KV key. Commits require it, so they fail after a takeover.
    pub(crate) fence: u64,
    /// Whether the session outlives its connection, so that its QoS 2 state must be stored.
    is_persistent: bool,
    exchanges: Exchanges,
    waiting: VecDeque<Done>,
    in_flight: Option<BoxFuture<'static, Attempt>>,
    /// The maximum steps per commit. The limit is halved after a refused batch, to isolate a faulty
    /// message.
    batch_max: usize,
    /// How many of the client's own publishes and `PUBREL` packets still await their
    /// acknowledgement.
    unanswered: usize,
    pause: Duration,
    /// How long the first waiting message may still be retried.
    patience: Duration,
    /// Set once the connection has ended. Blocked commits are then no longer retried.
    pub(crate) is_closing: bool,
}

impl Committer {
    pub(crate) fn new(
        session: Arc<StoredSession>,
        memory: Arc<Memory>,
        protocol: Version,
        fence: u64,
        is_persistent: bool,
        exchanges: Exchanges,
    ) -> Self {
        Self {
            session,
            memory,
            protocol,
            fence,
            is_persistent,
            exchanges,
            waiting: VecDeque::new(),
            in_flight: None,
            batch_max: TRANSACTION_MESSAGES_MAX,
            unanswered: 0,
            pause: Duration::ZERO,
            patience: BLOCKED_MAX,
            is_closing: false,
        }
    }

    pub(crate) fn push(&mut self, step: Step, charge: Option<Charge>) {
        self.unanswered += usize::from(!step.is_outbound());
        self.waiting.push_back(Done {
            step,
            code: Code::SUCCESS,
            _charge: charge,
        });
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.in_flight.is_some() || !self.waiting.is_empty()
    }

    /// Whether a publish from the client has not been acknowledged yet.
    pub(crate) fn has_unanswered_publishes(&self) -> bool {
        self.unanswered > 0
    }

    /// Waits for the next commit, and returns its steps. Waits forever if none is pending. Cancel
    /// safe.
    pub(crate) async fn next(&mut self) -> Result<Vec<Done>> {
        loop {
            if self.in_flight.is_none() && !self.waiting.is_empty() {
                self.in_flight = Some(self.start_commit());
            }
            let Some(in_flight) = &mut self.in_flight else {
                self.waiting.shrink_to(4);
                return std::future::pending().await;
            };
            let (batch, exchanges, outcome) = in_flight.await;
            self.in_flight = None;
            let Err(error) = outcome else {
                self.exchanges = exchanges;
                let answered = batch.iter().filter(|it| !it.step.is_outbound()).count();
                self.unanswered -= answered;
                if answered > 0 {
                    self.patience = BLOCKED_MAX;
                }
                self.batch_max += self.batch_max / 16 + 1;
                self.batch_max = self.batch_max.min(TRANSACTION_MESSAGES_MAX);
                return Ok(batch);
            };
            self.requeue_refused_batch(batch, &error)?;
        }
    }

    /// Requeues a refused batch so that the next attempt makes progress. The batch is halved or
    /// delayed, or its only publish is replaced by a refusal to the client.
    fn requeue_refused_batch(&mut self, mut batch: Vec<Done>, error: &Error) -> Result {
        let Error::Refused(refusal) = error else {
            return Err(error.into());
        };
        match refusal.unmet {
            Some(Unmet::Require { .. }) => return Err(Fault::taken_over()),
            // A delivery's lease was lost, so close the connection. On the next connection, the
            // message is redelivered with the same packet id.
            Some(_) => return Err(Fault::new(Code::UNSPECIFIED_ERROR, &refusal.message)),
            None => {}
        }
        let is_full = matches!(
            refusal.reason,
            Reason::QueueFull | Reason::QuotaReached | Reason::NoSpace
        ) && refusal.details.get("fits") != Some("never");
        let may_wait =
            !self.is_closing && !self.patience.is_zero() && !self.memory.are_publishers_waiting();
        match &mut batch[..] {
            [Done { step, .. }] => match step {
                Step::Publish(message) if message.qos > 0 && self.protocol == Version::V5 => {
                    *step = Step::Refuse {
                        qos: message.qos,
                        id: message.id,
                        fault: error.into(),
                    };
                }
                // The client cannot be sent an error for this step, so retry it until there is
                // space.
                _ if is_full && may_wait => {
                    self.pause = step.retry_interval();
                    self.patience = self.patience.saturating_sub(self.pause);
                }
                _ => return Err(error.into()),
            },
            several => self.batch_max = several.len() / 2,
        }
        for done in batch.into_iter().rev() {
            self.waiting.push_front(done);
        }
        // Commit the acknowledgements of deliveries first. They remove messages from the client's
        // queue, and so may free the space that the publishes need.
        (self.waiting.make_contiguous()).sort_by_key(|done| !done.step.is_outbound());
        Ok(())
    }

    fn start_commit(&mut self) -> BoxFuture<'static, Attempt> {
        let mut batch = self.take_next_batch();
        let mut exchanges = self.exchanges.clone();
        let (transaction, published) = self.build_transaction(&mut batch, &mut exchanges);
        let pause = std::mem::take(&mut self.pause);
        Box::pin(async move {
            let Some(transaction) = transaction else {
                return (batch, exchanges, Ok(()));
            };
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            // Do not wait for a partition that is down. MQTT acknowledges in order, so the wait
            // would block all topics.
            let transaction = transaction.wait_for_blocked_arrival(std::future::ready(()));
            let outcome = transaction.commit_skipping(Tolerance::Unroutable).await;
            let outcome = outcome.map(|(_, skipped)| {
                let unroutable = skipped.unroutable.iter();
                for at in unroutable.filter_map(|nth| published.get(*nth as usize)) {
                    batch[*at].code = Code::NO_MATCHING_SUBSCRIBERS;
                }
            });
            (batch, exchanges, outcome)
        })
    }

    fn take_next_batch(&mut self) -> Vec<Done> {
        let mut bytes = 0;
        // Reserve one part of the transaction for the KV key that stores the QoS 2 state.
        let mut parts = 1;
        let fits = |done: &&Done| {
            match &done.step {
                Step::Publish(message) => {
                    let message_bytes = message.stored.message.value.len();
                    let is_retained = usize::from(message.retained_for.is_some());
                    bytes += message_bytes * (1 + is_retained);
                    parts += is_retained;
                }
                Step::Received(..) => parts += 1,
                _ => {}
            }
            bytes <= BATCH_BYTES && parts <= TRANSACTION_PARTS_MAX
        };
        let count = self.waiting.iter().take(self.batch_max).take_while(fits);
        let count = count.count().max(1);
        self.waiting.drain(..count).collect()
    }

    /// Applies a batch to the QoS 2 state in `exchanges`. Returns the transaction to commit, or
    /// `None` if nothing must be stored. Also returns the index in `batch` of each published
    /// message.
    fn build_transaction(
        &self,
        batch: &mut [Done],
        exchanges: &mut Exchanges,
    ) -> (Option<Transaction>, Vec<usize>) {
        let mut transaction = self.session.client.transaction();
        let mut published = Vec::new();
        let mut retained = BTreeMap::new();
        let mut has_changes = false;
        for (at, Done { step, code, .. }) in batch.iter_mut().enumerate() {
            *code = Code::SUCCESS;
            match &*step {
                Step::Publish(message)
                    if message.qos < 2 || exchanges.inbound.insert(message.id) =>
                {
                    let Stored {
                        message: content,
                        content_type,
                    } = &message.stored;
                    transaction =
                        transaction.publish_via(topics::EXCHANGE, content.clone(), content_type);
                    published.push(at);
                    retained.extend(
                        message
                            .retained_for
                            .as_ref()
                            .map(|it| (it, &message.stored)),
                    );
                }
                Step::Publish(_) | Step::Refuse { .. } => {}
                Step::Release(id) => {
                    if !exchanges.inbound.remove(id) {
                        *code = Code::PACKET_ID_NOT_FOUND;
                    }
                }
                Step::Received(id, delivery) => {
                    exchanges.outbound.insert(*id);
                    exchanges.unreceived.remove(&delivery.position);
                    transaction = transaction.ack(delivery);
                    has_changes = true;
                }
                Step::Complete(id) => {
                    exchanges.outbound.remove(id);
                    (exchanges.unreceived).retain(|position| packet_id(*position) != *id);
                }
                Step::Sending(positions) => exchanges.unreceived.clone_from(positions),
            }
        }
        for (topic, stored) in retained {
            let key = format!("{RETAINED_PREFIX}{topic}");
            transaction = match stored.message.value.is_empty() {
                true => transaction.delete(&key),
                false => transaction.put_for(&key, stored.encode(), stored.message.meta.ttl),
            };
        }
        if self.is_persistent && *exchanges != self.exchanges && !planted(Bug::PacketIdsUnstored) {
            let key = format!("{PACKETS_PREFIX}{}", self.session.calls.client_id());
            transaction = match exchanges.encode() {
                value if value.is_empty() => transaction.delete(&key),
                value => transaction.put(&key, value),
            };
            has_changes = true;
        }
        let transaction = transaction.require_version(&self.session.key(), self.fence);
        let is_needed = has_changes || !published.is_empty();
        (is_needed.then_some(transaction), published)
    }
}

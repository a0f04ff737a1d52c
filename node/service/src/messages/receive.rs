//! One-shot receive: leases up to n messages to a caller that keeps no stream open.
//!
//! The call attaches a [one-shot session](one_shot) with a credit of n, waits for a lease, sets the
//! credit to 0, and returns the messages that the session then holds. If messages are ready, the
//! whole call needs only one log entry, the attach.

use std::time::Duration;

use bytes::Bytes;
use quorate_machine::command::{Attach, Credit, Detach, Outcome, Role, Settle, SettleRange};
use quorate_machine::effect::Lease;
use quorate_machine::limits::{
    LEASE_MS_MAX, LEASE_MS_MIN, PEEK_BYTES_MAX, SESSION_TIMEOUT_MS_MIN, SETTLE_MESSAGES_MAX,
};
use quorate_machine::read;
use quorate_machine::reply::{Attached, Problem, Refusal};
use quorate_machine::versions::{EXCHANGES, OUTBOXES};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::consume::Delivery;
use super::kv::WAIT_MS_MAX;
use crate::budgets::send_budget::Permit;
use crate::error::{CommandError, Unavailable};
use crate::shards::Shard;
use crate::shards::delivery::{Notification, one_shot};
use crate::{Context, Service, checked_count, memory_cost, or_default, validate_and_authorize};

/// The maximum number of messages per call, chosen so that they fit in one settle.
pub const COUNT_MAX: u32 = SETTLE_MESSAGES_MAX as u32;

/// What a caller wants to receive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Receive {
    /// The queue.
    pub queue: String,
    /// The subscription; empty means `default`.
    pub subscription: String,
    /// The maximum number of messages; 0 means 1.
    pub count: u32,
    /// The maximum bytes, unless the first message is larger; 0 means the largest allowed value.
    pub bytes: usize,
    /// How long to wait for the first message.
    pub wait_ms: u64,
    /// The lease duration; 0 means the subscription's setting.
    pub lease_ms: u64,
    /// The consumer's name in listings.
    pub name: String,
    /// Whether the caller has already reserved memory for the response. A caller that holds send
    /// budget must not wait for more.
    pub has_memory: bool,
}

/// The result of a receive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Received {
    /// The messages, in delivery order.
    pub deliveries: Vec<Delivery>,
    /// The subscription acknowledges on delivery, so there are no leases to settle.
    pub is_acknowledged: bool,
}

/// An encoded response, with its share of the send budget.
pub type Encoded = (Bytes, Option<Permit>);
/// Encodes the response for the caller's protocol. It may be called more than once.
pub type Encode = Box<dyn Fn(&Received) -> Result<Bytes, CommandError> + Send + Sync>;

type Reply = oneshot::Sender<Result<Encoded, CommandError>>;

struct Call {
    service: Service,
    context: Context,
    shard: Shard,
    attached: Attached,
    /// Queue and subscription.
    source: (String, String),
    encode: Encode,
    has_memory: bool,
}

impl Service {
    /// Leases messages. The leases last until they are settled or expire, even across a leader
    /// change. Memory for the response is reserved before any message is acknowledged, so a lack of
    /// memory cannot lose acknowledged messages.
    ///
    /// # Errors
    /// See [`CommandError`]. Messages that a failed call has leased are delivered again.
    pub async fn receive(
        &self,
        context: &Context,
        wanted: Receive,
        encode: Encode,
    ) -> Result<Encoded, CommandError> {
        let credit = checked_count("count", wanted.count, 1, COUNT_MAX)?;
        Refusal::unless_at_most("wait_ms", wanted.wait_ms, WAIT_MS_MAX, "ms")?;
        if !matches!(wanted.lease_ms, 0 | LEASE_MS_MIN..=LEASE_MS_MAX) {
            let problem = Problem::NotWithin {
                found: wanted.lease_ms,
                min: LEASE_MS_MIN,
                max: LEASE_MS_MAX,
            };
            return Err(Refusal::Invalid {
                field: "lease_ms",
                problem,
            }
            .into());
        }
        let deadline = Instant::now() + Duration::from_millis(wanted.wait_ms);
        let source = (wanted.queue, or_default(wanted.subscription));
        // Attach as a passive consumer. An auto-delete queue ignores passive consumers, so the end
        // of this short session does not delete the queue.
        let version = self.shard(context)?.replica.written_version();
        let has_roles = version >= EXCHANGES;
        let attach = Attach {
            namespace: context.namespace().into(),
            queue: source.0.clone(),
            subscription: source.1.clone(),
            session: one_shot::name(self.random_id()),
            credit,
            session_timeout_ms: SESSION_TIMEOUT_MS_MIN,
            name: wanted.name,
            credit_bytes: if wanted.bytes == 0 {
                PEEK_BYTES_MAX
            } else {
                wanted.bytes.min(PEEK_BYTES_MAX)
            } as u64,
            role: if has_roles {
                Role::Passive
            } else {
                Role::Shared
            }
            .into(),
            once: version >= OUTBOXES,
            ..Attach::default()
        };
        let shard = self.shard(context)?.clone();
        let command = validate_and_authorize(context, attach.into())?;
        let permit = self
            .0
            .admission
            .command_permit(context.owner(), memory_cost(&command))
            .await?;
        let service = self.clone();
        let context = context.clone();
        let (reply, received) = oneshot::channel();
        // Run in a separate task, so that the session is cleaned up if the caller goes away, even
        // during the attach.
        self.0.streams.spawn(async move {
            match service
                .propose_with::<Attach>(&context, command, permit)
                .await
            {
                Ok(attached) => {
                    let call = Call {
                        service,
                        context,
                        shard,
                        attached,
                        source,
                        encode,
                        has_memory: wanted.has_memory,
                    };
                    call.run(deadline, wanted.lease_ms, reply).await;
                }
                Err(e) => drop(reply.send(Err(e))),
            }
        });
        received.await.unwrap_or(Err(CommandError::Unknown))
    }
}

impl Call {
    async fn run(self, deadline: Instant, lease_ms: u64, mut reply: Reply) {
        let Attached {
            consumer,
            generation,
            ..
        } = self.attached;
        let notifications = self.shard.hub.open(
            consumer,
            generation,
            Duration::from_millis(SESSION_TIMEOUT_MS_MIN),
        );
        let result = tokio::select! {
            biased;
            () = reply.closed() => Err(CommandError::Unknown),
            result = Box::pin(self.receive(notifications, deadline, lease_ms)) => result,
            why = self.shard.lost_namespace(self.context.namespace()) => Err(why.into()),
            why = self.service.access_changed(&self.context) => Err(why.into()),
            () = self.service.0.stopping.cancelled() => Err(Unavailable::ShuttingDown.into()),
        };
        let has_leases = result
            .as_ref()
            .is_ok_and(|(it, _)| !it.deliveries.is_empty() && !it.is_acknowledged);
        if reply.send(result.map(|(_, encoded)| encoded)).is_err() || !has_leases {
            let detach = self.shard.proposer.propose(
                Detach {
                    consumer,
                    generation,
                    died: false,
                }
                .into(),
            );
            // If this fails, the leader's session timer ends the session.
            let _ = self.service.0.stopping.run_until_cancelled(detach).await;
        }
        self.shard.hub.lost(consumer, generation);
    }

    async fn receive(
        &self,
        mut notifications: mpsc::Receiver<Notification>,
        deadline: Instant,
        lease_ms: u64,
    ) -> Result<(Received, Encoded), CommandError> {
        let nothing = || {
            Ok((
                Received::default(),
                ((self.encode)(&Received::default())?, None),
            ))
        };
        let Attached {
            consumer,
            generation,
            settings,
            ..
        } = self.attached;
        if self.held_leases()?.is_empty() {
            let queue = &self.source.0;
            tokio::select! {
                biased;
                _ = notifications.recv() => {}
                () = tokio::time::sleep_until(deadline) => return nothing(),
                partitions = self.shard.await_partitions(self.context.namespace(), queue) => {
                    let queue = queue.clone();
                    return Err(Refusal::PartitionRequired { queue, partitions }.into());
                }
            }
        }
        // If messages were ready, the attach has already set the credit to 0.
        if read::consumer(&self.shard.state().read(), consumer)?
            .is_none_or(|session| session.credit > 0)
        {
            let stop = Credit {
                consumer,
                generation,
                credit: 0,
                away: 0,
            };
            match self.service.propose(&self.context, stop).await {
                // The session has ended, for example because its queue was deleted. The next call
                // reports the cause.
                Err(CommandError::Refused(Refusal::UnknownConsumer)) => return nothing(),
                done => done?,
            }
        }
        if lease_ms != 0 && !settings.auto_ack {
            self.settle(&self.held_leases()?, Outcome::Extend, lease_ms)
                .await?;
        }
        let leases = self.held_leases()?;
        let ((mut received, mut bytes), permit) = if self.has_memory {
            (self.load_response(&leases)?.0, None)
        } else {
            self.service
                .send_budget()
                .build_response(self.context.owner(), || self.load_response(&leases))
                .await?
        };
        if settings.auto_ack {
            let refused = self.settle(&leases, Outcome::Ack, 0).await?;
            if !refused.is_empty() {
                received
                    .deliveries
                    .retain(|one| !refused.iter().any(|range| range.contains(&one.position)));
                bytes = (self.encode)(&received)?;
            }
        }
        self.record_deliveries(&received.deliveries);
        Ok((received, (bytes, permit)))
    }

    fn held_leases(&self) -> Result<Vec<Lease>, CommandError> {
        Ok(read::held(&self.shard.state().read(), self.attached.consumer)?.leases)
    }

    /// Settles the leases with one outcome. Returns the positions that the session no longer held.
    async fn settle(
        &self,
        leases: &[Lease],
        outcome: Outcome,
        delay_ms: u64,
    ) -> Result<Vec<std::ops::Range<u64>>, CommandError> {
        if leases.is_empty() {
            return Ok(Vec::new());
        }
        let range = |&Lease {
                         first_position,
                         count,
                         first_token,
                         ..
                     }| SettleRange {
            first_position,
            count,
            first_token,
            outcome: outcome.into(),
            delay_ms,
            reason: 0,
        };
        let ranges = leases.iter().map(range).collect();
        let settle = Settle {
            consumer: self.attached.consumer,
            ranges,
            reasons: Vec::new(),
        };
        let refused = self.service.propose(&self.context, settle).await?.refused;
        Ok(refused
            .iter()
            .map(|it| it.first_position..it.first_position + u64::from(it.count))
            .collect())
    }

    /// Loads the messages and encodes the response. Also returns the encoded length.
    fn load_response(&self, leases: &[Lease]) -> Result<((Received, Bytes), usize), CommandError> {
        let now_ms = self.shard.time.now_ms();
        let mut deliveries = Vec::new();
        for lease in leases {
            let messages = read::lease_messages(&self.shard.state().read(), lease)?;
            deliveries.extend(messages.into_iter().map(|leased| Delivery {
                position: leased.position,
                token: leased.token,
                attempt: lease.attempt,
                redelivered: lease.redelivered,
                published_at_ms: leased.published_at_ms,
                lease_left_ms: lease.deadline_ms.saturating_sub(now_ms),
                message: leased.message,
            }));
        }
        let received = Received {
            deliveries,
            is_acknowledged: self.attached.settings.auto_ack,
        };
        let bytes = (self.encode)(&received)?;
        let length = bytes.len();
        Ok(((received, bytes), length))
    }

    fn record_deliveries(&self, deliveries: &[Delivery]) {
        let now_ms = self.shard.time.now_ms();
        let waited_ms = |one: &Delivery| now_ms.saturating_sub(one.published_at_ms);
        for first in deliveries.iter().filter(|one| one.attempt == 1) {
            self.service.0.meters.handed_out(1, waited_ms(first));
        }
        let traced = deliveries.iter().map(|one| {
            (
                one.position,
                Duration::from_millis(waited_ms(one)),
                &one.message,
            )
        });
        let is_leased = !self.attached.settings.auto_ack;
        self.service
            .0
            .tracer
            .report_delivered(&self.context, &self.source, is_leased, traced);
    }
}

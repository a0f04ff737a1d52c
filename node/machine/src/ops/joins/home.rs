//! Publishes the messages of fan-ins and events from the partition that stores their state.

use bytes::Bytes;
use prost::Message as _;
use quorate_terms::partitions;

use crate::command::{Cargo, Join, Parcel};
use crate::error::Stop;
use crate::joins::{Continuation, Joining};
use crate::message::{Header, Message, attributes};
use crate::names::Name;
use crate::ops::partitioned::split;
use crate::ops::produce::append;
use crate::ops::produce::messages::Messages;
use crate::reply::{Placed, PositionRun, Refusal};
use crate::store::{Read, Store};
use crate::tables::row::{StoredParcel, Transit};
use crate::tables::{QueueId, key};
use crate::tx::Tx;
use crate::work::{Kind, Step};
use crate::{lookup, transit};

/// The partition in which a `Join` (a change to a fan-in or event) is being applied.
pub(super) struct Home {
    pub(super) id: u32,
    /// The name of the namespace, without a partition suffix.
    namespace: String,
    pub(super) partition: u32,
    /// Whether the `Join` was already confirmed to the client, so that it can no longer be refused.
    pub(super) is_accepted: bool,
    /// Whether the same transaction both waits for this event and signals it.
    pub(super) is_paired: bool,
    /// The queue and position of the fan-in's or event's message, once it has been published.
    pub(super) published: Option<Placed>,
}

impl Home {
    pub(super) fn new(id: u32, namespace: &str, is_accepted: bool) -> Self {
        let (name, partition) = partitions::split(namespace);
        let namespace = if name.is_empty() { "default" } else { name }.into();
        Self {
            id,
            namespace,
            partition: partition.unwrap_or(0),
            is_accepted,
            is_paired: false,
            published: None,
        }
    }

    /// The partition that handles the timeout of a fan-in or event.
    pub(super) fn of_timeout(id: u32, then: &Continuation) -> Self {
        Self::new(id, &then.namespace, true)
    }

    /// The partition's name as `namespace@partition`, which [`Self::of_timeout`] parses.
    pub(super) fn name(&self) -> String {
        partitions::bind(&self.namespace, self.partition)
    }

    /// A template for this partition's outboxes to other partitions. It has only the fields that
    /// they all share; the caller fills in the rest.
    pub(super) fn outbox_template(&self) -> Transit {
        Transit {
            namespace: self.namespace.clone(),
            source: self.partition,
            ..Transit::default()
        }
    }

    pub(super) fn queue(&self, rows: &impl Read, name: &str) -> Result<Option<QueueId>, Stop> {
        Ok(lookup::find_queue(
            rows,
            self.id,
            Name::queue("queue", name)?,
        )?)
    }

    /// Refuses a `Join` now if the target queue would later refuse the join's message. Only
    /// partition 0 checks this, because no other partition knows every queue.
    pub(super) fn check_target<S: Store>(
        &self,
        tx: &mut Tx<'_, S>,
        join: &Join,
    ) -> Result<(), Stop> {
        if self.is_accepted || self.partition > 0 {
            return Ok(());
        }
        let unknown = || Refusal::UnknownQueue(join.queue.clone());
        let queue = self.queue(&tx.rows, &join.queue)?.ok_or_else(unknown)?;
        Encoded::of(&decode(join.message.clone()))
            .messages()
            .check_attributes(tx, queue)
    }

    /// Publishes a message to a queue that this partition has.
    pub(super) fn store<S: Store>(
        &self,
        tx: &mut Tx<'_, S>,
        queue: QueueId,
        message: &Encoded,
    ) -> Result<Vec<PositionRun>, Stop> {
        message.messages().check_attributes(tx, queue)?;
        let plan = append::plan(tx, queue, message.messages());
        if self.is_accepted {
            let first = matches!(plan, Err(Stop::Refused(Refusal::QuotaReached { .. }))).into();
            tx.steps.push(Step {
                time_ms: tx.now_ms,
                kind: Kind::JoinStores,
                queue: queue.queue,
                sub: 0,
                first,
                end: 0,
            });
        }
        Ok(plan?.execute(tx)?)
    }

    /// Publishes the message of a fan-in or event like [`Self::publish`], but exempt from the byte
    /// quota.
    pub(super) fn publish_ignoring_byte_quota<S: Store>(
        &mut self,
        tx: &mut Tx<'_, S>,
        queue: &str,
        message: &Message,
    ) -> Result<(), Stop> {
        Joining::Exempt.with_exemption(tx, |tx| self.publish(tx, queue, message))
    }

    /// Publishes the message of a fan-in or event. If the queue cannot take it now, but the client
    /// was already told that its `Join` succeeded, the message waits in an outbox and is retried.
    pub(super) fn publish<S: Store>(
        &mut self,
        tx: &mut Tx<'_, S>,
        queue: &str,
        message: &Message,
    ) -> Result<(), Stop> {
        let encoded = Encoded::of(message);
        let outbox = Transit {
            queue: queue.into(),
            cargo: Cargo::Unplaced.into(),
            ..self.outbox_template()
        };
        let is_behind = self.is_accepted && tx.rows.get(&key::transit(self.id, &outbox))?.is_some();
        let stored = match self.queue(&tx.rows, queue)? {
            Some(id) if !is_behind && !must_wait_for_relayed_messages(tx, id)? => {
                self.store(tx, id, &encoded)
            }
            None if !self.is_accepted && self.partition > 0 => {
                let from = split::Sender {
                    id: self.id,
                    namespace: self.namespace.as_str(),
                    partition: self.partition,
                };
                split::relay_to_partition_zero(tx, from, queue, encoded.messages())
                    .map(|()| in_transit_positions())
            }
            _ => Err(Refusal::UnknownQueue(queue.into()).into()),
        };
        let positions = match stored {
            Err(Stop::Refused(_)) if self.is_accepted => {
                let parcel = encoded.into_parcel();
                transit::push(
                    tx,
                    self.id,
                    outbox,
                    StoredParcel {
                        parcel,
                        ..StoredParcel::default()
                    },
                )?;
                in_transit_positions()
            }
            stored => stored?,
        };
        self.published = Some(Placed {
            queue: queue.into(),
            positions,
            nth: 0,
        });
        Ok(())
    }
}

/// Whether the message of a fan-in or event must wait, so as not to overtake earlier messages for
/// its queue. This happens if the `Join`'s source partition lacks the queue, and is still relaying
/// earlier messages for it.
fn must_wait_for_relayed_messages<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
) -> Result<bool, Stop> {
    let Some(via) = tx.sent.via.filter(|_| tx.sent.is_behind) else {
        return Ok(false);
    };
    Ok(tx
        .queue(queue)?
        .partitioning
        .as_ref()
        .is_none_or(|row| via.source >= row.count))
}

pub(super) fn in_transit_positions() -> Vec<PositionRun> {
    vec![PositionRun {
        first_position: 0,
        count: 1,
        duplicate: false,
    }]
}

/// A single message, encoded as a batch.
pub(super) struct Encoded {
    lengths: [u32; 1],
    bytes: Bytes,
    attributes: u32,
}

impl Encoded {
    pub(super) fn of(message: &Message) -> Self {
        let bytes = Bytes::from(message.encode_to_vec());
        Self {
            lengths: [bytes.len() as u32],
            bytes,
            attributes: attributes(message),
        }
    }

    pub(super) fn messages(&self) -> Messages<'_> {
        Messages::new(&self.lengths, &self.bytes, self.attributes, 0)
    }

    fn into_parcel(self) -> Parcel {
        let Self {
            lengths,
            bytes,
            attributes,
        } = self;
        Parcel {
            lengths: lengths.into(),
            messages: bytes,
            attributes,
            ..Parcel::default()
        }
    }
}

/// Decodes a message that was already validated as part of its `Join`.
pub(super) fn decode(encoded: Bytes) -> Message {
    Message::decode(encoded).unwrap_or_default()
}

pub(super) fn with_header(mut message: Message, name: &str, value: &str) -> Message {
    message.headers.retain(|header| header.name != name);
    message.headers.push(Header {
        name: name.into(),
        value: value.to_owned().into(),
    });
    message
}

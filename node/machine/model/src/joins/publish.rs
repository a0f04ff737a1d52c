//! Publishes the messages that fan-ins and events trigger. A wait for an event can have a timeout,
//! which this module also sets and cancels.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{Cargo, Join, Reschedule, Retain};
use quorate_machine::limits::JOIN_TIMER_MARGIN_MS;
use quorate_machine::message::{Header, Message, attributes};
use quorate_machine::reply::{Placed, PositionRun, Refusal};
use quorate_machine::work::Kind;
use quorate_terms::joins::{NO_EVENT, TIMEOUT_HEADER};
use serde_json::Value;

use super::Home;
use super::record::text;
use crate::naive::take_step;
use crate::naive::{At, Naive};
use crate::namespaces::path;
use crate::partitions::{Parcel, Placing, RELAYED, Way};

pub(super) fn decode(bytes: impl Into<Bytes>) -> Message {
    Message::decode(bytes.into()).unwrap_or_default()
}

pub(super) fn with_header(mut message: Message, name: &str, value: &str) -> Message {
    message.headers.retain(|header| header.name != name);
    message.headers.push(Header {
        name: name.into(),
        value: value.to_owned().into(),
    });
    message
}

impl Naive {
    /// Publishes the message that a fan-in or event triggers. If the triggering change was already
    /// confirmed to the client, the publish must not fail. In that case, the message goes to an
    /// outbox if its queue rejects it, or if earlier messages already wait there.
    pub(super) fn publish_join_message(
        &mut self,
        home: &mut Home,
        queue: &str,
        message: &Message,
    ) -> Result<(), Refusal> {
        let encoded = vec![Bytes::from(message.encode_to_vec())];
        let way = Way::to_partition_zero(&home.namespace, Cargo::Unplaced, queue);
        let partitioning = self
            .queues
            .get(&path(&home.namespace, queue))
            .and_then(|it| it.partitioning);
        let lacks_queue = |source| partitioning.is_none_or(|row| source >= row.count);
        let stored = match home.is_accepted {
            true if self.has_outbox(&way) || self.transit.behind.is_some_and(lacks_queue) => None,
            true => self.store_join_message(home, queue, message).ok(),
            false if self.must_relay_to_partition_zero(&home.namespace, queue) => {
                Some(self.relay_to_partition_zero(&home.namespace, queue, &encoded)?)
            }
            false => Some(self.store_join_message(home, queue, message)?),
        };
        let positions = stored.unwrap_or_else(|| {
            self.send_parcel(Parcel::new(way, encoded));
            vec![RELAYED]
        });
        home.published = Some(Placed {
            queue: queue.into(),
            positions,
            nth: 0,
        });
        Ok(())
    }

    fn store_join_message(
        &mut self,
        home: &Home,
        queue: &str,
        message: &Message,
    ) -> Result<Vec<PositionRun>, Refusal> {
        let encoded = [Bytes::from(message.encode_to_vec())];
        self.queue_in_any_partition(&home.namespace, queue)?
            .check_messages(&encoded, attributes(message))?;
        let step = home
            .is_accepted
            .then(|| take_step(&mut self.told, |step| step.kind == Kind::JoinStores));
        if step.flatten().is_some_and(|step| step.first == 1) {
            self.reject_if_byte_quota_set(&home.namespace)?;
        }
        self.transit.is_joining = true;
        let positions = self.place_in_partitions(&home.namespace, queue, &encoded);
        self.transit.is_joining = false;
        positions
    }

    /// Starts the timeout of a wait for an event, by storing the timeout message as a delayed
    /// message in this partition. Returns whether that message belongs to another partition, or
    /// `None` if no timer was set.
    pub(super) fn set_timer(
        &mut self,
        home: &mut Home,
        join: &Join,
    ) -> Result<Option<bool>, Refusal> {
        let message = with_header(decode(join.message.clone()), TIMEOUT_HEADER, NO_EVENT);
        let is_elsewhere = match self
            .queue_in_any_partition(&home.namespace, &join.queue)?
            .partitioning
        {
            Some(row) => self.partition_of(&message, row)? != Some(row.own),
            None => false,
        };
        let queue = self.queue_in_any_partition(&home.namespace, &join.queue)?;
        let Retain {
            for_ms,
            bytes,
            count,
            latest_per_key,
            ..
        } = queue.settings.retain;
        let has_lag_limit = queue.subs.values().any(|sub| sub.settings.max_lag > 0);
        let has_limit =
            !queue.subs.is_empty() && queue.settings.max_length | queue.settings.max_bytes != 0;
        let is_bounded =
            has_limit || [for_ms, bytes, count] != [0; 3] || latest_per_key || has_lag_limit;
        if home.is_paired || is_elsewhere && is_bounded || queue.settings.workflow() {
            queue.check_messages(std::slice::from_ref(&join.message), attributes(&message))?;
            home.published = Some(Placed {
                queue: join.queue.clone(),
                positions: vec![RELAYED],
                nth: 0,
            });
            return Ok(None);
        }
        let delay_ms = join.timeout_ms.max(1) + u64::from(is_elsewhere) * JOIN_TIMER_MARGIN_MS;
        let placing = std::mem::replace(&mut self.transit.placing, Placing::Chosen);
        let positions = self.store_join_message(
            home,
            &join.queue,
            &Message {
                delay_ms,
                ..message
            },
        );
        self.transit.placing = placing;
        home.published = Some(Placed {
            queue: join.queue.clone(),
            positions: positions?,
            nth: 0,
        });
        Ok(Some(is_elsewhere))
    }

    /// Cancels the message with this id if it is still delayed, and returns it without its delay.
    pub(super) fn cancel_timer(
        &mut self,
        home: &Home,
        then: &Value,
        id: &str,
    ) -> Result<Option<Message>, Refusal> {
        let queue = text(&then["queue"]);
        let Some(found) = self.queues.get(&path(&home.namespace, queue)) else {
            return Ok(None);
        };
        let position = then["timer"]
            .as_u64()
            .or_else(|| found.find_id(id).filter(|_| then["epoch"].is_null()));
        let Some(position) = position.filter(|at| found.keeps_unscanned(*at)) else {
            return Ok(None);
        };
        if found
            .subs
            .values()
            .any(|sub| sub.find(position).is_some_and(|row| row.at == At::Unseen))
        {
            return Err(Refusal::Postponed);
        }
        let message = Message {
            delay_ms: 0,
            deliver_at_ms: 0,
            ..found.message(position).content.clone()
        };
        let namespace = home.namespace.clone();
        let cancel = Reschedule {
            namespace,
            queue: queue.into(),
            position,
            ..Reschedule::default()
        };
        Ok(self.reschedule(&cancel).ok().map(|_| message))
    }
}

//! Deletes fan-ins and events, and cancels waits for events, from any partition.

use prost::Message as _;
use quorate_machine::command::{Cancel, Cargo, Join, Put};
use quorate_machine::message::Message;
use quorate_machine::reply::Refusal;

use super::Home;
use super::record::{Record, text};
use crate::fields;
use crate::naive::Naive;
use crate::namespaces::path;
use crate::partitions::{Parcel, Placing, Way, partition};

impl Naive {
    pub(super) fn join_record_at(&self, namespace: &str, key: &str) -> Option<Record> {
        self.kv.get(&path(namespace, key)).and_then(Record::of)
    }

    /// Relays the deletion of a fan-in or event, or the cancellation of a wait, to partition 0.
    /// Does nothing if `key` has a value in this partition. Returns whether it relayed.
    fn relay_removal(
        &mut self,
        namespace: &str,
        key: &str,
        queue: &str,
        keeps_open: bool,
    ) -> Result<bool, Refusal> {
        let is_vacant = !self.kv.contains_key(&path(namespace, key))
            || self
                .join_record_at(namespace, key)
                .is_some_and(|record| record.kind == "relayed");
        if self.has_joins && is_vacant && partition(namespace) > 0 {
            let join = Join {
                key: key.into(),
                queue: queue.into(),
                removes: true,
                keeps_open,
                ..Join::default()
            };
            let way = Way::to_partition_zero(namespace, Cargo::Joins, "");
            self.check_outbox_capacity(&way)?;
            self.send_parcel(Parcel::new(way, vec![join.encode_to_vec().into()]));
            return Ok(true);
        }
        Ok(false)
    }

    pub(super) fn receive_removal(&mut self, namespace: &str, join: &Join) -> Result<(), Refusal> {
        let Join { key, queue, .. } = join.clone();
        if self.join_record_at(namespace, &key).is_none() {
            Ok(())
        } else if queue.is_empty() {
            let put = Put {
                key,
                delete: true,
                ..Put::default()
            };
            self.write_key(namespace, &put, join.keeps_open).map(drop)
        } else if self.queues.contains_key(&path(namespace, &queue)) {
            self.cancel_message(
                namespace,
                &Cancel {
                    queue,
                    id: key,
                    if_delayed: true,
                    ..Cancel::default()
                },
            )
        } else {
            Ok(())
        }
    }

    /// Applies a client's write, which may delete a fan-in or an event.
    pub(crate) fn write_key(
        &mut self,
        namespace: &str,
        put: &Put,
        keeps_open: bool,
    ) -> Result<u64, Refusal> {
        if put.delete
            && ["fan-in/", "event/"]
                .iter()
                .any(|prefix| put.key.starts_with(prefix))
        {
            let is_open = |record: Record| {
                record.is_open_fan_in()
                    || record.kind.starts_with("waiting")
                    || ["early", "expired_fan_in"].contains(&&*record.kind)
            };
            if keeps_open
                && self
                    .join_record_at(namespace, &put.key)
                    .is_some_and(is_open)
            {
                return Ok(0);
            }
            self.relay_removal(namespace, &put.key, "", keeps_open)?;
            self.detach_waiter(namespace, put)?;
        }
        self.put_key(namespace, put, false, true)
    }

    /// Keeps a pending wait's timeout alive when the event's record is about to be deleted. The
    /// timeout message becomes an ordinary delayed message in the partition that it belongs to.
    fn detach_waiter(&mut self, namespace: &str, put: &Put) -> Result<(), Refusal> {
        let Some(Record { kind, body }) = self.join_record_at(namespace, &put.key) else {
            return Ok(());
        };
        let Some(due_ms @ 1..) = body["due_ms"].as_u64() else {
            return Ok(());
        };
        let mut home = Home::new(namespace, true);
        let message = match kind.as_str() {
            "waiting" => self.cancel_timer(&home, &body, &put.key)?,
            _ => self.untimed_waiter_message(&home, &body),
        };
        let Some(message) = message else {
            return Ok(());
        };
        let delay_ms = due_ms.saturating_sub(self.now_ms);
        let placing = std::mem::replace(&mut self.transit.placing, Placing::Passing);
        let published = self.publish_join_message(
            &mut home,
            text(&body["queue"]),
            &Message {
                delay_ms,
                ..message
            },
        );
        self.transit.placing = placing;
        published
    }

    /// Cancels the wait for an event, if `cancel` names one. Returns true if that completes the
    /// cancel, and false if the caller must still cancel a message in this partition.
    pub(crate) fn cancel_waiter(
        &mut self,
        namespace: &str,
        cancel: &Cancel,
    ) -> Result<bool, Refusal> {
        if cancel.position != 0
            || !cancel.id.starts_with("event/")
            || fields::check_key(&cancel.id).is_err()
        {
            return Ok(false);
        }
        let is_relayed =
            cancel.if_delayed && self.relay_removal(namespace, &cancel.id, &cancel.queue, false)?;
        if is_relayed && !self.queues.contains_key(&path(namespace, &cancel.queue)) {
            return Ok(true);
        }
        self.queue(namespace, &cancel.queue)?;
        self.reschedule_untimed(namespace, &cancel.queue, &cancel.id, 0)
    }
}

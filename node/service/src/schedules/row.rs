//! The stored form of a schedule in the key-value store.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{Condition, Put, Require, RequireVersion};
use quorate_machine::message::Message;
use quorate_machine::reply::Refusal;

use crate::messages::transactions::Transaction;

/// The maximum size of a schedule's message. It has to fit in a KV value together with the other
/// fields.
const MESSAGE_BYTES_MAX: usize = 60 * 1024;

/// The KV value that stores a schedule. The protobuf tags must never change.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Row {
    #[prost(string, tag = "1")]
    pub(super) cron: String,
    #[prost(string, tag = "2")]
    pub(super) time_zone: String,
    #[prost(string, tag = "3")]
    pub(super) queue: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) message: Bytes,
    #[prost(bool, tag = "5")]
    pub(super) skip_missed: bool,
    #[prost(uint64, tag = "6")]
    pub(super) next_ms: u64,
    #[prost(uint64, tag = "7")]
    pub(super) last_ms: u64,
    /// The id of the user who set the schedule; 0 if there were no users, or before format
    /// version 2.
    #[prost(uint64, tag = "8")]
    pub(super) owner: u64,
    /// Whether the schedule is paused. Older nodes ignore this field, so a paused schedule also has
    /// `next_ms` set to 0 to keep them from publishing.
    #[prost(bool, tag = "9")]
    pub(super) paused: bool,
}

/// Builds a transaction that writes or deletes the schedule's key if it still has `version`.
pub(super) fn build_write(key: &str, version: u64, row: Option<&Row>) -> Transaction {
    let value: Bytes = row
        .map(|row| row.encode_to_vec().into())
        .unwrap_or_default();
    let condition = Condition::Version(RequireVersion {
        key: key.into(),
        version,
    });
    Transaction {
        bytes: key.len() + value.len(),
        require: vec![Require {
            condition: Some(condition),
        }],
        put: vec![Put {
            key: key.into(),
            value,
            delete: row.is_none(),
            ..Put::default()
        }],
        ..Transaction::default()
    }
}

/// Checks that a message is valid for a schedule.
pub(super) fn check_message(message: &Bytes) -> Result<(), Refusal> {
    Refusal::unless_at_most("message", message.len(), MESSAGE_BYTES_MAX, "bytes")?;
    quorate_machine::admit(message, || u64::MAX)?;
    let invalid = |problem: &str| Refusal::Invalid {
        field: "message",
        problem: problem.into(),
    };
    let message = Message::decode(message.clone()).map_err(|_| invalid("cannot be decoded"))?;
    if !message.id.is_empty() || message.deliver_at_ms != 0 {
        return Err(invalid(
            "must not have an id or a delivery time, because it is published repeatedly",
        ));
    }
    Ok(())
}

//! The parts of commands that concern schema validation. A queue's *rule* identifies the schema
//! that its message bodies must match. The leader validates the bodies, and the state machine only
//! checks that the leader used each queue's current rule. Since version 7.

use super::QueueSettings;

/// The special schema id meaning that each body names its own schema version
/// ([`QueueSettings::schema_prefix`]). Any other nonzero rule is the id of a fixed schema.
pub const PREFIX_RULE: u32 = u32::MAX;

impl QueueSettings {
    /// The queue's schema rule: the id of the schema that message bodies must match, or
    /// `PREFIX_RULE`. 0 means that bodies are not validated.
    pub fn rule(&self) -> u32 {
        match self.schema_prefix() {
            true => PREFIX_RULE,
            false => self.schema_id() as u32,
        }
    }

    /// Whether any schema setting is given.
    pub(crate) fn has_schema_settings(&self) -> bool {
        self.schema_id.is_some() || self.schema_prefix.is_some()
    }
}

/// States that the leader validated a transaction's messages for one queue against that queue's
/// schema.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Validated {
    /// The queue's name. The validation covers every batch, fan-in and event of the transaction
    /// that names this queue.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// Identifies the schema that the leader validated against. See [`QueueSettings::rule`].
    #[prost(uint32, tag = "2")]
    pub rule: u32,
    /// The validated messages that are routed to the queue by subject or exchange. Each is given by
    /// its index among all messages of the transaction, in ascending order.
    #[prost(uint32, repeated, tag = "3")]
    pub routed: Vec<u32>,
    /// The indexes of the routed messages that violate the schema. If the transaction tolerates
    /// rejections, the queue rejects only these messages.
    #[prost(uint32, repeated, tag = "4")]
    pub invalid: Vec<u32>,
}

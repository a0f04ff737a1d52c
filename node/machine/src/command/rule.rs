//! What commands say about the schemas of queues. The leader validates bodies, and the state
//! machine only checks that it used each queue's current *rule*. Since version 7.

use super::QueueSettings;

/// The rule of a queue with [`QueueSettings::schema_prefix`]. Any other rule is a schema's id.
pub const PREFIX_RULE: u32 = u32::MAX;

impl QueueSettings {
    /// What the queue requires of bodies; 0: nothing.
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

/// States that a transaction's messages for one queue have passed a rule.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Validated {
    /// The queue. This covers every batch and join that names it.
    #[prost(string, tag = "1")]
    pub queue: String,
    /// See [`QueueSettings::rule`].
    #[prost(uint32, tag = "2")]
    pub rule: u32,
    /// The routed messages that it covers too, as ascending indexes among all messages of the
    /// transaction.
    #[prost(uint32, repeated, tag = "3")]
    pub routed: Vec<u32>,
    /// Those that break the rule. The queue rejects them, if the transaction tolerates that.
    #[prost(uint32, repeated, tag = "4")]
    pub invalid: Vec<u32>,
}

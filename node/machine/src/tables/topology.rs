//! Row types for exchanges, bindings and queue options.

use super::user::Owner;
use crate::command::{Binding, Exchange, QueueOptions};

/// A queue's options, such as its dead-letter exchange. See [`super::Table::Options`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Options {
    #[prost(message, required, tag = "1")]
    pub options: QueueOptions,
    /// The queue's name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Dead letters are published on behalf of this user.
    #[prost(message, optional, tag = "3")]
    pub owner: Option<Owner>,
    /// When the queue's expiry timer in [`super::Table::Deadline`] fires; 0 if no expiry is
    /// scheduled.
    #[prost(uint64, tag = "4")]
    pub expires_at_ms: u64,
}

/// An exchange and the user who declared it. See [`super::Table::Exchange`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct OwnedExchange {
    #[prost(message, required, tag = "1")]
    pub exchange: Exchange,
    /// Messages go to the alternate exchange on behalf of this user.
    #[prost(message, optional, tag = "2")]
    pub owner: Option<Owner>,
    /// The bytes charged to the namespace's quota; 0 if it was created before version 6.
    #[prost(uint64, tag = "3")]
    pub charged_bytes: u64,
}

/// A binding and the users who declared it. See [`super::Table::Binding`].
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct OwnedBinding {
    #[prost(message, required, tag = "1")]
    pub binding: Binding,
    #[prost(message, optional, tag = "2")]
    pub owner: Option<Owner>,
    /// Whether the target is an auto-delete exchange. Such bindings are counted in the namespace's
    /// `cascading`.
    #[prost(bool, tag = "3")]
    pub cascades: bool,
    /// The bytes charged to the namespace's quota; 0 if it was created before version 6.
    #[prost(uint64, tag = "4")]
    pub charged_bytes: u64,
}

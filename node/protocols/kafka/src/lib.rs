//! Serves Kafka's protocol on a Quorate node.
//!
//! `connection` reads requests and authenticates. `log` produces and fetches on the leader of a
//! partition. `topics`, `groups` and `transactions` run on the leader of the namespace's first
//! shard, its *home*, and keep their state in its `ledger`. `share` serves share groups. `cluster`
//! calls other nodes, and `peer_calls` answers them. All of these use `state`.

/// Builds a protocol message with some fields set, since the library's structs allow no literals.
macro_rules! build {
    ($($type:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        let mut built = $($type)::+::default();
        $(built.$field = build!(@value $field $($value)?);)*
        built
    }};
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
}

mod caller;
mod cluster;
mod connection;
mod fault;
mod frame;
mod gateway;
mod groups;
mod ledger;
pub mod limits;
mod log;
mod operations;
mod peer_calls;
mod settings;
mod share;
mod state;
mod topics;
mod transactions;
pub mod wire;

pub use connection::dispatch::decode_only;
pub use gateway::Gateway;
pub use state::Config;

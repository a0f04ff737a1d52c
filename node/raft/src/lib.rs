//! Wraps openraft in a non-generic API.
//!
//! openraft's generic code is compiled wherever it is instantiated, so only this crate instantiates
//! it. The rest of the node uses a [`Replica`] to propose entries, wait for read barriers and find
//! the leader. Storage goes through `quorate-storage` ([`log_store`], [`state_machine`]).
//! Communication uses the peer API of `quorate-proto`: [`network`] is outbound, [`service`] inbound
//! and [`snapshot`] both.

mod addresses;
mod append_codec;
mod arriving;
mod clocks;
mod digest_check;
pub mod directory;
mod disk_health;
mod disk_policy;
mod error;
mod failover;
mod fatal;
mod formation;
mod gate;
mod health;
mod hex;
mod inflight_snapshots;
mod joining;
mod leadership;
mod log_store;
mod membership;
mod meters;
mod network;
pub mod peers;
mod progress;
mod recover;
mod replica;
mod reports;
mod resets;
mod retention;
mod runtime;
pub mod service;
mod settings;
mod snapshot;
mod state_machine;
mod status;
mod throttle;
pub mod transport;
pub mod types;
mod unanswered;
mod upkeep;

pub use addresses::Place;
pub use clocks::AgreedTime;
pub use disk_policy::{LAG_ENTRIES_MAX, Report};
pub use error::Error;
pub use fatal::{End, Fatal};
pub use formation::{Formation, FormationError, Founding};
pub use gate::Gate;
pub use hex::hex;
pub use joining::{Joiner, Refused, TakenIn};
pub use leadership::Leadership;
pub use log_store::LogStore;
pub use membership::{Member, Membership, NotChanged};
pub use meters::Meters;
pub use recover::{Survivor, go_on_alone, known_as, membership_of};
pub use replica::{Follower, HAND_OVER_TIMEOUT, NotDone, Parts, Replica};
pub use reports::{Short, Shortage};
pub use settings::Settings;
pub use state_machine::{Applied, SnapshotData, StateMachine};
pub use status::{ReplicaStatus, ask_to_drain, ask_to_recover, fetch_status};
pub use throttle::Throttle;
pub use upkeep::{SoFar, Upkeep, Work, ask_for_upkeep};

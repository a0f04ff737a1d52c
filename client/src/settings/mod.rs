//! Queue and subscription settings, used in both requests and responses.

mod forward;
mod given;
mod options;
mod queue;
mod subscription;

pub use forward::Forward;
pub(crate) use given::millis;
pub use options::SubscriptionOptions;
pub use queue::{Compression, NewQueue, QueueSettings, Retain};
pub use subscription::{DeliveryOrder, OnExhausted, OnFull, SubscriptionSettings};

//! Queue and subscription settings, used in both requests and responses.

mod forward;
mod given;
mod queue;
mod subscription;

pub use forward::Forward;
pub(crate) use given::millis;
pub use queue::{NewQueue, QueueSettings, Retain};
pub use subscription::{DeliveryOrder, OnExhausted, OnFull, SubscriptionSettings};

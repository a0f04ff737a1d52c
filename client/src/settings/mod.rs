//! Queue and subscription settings, used in both requests and responses.

mod choices;
mod forward;
mod given;
mod options;
mod queue;
mod spec;
mod subscription;

pub use choices::*;
pub use forward::Forward;
pub(crate) use given::millis;
pub use options::SubscriptionOptions;
pub use queue::{NewQueue, QueueSettings, Retain};
pub use spec::QueueSpec;
pub use subscription::{DeliveryOrder, OnExhausted, OnFull, SubscriptionSettings};

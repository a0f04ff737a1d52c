//! Maps AMQP declarations to Quorate objects, for channels and for importing RabbitMQ definitions.

mod arguments;
mod consuming;
pub mod definitions;
mod exchange;
mod policy;
mod queue;
mod reconcile;
mod settings;
mod stored;
mod vhost;

pub(crate) use arguments::Arguments;
pub(crate) use consuming::Consuming;
pub(crate) use exchange::{ExchangeSpec, binding};
pub use policy::{Policies, Policy};
pub(crate) use queue::{OWNER_LABEL, QueueSpec};
pub(crate) use settings::priority_level;
pub use stored::{change_policies, policies};
pub(crate) use vhost::{Vhost, namespace_of};

//! What AMQP declarations mean in Quorate, for channels and for the import of RabbitMQ's definitions.

mod arguments;
pub mod definitions;
mod exchange;
mod policy;
mod queue;
mod vhost;

pub(crate) use arguments::Arguments;
pub(crate) use exchange::{ExchangeSpec, binding};
pub use policy::Policies;
pub(crate) use queue::{Consuming, OWNER_LABEL, QueueSpec, priority};
pub(crate) use vhost::{Vhost, namespace_of};

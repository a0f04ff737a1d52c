//! What the AMQP, MQTT and STOMP gateways have in common: admission, credentials, memory budgets
//! and buffered output.

mod admission;
mod credentials;
pub mod limits;
mod memory;
mod outbox;
mod pauses;

pub use admission::Admission;
pub use credentials::Credentials;
pub use memory::Memory;
pub use outbox::Outbox;
pub use pauses::Pauses;

//! Fan-ins and events. Each has a record in the KV of its namespace's first partition.

/// The keys of fan-ins begin with this.
pub const FAN_IN_PREFIX: &str = "fan-in/";
/// The keys of events begin with this. A waiter's message has its event's key as its id.
pub const EVENT_PREFIX: &str = "event/";
/// The header in which a waiter's message carries its event, as JSON.
pub const EVENT_HEADER: &str = "quorate-event";
/// The header of a message that a timeout has published. Its value says what was missing.
pub const TIMEOUT_HEADER: &str = "quorate-timeout";
/// The `field` detail of the error for a step that conflicts with the stored fan-in or event.
pub const STEP_FIELD: &str = "step";

/// Maximum children of one fan-in.
pub const CHILDREN_MAX: u32 = 100_000;
/// Maximum size of an event's JSON, in bytes. It has to fit in a header.
pub const EVENT_BYTES_MAX: usize = 4096;
/// Maximum encoded size of a message that is stored until its event or timeout, in bytes.
pub const KEPT_MESSAGE_BYTES_MAX: usize = 48 * 1024;
/// How long a finished record recognises repeats, and how long an event waits for its waiter.
pub const KEPT_MS: u64 = 7 * 86_400_000;
/// The value of [`TIMEOUT_HEADER`] in the message of a waiter.
pub const NO_EVENT: &str = "no event";

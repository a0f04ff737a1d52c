//! Constants for joins: fan-ins, which wait for child messages, and events, which wait for a
//! signal. Each keeps its state in the KV of its namespace's first partition.

/// The keys of fan-ins begin with this.
pub const FAN_IN_PREFIX: &str = "fan-in/";
/// The keys of events begin with this. The message that waits for an event has that key as its id.
pub const EVENT_PREFIX: &str = "event/";
/// The header in which a message that waited for an event carries the event's value, as JSON.
pub const EVENT_HEADER: &str = "quorate-event";
/// The header that marks a message as published because a fan-in or an event timed out. Its value
/// says what was missing.
pub const TIMEOUT_HEADER: &str = "quorate-timeout";
/// The `field` detail of the error for a change that conflicts with the stored fan-in or event.
pub const STEP_FIELD: &str = "step";

/// Maximum children of one fan-in.
pub const CHILDREN_MAX: u32 = 100_000;
/// Maximum size of an event's JSON, in bytes. It has to fit in a header.
pub const EVENT_BYTES_MAX: usize = 4096;
/// Maximum encoded size of a message that is stored until its event or timeout, in bytes.
pub const KEPT_MESSAGE_BYTES_MAX: usize = 48 * 1024;
/// How long a finished fan-in or event is kept to recognise repeats, and how long a signal is kept
/// if nothing waits for it yet.
pub const KEPT_MS: u64 = 7 * 86_400_000;
/// The value of [`TIMEOUT_HEADER`] in a message whose wait for an event timed out.
pub const NO_EVENT: &str = "no event";

//! An example project that processes a shop's orders with Quorate. A workflow reserves, charges and
//! ships each order. The README describes each file.

mod checkout;
mod dead_letters;
mod order;
mod quote;
mod report;
mod set_up;

pub use checkout::{checkout, ship};
pub use dead_letters::{correct, describe};
pub use order::{Event, Order, Status, look, place};
pub use quote::{Item, quote};
pub use report::{Report, replay, report};
pub use set_up::{set_up, start_workers};

/// A handler's error. Client errors keep their type inside it, so the worker can still tell which
/// of them are not the handler's fault.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The workflow of orders.
pub const ORDERS: &str = "shop-checkout";
/// Queue of order numbers to ship.
pub const PARCELS: &str = "shop-parcels";
/// Queue that gets a copy of each message whose attempts are exhausted.
pub const DEAD: &str = "shop-dead";
/// Log of order status changes.
pub const EVENTS: &str = "shop-events";
/// Queue to which a schedule publishes a report request each night.
pub const REPORTS: &str = "shop-reports";
/// Queue of price requests.
pub const QUOTES: &str = "shop-quotes";

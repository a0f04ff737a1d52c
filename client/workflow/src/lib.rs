//! An example project that processes a shop's orders with Quorate. Separate workers reserve, charge
//! and ship each order. The README describes each file.

mod dead_letters;
mod order;
mod payment;
mod quote;
mod report;
mod set_up;
mod steps;

pub use dead_letters::{correct, describe};
pub use order::{Event, Order, Status, look, wait_for};
pub use payment::{pay, remind};
pub use quote::{Item, quote};
pub use report::{Report, replay, report};
pub use set_up::{set_up, start_workers};
pub use steps::{charge, reserve, ship};

/// A handler's error. Client errors keep their type inside it, so the worker can still tell which
/// of them are not the handler's fault.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Queue of new orders. An order's position is its unique order number.
pub const ORDERS: &str = "shop-orders";
/// Queue of order numbers to charge.
pub const CHARGES: &str = "shop-charges";
/// Queue of order numbers to ship.
pub const PARCELS: &str = "shop-parcels";
/// Queue of unpaid order numbers. Each message is delayed by a day.
pub const REMINDERS: &str = "shop-reminders";
/// Queue that gets a copy of each message whose attempts are exhausted.
pub const DEAD: &str = "shop-dead";
/// Log of order status changes.
pub const EVENTS: &str = "shop-events";
/// Queue to which a schedule publishes a report request each night.
pub const REPORTS: &str = "shop-reports";
/// Queue of price requests.
pub const QUOTES: &str = "shop-quotes";

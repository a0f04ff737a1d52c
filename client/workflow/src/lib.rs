//! An example project that processes a shop's orders with Quorate. Separate workers reserve, charge and ship
//! each order. The README describes each file.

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

/// Why a handler failed. Errors of the client stay what they are in it, so a worker still sees which of them
/// are nobody's fault.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Queue of new orders. The position of an order is its number: no other order ever gets it.
pub const ORDERS: &str = "shop-orders";
/// Queue of the numbers of orders to charge.
pub const CHARGES: &str = "shop-charges";
/// Queue of the numbers of orders to ship.
pub const PARCELS: &str = "shop-parcels";
/// Queue of the numbers of orders that are to be paid; each message is due a day later.
pub const REMINDERS: &str = "shop-reminders";
/// Queue that gets a copy of whatever the steps give up.
pub const DEAD: &str = "shop-dead";
/// Log of what became of the orders.
pub const EVENTS: &str = "shop-events";
/// Queue in which a schedule asks for a report each night.
pub const REPORTS: &str = "shop-reports";
/// Queue of questions for a price.
pub const QUOTES: &str = "shop-quotes";

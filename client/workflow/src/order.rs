//! The order type, and helpers shared by all processing steps.

use std::time::Duration;

use quorate_client::{Client, Error, KvEntry, Transaction};
use serde::{Deserialize, Serialize};

use crate::{EVENTS, Failure};

/// An order, as sent by the customer and as stored in the KV.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Order {
    /// The ordered item.
    pub item: String,
    /// The payment card, or `None` if the customer pays later.
    pub card: Option<String>,
    /// The shipping address.
    pub address: String,
    /// The current status.
    pub status: Status,
}

/// The status of an order.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Status {
    /// Not processed yet.
    Placed,
    /// The item was out of stock. Final.
    SoldOut,
    /// The item is taken from the stock.
    Reserved,
    /// Waiting for the customer to pay.
    Unpaid,
    /// Still unpaid, and the customer has been reminded.
    Reminded,
    /// Paid.
    Charged,
    /// The card was declined, and the item is back in stock. Final.
    Cancelled,
    /// Completed successfully. Final.
    Shipped,
}

/// A change in an order's status.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// The order number.
    pub order: u64,
    /// The new status.
    pub status: Status,
}

impl Order {
    /// A new order.
    pub fn new(item: &str, card: Option<&str>, address: &str) -> Self {
        let item = item.into();
        let card = card.map(Into::into);
        let address = address.into();
        Self {
            item,
            card,
            address,
            status: Status::Placed,
        }
    }
}

pub(crate) fn key(number: u64) -> String {
    format!("shop/order/{number}")
}

/// Reads an order and its KV entry.
///
/// # Errors
/// The order does not exist, or the cluster is unavailable.
pub async fn look(client: &Client, number: u64) -> Result<(KvEntry, Order), Failure> {
    let seen = client
        .kv()
        .get(&key(number))
        .await?
        .ok_or_else(|| format!("there is no order {number}"))?;
    let order = seen.json()?;
    Ok((seen, order))
}

/// Adds the common part of every step to a transaction: store the order and publish its status
/// event. The transaction fails if the order has changed since it was `seen`.
pub(crate) fn step(
    begun: Transaction,
    client: &Client,
    number: u64,
    seen: Option<&KvEntry>,
    order: Order,
) -> Transaction {
    let key = key(number);
    let event = Event {
        order: number,
        status: order.status,
    };
    begun
        .require_unchanged(&key, seen)
        .put_json(&key, &order)
        .publish(&client.queue::<Event>(EVENTS), event)
}

/// Waits up to 20 s for an order to reach this status. Returns its status at that point, or `None`
/// if there is no such order.
///
/// # Errors
/// The cluster is unavailable, or the KV entry is not an order.
pub async fn wait_for(
    client: &Client,
    number: u64,
    wanted: Status,
) -> Result<Option<Status>, Error> {
    let has_it = |seen: Option<&KvEntry>| {
        seen.is_some_and(|seen| {
            seen.json::<Order>()
                .is_ok_and(|order| order.status == wanted)
        })
    };
    let seen = client
        .kv()
        .wait_until(&key(number), Duration::from_secs(20), has_it)
        .await?;
    seen.map(|seen| Ok(seen.json::<Order>()?.status))
        .transpose()
}

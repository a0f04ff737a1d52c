//! Orders and their events.

use quorate_client::{Client, Error, KvEntry, Message};
use serde::{Deserialize, Serialize};

use crate::{Failure, checkout};

/// An order, as sent by the customer and as stored in the KV.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Order {
    /// Its number, which is also the id of its run.
    pub number: u64,
    /// The ordered item.
    pub item: String,
    /// The payment card, or `None` if the customer pays later.
    pub card: Option<String>,
    /// The shipping address.
    pub address: String,
}

/// What has happened to an order.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Status {
    /// The item is taken from the stock.
    Reserved,
    /// It is unpaid, and the customer has been reminded.
    Reminded,
    /// The item is back in stock.
    Cancelled,
    /// The parcel is on its way.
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

pub(crate) fn key(number: u64) -> String {
    format!("shop/order/{number}")
}

/// Orders a book, and returns the id of its run.
///
/// # Errors
/// The cluster is unavailable.
pub async fn place(client: &Client, card: Option<&str>, address: &str) -> Result<String, Error> {
    // Use the counter key's version as the order number, since every write raises it.
    let counted = client
        .transaction()
        .put("shop/counter", "")
        .commit()
        .await?;
    let order = Order {
        number: counted.versions[0],
        item: "book".into(),
        card: card.map(Into::into),
        address: address.into(),
    };
    let id = order.number.to_string();
    checkout(client).start(Message::new(order).id(&id)).await?;
    Ok(id)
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

//! The order type, and helpers shared by all processing steps.

use std::time::Duration;

use quorate_client::{Client, Error, KvEntry, Transaction};
use serde::{Deserialize, Serialize};

use crate::{EVENTS, Failure};

/// An order, as its customer sends it and as the KV keeps it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Order {
    /// What is ordered.
    pub item: String,
    /// Pays for it; `None`: the customer pays later.
    pub card: Option<String>,
    /// Where the parcel goes.
    pub address: String,
    /// How far it has got.
    pub status: Status,
}

/// How far an order has got.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Status {
    /// Nobody has looked at it.
    Placed,
    /// There was nothing left to reserve: its end.
    SoldOut,
    /// The item is taken from the stock.
    Reserved,
    /// It waits for the customer to pay.
    Unpaid,
    /// It still waits, and the customer was told.
    Reminded,
    /// It is paid.
    Charged,
    /// Its card was declined, and the item is back in the stock: its end.
    Cancelled,
    /// Its end, as it should be.
    Shipped,
}

/// An order got another status.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// Its number.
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

/// An order as it is now, and the entry of the KV that says so.
///
/// # Errors
/// If there is no such order, or nobody to ask.
pub async fn look(client: &Client, number: u64) -> Result<(KvEntry, Order), Failure> {
    let seen = client
        .kv()
        .get(&key(number))
        .await?
        .ok_or_else(|| format!("there is no order {number}"))?;
    let order = seen.json()?;
    Ok((seen, order))
}

/// Adds to a transaction what each step does: the order gets another status, and the log an event of it. If
/// somebody changed the order since it was `seen`, nothing of the transaction happens.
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

/// Waits until an order has this status, for 20 s at most. Returns the one that it has then; `None`: there is
/// no such order.
///
/// # Errors
/// If there is nobody to ask, or the KV holds something else.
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

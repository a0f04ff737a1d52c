//! The processing steps of an order. Each handler returns a transaction that atomically
//! acknowledges its message, publishes the next step's message and stores the new status.

use std::time::Duration;

use quorate_client::{Client, Error, Job, KvEntry, Message, Transaction};

use crate::order::step;
use crate::payment::reminder;
use crate::{CHARGES, Failure, Item, Order, PARCELS, REMINDERS, Status, look, quote};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Takes the item from the stock.
///
/// # Errors
/// The cluster is unavailable.
pub async fn reserve(job: Job<Order>) -> Result<Transaction, Failure> {
    let client = job.client();
    let number = job.position;
    let (seen, item) = stock(&client, &job.value.item).await?;
    let Some(left) = item.stock.checked_sub(1) else {
        let sold_out = Order {
            status: Status::SoldOut,
            ..job.value.clone()
        };
        return Ok(step(job.transaction(), &client, number, None, sold_out));
    };
    let reserved = Order {
        status: Status::Reserved,
        ..job.value.clone()
    };
    let next = restock(
        job.transaction(),
        &job.value.item,
        seen.as_ref(),
        &Item {
            stock: left,
            ..item
        },
    );
    Ok(step(next, &client, number, None, reserved).publish(&client.queue::<u64>(CHARGES), number))
}

/// Charges the card. Without one, the customer is reminded after a day. If the card is declined,
/// the item is restocked in the same transaction, since the order and the stock are both in the KV.
///
/// # Errors
/// The order does not exist, or the cluster is unavailable.
pub async fn charge(job: Job<u64>) -> Result<Transaction, Failure> {
    let client = job.client();
    let number = job.value;
    let (seen, order) = look(&client, number).await?;
    let to = |status, begun| {
        step(
            begun,
            &client,
            number,
            Some(&seen),
            Order {
                status,
                ..order.clone()
            },
        )
    };
    match order.card.as_deref() {
        None => {
            let later = Message::new(number).id(reminder(number)).delay(DAY);
            Ok(to(Status::Unpaid, job.transaction())
                .publish(&client.queue::<u64>(REMINDERS), later))
        }
        // Stands in for the bank. Give a real one the order number as an idempotency key, since
        // this handler may run again.
        Some("declined") => {
            let (shelf, item) = stock(&client, &order.item).await?;
            let back = Item {
                stock: item.stock + 1,
                ..item
            };
            Ok(to(
                Status::Cancelled,
                restock(job.transaction(), &order.item, shelf.as_ref(), &back),
            ))
        }
        Some(_) => {
            Ok(to(Status::Charged, job.transaction())
                .publish(&client.queue::<u64>(PARCELS), number))
        }
    }
}

/// Ships the parcel. Without an address this always fails, and the message is parked after three
/// attempts.
///
/// # Errors
/// The order has no address or does not exist, or the cluster is unavailable.
pub async fn ship(job: Job<u64>) -> Result<Transaction, Failure> {
    let client = job.client();
    let number = job.value;
    let (seen, order) = look(&client, number).await?;
    if order.address.is_empty() {
        return Err("there is no address".into());
    }
    let shipped = Order {
        status: Status::Shipped,
        ..order
    };
    Ok(step(
        job.transaction(),
        &client,
        number,
        Some(&seen),
        shipped,
    ))
}

/// Reads an item and its KV entry. An unknown item counts as sold out.
async fn stock(client: &Client, name: &str) -> Result<(Option<KvEntry>, Item), Error> {
    let seen = client.kv().get(&quote::key(name)).await?;
    let item = seen
        .as_ref()
        .map(KvEntry::json)
        .transpose()?
        .unwrap_or_default();
    Ok((seen, item))
}

/// Stores an item's new stock. If two orders race for the last item, the slower one conflicts and
/// its handler reruns.
fn restock(begun: Transaction, name: &str, seen: Option<&KvEntry>, item: &Item) -> Transaction {
    let key = quote::key(name);
    begun.require_unchanged(&key, seen).put_json(&key, item)
}

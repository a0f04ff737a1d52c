//! The workflow of an order, and its steps.

use std::time::Duration;

use quorate_client::{Client, Fail, Job, KvEntry, Run, RunError, Step, Transaction, Workflow};

use crate::order::{self, Event, Status};
use crate::{EVENTS, Failure, Item, ORDERS, Order, PARCELS, look, quote};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Reserves, charges and ships an order. If a step fails, the item returns to the stock.
pub fn checkout(client: &Client) -> Workflow<Order, ()> {
    let parcels = client.queue::<u64>(PARCELS);
    client.workflow(ORDERS, |run: Run, order: Order| async move {
        run.step("reserve", reserve, &order).undo(release).await?;
        let card = match order.card {
            Some(card) => card,
            None => await_card(&run, order.number).await?,
        };
        run.step("charge", charge, card).await?;
        run.call(&parcels, order.number).await.map(drop)
    })
}

/// Reminds the customer after a day, and gives up after a week.
async fn await_card(run: &Run, number: u64) -> Result<String, RunError> {
    match run.event("payment", DAY).await {
        Err(RunError::EventTimeout { .. }) => run.step("remind", remind, number).await?,
        paid => return paid,
    }
    run.event("payment", 6 * DAY).await
}

async fn reserve(order: Order) -> Result<(), Failure> {
    change_stock(&order.item, -1).await?;
    current().on_commit(|all| all.put_json(&order::key(order.number), &order));
    announce(order.number, Status::Reserved);
    Ok(())
}

async fn release(order: Order) -> Result<(), Failure> {
    change_stock(&order.item, 1).await?;
    announce(order.number, Status::Cancelled);
    Ok(())
}

async fn remind(number: u64) -> Result<(), Failure> {
    announce(number, Status::Reminded);
    Ok(())
}

/// Stands in for the bank. When calling a real bank, pass [`Step::id`] as the idempotency key.
async fn charge(card: String) -> Result<(), Fail> {
    match card.as_str() {
        "declined" => Err(Fail::new("the card was declined")),
        _ => Ok(()),
    }
}

/// Changes an item's stock. If two orders race for the last one, the slower order's transaction
/// conflicts, and its step runs again.
async fn change_stock(name: &str, by: i64) -> Result<(), Failure> {
    let key = quote::key(name);
    let seen = current().client().kv().get(&key).await?;
    let mut item: Item = seen
        .as_ref()
        .map(KvEntry::json)
        .transpose()?
        .unwrap_or_default();
    item.stock = item
        .stock
        .checked_add_signed(by)
        .ok_or_else(|| Fail::new("sold out"))?;
    current().on_commit(|all| {
        all.require_unchanged(&key, seen.as_ref())
            .put_json(&key, &item)
    });
    Ok(())
}

/// Publishes an event exactly once, together with the result of the current step.
fn announce(order: u64, status: Status) {
    let events = current().client().queue::<Event>(EVENTS);
    current().on_commit(|all| all.publish(&events, Event { order, status }));
}

fn current() -> Step {
    Step::current().expect("only steps call this")
}

/// Handles the shipping step, which arrives on the parcels queue. For an order without an address,
/// the handler always fails. The message is then parked, and the workflow run waits.
///
/// # Errors
/// The order has no address or does not exist, or the cluster is unavailable.
pub async fn ship(job: Job<u64>) -> Result<Transaction, Failure> {
    let client = job.client();
    let (_, order) = look(&client, job.value).await?;
    if order.address.is_empty() {
        return Err("there is no address".into());
    }
    let shipped = Event {
        order: order.number,
        status: Status::Shipped,
    };
    Ok(job
        .transaction()
        .publish(&client.queue::<Event>(EVENTS), shipped))
}

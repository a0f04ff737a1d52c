//! Deferred payment: a reminder is delivered after a day, unless the customer's payment cancels it.

use quorate_client::{Client, Handled, Job};

use crate::order::step;
use crate::{CHARGES, Failure, Order, REMINDERS, Status, look};

/// The message id of an order's reminder, by which it can be cancelled until it is due.
pub(crate) fn reminder(number: u64) -> String {
    format!("order-{number}")
}

/// Handles a payment: queues the order for charging, and cancels its reminder if that is not due
/// yet.
///
/// # Errors
/// The order is not awaiting payment, or the cluster is unavailable.
pub async fn pay(client: &Client, number: u64, card: &str) -> Result<(), Failure> {
    let (seen, order) = look(client, number).await?;
    if !matches!(order.status, Status::Unpaid | Status::Reminded) {
        return Err(format!("order {number} does not wait for its payment").into());
    }
    let paid = Order {
        card: Some(card.into()),
        status: Status::Reserved,
        ..order
    };
    let charged = step(client.transaction(), client, number, Some(&seen), paid);
    let charged = charged.publish(&client.queue::<u64>(CHARGES), number);
    charged
        .cancel_if_delayed(REMINDERS, reminder(number).as_str())
        .commit()
        .await?;
    Ok(())
}

/// Reminds the customer, unless the order was paid meanwhile.
///
/// # Errors
/// The order does not exist, or the cluster is unavailable.
pub async fn remind(job: Job<u64>) -> Result<Handled, Failure> {
    let client = job.client();
    let number = job.value;
    let (seen, order) = look(&client, number).await?;
    if order.status != Status::Unpaid {
        return Ok(().into());
    }
    let reminded = Order {
        status: Status::Reminded,
        ..order
    };
    Ok(step(job.transaction(), &client, number, Some(&seen), reminded).into())
}

//! Handles dead letters: corrects the failed order, then redrives its message so that the step runs
//! again.

use quorate_client::{Client, Delivery, Selector};

use crate::order::key;
use crate::{Failure, Order, look};

/// Describes which order failed in which queue, and why.
pub fn describe(letter: &Delivery<u64>) -> String {
    let attempt = header(letter, "forwarded-attempt");
    let from = header(letter, "forwarded-from");
    format!(
        "order {}, attempt {attempt} in {from}: {}",
        letter.value,
        header(letter, "forwarded-reason")
    )
}

/// Sets the order's address and redrives its parked message. Returns how many messages were
/// redriven.
///
/// The letter is a copy of that message, and is acknowledged last. If this program crashes first,
/// the letter is redelivered, and nothing is shipped twice.
///
/// # Errors
/// The order does not exist, it was changed concurrently, or the cluster is unavailable.
pub async fn correct(
    client: &Client,
    letter: Delivery<u64>,
    address: &str,
) -> Result<u64, Failure> {
    let (seen, order) = look(client, letter.value).await?;
    let key = key(letter.value);
    let corrected = Order {
        address: address.into(),
        ..order
    };
    client
        .transaction()
        .require_unchanged(&key, Some(&seen))
        .put_json(&key, &corrected)
        .commit()
        .await?;

    let position = header(&letter, "forwarded-position").parse()?;
    let parked = Selector {
        from_position: position,
        to_position: position,
        ..Selector::default()
    };
    let step = client.subscriptions(header(&letter, "forwarded-from"));
    let redriven = step
        .redrive(&header(&letter, "forwarded-subscription"), &parked, 0)
        .await?;
    letter.ack().await?;
    Ok(redriven.messages)
}

fn header(letter: &Delivery<u64>, name: &str) -> String {
    String::from_utf8_lossy(letter.meta.header(name).unwrap_or_default()).into_owned()
}

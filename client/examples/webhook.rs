//! An inbox: a webhook is accepted once within seven days, however often its sender repeats it.
//!
//! Run it beside `quorate dev`: `cargo run -p quorate-client --example webhook`. It prints:
//!
//! ```text
//! pay-1: published
//! pay-2: published
//! pay-1: here already
//! messages in the queue: 2
//! ```

use std::time::Duration;

use quorate_client::{Client, Error, QueueSettings, Reason};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
struct Event {
    id: String,
    amount: u64,
}

const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

/// Called by the HTTP server, which responds with 200 to `Ok`, and with 500 to an error so that the
/// sender retries. Returns whether the event is new.
async fn accept(client: &Client, event: &Event) -> Result<bool, Error> {
    let key = format!("webhook/{}", event.id);
    let first = client
        .transaction()
        .require_absent(&key)
        .put_for(&key, "", Some(WEEK));
    match first
        .publish(&client.queue::<Event>("webhooks"), event.clone())
        .commit()
        .await
    {
        Ok(_) => Ok(true),
        Err(Error::Refused(refusal)) if refusal.reason == Reason::PreconditionFailed => Ok(false),
        Err(error) => Err(error),
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::from_env()?;
    client
        .queues()
        .create("webhooks", QueueSettings::default())
        .await?;
    client.queues().purge("webhooks").await?;
    // Clear the keys so that this example can be rerun within the week.
    client
        .transaction()
        .delete("webhook/pay-1")
        .delete("webhook/pay-2")
        .commit()
        .await?;

    for (id, amount) in [("pay-1", 20), ("pay-2", 30), ("pay-1", 20)] {
        let is_new = accept(
            &client,
            &Event {
                id: id.into(),
                amount,
            },
        )
        .await?;
        println!(
            "{id}: {}",
            if is_new { "published" } else { "here already" }
        );
    }
    println!(
        "messages in the queue: {}",
        client.queues().stat("webhooks", "default").await?.length
    );
    Ok(())
}

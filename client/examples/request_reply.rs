//! Request and reply: the caller waits for a reply. Only one reply is accepted, however often the
//! request is processed.
//!
//! Run it beside `quorate dev`: `cargo run -p quorate-client --example request_reply`. It prints:
//!
//! ```text
//! 6 × 7 = 42
//! 12 × 12 = 144
//! timed out after 300 ms: no reply received
//! ```

use std::time::Duration;

use quorate_client::{Client, Error, Job, QueueSettings};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Product {
    a: u64,
    b: u64,
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::from_env()?;
    client
        .queues()
        .create("products", QueueSettings::default())
        .await?;
    let products = client.queue::<Product>("products");

    // The ack and the reply are one transaction, so if two workers process a request, only one
    // replies.
    let answer = |job: Job<Product>| async move { job.reply(&(job.value.a * job.value.b)) };
    let worker = products.worker().start(answer);
    for (a, b) in [(6, 7), (12, 12)] {
        let product: u64 = products
            .request(Product { a, b }, Duration::from_secs(20))
            .await?;
        println!("{a} × {b} = {product}");
    }
    worker.stop().await?;

    // No worker is left. The request expires once the caller stops waiting.
    match products
        .request::<u64>(Product { a: 1, b: 1 }, Duration::from_millis(300))
        .await
    {
        Err(error @ Error::OutOfTime { .. }) => println!("{error}"),
        other => println!("not expected: {other:?}"),
    }
    Ok(())
}

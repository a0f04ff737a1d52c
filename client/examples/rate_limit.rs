//! A rate limit: a service accepts forty calls a second, which two workers share.
//!
//! Run it beside `quorate dev`: `cargo run -p quorate-client --example rate_limit`. It prints:
//!
//! ```text
//! 60 calls, none too early
//! ```

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use quorate_client::{Client, Error, Job, QueueSettings, SubscriptionOptions};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const CALLS: u32 = 60;

static CALLED: AtomicU32 = AtomicU32::new(0);

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::from_env()?;
    client
        .queues()
        .create("calls", QueueSettings::default())
        .await?;
    let limit = SubscriptionOptions::default().rate(40, Duration::from_secs(1));
    client
        .subscriptions("calls")
        .set_options("default", &limit)
        .await?;
    let calls = client.queue::<u32>("calls");
    let producer = calls.producer().open().await?;
    let mut pending = Vec::new();
    for call in 1..=CALLS {
        pending.push(producer.send(call).await?);
    }
    for receipt in pending {
        receipt.await?;
    }
    producer.close().await?;

    let begun = Instant::now();
    let all = CancellationToken::new();
    let call = |_: Job<u32>| {
        let all = all.clone();
        async move {
            if CALLED.fetch_add(1, Ordering::Relaxed) + 1 == CALLS {
                all.cancel();
            }
        }
    };
    // In production, each worker would be a separate process on its own machine.
    let first = calls.worker().run_until(all.cancelled(), &call);
    let second = calls.worker().run_until(all.cancelled(), &call);
    tokio::try_join!(first, second)?;
    // The default burst is what a tenth of a second allows: four calls.
    if begun.elapsed() >= Duration::from_secs((CALLS - 5).into()) / 40 {
        println!("{CALLS} calls, none too early");
    }
    Ok(())
}

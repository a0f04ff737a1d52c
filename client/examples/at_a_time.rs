//! Runs at most three jobs at a time across the cluster, however many workers there are.
//!
//! Run it beside `quorate dev`: `cargo run -p quorate-client --example at_a_time`. It prints:
//!
//! ```text
//! 12 videos cut by two workers, never more than 3 at a time
//! ```

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_client::{Client, Error, Job, QueueSettings, SubscriptionOptions};
use tokio_util::sync::CancellationToken;

const VIDEOS: u64 = 12;
const AT_A_TIME: u32 = 3;

static RUNNING: AtomicU64 = AtomicU64::new(0);
static MOST: AtomicU64 = AtomicU64::new(0);
static CUT: AtomicU64 = AtomicU64::new(0);

#[tokio::main]
async fn main() -> Result<(), Error> {
    let client = Client::from_env()?;
    client
        .queues()
        .create("videos", QueueSettings::default())
        .await?;
    let limit = SubscriptionOptions::default().max_concurrency(AT_A_TIME);
    client
        .subscriptions("videos")
        .set_options("default", &limit)
        .await?;
    let videos = client.queue::<u64>("videos");
    let producer = videos.producer().open().await?;
    for video in 1..=VIDEOS {
        producer.publish(video).await?;
    }
    producer.close().await?;

    let all = CancellationToken::new();
    let cut = |_: Job<u64>| {
        let all = all.clone();
        async move {
            MOST.fetch_max(
                RUNNING.fetch_add(1, Ordering::Relaxed) + 1,
                Ordering::Relaxed,
            );
            tokio::time::sleep(Duration::from_millis(30)).await; // the work
            RUNNING.fetch_sub(1, Ordering::Relaxed);
            if CUT.fetch_add(1, Ordering::Relaxed) + 1 == VIDEOS {
                all.cancel();
            }
        }
    };
    // In production, each worker would be a separate process on its own machine.
    let first = videos.worker().run_until(all.cancelled(), &cut);
    let second = videos.worker().run_until(all.cancelled(), &cut);
    tokio::try_join!(first, second)?;
    if MOST.load(Ordering::Relaxed) <= AT_A_TIME.into() {
        println!("{VIDEOS} videos cut by two workers, never more than {AT_A_TIME} at a time");
    }
    Ok(())
}

//! Tests that a publisher keeps at least 80% of its target rate while an abusive client overloads
//! the leader.
//!
//! Parsing takes no simulated time, so this tests memory and connection limits, not CPU use.

mod frames;
mod hostile;

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Client, Error, QueueSettings};
use tokio::time::{Instant, sleep, sleep_until};

use super::harness::{OPERATOR, Outcome, Stage, ms};
use hostile::{Abuse, LARGE_BYTES};

/// The publisher offers 500 messages a second for this long.
const OFFERED_FOR: Duration = Duration::from_secs(2);
const BURST: u32 = 10;
const BURST_EVERY: Duration = ms(20);

pub(super) fn run(stage: &mut Stage) -> Outcome {
    stage.operator_call("fill the queues", fill)?;
    for abuse in Abuse::ALL {
        let leader = stage.leader()?;
        let host = Rc::clone(&stage.world.clients[OPERATOR]);
        let published = stage.operator_call("publish beside a hostile client", move |client| {
            let host = Rc::clone(&host);
            async move {
                // Wrap errors in `Ok`, so that a failed measurement is reported instead of retried.
                Ok(tokio::select! {
                    biased;
                    took = publish(client, abuse) => took.map_err(|error| error.to_string()),
                    ended = abuse.run(&host, leader) => Err(format!("the hostile client ended: {ended:?}")),
                })
            }
        })?;
        let took = published.map_err(|problem| format!("beside {abuse:?}: {problem}"))?;
        if took > OFFERED_FOR * 5 / 4 {
            return Err(format!(
                "beside {abuse:?}, publishing took {took:?} instead of {OFFERED_FOR:?}"
            ));
        }
    }
    Ok(())
}

async fn fill(client: Client) -> Result<(), Error> {
    for (queue, messages, bytes) in [
        ("many", 300, 1000),
        ("large", 1, 1 << 20),
        ("neighbour", 0, 0),
    ] {
        client
            .queues()
            .create(queue, QueueSettings::default())
            .await?;
        let producer = client.raw_queue(queue).producer().open().await?;
        for _ in 0..messages {
            drop(producer.send(Bytes::from(vec![b'x'; bytes])).await?);
        }
        producer.close().await?;
    }
    Ok(())
}

/// Publishes at the target rate. Returns the time from connecting to the last receipt.
async fn publish(client: Client, abuse: Abuse) -> Result<Duration, Error> {
    sleep(ms(500)).await; // let the abusive client start first
    let begun = Instant::now();
    let producer = client.raw_queue("neighbour").producer().open().await?;
    let mut receipts = Vec::new();
    if matches!(abuse, Abuse::UnfinishedLargeMessages) {
        receipts.push(producer.send(Bytes::from(vec![b'x'; LARGE_BYTES])).await?);
    }
    let mut next = begun;
    while next < begun + OFFERED_FOR {
        sleep_until(next).await;
        for _ in 0..BURST {
            receipts.push(producer.send(Bytes::from_static(b"order")).await?);
        }
        next += BURST_EVERY;
    }
    futures::future::try_join_all(receipts).await?;
    Ok(begun.elapsed())
}

//! Tests that workers extend their message leases. Time is simulated, so a slow test machine cannot
//! make a lease expire.

use std::sync::Arc;
use std::time::Duration;

use libtest_mimic::Trial;
use parking_lot::Mutex;
use quorate_client::{DeliveryOrder, Error, Job, SubscriptionSettings};
use quorate_sim::{Context, Simulation};

use crate::child::{run_scenario, test};

const LEASE: Duration = Duration::from_secs(2);

pub fn tests() -> Vec<Trial> {
    let case = |name| {
        test(
            format!("workers::leases_are_extended_for_{name}"),
            move || run_scenario(&format!("worker {name}")),
        )
    };
    [
        "slow-handlers",
        "prefetched-messages",
        "prefetched-ordered-messages",
    ]
    .map(case)
    .into()
}

pub fn run(case: &str) -> Result<String, String> {
    let (order, concurrency, handling) = match case {
        "slow-handlers" => (DeliveryOrder::None, 4, LEASE * 3),
        "prefetched-messages" => (DeliveryOrder::None, 1, LEASE * 3 / 4),
        _ => (DeliveryOrder::Total, 1, LEASE * 3 / 4),
    };
    let program = move |context| each_is_handled_once(context, order, concurrency, handling);
    Simulation::new(1)
        .program("worker", program)
        .run()
        .map(|()| String::new())
        .map_err(|e| e.to_string())
}

async fn each_is_handled_once(
    context: Context,
    order: DeliveryOrder,
    concurrency: usize,
    handling: Duration,
) -> Result<(), Error> {
    let client = context.client(Duration::from_secs(30))?;
    let settings = SubscriptionSettings {
        lease: Some(LEASE),
        order,
        ..Default::default()
    };
    client.queues().create("q", settings).await?;
    let queue = client.queue::<u64>("q");
    let producer = queue.producer().open().await?;
    for value in 1..=4u64 {
        producer.publish(value).await?;
    }
    let handled = Arc::new(Mutex::new(Vec::new()));
    let list = Arc::clone(&handled);
    let worker = queue
        .worker()
        .concurrency(concurrency)
        .prefetch(9)
        .start(move |job: Job<u64>| {
            list.lock().push((job.value, job.attempt));
            tokio::time::sleep(handling)
        });
    while client.queues().stat("q", "default").await?.length > 0 {
        tokio::time::sleep(LEASE).await;
    }
    worker.stop().await?;
    assert_eq!(*handled.lock(), [(1, 1), (2, 1), (3, 1), (4, 1)]);
    Ok(())
}

//! An order saga of three transactions: reserve, charge and ship. Despite worker kills, node
//! crashes and network partitions, every order completes exactly once, and stock, statuses and
//! queues stay consistent.
//!
//! Each step acknowledges the previous step's message, writes the order's status and publishes the
//! next step's message in a single log entry. A worker that crashes has done either all of that or
//! none of it.
//!
//! The `broken` variant uses three separate calls instead of a transaction.
//!
//! ```text
//! cargo run --manifest-path sim/Cargo.toml --example saga -- fixed 100
//! cargo run --manifest-path sim/Cargo.toml --example saga -- broken 100
//! ```

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use futures::future::join_all;
use quorate_client::{
    Client, Error, Handled, Job, Reason, Start, SubscriptionSettings, Transaction,
};
use quorate_sim::{Context, Failure, Kind, Simulation, explore};
use serde::{Deserialize, Serialize};

// This program's clock and randomness come from the simulation.
quorate_sim::interpose!();

const STEPS: [&str; 3] = ["reserve", "charge", "ship"];
/// An order's status after each step of the saga.
const STATES: [&str; 3] = ["reserved", "charged", "shipped"];
/// The queue of completed orders.
const END: &str = "shipped";
const ORDERS: u64 = 30;
const STOCK: u64 = 100;
const WORKERS: usize = 4;

#[derive(Serialize, Deserialize)]
struct Order {
    id: u64,
}

fn main() -> ExitCode {
    let mut args = std::env::args().skip(1);
    let broken = args.next().as_deref() == Some("broken");
    let seeds = args.next().and_then(|n| n.parse().ok()).unwrap_or(100);
    explore(0..seeds, |seed| simulate_saga(seed, broken))
}

fn simulate_saga(seed: u64, broken: bool) -> Result<(), Failure> {
    let faults = [Kind::Crash, Kind::Partition, Kind::Pause, Kind::Loss];
    let mut simulation = Simulation::new(seed)
        .nodes(3)
        .faults(&faults, Duration::from_secs(20))
        .program("shop", run_shop)
        .program("auditor", audit);
    for worker in 0..WORKERS {
        let work = move |context| work(context, broken);
        simulation = simulation.killable_program(format!("worker {worker}"), 15, work);
    }
    simulation.run()
}

async fn set_up(client: &Client) {
    let settings = || SubscriptionSettings {
        lease: Some(Duration::from_secs(2)),
        backoff: Some((Duration::from_millis(50), Duration::from_secs(1))),
        ..Default::default()
    };
    for queue in STEPS.into_iter().chain([END]) {
        retry_until_ok(|| async { client.queues().create(queue, settings()).await }).await;
    }
}

/// Publishes orders to the first queue. The producer session reports how many are already stored.
async fn run_shop(context: Context) -> Result<(), Error> {
    let client = context.client(Duration::from_secs(5))?;
    set_up(&client).await;
    // A failed precondition means that an earlier attempt already created the stock.
    retry_until_ok(|| async {
        let first = client
            .transaction()
            .require_absent("stock")
            .put_json("stock", &STOCK)
            .commit()
            .await;
        match first {
            Err(error) if error.reason() != Some(&Reason::PreconditionFailed) => Err(error),
            _ => Ok(()),
        }
    })
    .await;
    loop {
        let orders = client.queue::<Order>(STEPS[0]);
        let Ok(producer) = orders.producer().session("shop").open().await else {
            continue;
        };
        for id in producer.last_seq()..ORDERS {
            let Ok(pending) = producer.send(Order { id }).await else {
                break;
            };
            if pending.await.is_err() {
                break;
            }
        }
        if producer.last_seq() >= ORDERS {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Works on all steps at once, until the shop is closed.
async fn work(context: Context, broken: bool) -> Result<(), Error> {
    let client = context.client(Duration::from_secs(5))?;
    set_up(&client).await;
    join_all((0..STEPS.len()).map(|step| work_on(&client, step, broken))).await;
    Ok(())
}

async fn work_on(client: &Client, step: usize, broken: bool) {
    let queue = client.queue::<Order>(STEPS[step]);
    // A worker exits if its queue does not exist yet or attaching times out.
    retry_until_ok(|| async {
        let worker = queue.worker().concurrency(2).prefetch(0);
        worker
            .run_until(await_shop_closed(client), |job| {
                handle_step(job, step, broken)
            })
            .await
    })
    .await;
}

/// Returns when the shop is closed.
async fn await_shop_closed(client: &Client) {
    while !matches!(client.kv().get("closed").await, Ok(Some(_))) {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn handle_step(job: Job<Order>, step: usize, broken: bool) -> Result<Handled, Error> {
    match broken {
        true => step_as_separate_calls(&job, step).await.map(Handled::from),
        false => step_as_transaction(&job, step).await.map(Handled::from),
    }
}

/// The queue that receives an order after the given step of the saga.
fn next_queue(step: usize) -> &'static str {
    STEPS.get(step + 1).copied().unwrap_or(END)
}

/// Builds one step of an order as a transaction, which the worker commits with the acknowledgement.
async fn step_as_transaction(job: &Job<Order>, step: usize) -> Result<Transaction, Error> {
    let client = job.client();
    let id = job.value.id;
    let key = format!("order/{id}");
    let known = client.kv().get_all(&[key.as_str(), "stock"]).await?;
    let transaction = job
        .transaction()
        .require_unchanged(&key, known.get(&key))
        .publish(&client.queue::<Order>(next_queue(step)), Order { id })
        .put_json(&key, &STATES[step]);
    if step > 0 {
        return Ok(transaction);
    }
    let stock = known.get("stock").ok_or(Error::Closed("stock"))?;
    let left = stock.json::<u64>()? - 1;
    Ok(transaction
        .require_unchanged("stock", Some(stock))
        .put_json("stock", &left))
}

/// The broken variant: runs the step as separate calls, so a crash can leave it half done. The
/// worker acknowledges afterwards.
async fn step_as_separate_calls(job: &Job<Order>, step: usize) -> Result<(), Error> {
    let client = job.client();
    let id = job.value.id;
    if step == 0 {
        let stock = client
            .kv()
            .get("stock")
            .await?
            .ok_or(Error::Closed("stock"))?;
        let left = stock.json::<u64>()? - 1;
        let transaction = client
            .transaction()
            .require_unchanged("stock", Some(&stock));
        transaction.put_json("stock", &left).commit().await?;
    }
    client
        .transaction()
        .put_json(&format!("order/{id}"), &STATES[step])
        .commit()
        .await?;
    client
        .transaction()
        .publish(&client.queue::<Order>(next_queue(step)), Order { id })
        .commit()
        .await?;
    Ok(())
}

/// Waits until no order is in progress, then checks shipments, statuses and stock.
async fn audit(context: Context) -> Result<(), String> {
    let client = context
        .client(Duration::from_secs(5))
        .map_err(|error| error.to_string())?;
    set_up(&client).await;
    let length = |queue: &'static str| {
        let client = client.clone();
        async move {
            retry_until_ok(|| async { client.queues().stat(queue, "").await })
                .await
                .length
        }
    };
    loop {
        let mut in_progress = 0;
        let shipped = length(END).await;
        for step in STEPS {
            in_progress += length(step).await;
        }
        if in_progress == 0 && shipped >= ORDERS {
            break;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    let mut times: BTreeMap<u64, u32> = BTreeMap::new();
    let mut reader = client.queues().read(END, Start::Earliest, 0, false);
    while let Some(message) = reader.next().await {
        if let Ok(message) = message {
            let order: Order =
                serde_json::from_slice(&message.body).map_err(|error| error.to_string())?;
            *times.entry(order.id).or_default() += 1;
        }
    }
    let (states, _) = retry_until_ok(|| async { client.kv().list("order/", "").await }).await;
    let stock = retry_until_ok(|| async { client.kv().get("stock").await }).await;
    let left: u64 = stock
        .ok_or("there is no stock")?
        .json()
        .map_err(|error| error.to_string())?;
    retry_until_ok(|| async { client.transaction().put("closed", "").commit().await }).await;
    let once = (0..ORDERS).map(|id| (id, 1)).collect();
    if times != once {
        return Err(format!(
            "each order must ship once; shipments per order: {times:?}"
        ));
    }
    let is_shipped =
        |entry: &quorate_client::KvEntry| entry.json::<String>().is_ok_and(|s| s == END);
    if states.len() as u64 != ORDERS || !states.iter().all(is_shipped) {
        return Err(format!(
            "{} orders have a state, and not all are shipped: {states:?}",
            states.len()
        ));
    }
    if left != STOCK - ORDERS {
        return Err(format!(
            "{ORDERS} orders took {} from the stock",
            STOCK - left
        ));
    }
    Ok(())
}

/// Retries until `attempt` succeeds.
async fn retry_until_ok<T, F: Future<Output = Result<T, Error>>>(attempt: impl Fn() -> F) -> T {
    loop {
        match attempt().await {
            Ok(done) => return done,
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

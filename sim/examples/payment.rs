//! A payment workflow with a bug that needs a leader change to appear, and its fix.
//!
//! A shop publishes orders to a queue, and a cashier consumes them and charges the customer. The
//! shop waits 300 ms for each publish to be confirmed. After a timeout it cannot know whether the
//! order was stored, because the leader may have failed before responding.
//!
//! - `broken` resends the order from a new producer. If the first attempt was stored, the customer
//!   pays twice.
//! - `fixed` reopens its producer session by name. The session reports how many orders it has
//!   stored, so the shop resumes with the first missing one.
//!
//! ```text
//! cargo run --manifest-path sim/Cargo.toml --example payment -- broken 100
//! cargo run --manifest-path sim/Cargo.toml --example payment -- fixed 1000
//! ```

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use quorate_client::{Client, Error, QueueSettings};
use quorate_sim::{Context, Failure, Kind, Simulation, explore};
use serde::{Deserialize, Serialize};

// This program's clock and randomness come from the simulation.
quorate_sim::interpose!();

const QUEUE: &str = "orders";
const ORDERS: u64 = 40;
const WAIT_TIMEOUT: Duration = Duration::from_millis(300);

#[derive(Serialize, Deserialize)]
struct Order {
    id: u64,
}

/// How often each order was charged. Like a real bank's records, these counts survive crashes of
/// the simulated programs.
type Bank = Rc<RefCell<BTreeMap<u64, u32>>>;

fn main() -> ExitCode {
    let mut args = std::env::args().skip(1);
    let broken = args.next().as_deref() == Some("broken");
    let seeds = args.next().and_then(|n| n.parse().ok()).unwrap_or(100);
    explore(0..seeds, |seed| simulate_payments(seed, broken))
}

fn simulate_payments(seed: u64, broken: bool) -> Result<(), Failure> {
    let bank = Bank::default();
    let charges = Rc::clone(&bank);
    Simulation::new(seed)
        .nodes(3)
        .faults(&[Kind::Crash, Kind::Partition], Duration::from_secs(15))
        .program("shop", move |context| run_shop(context, broken))
        .program("cashier", move |context| {
            run_cashier(context, Rc::clone(&charges))
        })
        .run()?;
    for (order, times) in bank.borrow().iter() {
        if *times != 1 {
            let error = format!("order {order} was charged {times} times");
            return Err(Failure::Program {
                name: "bank".into(),
                error,
            });
        }
    }
    Ok(())
}

async fn run_shop(context: Context, broken: bool) -> Result<(), Error> {
    let client = context.client(WAIT_TIMEOUT)?;
    retry_until_ok(|| async {
        client
            .queues()
            .create(QUEUE, QueueSettings::default())
            .await
    })
    .await;
    let mut next = 0;
    while next < ORDERS {
        // The shop retries after any error. The variants differ only in what they resend.
        match if broken {
            send_from_new_producer(&client, next).await
        } else {
            send_in_session(&client).await
        } {
            Ok(sent) => next = sent,
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

/// Sends one order from a new producer. Returns the number of orders sent so far.
async fn send_from_new_producer(client: &Client, next: u64) -> Result<u64, Error> {
    let producer = client.queue::<Order>(QUEUE).producer().open().await?;
    producer.send(Order { id: next }).await?.await?;
    Ok(next + 1)
}

/// Resumes the named session and sends its next order. Returns the number of orders sent so far.
async fn send_in_session(client: &Client) -> Result<u64, Error> {
    let producer = client
        .queue::<Order>(QUEUE)
        .producer()
        .session("shop")
        .open()
        .await?;
    let stored = producer.last_seq(); // the first order has the sequence number 1
    if stored < ORDERS {
        producer.send(Order { id: stored }).await?.await?;
    }
    Ok(stored + 1)
}

/// Charges orders until all are charged and the queue is empty.
async fn run_cashier(context: Context, bank: Bank) -> Result<(), Error> {
    let client = context.client(Duration::from_secs(10))?;
    let mut charged = BTreeMap::new();
    retry_until_ok(|| async {
        client
            .queues()
            .create(QUEUE, QueueSettings::default())
            .await
    })
    .await;
    let mut consumer =
        retry_until_ok(|| async { client.queue::<Order>(QUEUE).consumer().attach().await }).await;
    loop {
        match tokio::time::timeout(Duration::from_secs(5), consumer.next()).await {
            Ok(Some(Ok(delivery))) => {
                // A redelivered message has the same position, so it is charged only once.
                if charged
                    .insert(delivery.position, delivery.value.id)
                    .is_none()
                {
                    *bank.borrow_mut().entry(delivery.value.id).or_default() += 1;
                }
                delivery.ack_later();
            }
            Ok(Some(Err(_))) => {}
            Ok(None) => {
                consumer = retry_until_ok(|| async {
                    client.queue::<Order>(QUEUE).consumer().attach().await
                })
                .await;
            }
            Err(_) if bank.borrow().len() as u64 == ORDERS => {
                let stat =
                    retry_until_ok(|| async { client.queues().stat(QUEUE, "default").await }).await;
                if stat.length == 0 {
                    return Ok(());
                }
            }
            Err(_) => {}
        }
    }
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

//! A cashier charges orders while the simulator crashes nodes, cuts the network and kills the
//! cashier.
//!
//! `cargo run` finds a double charge. `cargo run -- fixed` passes, because it uses an idempotency
//! key.

use std::cell::RefCell;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use quorate_client::{Client, Error, Message, QueueSettings};
use quorate_sim::{Context, Kind, Simulation, explore};

// Makes this program's clock and randomness those of the simulation.
quorate_sim::interpose!();

const ORDERS: u64 = 10;
/// The client's call timeout. It is longer than the fault period, so that no call fails because of
/// a fault.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The charged orders. It stands in for the payment provider, and survives the cashier's crashes.
type Bank = Rc<RefCell<Vec<u64>>>;

fn main() -> ExitCode {
    let is_fixed = std::env::args().any(|word| word == "fixed");
    explore(0..10, |seed| {
        let bank = Bank::default();
        let charges = Rc::clone(&bank);
        Simulation::new(seed)
            .faults(&[Kind::Crash, Kind::Partition], Duration::from_secs(5))
            .program("shop", shop)
            .worker("cashier", move |context| {
                cashier(context, Rc::clone(&bank), is_fixed)
            })
            .check(move || {
                charges.borrow_mut().sort_unstable();
                match charges.take() {
                    charged if charged == Vec::from_iter(1..=ORDERS) => Ok(()),
                    charged => Err(format!(
                        "each order must be charged once, but the bank has {charged:?}"
                    )),
                }
            })
            .run()
    })
}

async fn connect(context: &Context) -> Result<Client, Error> {
    let client = context.client(TIMEOUT)?;
    client
        .queues()
        .create("orders", QueueSettings::default())
        .await?;
    Ok(client)
}

/// Publishes the orders, and ends when all are acknowledged.
async fn shop(context: Context) -> Result<(), Error> {
    let client = connect(&context).await?;
    let producer = client.queue::<u64>("orders").producer().open().await?;
    for order in 1..=ORDERS {
        producer.publish(Message::new(order)).await?;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    while client.queues().stat("orders", "default").await?.length > 0 {
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

async fn cashier(context: Context, bank: Bank, is_fixed: bool) -> Result<(), Error> {
    let client = connect(&context).await?;
    let mut orders = client.queue::<u64>("orders").consumer().attach().await?;
    while let Some(order) = orders.next().await {
        let order = order?;
        if !(is_fixed && bank.borrow().contains(&order.value)) {
            bank.borrow_mut().push(order.value);
            context.log(format!("charged order {}", order.value));
        }
        context.crash_point("before the acknowledgement").await;
        if let Err(error) = order.ack().await {
            context.log(format!("the order will be redelivered: {error}"));
        }
    }
    Ok(())
}

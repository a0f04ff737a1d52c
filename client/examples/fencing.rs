//! Fencing: a worker that stalls past its lease cannot overwrite what its successor wrote to a SQL
//! table.
//!
//! Run it beside `quorate dev`: `cargo run -p quorate-client --example fencing [FILE]`. It prints:
//!
//! ```text
//! the second worker: 20 paid in
//! the first worker: its write is refused, and so is its acknowledgement
//! the account: 120
//! ```

use std::time::Duration;

use quorate_client::{Client, Delivery, DeliveryOrder, Error, Message, SubscriptionSettings};
use rusqlite::{Connection, params};

type Failure = Box<dyn std::error::Error>;

/// `token` is the lease token of the row's last write.
const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS account (id TEXT PRIMARY KEY, balance INTEGER NOT NULL, token INTEGER NOT NULL);
    INSERT INTO account VALUES ('anna', 100, 0) ON CONFLICT DO NOTHING;";

/// Deposits the amount, unless the row was written under this lease or a later one. Returns whether
/// the deposit was made.
fn pay_in(database: &mut Connection, amount: &Delivery<i64>) -> rusqlite::Result<bool> {
    let transaction = database.transaction()?;
    let select = "SELECT balance FROM account WHERE id = ?";
    let balance: i64 = transaction.query_row(select, ["anna"], |row| row.get(0))?;
    let update = "UPDATE account SET balance = ?, token = ? WHERE id = ? AND token < ?";
    let token = amount.token as i64;
    let rows = transaction.execute(
        update,
        params![balance + amount.value, token, "anna", token],
    )?;
    transaction.commit()?;
    Ok(rows == 1)
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let mut database = Connection::open(std::env::args().nth(1).as_deref().unwrap_or(":memory:"))?;
    database.execute_batch(SCHEMA)?;
    let client = Client::from_env()?;
    // Key order delivers an account's amounts one at a time, so the tokens written to its row only
    // increase.
    let settings = SubscriptionSettings {
        order: DeliveryOrder::Key,
        lease: Some(Duration::from_secs(1)),
        backoff: Some((Duration::from_millis(1), Duration::from_millis(1))),
        ..Default::default()
    };
    client.queues().create("amounts", settings).await?;
    let amounts = client.queue::<i64>("amounts");
    let producer = amounts.producer().open().await?;
    producer.publish(Message::new(20).key("anna")).await?;
    producer.close().await?;

    let mut first = amounts.consumer().attach().await?;
    let late = first.next().await.ok_or("the end")??;
    first.set_credit(0); // this worker stalls and takes no more messages

    let mut second = amounts.consumer().attach().await?;
    // The message is redelivered here once the first worker's lease has expired.
    let delivery = second.next().await.ok_or("the end")??;
    if pay_in(&mut database, &delivery)? {
        println!("the second worker: {} paid in", delivery.value);
    }
    delivery.ack().await?;

    let written = pay_in(&mut database, &late)?; // the first worker resumes, unaware of that
    if let (false, Err(Error::StaleLease { .. })) = (written, late.ack().await) {
        println!("the first worker: its write is refused, and so is its acknowledgement");
    }
    let balance: i64 = database.query_row("SELECT balance FROM account", [], |row| row.get(0))?;
    println!("the account: {balance}");
    first.detach().await?;
    second.detach().await?;
    Ok(())
}

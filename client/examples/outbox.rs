//! An outbox and an inbox: one PostgreSQL commit stores a booking and its message, and a handler
//! writes its invoice once.
//!
//! Run it beside `quorate dev` and `quorate outbox run`, with the same database:
//! `cargo run -p quorate-client --example outbox -F postgres
//! 'host=localhost user=postgres'`. It prints:
//!
//! ```text
//! invoiced sea view
//! already invoiced sea view
//! ```

use quorate_client::postgres::{inbox, outbox};
use quorate_client::{Client, Delivery, Message, QueueSettings};
use tokio_postgres::{Client as Database, NoTls};

type Failure = Box<dyn std::error::Error>;

const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS booking (room text NOT NULL);
    CREATE TABLE IF NOT EXISTS invoice (room text NOT NULL);";

async fn book(database: &mut Database, client: &Client, room: &str) -> Result<(), Failure> {
    let bookings = client.queue::<String>("bookings");
    let transaction = database.transaction().await?;
    transaction
        .execute("INSERT INTO booking VALUES ($1)", &[&room])
        .await?;
    outbox::add(&transaction, &bookings, Message::new(room).key("anna")).await?;
    Ok(transaction.commit().await?)
}

async fn invoice(database: &mut Database, booking: &Delivery<String>) -> Result<(), Failure> {
    let transaction = database.transaction().await?;
    if inbox::claim(&transaction, &booking.idempotency_key()).await? {
        transaction
            .execute("INSERT INTO invoice VALUES ($1)", &[&booking.value])
            .await?;
        println!("invoiced {}", booking.value);
    } else {
        println!("already invoiced {}", booking.value);
    }
    Ok(transaction.commit().await?)
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let address = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "host=localhost user=postgres".into());
    let (mut database, connection) = tokio_postgres::connect(&address, NoTls).await?;
    tokio::spawn(connection);
    database.batch_execute(SCHEMA).await?;
    let client = Client::from_env()?;
    client
        .queues()
        .create("bookings", QueueSettings::default())
        .await?;
    book(&mut database, &client, "sea view").await?;

    let mut consumer = client.queue("bookings").consumer().attach().await?;
    let booking = consumer.next().await.ok_or("the consumer has ended")??;
    invoice(&mut database, &booking).await?;
    // Force a redelivery, as if the handler had crashed before its acknowledgement.
    booking.release().await?;
    let booking = consumer.next().await.ok_or("the consumer has ended")??;
    invoice(&mut database, &booking).await?;
    Ok(booking.ack().await?)
}

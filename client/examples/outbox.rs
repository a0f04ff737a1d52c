//! An outbox: one PostgreSQL commit stores a booking and its message. A relay publishes the message
//! exactly once, even if it is killed at any point.
//!
//! Run it beside `quorate dev`, with a database in which it may create tables:
//! `cargo run -p quorate-client --example outbox -F postgres-example
//! 'host=localhost user=postgres'`. It prints:
//!
//! ```text
//! 2 messages published
//! left in the outbox: 0
//! ```

use quorate_client::{Client, QueueSettings};
use tokio_postgres::{Client as Database, NoTls};

type Failure = Box<dyn std::error::Error>;

const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS booking (id BIGSERIAL PRIMARY KEY, room TEXT NOT NULL);
    CREATE TABLE IF NOT EXISTS outbox (id BIGSERIAL PRIMARY KEY, body TEXT NOT NULL);";

/// The KV key that holds the ids of the last published rows.
const PUBLISHED: &str = "outbox/bookings";

/// The application's own work: stores the booking and its message atomically.
async fn book(database: &mut Database, room: &str) -> Result<(), Failure> {
    let transaction = database.transaction().await?;
    transaction
        .execute("INSERT INTO booking (room) VALUES ($1)", &[&room])
        .await?;
    transaction
        .execute("INSERT INTO outbox (body) VALUES ($1)", &[&room])
        .await?;
    Ok(transaction.commit().await?)
}

/// Deletes the rows that were published last, and publishes the next ones. Returns how many.
async fn relay(database: &Database, client: &Client) -> Result<usize, Failure> {
    let seen = client.kv().get(PUBLISHED).await?;
    let published: Vec<i64> = seen.as_ref().map_or(Ok(Vec::new()), |seen| seen.json())?;
    database
        .execute("DELETE FROM outbox WHERE id = ANY($1)", &[&published])
        .await?;
    let rows = database
        .query("SELECT id, body FROM outbox ORDER BY id LIMIT 500", &[])
        .await?;
    if rows.is_empty() {
        return Ok(0);
    }
    let ids: Vec<i64> = rows.iter().map(|row| row.get("id")).collect();
    let bookings = client.queue::<String>("bookings");
    let next = client
        .transaction()
        .require_unchanged(PUBLISHED, seen.as_ref())
        .put_json(PUBLISHED, &ids);
    let next = rows.iter().fold(next, |next, row| {
        next.publish(&bookings, row.get::<_, String>("body"))
    });
    next.commit().await?;
    Ok(rows.len())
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
    for room in ["sea view", "garden"] {
        book(&mut database, room).await?;
    }
    // A real relay would sleep briefly when the outbox is empty, then poll again.
    let mut published = 0;
    loop {
        match relay(&database, &client).await? {
            0 => break,
            more => published += more,
        }
    }
    println!("{published} messages published");
    let left: i64 = database
        .query_one("SELECT count(*) FROM outbox", &[])
        .await?
        .get(0);
    println!("left in the outbox: {left}");
    Ok(())
}

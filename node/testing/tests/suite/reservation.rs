//! The examples from `docs/testing.md`: testing a handler alone and with a cluster.

use std::time::Duration;

use quorate_client::{
    Client, Delivery, Error, Handled, Job, KvEntry, Message, Outcome, QueueSettings,
};
use quorate_testing::TestCluster;
use serde::{Deserialize, Serialize};

const DAY: Duration = Duration::from_secs(24 * 3600);

#[derive(Serialize, Deserialize)]
struct Order {
    id: u64,
    items: u32,
}

async fn set_up(client: &Client) -> Result<(), Error> {
    client
        .queues()
        .create("orders", QueueSettings::default())
        .await?;
    client
        .queues()
        .create("released", QueueSettings::default())
        .await?;
    Ok(())
}

/// Marks the order as reserved, and schedules its release for a day later.
async fn reserve(job: Job<Order>) -> Handled {
    let Order { id, items } = job.value;
    if items == 0 {
        return Outcome::park("nothing ordered").into();
    }
    let released = job.client().queue::<u64>("released");
    let reservation = job.transaction().put(&format!("order/{id}"), "reserved");
    reservation
        .publish(&released, Message::new(id).delay(DAY))
        .into()
}

#[tokio::test]
async fn example_handler_dead_letters_an_order_without_items() {
    let client = Client::builder().build().unwrap(); // it connects when it is asked for something
    let mut delivery = Delivery::by_hand(Message::new(Order { id: 7, items: 0 }).key("customer-3"));
    delivery.attempt = 2;
    let handled = reserve(Job::by_hand(&client, delivery)).await;
    std::assert_matches!(handled, Handled::Settle(Outcome::Park { .. }));
}

#[tokio::test]
async fn example_handler_releases_a_stock_reservation_after_a_day() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    set_up(&client).await.unwrap();
    let worker = client.queue::<Order>("orders").worker().start(reserve);

    let orders = client
        .queue::<Order>("orders")
        .producer()
        .open()
        .await
        .unwrap();
    orders.publish(Order { id: 7, items: 2 }).await.unwrap();
    let is_there = |entry: Option<&KvEntry>| entry.is_some();
    client
        .kv()
        .wait_until("order/7", Duration::from_secs(10), is_there)
        .await
        .unwrap();

    cluster.advance(DAY).await; // in no time
    let mut released = client
        .queue::<u64>("released")
        .consumer()
        .attach()
        .await
        .unwrap();
    assert_eq!(released.next().await.unwrap().unwrap().value, 7);
    worker.stop().await.unwrap();
}

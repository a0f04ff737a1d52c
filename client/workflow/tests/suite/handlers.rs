//! Tests each handler by calling it directly and committing the transaction that it returns.
//! Handlers read the key-value store, so each test has a cluster, but no worker.
#![allow(clippy::unwrap_used)] // a test fails by panicking

use std::time::Duration;

use quorate_client::{Client, Delivery, Job, Message};
use quorate_testing::TestCluster;
use quorate_workflow::{Item, Order, QUOTES, Report, quote, report, set_up, ship};

/// A shop with one book in stock, and order 7 with this address.
async fn start_shop(address: &str) -> (TestCluster, Client) {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    set_up(&client).await.unwrap();
    let item = Item {
        cents: 1990,
        stock: 1,
    };
    let order = Order {
        number: 7,
        item: "book".into(),
        card: None,
        address: address.into(),
    };
    client
        .transaction()
        .put_json("shop/item/book", &item)
        .put_json("shop/order/7", &order)
        .commit()
        .await
        .unwrap();
    (cluster, client)
}

fn job<T>(client: &Client, value: T) -> Job<T> {
    Job::by_hand(client, Delivery::by_hand(value))
}

#[tokio::test]
async fn example_shop_ships_no_order_without_an_address() {
    let (_cluster, client) = start_shop("").await;
    let refused = ship(job(&client, 7)).await.err().unwrap();
    assert_eq!(refused.to_string(), "there is no address");
}

#[tokio::test]
async fn example_shop_nightly_report_counts_orders_shipped_before_its_scheduled_time() {
    let (_cluster, client) = start_shop("1 Quay Street").await;
    ship(job(&client, 7)).await.unwrap().commit().await.unwrap();
    let asked = |due: &str| {
        let message =
            Message::new("nightly".to_owned()).header("quorate-schedule-due-ms", due.to_owned());
        report(Job::by_hand(&client, Delivery::by_hand(message)))
    };
    for (due, shipped) in [("1000", 0), ("99999999999999", 1)] {
        asked(due).await.unwrap().commit().await.unwrap();
        let written = client.kv().get("shop/report").await.unwrap().unwrap();
        assert_eq!(written.json::<Report>().unwrap().shipped, shipped, "{due}");
    }
}

/// A reply commits with the acknowledgement, so the job needs a real delivery.
#[tokio::test]
async fn example_shop_replies_to_a_price_request() {
    let (_cluster, client) = start_shop("").await;
    let quotes = client.queue::<String>(QUOTES);
    let mut consumer = quotes.consumer().attach().await.unwrap();
    let mut answer = async || {
        let asked = Job::by_hand(&client, consumer.next().await.unwrap().unwrap());
        quote(asked).await.unwrap().commit().await.unwrap();
    };
    for (item, wanted) in [("book", Some(1990)), ("boat", None)] {
        let price = quotes.request::<Option<u64>>(item, Duration::from_secs(20));
        let (price, ()) = tokio::join!(price, answer());
        assert_eq!(price.unwrap(), wanted, "{item}");
    }
}

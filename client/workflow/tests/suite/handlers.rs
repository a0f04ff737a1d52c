//! Tests each handler by calling it directly and committing the transaction that it returns.
//! Handlers read the key-value store, so each test has a cluster, but no worker.
#![allow(clippy::unwrap_used)] // a test fails by panicking

use std::time::Duration;

use quorate_client::{Client, Delivery, Handled, Job, Message, Outcome};
use quorate_testing::TestCluster;
use quorate_workflow::{
    CHARGES, Item, Order, PARCELS, QUOTES, REMINDERS, Report, Status, charge, look, quote, remind,
    report, reserve, set_up, ship,
};

/// A shop with one book in stock and, if given, `order` as order 7.
async fn shop(order: Option<Order>) -> (TestCluster, Client) {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    set_up(&client).await.unwrap();
    let mut begun = client.transaction().put_json(
        "shop/item/book",
        &Item {
            cents: 1990,
            stock: 1,
        },
    );
    if let Some(order) = order {
        begun = begun.put_json("shop/order/7", &order);
    }
    begun.commit().await.unwrap();
    (cluster, client)
}

fn order(card: Option<&str>, status: Status) -> Order {
    Order {
        status,
        ..Order::new("book", card, "1 Quay Street")
    }
}

fn job<T>(client: &Client, value: T) -> Job<T> {
    Job::by_hand(client, Delivery::by_hand(value))
}

async fn status(client: &Client) -> Status {
    look(client, 7).await.unwrap().1.status
}

async fn books(client: &Client) -> u64 {
    client
        .kv()
        .get("shop/item/book")
        .await
        .unwrap()
        .unwrap()
        .json::<Item>()
        .unwrap()
        .stock
}

async fn length(client: &Client, queue: &str) -> u64 {
    client.queues().stat(queue, "default").await.unwrap().length
}

#[tokio::test]
async fn example_shop_marks_an_order_sold_out_once_the_last_book_is_reserved() {
    let (_cluster, client) = shop(None).await;
    for (number, wanted) in [(7, Status::Reserved), (8, Status::SoldOut)] {
        let mut delivery = Delivery::by_hand(order(Some("4711"), Status::Placed));
        delivery.position = number;
        reserve(Job::by_hand(&client, delivery))
            .await
            .unwrap()
            .commit()
            .await
            .unwrap();
        assert_eq!(look(&client, number).await.unwrap().1.status, wanted);
        assert_eq!(
            (books(&client).await, length(&client, CHARGES).await),
            (0, 1)
        );
    }
}

#[tokio::test]
async fn example_shop_queues_an_order_for_shipping_after_a_successful_charge() {
    let (_cluster, client) = shop(Some(order(Some("4711"), Status::Reserved))).await;
    charge(job(&client, 7))
        .await
        .unwrap()
        .commit()
        .await
        .unwrap();
    assert_eq!(
        (status(&client).await, length(&client, PARCELS).await),
        (Status::Charged, 1)
    );
}

#[tokio::test]
async fn example_shop_cancels_the_order_and_restocks_the_book_if_the_card_is_declined() {
    let (_cluster, client) = shop(Some(order(Some("declined"), Status::Reserved))).await;
    charge(job(&client, 7))
        .await
        .unwrap()
        .commit()
        .await
        .unwrap();
    assert_eq!(
        (status(&client).await, books(&client).await),
        (Status::Cancelled, 2)
    );
    assert_eq!(length(&client, PARCELS).await, 0);
}

#[tokio::test]
async fn example_shop_sends_only_one_reminder_for_an_unpaid_order() {
    let (_cluster, client) = shop(Some(order(None, Status::Reserved))).await;
    charge(job(&client, 7))
        .await
        .unwrap()
        .commit()
        .await
        .unwrap();
    assert_eq!(status(&client).await, Status::Unpaid);
    assert_eq!(
        client
            .queues()
            .stat(REMINDERS, "default")
            .await
            .unwrap()
            .delayed,
        1
    );

    let Handled::Commit(reminded) = remind(job(&client, 7)).await.unwrap() else {
        panic!("nobody is reminded")
    };
    reminded.commit().await.unwrap();
    assert_eq!(status(&client).await, Status::Reminded);
    assert!(matches!(
        remind(job(&client, 7)).await.unwrap(),
        Handled::Settle(Outcome::Ack)
    ));
}

#[tokio::test]
async fn example_shop_ships_an_order_only_if_it_has_an_address() {
    let (_cluster, client) = shop(Some(Order::new("book", Some("4711"), ""))).await;
    let refused = ship(job(&client, 7)).await.err().unwrap();
    assert_eq!(refused.to_string(), "there is no address");
    client
        .transaction()
        .put_json("shop/order/7", &order(Some("4711"), Status::Charged))
        .commit()
        .await
        .unwrap();
    ship(job(&client, 7)).await.unwrap().commit().await.unwrap();
    assert_eq!(status(&client).await, Status::Shipped);
}

#[tokio::test]
async fn example_shop_nightly_report_counts_orders_shipped_before_its_scheduled_time() {
    let (_cluster, client) = shop(Some(order(Some("4711"), Status::Charged))).await;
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
    let (_cluster, client) = shop(None).await;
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

//! Tests the workflow end to end on a real node with a controllable clock.
#![allow(clippy::unwrap_used)] // a test fails by panicking

use std::time::{Duration, SystemTime};

use quorate_client::{Client, KvEntry, MessageState, Peek, Start};
use quorate_testing::TestCluster;
use quorate_workflow::{
    DEAD, EVENTS, Event, Item, ORDERS, Order, PARCELS, QUOTES, REMINDERS, Report, Status, correct,
    describe, pay, replay, set_up, start_workers, wait_for,
};

const HOUR: Duration = Duration::from_secs(3600);
const LONG: Duration = Duration::from_secs(20);

async fn assert_reaches(client: &Client, number: u64, status: Status) {
    assert_eq!(
        wait_for(client, number, status).await.unwrap(),
        Some(status),
        "order {number}"
    );
}

/// Sets up the shop one minute after a report time, so that no report is due until the test
/// advances the clock. Returns the time of the next report.
async fn set_up_after_report_time(cluster: &TestCluster, client: &Client) -> SystemTime {
    let next = set_up(client).await.unwrap().next.unwrap();
    client.schedules().delete("shop-nightly").await.unwrap(); // skip this night's report
    let left = next.duration_since(cluster.now()).unwrap();
    cluster.advance(left + HOUR / 60).await;
    set_up(client).await.unwrap().next.unwrap()
}

/// Waits for the dead letter of an order without an address, checks it and supplies the address.
async fn correct_parked_order(client: &Client, order: u64) {
    let mut dead = client.queue::<u64>(DEAD).consumer().attach().await.unwrap();
    let letter = tokio::time::timeout(LONG, dead.next())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    let why = format!("order {order}, attempt 3 in {PARCELS}: there is no address");
    assert_eq!(describe(&letter), why);
    let parked = Peek {
        state: Some(MessageState::Parked),
        ..Peek::default()
    };
    assert_eq!(
        client
            .queues()
            .peek(PARCELS, &parked)
            .await
            .unwrap()
            .messages
            .len(),
        1
    );
    assert_eq!(correct(client, letter, "there").await.unwrap(), 1);
}

/// Checks that the events of `order` before `night` end with it being unpaid.
async fn assert_unpaid_before(client: &Client, order: u64, night: SystemTime) {
    let first_day = replay(client, "audit", Start::Earliest, night)
        .await
        .unwrap();
    let events: Vec<_> = first_day
        .into_iter()
        .filter(|event| event.order == order)
        .collect();
    let event = |status| Event { order, status };
    assert_eq!(events, [event(Status::Reserved), event(Status::Unpaid)]);
}

#[tokio::test]
async fn example_shop_handles_every_kind_of_order_end_to_end() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let night = set_up_after_report_time(&cluster, &client).await;
    client
        .transaction()
        .put_json(
            "shop/item/book",
            &Item {
                cents: 1990,
                stock: 9,
            },
        )
        .commit()
        .await
        .unwrap();
    let workers = start_workers(&client);
    let price = client
        .queue::<String>(QUOTES)
        .request::<Option<u64>>("book", LONG)
        .await
        .unwrap();
    assert_eq!(price, Some(1990));

    let orders = client
        .queue::<Order>(ORDERS)
        .producer()
        .open()
        .await
        .unwrap();
    let place = async |card, address| {
        orders
            .publish(Order::new("book", card, address))
            .await
            .unwrap()
            .position
    };
    let good = place(Some("4711"), "here").await;
    let declined = place(Some("declined"), "here").await;
    let nowhere = place(Some("4711"), "").await;
    let later = place(None, "here").await;
    let forgotten = place(None, "here").await;
    assert_reaches(&client, good, Status::Shipped).await;
    assert_reaches(&client, declined, Status::Cancelled).await;

    // The order without an address is parked after three attempts, and forwarded as a dead letter.
    correct_parked_order(&client, nowhere).await;
    assert_reaches(&client, nowhere, Status::Shipped).await;

    // One customer pays in time, and one does not.
    assert_reaches(&client, later, Status::Unpaid).await;
    assert_reaches(&client, forgotten, Status::Unpaid).await;
    pay(&client, later, "4711").await.unwrap();
    let reminders = client.queues().stat(REMINDERS, "default").await.unwrap();
    assert_eq!(reminders.delayed, 1, "only the other one is reminded");
    assert_reaches(&client, later, Status::Shipped).await;

    // A day has at most 25 hours, so one night passes.
    cluster.advance(25 * HOUR).await;
    assert_reaches(&client, forgotten, Status::Reminded).await;
    let is_there = |seen: Option<&KvEntry>| seen.is_some();
    let report = client
        .kv()
        .wait_until("shop/report", LONG, is_there)
        .await
        .unwrap()
        .unwrap();
    let report = report.json::<Report>().unwrap();
    assert_eq!((report.shipped, report.cancelled), (3, 1));

    // A replay of the first day excludes the second day's reminder.
    assert_unpaid_before(&client, forgotten, night).await;
    assert_eq!(
        client
            .queues()
            .stat(EVENTS, "default")
            .await
            .unwrap()
            .length,
        0,
        "nobody is behind"
    );
    for worker in workers {
        worker.stop().await.unwrap();
    }
}

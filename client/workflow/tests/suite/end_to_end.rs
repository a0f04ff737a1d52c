//! Tests the shop end to end on a real node with a controllable clock.
#![allow(clippy::unwrap_used)] // a test fails by panicking

use std::time::{Duration, SystemTime};

use quorate_client::{Client, KvEntry, Start, Working};
use quorate_testing::TestCluster;
use quorate_workflow::{
    DEAD, Item, PARCELS, Report, Status, checkout, correct, describe, place, replay, set_up,
    start_workers,
};

const HOUR: Duration = Duration::from_secs(3600);
const LONG: Duration = Duration::from_secs(20);
const BOOK: &str = "shop/item/book";

async fn open_shop(client: &Client, stock: u64) -> Vec<Working> {
    set_up(client).await.unwrap();
    let item = Item { cents: 1990, stock };
    client
        .transaction()
        .put_json(BOOK, &item)
        .commit()
        .await
        .unwrap();
    start_workers(client)
}

async fn read_stock(client: &Client) -> u64 {
    let entry = client.kv().get(BOOK).await.unwrap().unwrap();
    entry.json::<Item>().unwrap().stock
}

/// The result of an order, or its error.
async fn await_outcome(client: &Client, id: &str) -> Result<(), String> {
    checkout(client)
        .result(id)
        .await
        .map_err(|error| error.to_string())
}

#[tokio::test]
async fn example_shop_sells_its_last_book_once() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let _workers = open_shop(&client, 1).await;
    let declined = place(&client, Some("declined"), "here").await.unwrap();
    assert!(
        await_outcome(&client, &declined)
            .await
            .unwrap_err()
            .contains("declined")
    );
    let order = async || {
        await_outcome(
            &client,
            &place(&client, Some("4711"), "here").await.unwrap(),
        )
        .await
    };
    let (first, second) = tokio::join!(order(), order());
    assert_ne!(first.is_ok(), second.is_ok());
    assert!(first.and(second).unwrap_err().contains("sold out"));
    assert_eq!(read_stock(&client).await, 0);
}

#[tokio::test]
async fn example_shop_reminds_once_and_then_restocks_an_unpaid_order() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let _workers = open_shop(&client, 1).await;
    let unpaid = place(&client, None, "here").await.unwrap();
    let error = cluster
        .skipping_time(await_outcome(&client, &unpaid))
        .await
        .unwrap_err();
    assert!(error.contains("payment"), "{error}");
    let events = replay(&client, "audit", Start::Earliest, cluster.now() + HOUR)
        .await
        .unwrap();
    let statuses = Vec::from_iter(events.iter().map(|event| event.status));
    assert_eq!(
        statuses,
        [Status::Reserved, Status::Reminded, Status::Cancelled]
    );
    assert_eq!(read_stock(&client).await, 1);
}

#[tokio::test]
async fn example_shop_ships_a_corrected_order_and_reports_it_at_night() {
    let cluster = TestCluster::start().await;
    let client = cluster.client();
    let _workers = open_shop(&client, 1).await;
    let nowhere = place(&client, None, "").await.unwrap();
    checkout(&client)
        .signal(&nowhere, "payment", &"4711")
        .await
        .unwrap();
    let mut dead = client.queue::<u64>(DEAD).consumer().attach().await.unwrap();
    let letter = dead.next().await.unwrap().unwrap();
    let why = format!("order {nowhere}, attempt 3 in {PARCELS}: there is no address");
    assert_eq!(describe(&letter), why);
    assert_eq!(correct(&client, letter, "there").await.unwrap(), 1);
    await_outcome(&client, &nowhere).await.unwrap();

    let night: SystemTime = set_up(&client).await.unwrap().next.unwrap();
    cluster
        .advance(night.duration_since(cluster.now()).unwrap_or_default() + HOUR)
        .await;
    let has_it =
        |seen: Option<&KvEntry>| seen.is_some_and(|it| it.json::<Report>().unwrap().shipped == 1);
    let report = client
        .kv()
        .wait_until("shop/report", LONG, has_it)
        .await
        .unwrap();
    assert!(has_it(report.as_ref()));
}

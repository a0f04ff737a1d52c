//! Runs sample orders against `quorate dev` and prints the outcome of each.

use std::time::Duration;

use quorate_client::{Client, Start};
use quorate_workflow::{
    DEAD, Failure, Item, ORDERS, Order, QUOTES, Status, correct, describe, pay, replay, set_up,
    start_workers, wait_for,
};

const DAY: Duration = Duration::from_secs(24 * 3600);

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let client = Client::from_env()?;
    let nightly = set_up(&client).await?;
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
        .await?;
    let workers = start_workers(&client);

    let price: Option<u64> = client
        .queue::<String>(QUOTES)
        .request("book", Duration::from_secs(20))
        .await?;
    println!("a book costs {} cents", price.ok_or("there are no books")?);

    let orders = client.queue::<Order>(ORDERS).producer().open().await?;
    let good = orders
        .publish(Order::new("book", Some("4711"), "1 Quay Street"))
        .await?
        .position;
    print_status(&client, good, Status::Shipped).await?;
    let declined = orders
        .publish(Order::new("book", Some("declined"), "1 Quay Street"))
        .await?
        .position;
    print_status(&client, declined, Status::Cancelled).await?;

    let later = orders
        .publish(Order::new("book", None, "1 Quay Street"))
        .await?
        .position;
    print_status(&client, later, Status::Unpaid).await?;
    pay(&client, later, "4711").await?;
    print_status(&client, later, Status::Shipped).await?;

    let nowhere = orders
        .publish(Order::new("book", Some("4711"), ""))
        .await?
        .position;
    let mut dead = client.queue::<u64>(DEAD).consumer().attach().await?;
    while let Some(letter) = dead.next().await.transpose()? {
        println!("given up: {}", describe(&letter));
        let last = letter.value == nowhere; // others are left over from an interrupted run
        correct(&client, letter, "2 Quay Street").await?;
        if last {
            break;
        }
    }
    print_status(&client, nowhere, Status::Shipped).await?;
    dead.detach().await?;
    orders.close().await?;

    if let Some(night) = nightly.next {
        let today = replay(&client, "tour", Start::Time(night - DAY), night).await?;
        println!("the log of the day has {} events", today.len());
        println!(
            "the next report is due at {}",
            humantime::format_rfc3339_seconds(night)
        );
    }
    for worker in workers {
        worker.stop().await?;
    }
    Ok(())
}

async fn print_status(client: &Client, number: u64, wanted: Status) -> Result<(), Failure> {
    match wait_for(client, number, wanted).await? {
        Some(status) => println!("order {number}: {status:?}"),
        None => println!("order {number}: nobody has looked at it"),
    }
    Ok(())
}

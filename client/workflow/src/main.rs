//! Runs sample orders against `quorate dev` and prints the outcome of each.

use std::time::Duration;

use quorate_client::{Client, Start};
use quorate_workflow::{
    DEAD, Failure, Item, QUOTES, checkout, correct, describe, place, replay, set_up, start_workers,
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

    for card in ["4711", "declined"] {
        print_outcome(&client, &place(&client, Some(card), "1 Quay Street").await?).await;
    }
    let later = place(&client, None, "1 Quay Street").await?;
    checkout(&client).signal(&later, "payment", &"4711").await?;
    print_outcome(&client, &later).await;

    let nowhere = place(&client, Some("4711"), "").await?;
    let mut dead = client.queue::<u64>(DEAD).consumer().attach().await?;
    while let Some(letter) = dead.next().await.transpose()? {
        println!("given up: {}", describe(&letter));
        let last = letter.value.to_string() == nowhere; // others are left over from an interrupted run
        correct(&client, letter, "2 Quay Street").await?;
        if last {
            break;
        }
    }
    print_outcome(&client, &nowhere).await;
    dead.detach().await?;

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

async fn print_outcome(client: &Client, id: &str) {
    match checkout(client).result(id).await {
        Ok(()) => println!("order {id} is shipped"),
        Err(error) => println!("{error}"),
    }
}

//! The Rust client's driver for the conformance suite. tests/conformance/README.md describes the
//! protocol.

mod driver;
mod handlers;
mod wire;
mod workflows;

use std::io;
use std::os::fd::AsFd as _;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::unix::pipe::Receiver;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut lines = BufReader::new(Receiver::from_owned_fd(
        io::stdin().as_fd().try_clone_to_owned()?,
    )?)
    .lines();
    let options = lines
        .next_line()
        .await?
        .ok_or("expected the client's options")?;
    let mut driver = driver::Driver::new(&serde_json::from_str(&options)?)?;
    while let Some(line) = lines.next_line().await? {
        let command: Value = serde_json::from_str(&line)?;
        let result = Box::pin(driver.run(&command)).await;
        println!("{}", wire::result_to_json(result));
    }
    Ok(())
}

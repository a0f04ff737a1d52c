//! A node binary that stands in for a future release in upgrade tests. It supports one more format
//! version, which differs only in its number.

use clap::Parser;
use quorate_machine::Versions;
use quorate_node::{Components, Config, Node};
use tokio::signal::unix::{SignalKind, signal};

/// The arguments that the harness passes to a node with an existing data directory.
#[derive(Parser)]
struct Args {
    _verb: String,
    #[arg(long)]
    name: String,
    #[arg(long)]
    data_dir: String,
    #[arg(long)]
    client_addr: String,
    #[arg(long)]
    peer_addr: String,
    #[arg(long)]
    http_addr: String,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let Args {
        name,
        data_dir,
        client_addr,
        peer_addr,
        http_addr,
        ..
    } = Args::parse();
    let config = Config {
        client_addr,
        peer_addr,
        http_addr,
        ..Config::new(name, data_dir)
    };
    let next = Versions::OWN.writes + 1;
    let versions = Versions {
        reads_to: next,
        writes: next,
        ..Versions::OWN
    };
    let mut terminate = signal(SignalKind::terminate())?;
    let node = Node::start(
        config,
        Components {
            versions,
            ..Components::system()
        },
    )
    .await?;
    println!("ready on {}", node.client_addr());
    terminate.recv().await;
    node.drain().await;
    node.shutdown().await;
    Ok(())
}

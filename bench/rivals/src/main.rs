//! Measures Quorate, RabbitMQ and NATS with the same load generator (`client/load`). Run by
//! `bench/compare.sh` and `bench/workflow.sh`.

mod arguments;
mod broker;
mod cost;
mod flow;
mod gap;
mod nats;
mod quorate;
mod rabbitmq;
mod step;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::{Parser as _, ValueEnum as _};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::time::timeout;

use arguments::{Args, Kind, Work};
use broker::Cluster;

#[tokio::main]
async fn main() -> Result<()> {
    let args = Args::parse();
    ensure!(
        args.nodes.len() == args.pids.len(),
        "{} nodes, {} processes",
        args.nodes.len(),
        args.pids.len()
    );
    let nodes = args.nodes.clone();
    let queue = format!("compare-{}", std::process::id());
    let limit = Duration::from_secs(args.limit);
    let run = async {
        match args.broker {
            Kind::Quorate => {
                run(
                    quorate::Quorate {
                        nodes,
                        queue,
                        window: args.load.window,
                    },
                    &args,
                )
                .await
            }
            Kind::Rabbitmq => run(rabbitmq::RabbitMq { nodes, queue }, &args).await,
            Kind::Nats => run(nats::Nats { nodes, queue }, &args).await,
        }
    };
    let mut report = timeout(limit, run)
        .await
        .with_context(|| format!("not done within {limit:?}"))??;
    report["broker"] = json!(
        args.broker
            .to_possible_value()
            .map(|kind| kind.get_name().to_owned())
    );
    report["work"] = json!(
        args.work
            .to_possible_value()
            .map(|work| work.get_name().to_owned())
    );
    println!("{report}");
    Ok(())
}

async fn run<C: Cluster>(cluster: C, args: &Args) -> Result<Value> {
    cluster.create().await.context("creating the queue")?;
    let load = args.load.load();
    let pids = args.pids.as_slice();
    let report = match args.work {
        Work::Publish => flow::publish(&cluster, load, pids).await,
        Work::Pipeline => flow::pipeline(&cluster, load, pids).await,
        Work::Drain => flow::drain(&cluster, load, args.load.messages, pids).await,
        Work::Transact => cluster.transact(load, args.load.batch, pids).await,
        // These benchmarks do not delete the queue: the cluster loses a node and is discarded.
        Work::Gap => return gap::run(&cluster, load, pids, Signal::KILL).await,
        Work::Silence => return gap::run(&cluster, load, pids, Signal::STOP).await,
    }?;
    cluster.delete().await.context("deleting the queue")?;
    Ok(report)
}

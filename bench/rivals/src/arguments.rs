//! Command-line arguments of the load generator.

use std::time::Duration;

use clap::{Parser, ValueEnum};
use quorate_load::{BYTES_MIN, Load};

/// Missing messages count as lost after this long without a delivery.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Measures a cluster of three nodes and prints one line of JSON.
#[derive(Parser)]
pub struct Args {
    /// What to measure
    pub work: Work,
    /// Which broker to measure
    #[arg(long)]
    pub broker: Kind,
    /// `host:port` of the nodes, in the order of their names
    #[arg(long, value_delimiter = ',', required = true)]
    pub nodes: Vec<String>,
    /// Process ids of their servers, in the same order
    #[arg(long, value_delimiter = ',', required = true)]
    pub pids: Vec<i32>,
    /// Seconds after which a run is given up
    #[arg(long, default_value_t = 180)]
    pub limit: u64,
    /// See [`LoadArgs`]
    #[command(flatten)]
    pub load: LoadArgs,
}

#[derive(Clone, Copy, ValueEnum)]
pub enum Work {
    /// Producers alone
    Publish,
    /// Producers, consumers and acknowledgements
    Pipeline,
    /// Consumers of a backlog that is made first
    Drain,
    /// Producers, and consumers that acknowledge and publish in a transaction; RabbitMQ only
    Transact,
    /// A publisher with one message in flight, while the leader's process is killed
    Gap,
    /// The same, while the leader's process is stopped: its connections stay open but silent
    Silence,
}

#[derive(Clone, Copy, ValueEnum)]
pub enum Kind {
    Quorate,
    Rabbitmq,
    Nats,
}

/// The producers, consumers and message sizes of one benchmark run.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct LoadArgs {
    /// How many producers
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..))]
    producers: u32,
    /// How many consumers, for `pipeline`, `drain` and `transact`
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..))]
    consumers: u32,
    /// Maximum unconfirmed messages per producer
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..))]
    pub window: u32,
    /// Bytes of a body
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(BYTES_MIN as i64..))]
    size: u32,
    /// Messages a second, all producers together [default: as fast as it goes]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    rate: Option<u64>,
    /// For `pipeline`: producers pause while this many messages have not reached a consumer yet
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(1..))]
    waiting: u32,
    /// How many seconds to measure
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// How many seconds the load runs before that
    #[arg(long, default_value_t = 1)]
    warmup: u64,
    /// For `drain`: length of the backlog
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub messages: u64,
    /// For `transact`: maximum steps in one commit
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub batch: u16,
}

impl LoadArgs {
    /// The generator's settings. It enforces the publish window itself, since not every client
    /// does.
    pub fn load(&self) -> Load {
        Load {
            producers: self.producers,
            consumers: self.consumers,
            window: Some(self.window),
            size: self.size as usize,
            rate: self.rate,
            waiting: Some(self.waiting),
            warmup: Duration::from_secs(self.warmup),
            measured: Duration::from_secs(self.seconds),
            patience: WAIT_TIMEOUT,
        }
    }
}

//! Parses profiles. A profile is an option string such as `faults=crash`. It sets some of a
//! simulation's faults, clients and limits, and leaves the rest to the seed. Unlike a seed, a
//! profile describes the same scenario after the code changes.

use std::str::FromStr;

use clap::Parser;

use super::{Action, Ending, Kind, Spread, Target};

/// Parsed from words such as `plain faults=crash,log-stalls actors=bulk`. `docs/simulation.md`
/// lists them.
#[derive(Debug, Clone, Default, Parser)]
#[command(name = "--profile", no_binary_name = true, disable_help_flag = true)]
pub(crate) struct Profile {
    /// The original profile string.
    #[arg(skip)]
    pub(crate) text: String,
    /// Starts from three healthy nodes and a few clients, instead of the seed's plan.
    #[arg(long)]
    pub(crate) plain: bool,
    #[arg(long, requires = "plain", value_parser = clap::value_parser!(u8).range(1..=7))]
    pub(crate) nodes: Option<u8>,
    #[arg(long, requires = "plain", value_delimiter = ',', value_parser = parse_kind)]
    pub(crate) faults: Vec<Kind>,
    /// The operator's actions during the faults.
    #[arg(long, requires = "plain", value_delimiter = ',')]
    pub(crate) actions: Vec<Action>,
    #[arg(long)]
    pub(crate) layout: Option<Spread>,
    /// Whether the namespaces have tight quotas.
    #[arg(long)]
    pub(crate) quotas: Option<bool>,
    #[arg(long, requires = "layout")]
    pub(crate) ending: Option<Ending>,
    /// The mean time between two faults of a kind.
    #[arg(long, requires = "plain", value_parser = clap::value_parser!(u64).range(10..=60_000))]
    pub(crate) every_ms: Option<u64>,
    /// The longest duration of a fault. The shortest lasts half as long.
    #[arg(long, requires = "plain", value_parser = clap::value_parser!(u64).range(10..=60_000))]
    pub(crate) lasts_ms: Option<u64>,
    #[arg(long, requires = "faults", value_parser = parse_target)]
    pub(crate) target: Option<Target>,
    #[arg(long)]
    pub(crate) rejoin: Option<bool>,
    #[arg(long, value_parser = clap::value_parser!(u64).range(16..=1 << 20))]
    pub(crate) log_kib: Option<u64>,
    #[arg(long, value_parser = clap::value_parser!(u64).range(64..=1 << 20))]
    pub(crate) admit_kib: Option<u64>,
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) entry_rows: Option<u64>,
    /// The highest latency of a disk operation.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub(crate) disk_ms: Option<u64>,
    /// The highest latency of a network message.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub(crate) network_ms: Option<u64>,
    /// `buggify` hooks, each with the percentage of calls in which it fires.
    #[arg(long, value_delimiter = ',', value_parser = parse_hook)]
    pub(crate) hooks: Vec<(String, u64)>,
    /// Additional clients.
    #[arg(long, value_delimiter = ',')]
    pub(crate) actors: Vec<Actor>,
    #[arg(long, value_parser = clap::value_parser!(u64).range(100..=30_000))]
    pub(crate) lease_ms: Option<u64>,
    /// The longest life of a client process.
    #[arg(long, value_parser = clap::value_parser!(u64).range(100..=60_000))]
    pub(crate) client_life_ms: Option<u64>,
}

/// The clients that a profile can add. `workload/profile.rs` configures them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Actor {
    Producer,
    RivalProducers,
    FailingConsumer,
    HoardingConsumer,
    Reader,
    Admin,
    AllFeatures,
    Recreate,
    Bulk,
    LargeRequests,
    Users,
    Schedules,
    Copy,
    Exchanges,
    Flows,
    Runs,
}

impl FromStr for Profile {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let problem = |error: clap::Error| {
            let text = error.to_string().replace("--", "");
            text.trim_start_matches("error: ")
                .split("\n\n")
                .next()
                .unwrap_or_default()
                .to_owned()
        };
        let flags = text.split_whitespace().map(|word| format!("--{word}"));
        let profile = Self {
            text: text.into(),
            ..Self::try_parse_from(flags).map_err(problem)?
        };
        match (profile.ending, profile.layout) {
            (Some(Ending::Full | Ending::Down), Some(Spread::OneShard | Spread::DataShards)) => {
                Err("this ending needs layout=partitions".into())
            }
            (Some(Ending::Recover | Ending::Restore), Some(Spread::OneShard)) => {
                Err("this ending needs a data shard".into())
            }
            _ => Ok(profile),
        }
    }
}

fn parse_kind(name: &str) -> Result<Kind, String> {
    let found = Kind::ALL.into_iter().find(|kind| kind.name() == name);
    found.ok_or_else(|| format!("the faults are {}", Kind::ALL.map(Kind::name).join(", ")))
}

fn parse_target(name: &str) -> Result<Target, &'static str> {
    match name {
        "leader" => Ok(Target::Leader),
        "follower" => Ok(Target::Follower),
        _ => Err("expected leader or follower"),
    }
}

fn parse_hook(text: &str) -> Result<(String, u64), &'static str> {
    let parsed = text
        .split_once(':')
        .and_then(|(name, percent)| Some((name.into(), percent.parse().ok()?)));
    parsed
        .filter(|(_, percent)| *percent <= 100)
        .ok_or("expected NAME:PERCENT")
}

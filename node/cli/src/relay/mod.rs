//! `quorate outbox` and `quorate push`, and what they share: logging, health checks and stopping.

pub(crate) mod outbox;
pub(crate) mod push;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_relay::{Error, Monitor};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::Failure;
use crate::output::Format;
use crate::stop::Stop;

/// The options shared by `outbox run` and `push`, which run until they are stopped.
#[derive(clap::Args)]
pub(crate) struct Service {
    /// Serve /livez, /readyz and /metrics at this address, such as 127.0.0.1:7410.
    #[arg(long, value_name = "HOST:PORT")]
    http_addr: Option<String>,
}

impl Service {
    /// Runs `work`, and cancels its token on SIGINT or SIGTERM. A second signal stops `work` at
    /// once.
    async fn run(
        self,
        format: Format,
        work: impl AsyncFnOnce(&Monitor, &CancellationToken) -> Result<(), Error>,
    ) -> Result<(), Failure> {
        log_to_stderr(format);
        let mut signals = Stop::listen()?;
        let monitor = Arc::new(Monitor::default());
        if let Some(address) = self.http_addr {
            let listener = TcpListener::bind(&address).await.map_err(|error| {
                Failure::new(
                    format!("failed to listen on {address}: {error}"),
                    "choose another --http-addr",
                )
            })?;
            if let Ok(address) = listener.local_addr() {
                tracing::info!("health checks and metrics: http://{address}");
            }
            tokio::spawn(monitor.clone().serve(listener));
        }
        let stop = CancellationToken::new();
        let is_forced = async {
            signals.requested().await;
            stop.cancel();
            signals.requested().await;
        };
        tokio::select! {
            biased;
            ended = Box::pin(work(&monitor, &stop)) => Ok(ended?),
            () = is_forced => Ok(()),
        }
    }
}

fn log_to_stderr(format: Format) {
    let levels = std::env::var("RUST_LOG").ok().filter(|it| !it.is_empty());
    let levels = levels.and_then(|text| text.parse::<Targets>().ok());
    let levels = levels.unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(std::io::stderr)
        .log_internal_errors(false)
        .with_ansi(crate::output::terminal::is_stderr_coloured())
        .with_target(false);
    let registry = tracing_subscriber::registry().with(levels);
    match format {
        Format::Json => registry.with(lines.json()).init(),
        Format::Table => registry.with(lines).init(),
    }
}

/// Fails if a secrets file is missing. The error does not quote the path, in case the user passed
/// the secret itself by mistake.
fn require_file(file: &Path) -> Result<(), Error> {
    let missing = "a file with secrets does not exist; give its path, not the secret itself";
    file.exists().ok_or_else(|| Error::Config(missing.into()))
}

/// Parses an interval or a timeout.
fn parse_interval(text: &str) -> Result<Duration, String> {
    const RANGE: std::ops::RangeInclusive<Duration> =
        Duration::from_millis(1)..=Duration::from_secs(12 * 60 * 60);
    Some(crate::units::duration(text)?)
        .filter(|interval| RANGE.contains(interval))
        .ok_or_else(|| "must be from 1ms to 12h".into())
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Cluster(error) => error.into(),
            Error::Config(problem) => Self::usage(problem, ""),
            other => Self::new(other.to_string(), other.action()),
        }
    }
}

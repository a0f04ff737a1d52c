//! Publishes the rows of a PostgreSQL table, each once and in the order of their keys. ADR 28 has
//! the design.

mod batch;
mod lease;
mod locked;
mod marker;
mod pass;
mod row;
mod table;
mod term;

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use quorate_client::Client;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::postgres::{Connection, Server};
use crate::{Error, Monitor};
use lease::Lease;
use table::{Backlog, Table};
use term::Term;

/// The SQL that creates the tables.
pub const SCHEMA: &str = include_str!("schema.sql");

/// How often a standby asks for the lease.
const STANDBY_PAUSE: Duration = Duration::from_millis(500);
/// The pause after a failure. Longer than `STANDBY_PAUSE`, so that a healthy standby takes over.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// How long a stopping relay tries to finish its batch. Abandoning the batch after that loses no
/// rows.
const STOP_GRACE: Duration = Duration::from_secs(5);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates the tables. Returns false if they exist.
///
/// # Errors
/// The database cannot be reached or refuses, or has a different table of that name.
pub async fn init(server: &Server) -> Result<bool, Error> {
    // Check whether the tables exist first. Running the schema script again would wait for the
    // application's transactions, and block new ones.
    const EXISTS: &str = "
        SELECT FROM pg_class
        WHERE relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = current_schema())
            AND relname IN (
                'quorate_outbox_list', 'quorate_outbox_locked', 'quorate_outbox_relay', 'quorate_inbox'
            )";
    // Serializes setup, because `IF NOT EXISTS` fails if two sessions race.
    const LOCK: &str = "SELECT pg_advisory_xact_lock(hashtext('quorate outbox init'));";
    let connection = Connection::open(server).await?;
    let is_missing = connection.query(EXISTS, &[]).await?.len() < 4;
    if is_missing {
        connection.execute_batch(&format!("{LOCK}{SCHEMA}")).await?;
    }
    Ok(is_missing)
}

/// How a relay learns of new rows.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The longest time between two reads.
    pub poll: Duration,
    /// Whether the relay also listens for PostgreSQL notifications of new rows.
    pub listens: bool,
}

struct Metrics {
    active: Gauge,
    published: Counter,
    failures: Counter,
    rows: Gauge,
    held_rows: Gauge,
    oldest_age: Gauge<f64, AtomicU64>,
}

impl Metrics {
    fn new(monitor: &Monitor) -> Self {
        Self {
            active: monitor.register("outbox_active", "1 if this relay has the lease"),
            published: monitor.register("outbox_published", "Published rows"),
            failures: monitor.register("outbox_failures", "Failed attempts to publish a row"),
            rows: monitor.register("outbox_rows", "Rows in the table"),
            held_rows: monitor.register("outbox_held_rows", "Rows with an error"),
            oldest_age: monitor.register("outbox_oldest_age_seconds", "Age of the first row"),
        }
    }

    fn set_backlog(&self, backlog: &Backlog) {
        self.rows.set(backlog.fresh + backlog.held);
        self.held_rows.set(backlog.held);
        self.oldest_age.set(backlog.oldest_age_seconds);
    }
}

/// Relays rows until `stop` is cancelled.
///
/// # Errors
/// The configuration is wrong at the start. Later failures are logged and retried.
pub async fn run(
    client: &Client,
    server: &Server,
    settings: Settings,
    monitor: &Monitor,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let mut relay = Relay {
        client,
        server,
        settings,
        monitor,
        stop,
        metrics: Metrics::new(monitor),
        last_owner: String::new(),
        has_started: false,
    };
    loop {
        let ended = Box::pin(relay.run_term()).await;
        relay.metrics.active.set(0);
        let Err(error) = ended else { return Ok(()) };
        if !relay.has_started && !error.is_transient() {
            return Err(error);
        }
        let problem = Some(error.to_string());
        if monitor.report(problem.clone()) != problem {
            tracing::warn!("{error}; retrying");
        }
        if stop
            .run_until_cancelled(sleep(FAILURE_PAUSE))
            .await
            .is_none()
        {
            return Ok(());
        }
    }
}

struct Relay<'a> {
    client: &'a Client,
    server: &'a Server,
    settings: Settings,
    monitor: &'a Monitor,
    stop: &'a CancellationToken,
    metrics: Metrics,
    last_owner: String,
    /// Whether the relay has ever been ready.
    has_started: bool,
}

impl Relay<'_> {
    /// Waits for the lease, then relays rows until the relay is stopped or fails.
    async fn run_term(&mut self) -> Result<(), Error> {
        let stop = self.stop;
        let Some(acquired) = stop.run_until_cancelled(self.wait_for_lease()).await else {
            return Ok(());
        };
        // The lease has its own connection, `control`, so that a slow statement on the outbox table
        // cannot delay renewals.
        let (control, lease) = acquired?;
        self.last_owner.clone_from(&lease.owner);
        let is_too_late = async {
            stop.cancelled().await;
            sleep(STOP_GRACE).await;
        };
        let ended = tokio::select! {
            biased;
            ended = self.relay_rows(&control, &lease) => Some(ended),
            error = lease.renew_until_failure(&control) => Some(Err(error)),
            () = is_too_late => None,
        };
        let is_clean = matches!(ended, Some(Ok(())));
        if !is_clean && stop.is_cancelled() {
            tracing::warn!("the last batch may be unfinished; the next relay completes it");
        }
        // Best effort: if the release fails, the lease expires by itself.
        let _ = timeout(RELEASE_TIMEOUT, lease.release(&control, is_clean)).await;
        ended.unwrap_or(Ok(()))
    }

    async fn wait_for_lease(&mut self) -> Result<(Connection, Lease), Error> {
        let control = Connection::open(self.server).await?;
        // A relay that cannot use the cluster must not take the lease.
        let probe = format!("{}probe", marker::KEY_PREFIX);
        self.client.kv().get(&probe).await?;
        let namespace = self.client.namespace();
        loop {
            if let Some(lease) = Lease::acquire(&control, &namespace, &self.last_owner).await? {
                return Ok((control, lease));
            }
            self.report_ready("another relay is active; standing by");
            sleep(STANDBY_PAUSE).await;
        }
    }

    async fn relay_rows(&mut self, control: &Connection, lease: &Lease) -> Result<(), Error> {
        if self.settings.listens {
            control.execute_batch("LISTEN quorate_outbox").await?;
        }
        let table = Table {
            connection: Connection::open(self.server).await?,
            owner: &lease.owner,
            has_notes: true,
        };
        let term = Term::begin(self.client, &self.metrics, table, &lease.outbox).await?;
        self.has_started = true;
        self.monitor.report(None);
        self.metrics.active.set(1);
        tracing::info!("relaying quorate_outbox");
        term.run(control, self.settings.poll, self.stop).await
    }

    fn report_ready(&mut self, text: &str) {
        self.has_started = true;
        if self.monitor.report(None).is_some() {
            tracing::info!("{text}");
        }
    }
}

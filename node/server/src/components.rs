//! A node's nondeterministic dependencies, such as clock, randomness, network and disk. The
//! simulator substitutes its own.

use std::sync::Arc;

use quorate_machine::Versions;
use quorate_net::http::port::Routes;
use quorate_net::issuer::FetchKeys;
use quorate_raft::transport::{Tcp, Transport};
use quorate_service::clock::{Clock, SystemClock};
use quorate_service::random::{Random, SystemRandom};
use quorate_service::shards::intercept::Interceptor;
use quorate_service::traces::Traces;
use quorate_storage::OnFatal;
use quorate_storage::disk::{DiskRunner, Threads};

use crate::backups::{BackupBytes, Schedule};

/// A node's nondeterministic dependencies.
#[derive(Clone)]
pub struct Components {
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Generates ids.
    pub random: Arc<dyn Random>,
    /// Opens and accepts network connections.
    pub transport: Arc<dyn Transport>,
    /// Runs blocking disk work.
    pub disk: Arc<dyn DiskRunner>,
    /// Terminates the process after a fatal storage error.
    pub on_fatal: OnFatal,
    /// Collects the spans of traced messages, if tracing is enabled.
    pub traces: Option<Arc<dyn Traces>>,
    /// Fetches a backup to restore as the cluster's initial state, if this node founds a new
    /// cluster.
    pub first_backup: Option<Arc<dyn Fn() -> BackupBytes + Send + Sync>>,
    /// The format versions that this build reads and writes: [`Versions::OWN`], unless a test
    /// simulates another release.
    pub versions: Versions,
    /// The commit that the program was built from, for the version metric.
    pub commit: &'static str,
    /// The backups that the node writes while it leads.
    pub backups: Option<Schedule>,
    /// Fetches the JWT issuer's keys, if they are at a URL.
    pub fetch_keys: Option<FetchKeys>,
    /// The routes of the HTTP API and the console. With `None`, the HTTP port serves only health
    /// and metrics.
    pub http_api: Option<Routes>,
    /// Injects faults into commands, in a test cluster.
    pub interceptor: Option<Arc<dyn Interceptor>>,
}

impl Components {
    /// The system's clock, randomness and network, and threads for the disk.
    pub fn system() -> Self {
        Self {
            clock: Arc::new(SystemClock),
            random: Arc::new(SystemRandom),
            transport: Arc::new(Tcp),
            disk: Arc::new(Threads),
            on_fatal: quorate_storage::abort_process(),
            traces: None,
            first_backup: None,
            versions: Versions::OWN,
            commit: "unknown",
            backups: None,
            fetch_keys: None,
            http_api: None,
            interceptor: None,
        }
    }
}

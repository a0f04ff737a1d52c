//! A node's nondeterministic dependencies, such as clock, randomness, network and disk. The simulator
//! substitutes its own.

use std::sync::Arc;

use quorate_machine::Versions;
use quorate_raft::transport::{Tcp, Transport};
use quorate_storage::OnFatal;
use quorate_storage::disk::{DiskRunner, Threads};

use crate::backups::{BackupBytes, Schedule};
use crate::clock::{Clock, SystemClock};
use crate::edge::http::port::Routes;
use crate::edge::issuer::FetchKeys;
use crate::random::{Random, SystemRandom};
use crate::service::traces::Traces;
use crate::shards::intercept::Interceptor;

/// What a node is made of: everything that is not deterministic.
#[derive(Clone)]
pub struct Components {
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Draws ids.
    pub random: Arc<dyn Random>,
    /// Connects and listens.
    pub transport: Arc<dyn Transport>,
    /// Runs blocking disk work.
    pub disk: Arc<dyn DiskRunner>,
    /// Ends the process, when a store has met an error after which it must not go on.
    pub on_fatal: OnFatal,
    /// Collects the spans of messages that belong to a trace, if anybody does.
    pub traces: Option<Arc<dyn Traces>>,
    /// Fetches the backup that a new cluster begins with, if this node founds one.
    pub first_backup: Option<Arc<dyn Fn() -> BackupBytes + Send + Sync>>,
    /// What the program reads and writes: [`Versions::OWN`], but where an older or a later one is played.
    pub versions: Versions,
    /// The commit that the program was built from, for the version metric.
    pub commit: &'static str,
    /// The backups that the node writes while it leads.
    pub backups: Option<Schedule>,
    /// Fetches the JWT issuer's keys, if they are at a URL.
    pub fetch_keys: Option<FetchKeys>,
    /// The HTTP API and the console. Without them the HTTP port has only health and metrics.
    pub http_api: Option<Routes>,
    /// Aims faults at commands, in a test cluster.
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

//! Collects a node's diagnostic report: version, settings, recent log lines and metrics.

use std::sync::Arc;
use std::time::Duration;

use super::process::Process;
use crate::access::Need;
use crate::access::credentials::Credentials;
use crate::error::QueryError;
use crate::metrics::Samples;
use crate::{Context, Service};

/// Queue metrics are omitted after this timeout, so that a stuck node still reports.
const QUEUES_TIMEOUT: Duration = Duration::from_millis(500);

/// A node's report.
pub struct Diagnosis {
    /// The node's name.
    pub name: String,
    /// The program's version.
    pub program: &'static str,
    /// See [`Process::settings`].
    pub settings: String,
    /// See [`Process::log`].
    pub log: String,
    /// The node's metrics.
    pub samples: Samples,
}

impl Service {
    /// Registers the source of a diagnosis's settings and log. Later calls have no effect.
    pub fn runs_in(&self, process: Arc<dyn Process>) {
        let _ = self.0.process.set(process);
    }

    /// This node's report. It needs no leader.
    ///
    /// # Errors
    /// The caller is not an administrator, or the node is not a member yet.
    pub async fn diagnose(
        &self,
        context: &Context,
        who: &Credentials,
    ) -> Result<Diagnosis, QueryError> {
        context.permit(Need::Admin)?;
        let me = self.me()?;
        let samples = match tokio::time::timeout(QUEUES_TIMEOUT, self.metrics(Some(who))).await {
            Ok(Ok(samples)) => samples,
            Ok(Err(_)) | Err(_) => self.metrics(None).await.unwrap_or_default(),
        };
        let process = self.0.process.get();
        let (settings, log) = process
            .map(|process| (process.settings(), process.log()))
            .unwrap_or_default();
        Ok(Diagnosis {
            name: me.name.clone(),
            program: env!("CARGO_PKG_VERSION"),
            settings,
            log,
            samples,
        })
    }
}

//! What a node reports of itself when a problem is investigated.

use std::sync::Arc;

use super::access::Need;
use super::error::QueryError;
use super::process::Process;
use super::{Context, Service};

/// A node's report.
#[derive(Debug)]
pub struct Diagnosis {
    /// Its name.
    pub name: String,
    /// The release of its program.
    pub program: &'static str,
    /// See [`Process::settings`].
    pub settings: String,
    /// See [`Process::log`].
    pub log: String,
}

impl Service {
    /// From now on a diagnosis has settings and a log; a second call changes nothing.
    pub fn runs_in(&self, process: Arc<dyn Process>) {
        let _ = self.0.process.set(process);
    }

    /// This node's report. It needs no leader.
    ///
    /// # Errors
    /// The caller is no administrator, or the node is no member yet.
    pub fn diagnose(&self, context: &Context) -> Result<Diagnosis, QueryError> {
        context.permit(Need::Admin)?;
        let (me, _) = self.member()?;
        let process = self.0.process.get();
        let (settings, log) = process.map(|process| (process.settings(), process.log())).unwrap_or_default();
        Ok(Diagnosis { name: me.name.clone(), program: env!("CARGO_PKG_VERSION"), settings, log })
    }
}

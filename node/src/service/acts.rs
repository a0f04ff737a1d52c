//! Reads and writes the audit log of administrative actions.

use quorate_machine::command::{Act, RecordAudit};
use quorate_machine::limits::{NODE_NAME_BYTES_MAX, PAGE_MAX};
use quorate_machine::read::{self, Acts};

use super::access::Need;
use super::error::QueryError;
use super::{Context, Service, bounded};

impl Service {
    /// The acts since a time, from a number on, of one user or of all.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn acts(
        &self,
        context: &Context,
        since_ms: u64,
        user: &str,
        from: u64,
        limit: u32,
    ) -> Result<Acts, QueryError> {
        let limit = bounded("limit", limit, PAGE_MAX, PAGE_MAX)?;
        let look = |state: &quorate_storage::state::StateReader<'_>| {
            read::acts(state, since_ms, user, from, limit)
        };
        Ok(self.query(context, [Need::Admin], look).await?.0)
    }

    /// Records an act that is not done by a command. It has happened, whatever comes of this. One whose
    /// subject is longer than any name is not recorded, like an unlawful command.
    pub(super) async fn note(&self, context: &Context, act: Act, subject: String, done: bool) {
        if subject.len() > NODE_NAME_BYTES_MAX {
            return;
        }
        let note = RecordAudit {
            act: act.into(),
            subject: subject.clone(),
            done,
        };
        if let Err(e) = self.propose(context, note).await {
            tracing::warn!(
                ?act,
                subject,
                done,
                "failed to write audit log entry: {e:?}"
            );
        }
    }
}

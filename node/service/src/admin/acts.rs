//! Reads and writes the audit log of administrative actions.

use quorate_machine::command::{Act, RecordAudit};
use quorate_machine::limits::{NODE_NAME_BYTES_MAX, PAGE_MAX};
use quorate_machine::read::{self, Acts};

use crate::access::Need;
use crate::error::QueryError;
use crate::{Context, Service, checked_count};

impl Service {
    /// Audit records since `since_ms`, starting at number `from`, for one user or for all.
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
        let limit = checked_count("limit", limit, PAGE_MAX, PAGE_MAX)?;
        let lookup = |state: &quorate_storage::state::StateReader<'_>| {
            read::acts(state, since_ms, user, from, limit)
        };
        Ok(self.query(context, [Need::Admin], lookup).await?.0)
    }

    /// Writes an audit record for an action that is not a state machine command. The action has
    /// already happened, so a failure here is only logged. Writes no record if `subject` is longer
    /// than any valid name, just as invalid commands are not audited.
    pub(crate) async fn record_audit(
        &self,
        context: &Context,
        act: Act,
        subject: String,
        done: bool,
    ) {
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

//! Reads the status of a message by its id, and waits for its outcome.

use std::time::Duration;

use quorate_machine::command::Permission;
use quorate_machine::read::{self, State, Status};
use quorate_machine::reply::Refusal;
use quorate_storage::state::StateReader;
use tokio::time::Instant;

use super::kv::WAIT_MS_MAX;
use crate::access::{Need, Subject};
use crate::error::{Overload, QueryError, Unavailable};
use crate::{Context, Service};

/// How often a waiting call reads the message's status again. Polling is needed because some
/// changes wake no watchers: a purge, a deletion, or the parking of a key.
const RECHECK: Duration = Duration::from_secs(1);

impl Service {
    /// Returns the status of the latest message with this id, as soon as the message is finished or
    /// parked, or after `wait_ms`. Returns `None` at once if the subscription does not know the id.
    ///
    /// # Errors
    /// See [`QueryError`]. Waiting is refused if the subscription keeps no statuses.
    pub async fn message_status(
        &self,
        context: &Context,
        source: (&str, &str),
        id: &str,
        wait_ms: u64,
    ) -> Result<(Option<Status>, u64), QueryError> {
        Refusal::unless_at_most("wait_ms", wait_ms, WAIT_MS_MAX, "ms")?;
        if id.is_empty() {
            return Err(Refusal::Invalid {
                field: "id",
                problem: "must not be empty".into(),
            }
            .into());
        }
        let shard = self.shard(context)?.clone();
        let deadline = Instant::now() + Duration::from_millis(wait_ms);
        let watch = (wait_ms > 0)
            .then(|| {
                shard
                    .hub
                    .watch_status(context.owner(), id)
                    .ok_or(Overload::Watches)
            })
            .transpose()?;
        let lookup = |state: &StateReader<'_>| {
            let namespace = context.namespace();
            if wait_ms > 0
                && read::sub_options(state, namespace, source.0, source.1)?.keep_status_ms == 0
            {
                let problem =
                    "must be set on the subscription before callers can wait for an outcome".into();
                return Err(Refusal::Invalid {
                    field: "keep_status_ms",
                    problem,
                }
                .into());
            }
            read::current_status(state, namespace, source, id)
        };
        loop {
            // Register before the read, so that no later change is missed.
            let changed = watch.as_ref().map(|watch| watch.changed());
            let found = self
                .query(
                    context,
                    [Need::To(Permission::Peek, Subject::Queue(source.0))],
                    lookup,
                )
                .await?;
            let state = found
                .0
                .as_ref()
                .map_or(State::Done, |status| status.message.state);
            let goes_on =
                !matches!(state, State::Done | State::Parked) && Instant::now() < deadline;
            let Some(changed) = changed.filter(|_| goes_on) else {
                return Ok(found);
            };
            tokio::select! {
                biased;
                () = changed => {}
                () = tokio::time::sleep_until(deadline.min(Instant::now() + RECHECK)) => {}
                why = shard.lost_namespace(context.namespace()) => return Err(why.into()),
                () = self.0.stopping.cancelled() => return Err(Unavailable::ShuttingDown.into()),
            }
        }
    }
}

//! Lists and aborts open transactions, for the native API.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_service::Context;
use quorate_service::error::{CommandError, Unavailable};
use quorate_service::logs::OpenTransaction;

use super::admin::VIEW_PERMISSIONS;
use super::requests::permit;
use super::{KIND, Phase, State, Transaction};
use crate::caller::permit_any;
use crate::ledger;
use crate::state::GatewayState;

const LISTED_MAX: usize = 1000;
const TOPICS_MAX: usize = 10;

/// Lists the oldest open transactions that the caller may see, and whether there are more.
pub(crate) async fn list(
    gateway: Arc<GatewayState>,
    context: Context,
) -> Result<(Vec<OpenTransaction>, bool), CommandError> {
    let now_ms = gateway.service.time_ms(&context);
    let mut oldest = BTreeSet::new();
    let mut has_more = false;
    let note = |_, state: State| {
        if state.due_ms(state.data_loss_epoch).is_none()
            || permit(&context, VIEW_PERMISSIONS, &state.id).is_err()
        {
            return;
        }
        let topics = state
            .partitions
            .chunk_by(|one, other| one.topic == other.topic);
        let topics = topics.filter(|all| permit_any(&context, &all[0].topic).is_ok());
        let open = OpenTransaction {
            state: format!("{:?}", state.phase()),
            age_ms: now_ms.saturating_sub(state.started_at_ms),
            timeout_ms: state.timeout_ms as u64,
            topics: topics
                .take(TOPICS_MAX)
                .map(|all| all[0].topic.clone())
                .collect(),
            id: state.id,
        };
        oldest.insert((Reverse(open.age_ms), open));
        has_more |= oldest.len() > LISTED_MAX && oldest.pop_last().is_some();
    };
    ledger::for_each_state(&gateway.service, &context, &ledger::prefix(KIND), note)
        .await
        .or(Err(Unavailable::NoQuorum))?;
    Ok((oldest.into_iter().map(|(_, open)| open).collect(), has_more))
}

/// Aborts the id's undecided transaction, and returns whether it had one. The service has already
/// checked the permission.
pub(crate) async fn abort(
    gateway: Arc<GatewayState>,
    context: Context,
    id: String,
) -> Result<bool, CommandError> {
    let mut own = Transaction::read(&gateway, context, &id)
        .await
        .or(Err(Unavailable::NoQuorum))?;
    if own.state.phase() != Phase::Ongoing {
        return Ok(false);
    }
    own.fence(true).await.or(Err(CommandError::Unknown))?;
    // The abort is already durable, so ignore errors. If a partition is down, the deadline task
    // completes the abort later.
    drop(own.complete().await);
    Ok(true)
}

//! Completes transactions that publish through exchanges. One Raft entry does only a limited amount
//! of routing per namespace, so a transaction may be postponed, or its fan-out may continue in
//! later entries.

use std::time::Duration;

use quorate_machine::command::{Measured, Transact};
use quorate_machine::read;
use quorate_machine::reply::{Refusal, Transacted};

use crate::error::CommandError;
use crate::{Context, Service};

const FAN_OUT_INTERVAL: Duration = Duration::from_millis(10);
const FAN_OUT_TIMEOUT: Duration = Duration::from_secs(60);

impl Service {
    /// Proposes a transaction repeatedly, for as long as the state machine postpones it. A
    /// transaction is postponed if its Raft entry has used up its routing budget. `cost` is the
    /// transaction's size in memory.
    pub(crate) async fn propose_postponed(
        &self,
        context: &Context,
        command: Measured,
        cost: usize,
    ) -> Result<Transacted, CommandError> {
        let turn = context.served()?.turns.of(context.namespace());
        loop {
            let permit = context
                .served()?
                .admission
                .room(context.owner(), cost)
                .await?;
            let _turn = turn.lock().await;
            match self
                .propose_with::<Transact>(context, command.clone(), permit)
                .await
            {
                Err(CommandError::Refused(Refusal::Postponed)) => {}
                done => return done,
            }
        }
    }

    /// Waits until the fan-out `fan_out` has copied its messages to every target queue that is not
    /// full. A read after the publish confirmation then finds the messages.
    pub(crate) async fn await_fan_out(
        &self,
        context: &Context,
        fan_out: u64,
    ) -> Result<(), CommandError> {
        let shard = self.shard(context)?;
        let deadline = tokio::time::Instant::now() + FAN_OUT_TIMEOUT;
        // Stop waiting if the lookup is refused. That happens only if the namespace was deleted.
        while read::is_fanning_out(&shard.state().read(), context.namespace(), fan_out)
            .unwrap_or(false)
        {
            if shard.check_leader().is_err()
                || self.is_stopping()
                || tokio::time::Instant::now() > deadline
            {
                return Err(CommandError::Unknown);
            }
            tokio::time::sleep(FAN_OUT_INTERVAL).await;
        }
        Ok(())
    }
}

//! Checks the commands that set a queue's schema rule, which says what its message bodies are
//! validated against.

use quorate_machine::command::{PREFIX_RULE, Permission, QueueSettings};
use quorate_machine::read::{self, QueueRule};
use quorate_machine::reply::Refusal;
use quorate_terms::partitions::split;

use super::enforce::local_rule;
use super::registry::await_turn;
use super::rows;
use crate::access::{Need, Subject};
use crate::error::{CommandError, QueryError};
use crate::{Context, Service};

impl Service {
    /// Runs a command that gives a queue these settings, or deletes the queue. A new schema rule is
    /// checked first. When this returns, a changed rule applies in all reachable partitions.
    pub(crate) async fn with_schema_rule_checks<T>(
        &self,
        context: &Context,
        queue: &str,
        settings: QueueSettings,
        command: impl Future<Output = Result<T, CommandError>>,
    ) -> Result<T, CommandError> {
        let served = context.served()?;
        let namespace = context.namespace();
        let before = local_rule(served, namespace, queue)?;
        // Skip the checks for a missing namespace or an out-of-range schema id, which the state
        // machine reports.
        let is_refused = i32::try_from(settings.schema_id()).is_err()
            || read::has_rules(&served.shard.state().read(), namespace).is_err();
        if is_refused || before.is_none() && settings.rule() == 0 {
            return command.await;
        }
        let mut turn = None;
        if settings.rule() != 0 && before.as_ref().is_none_or(|it| it.rule != settings.rule()) {
            context.permit(Need::To(Permission::Manage, Subject::Queue(queue)))?;
            // The schema must not be deleted between the check and the command.
            turn = Some(await_turn(&served.schema_turns, split(namespace).0).await?);
            Box::pin(self.check_rule(context, settings.rule(), before.as_ref())).await?;
        }
        let done = command.await;
        drop(turn);
        let after = local_rule(served, namespace, queue)?;
        // Tell the other partitions even if the rule is unchanged: this may be a retry of a command
        // that failed before it told them.
        if after != before || done.is_ok() && settings.rule() != 0 {
            let rule = after.unwrap_or_else(|| QueueRule {
                queue: queue.into(),
                ..QueueRule::default()
            });
            Box::pin(self.report_rule(&served.shard, namespace, rule)).await;
        }
        done
    }

    async fn check_rule(
        &self,
        context: &Context,
        id: u32,
        before: Option<&QueueRule>,
    ) -> Result<(), CommandError> {
        let served = context.served()?;
        let namespace = context.namespace();
        if id == PREFIX_RULE {
            return Ok(());
        }
        let rule = QueueRule::default();
        let Some(new) = self.validator(served, namespace, &rule, id).await? else {
            return Err(invalid("schema_id", format!("no schema has the id {id}")));
        };
        // Refuse a schema whose first Protobuf message type differs from the old schema's. Bodies
        // must match the first type in the file, and even a compatible new version can put another
        // type first.
        if let Some(before) = before.filter(|it| it.rule != PREFIX_RULE)
            && let Some(new) = new.message_name()
            && let Some(old) = self
                .validator(served, namespace, &rule, before.rule)
                .await?
            && let Some(old) = old.message_name().filter(|old| *old != new)
        {
            let problem = format!(
                "bodies must be the file's first message, which would change from {old} to {new}; \
                 move {old} to the top, or remove the queue's schema first"
            );
            return Err(invalid("schema_id", problem));
        }
        Ok(())
    }

    /// The warning for a queue whose schema was lost in a restore.
    pub(crate) fn schema_warning(
        &self,
        context: &Context,
        queue: &str,
    ) -> Result<Option<String>, QueryError> {
        let (namespace, None | Some(0)) = split(context.namespace()) else {
            return Ok(None);
        };
        let rule = self.read_applied(context, |state| read::rule(state, namespace, queue))?;
        let Some(id) = rule.map(|it| it.rule).filter(|id| *id != PREFIX_RULE) else {
            return Ok(None);
        };
        let row = self.ledger_entry(context, &rows::schema_key(id))?;
        Ok(row.is_none().then(|| {
            format!(
                "{queue} refuses every message, because its schema {id} is not registered; run \
                 `quorate queue update {queue} --schema FILE`"
            )
        }))
    }
}

fn invalid(field: &'static str, problem: String) -> CommandError {
    let problem = problem.into();
    Refusal::Invalid { field, problem }.into()
}

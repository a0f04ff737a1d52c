//! Manages exchanges and bindings. Also manages queues that have options, such as auto-delete or
//! expiry.
//!
//! Changes fail with [`CommandError`], and reads with [`QueryError`].

use quorate_machine::command::{
    Bind, Binding, DeclareExchange, DeclareQueue, Exchange, RemoveExchange, RemoveQueue, RenewQueue,
};
use quorate_machine::read::{self, Bindings, Declared};
use quorate_machine::reply::Refusal;

use crate::access::Need;
use crate::error::{CommandError, QueryError};
use crate::{Context, Service};

impl Service {
    /// Creates a queue, or keeps an existing one from expiring.
    pub async fn declare_queue(
        &self,
        context: &Context,
        mut command: DeclareQueue,
    ) -> Result<(), CommandError> {
        command.create.namespace = context.namespace().into();
        self.check_disk_space_for_queue(context, &command.create.name)?;
        self.await_deletion(context, &command.create.name).await?;
        let name = command.create.name.clone();
        let settings = command.create.queue;
        let declare = self.propose(context, command);
        self.with_schema_rule_checks(context, &name, settings, declare)
            .await
    }

    /// A queue with its options, and the applied index of the read.
    pub async fn declared_queue(
        &self,
        context: &Context,
        name: &str,
    ) -> Result<(Declared, u64), QueryError> {
        self.query(context, [Need::Any(name)], |state| {
            read::declared(state, context.namespace(), name)
        })
        .await
    }

    /// Keeps an unused queue from expiring.
    pub async fn renew_queue(&self, context: &Context, name: String) -> Result<(), CommandError> {
        self.propose(
            context,
            RenewQueue {
                namespace: context.namespace().into(),
                name,
            },
        )
        .await
    }

    /// Deletes a queue if the command's conditions hold.
    pub async fn remove_queue(
        &self,
        context: &Context,
        command: RemoveQueue,
    ) -> Result<(), CommandError> {
        self.propose(
            context,
            RemoveQueue {
                namespace: context.namespace().into(),
                ..command
            },
        )
        .await
    }

    /// Creates an exchange, or replaces the alternate exchange and the labels of an existing one.
    pub async fn declare_exchange(
        &self,
        context: &Context,
        name: String,
        exchange: Exchange,
        replace: bool,
    ) -> Result<(), CommandError> {
        self.check_disk_space(self.shard(context)?)?;
        self.propose(
            context,
            DeclareExchange {
                namespace: context.namespace().into(),
                name,
                exchange,
                replace,
            },
        )
        .await
    }

    /// The settings of an exchange.
    pub async fn exchange(&self, context: &Context, name: &str) -> Result<Exchange, QueryError> {
        Refusal::unless_at_most(
            "name",
            name.len(),
            quorate_machine::limits::ROUTING_KEY_BYTES_MAX,
            "bytes",
        )?;
        Ok(self
            .query(context, [Need::Any(name)], |state| {
                read::exchange(state, context.namespace(), name)
            })
            .await?
            .0)
    }

    /// A page of the exchanges on which the caller has a permission, and whether more may follow.
    pub async fn exchanges(
        &self,
        context: &Context,
        mut after: String,
    ) -> Result<(Vec<(String, Exchange)>, bool), QueryError> {
        loop {
            let page = self.query(context, [Need::Something], |state| {
                read::exchanges(state, context.namespace(), &after)
            });
            let (mut found, more) = page.await?.0;
            after = found.last().map_or(after, |(name, _)| name.clone());
            found.retain(|(name, _)| context.permit(Need::Any(name)).is_ok());
            if !more || !found.is_empty() {
                return Ok((found, more));
            }
        }
    }

    /// Deletes an exchange.
    pub async fn remove_exchange(
        &self,
        context: &Context,
        name: String,
        if_unused: bool,
    ) -> Result<(), CommandError> {
        let command = RemoveExchange {
            namespace: context.namespace().into(),
            name,
            if_unused,
        };
        while !self.propose(context, command.clone()).await? {}
        Ok(())
    }

    /// Adds or removes a binding. Adding an existing binding succeeds even on a full disk, because
    /// consumers bind before they consume.
    pub async fn bind(
        &self,
        context: &Context,
        mut binding: Binding,
        remove: bool,
    ) -> Result<(), CommandError> {
        binding
            .headers
            .sort_by(|a, b| (&a.name, &a.value).cmp(&(&b.name, &b.value)));
        binding
            .labels
            .sort_by(|a, b| (&a.name, &a.value).cmp(&(&b.name, &b.value)));
        if !remove && let Err(full) = self.check_disk_space(self.shard(context)?) {
            let which = if binding.to_exchange {
                Bindings::From(&binding.source)
            } else {
                Bindings::ToQueue(&binding.target)
            };
            self.bindings(context, which, &[])
                .await?
                .0
                .contains(&binding)
                .ok_or(full)?;
        }
        self.propose(
            context,
            Bind {
                namespace: context.namespace().into(),
                binding,
                remove,
            },
        )
        .await
    }

    /// A page of bindings, and the cursor of the next page.
    pub async fn bindings(
        &self,
        context: &Context,
        which: Bindings<'_>,
        cursor: &[u8],
    ) -> Result<(Vec<Binding>, Vec<u8>), QueryError> {
        let (Bindings::From(name) | Bindings::ToQueue(name)) = which;
        quorate_machine::check_queue_name("name", name)?;
        Ok(self
            .query(context, [Need::Any(name)], |state| {
                read::bindings(state, context.namespace(), which, cursor)
            })
            .await?
            .0)
    }

    /// Like [`Self::bindings`], for the bindings that have stopped routing because their owners
    /// lack the required permissions.
    pub async fn stopped_bindings(
        &self,
        context: &Context,
        which: Bindings<'_>,
        cursor: &[u8],
    ) -> Result<(Vec<Binding>, Vec<u8>), QueryError> {
        let (Bindings::From(name) | Bindings::ToQueue(name)) = which;
        quorate_machine::check_queue_name("name", name)?;
        let page = self.query(context, [Need::Any(name)], |state| {
            read::stopped_bindings(state, context.namespace(), which, cursor)
        });
        Ok(page.await?.0)
    }
}

//! Subscription management (create, update, seek, pause, list, delete), and redrive or discard of
//! parked messages.

use quorate_machine::command::{
    CreateSub, DeleteSub, Pause, Permission, Seek, SetSubOptions, Subject, Unpark, UpdateSub,
};
use quorate_machine::read::{self, ConsumerInfo, Obstacle, SubInfo};
use quorate_machine::reply::{SubCreated, Unparked};
use quorate_storage::state::StateReader;

use super::queues::{DeliveryRules, with_current_age};
use crate::access::Need;
use crate::error::{CommandError, QueryError};
use crate::{Context, Service};

impl Service {
    /// Adds a subscription to a queue.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn create_sub(
        &self,
        context: &Context,
        command: CreateSub,
    ) -> Result<SubCreated, CommandError> {
        self.check_disk_space_for_sub(context, &command.queue, &command.name)?;
        let CreateSub {
            queue,
            name,
            settings,
            filter,
            forward,
            ..
        } = command.clone();
        let done = self
            .propose(
                context,
                CreateSub {
                    namespace: context.namespace().into(),
                    ..command
                },
            )
            .await;
        let delivery = DeliveryRules {
            settings: &settings,
            filter: filter.as_ref(),
            forward: &forward,
        };
        done.map_err(|error| self.with_differences(context, error, &queue, &name, None, delivery))
    }

    /// Replaces a subscription's limits, and how long it keeps statuses.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn set_sub_options(
        &self,
        context: &Context,
        command: SetSubOptions,
    ) -> Result<(), CommandError> {
        self.propose(
            context,
            SetSubOptions {
                namespace: context.namespace().into(),
                ..command
            },
        )
        .await
    }

    /// The subscriptions of a queue, with their statistics.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn subs(
        &self,
        context: &Context,
        queue: &str,
    ) -> Result<(Vec<SubInfo>, u64), QueryError> {
        let shard = self.shard(context)?;
        let lookup = |state: &StateReader<'_>| {
            let mut found = read::subs(state, context.namespace(), queue)?;
            for sub in &mut found {
                sub.stat = with_current_age(sub.stat, state, shard)?;
            }
            Ok(found)
        };
        self.query(context, [Need::Any(queue)], lookup).await
    }

    /// Changes a subscription's settings. Returns the new revision of the settings.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn update_sub(
        &self,
        context: &Context,
        command: UpdateSub,
    ) -> Result<u64, CommandError> {
        self.propose(
            context,
            UpdateSub {
                namespace: context.namespace().into(),
                ..command
            },
        )
        .await
    }

    /// Deletes a subscription and its progress.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn delete_sub(
        &self,
        context: &Context,
        queue: String,
        name: String,
    ) -> Result<(), CommandError> {
        self.propose(
            context,
            DeleteSub {
                namespace: context.namespace().into(),
                queue,
                name,
            },
        )
        .await
    }

    /// Pauses or resumes a subscription.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn pause_sub(&self, context: &Context, command: Pause) -> Result<(), CommandError> {
        self.propose(
            context,
            Pause {
                namespace: context.namespace().into(),
                ..command
            },
        )
        .await
    }

    /// Seeks a subscription. Returns the position from which it continues.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn seek_sub(&self, context: &Context, command: Seek) -> Result<u64, CommandError> {
        self.propose(
            context,
            Seek {
                namespace: context.namespace().into(),
                ..command
            },
        )
        .await
    }

    /// Explains why a subscription is not delivering messages.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn explain(
        &self,
        context: &Context,
        queue: &str,
        subscription: &str,
    ) -> Result<(Vec<Obstacle>, u64), QueryError> {
        let lookup = self.query(context, [Need::Any(queue)], |state| {
            read::explain(state, context.namespace(), queue, subscription)
        });
        let ((mut obstacles, _), applied_index) = lookup.await?;
        // Keys and header values are message content, so hide them from callers who may not read
        // messages.
        let may = |permission| {
            context
                .permit(Need::To(permission, Subject::Queue(queue)))
                .is_ok()
        };
        if !may(Permission::Peek) && !may(Permission::Consume) {
            for obstacle in &mut obstacles {
                if let Obstacle::Retrying { key, .. }
                | Obstacle::Blocked { key, .. }
                | Obstacle::KeyParked { key, .. }
                | Obstacle::RateLimit { tenant: key, .. }
                | Obstacle::ConcurrencyLimit { tenant: key, .. }
                | Obstacle::Held { key, .. } = obstacle
                {
                    key.clear();
                }
                match obstacle {
                    Obstacle::FanIn { name, .. } => name.clear(),
                    Obstacle::StepRejected { name, reason, .. } => {
                        name.clear();
                        *reason = "hidden without `peek` or `consume`".into();
                    }
                    _ => {}
                }
            }
        }
        Ok((obstacles, applied_index))
    }

    /// The consumers of a subscription.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn consumers(
        &self,
        context: &Context,
        queue: &str,
        subscription: &str,
    ) -> Result<(Vec<ConsumerInfo>, u64), QueryError> {
        let lookup = |state: &StateReader<'_>| {
            read::consumers_of(state, context.namespace(), queue, subscription)
        };
        self.query(context, [Need::Any(queue)], lookup).await
    }

    /// Redrives or discards parked messages.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn unpark(
        &self,
        context: &Context,
        command: Unpark,
    ) -> Result<Unparked, CommandError> {
        self.propose(
            context,
            Unpark {
                namespace: context.namespace().into(),
                ..command
            },
        )
        .await
    }
}

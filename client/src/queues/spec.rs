//! Creates and changes a queue from a [`QueueSpec`].

use quorate_proto::v1;

use super::{Queues, create_request};
use crate::answers::CreatedQueue;
use crate::error::{Error, Reason};
use crate::settings::QueueSpec;

impl Queues {
    /// Creates a queue with all its settings in one atomic step; [`QueueSpec`] has an example.
    /// Idempotent, like [`Queues::create`].
    ///
    /// # Errors
    /// Same as [`Queues::create_partitioned`]; [`Error::Protocol`] if the server is too old for a
    /// setting.
    pub async fn create_from(&self, name: &str, spec: &QueueSpec) -> Result<CreatedQueue, Error> {
        let request = create_request(&self.calls, name, spec)?;
        if spec.workflow == Some(true) {
            crate::runs::check_support(&self.calls, name).await?;
        }
        let created = match request.partitions {
            0 => self.calls.write(request).await?,
            count => {
                self.write_adding_partitions(request, count, spec.shards)
                    .await?
            }
        };
        if let Some(queue) = &created.queue {
            if spec.partitions > 1 && queue.partitions == 0 {
                return Err(Error::Protocol(format!(
                    "this server has no partitioned queues, so {name:?} is a plain one; upgrade it"
                )));
            }
            let stored = queue.settings.clone().unwrap_or_default();
            spec.check_stored(&QueueSpec::from_wire(stored))?;
        }
        CreatedQueue::from_wire(created)
    }

    /// Changes a queue's own settings in one atomic step, and returns whether anything changed.
    /// `change` gets the current settings, and runs again after a concurrent update or a lost
    /// response, so it should be idempotent.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// client.queues().modify("orders", |spec| Ok(spec.max_length(500))).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of `change` and of [`Queues::update`]; [`Error::Config`] for a change of the
    /// partitions or the default subscription; [`Error::Protocol`] if the server is too old for a
    /// setting.
    pub async fn modify(
        &self,
        name: &str,
        mut change: impl FnMut(QueueSpec) -> Result<QueueSpec, Error>,
    ) -> Result<bool, Error> {
        let deadline = self.calls.deadline();
        loop {
            let current = self.read_definition(name).await?;
            let update = change(current.spec.clone())?.into_update(&current.spec);
            check_modifiable(&update, &current.spec)?;
            let request = v1::UpdateQueueRequest {
                namespace: self.calls.namespace(),
                name: name.to_owned(),
                settings: Some(update.to_wire()?),
                revision: current.queue.revision,
            };
            let revision = match self.calls.write(request).await {
                Err(error)
                    if error.reason() == Some(&Reason::RevisionChanged)
                        && tokio::time::Instant::now() < deadline =>
                {
                    continue;
                }
                updated => updated?.revision,
            };
            // If the update adds a setting, read the settings back to verify it. An older server
            // silently ignores settings that it does not know.
            if update.check_stored(&current.spec).is_err() {
                let stored = self.read_definition(name).await?;
                if stored.queue.revision == revision {
                    update.check_stored(&stored.spec)?;
                }
            }
            return Ok(revision > current.queue.revision);
        }
    }
}

fn check_modifiable(new: &QueueSpec, current: &QueueSpec) -> Result<(), Error> {
    let problem = if new.partitions.max(1) != current.partitions.max(1) {
        "an update cannot change the partitions; use repartition"
    } else if new.default_subscription != current.default_subscription {
        "a queue's update cannot change a subscription; update the subscription"
    } else {
        return Ok(());
    };
    Err(Error::Config(problem.into()))
}

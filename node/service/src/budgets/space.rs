//! Checks disk space before proposing a command that stores new data.
//!
//! Settles, purges, deletes and detaches skip the check because they free space. When space is low,
//! a settle's failure reasons are dropped and only its outcomes are stored.

use quorate_machine::read;

use crate::error::CommandError;
use crate::messages::settle::{Range, Reasons};
use crate::shards::Shard;
use crate::{Context, Service};

impl Service {
    /// Fails if this node leads the shard and it lacks disk space for new data.
    pub(crate) fn check_disk_space(&self, shard: &Shard) -> Result<(), CommandError> {
        if !shard.leadership.borrow().mine {
            return Ok(()); // the proposal will redirect to the leader
        }
        let Some(served) = self.served(shard.id()) else {
            return Ok(());
        };
        let log = shard.replica.log();
        let state = shard.replica.state();
        Ok(served
            .admission
            .check_space(&self.me()?.name, log.room().tighter(state.room()))?)
    }

    /// Creates the set of failure reasons for these settle ranges. Failure reasons can take
    /// kilobytes per message, so they are kept only if there is disk space. Most settles have no
    /// reasons, and skip the disk space check.
    pub(crate) fn reason_set<'a>(
        &self,
        shard: &Shard,
        mut ranges: impl Iterator<Item = &'a Range>,
    ) -> Reasons {
        let mut reasons = Reasons::new(
            ranges.all(|range| range.reason.is_empty()) || self.check_disk_space(shard).is_ok(),
        );
        reasons.keeps_stacks =
            shard.replica.written_version() >= quorate_machine::versions::OUTBOXES;
        reasons
    }

    /// Calls [`Self::check_disk_space`] before a queue is created. An existing queue skips the
    /// check, because consumers may start by creating their queue.
    pub(crate) fn check_disk_space_for_queue(
        &self,
        context: &Context,
        name: &str,
    ) -> Result<(), CommandError> {
        let shard = self.shard(context)?;
        match read::queue(&shard.state().read(), context.namespace(), name) {
            Ok(_) => Ok(()),
            Err(_) => self.check_disk_space(shard),
        }
    }

    /// Calls [`Self::check_disk_space`] before a subscription is created, unless it already exists.
    pub(crate) fn check_disk_space_for_sub(
        &self,
        context: &Context,
        queue: &str,
        name: &str,
    ) -> Result<(), CommandError> {
        let shard = self.shard(context)?;
        match read::stat(
            &shard.state().read(),
            &quorate_terms::partitions::bind(context.namespace(), 0),
            queue,
            name,
        ) {
            Ok(_) => Ok(()),
            Err(_) => self.check_disk_space(shard),
        }
    }
}

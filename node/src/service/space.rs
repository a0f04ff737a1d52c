//! Checks disk space before proposing a command that stores new data.
//!
//! Settles, purges, deletes and detaches skip the check because they free space. When space is low, a
//! settle's failure reasons are dropped and only its outcomes are stored.

use quorate_machine::read;

use super::error::CommandError;
use super::settle::{Range, Reasons};
use super::{Context, Service};
use crate::shards::Shard;

impl Service {
    /// An error unless the shard, which is led here, has room for something new.
    pub(super) fn check_room(&self, shard: &Shard) -> Result<(), CommandError> {
        if !shard.leadership.borrow().mine {
            return Ok(()); // the proposal says who leads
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

    /// For the reasons of failures that ranges give: a message may have kilobytes of them, so they are
    /// something new. Most settles give none, and nobody asks for room.
    pub(super) fn reasons<'a>(
        &self,
        shard: &Shard,
        mut ranges: impl Iterator<Item = &'a Range>,
    ) -> Reasons {
        let mut reasons = Reasons::new(
            ranges.all(|range| range.reason.is_empty()) || self.check_room(shard).is_ok(),
        );
        reasons.keeps_stacks =
            shard.replica.written_version() >= quorate_machine::versions::OUTBOXES;
        reasons
    }

    /// [`Self::check_room`] before a queue is made. What exists is answered as ever: whoever consumes may
    /// begin with making it.
    pub(super) fn check_room_for_queue(
        &self,
        context: &Context,
        name: &str,
    ) -> Result<(), CommandError> {
        let shard = self.shard(context)?;
        match read::queue(&shard.state().read(), context.namespace(), name) {
            Ok(_) => Ok(()),
            Err(_) => self.check_room(shard),
        }
    }

    /// [`Self::check_room`] before a subscription is made.
    pub(super) fn check_room_for_sub(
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
            Err(_) => self.check_room(shard),
        }
    }
}

//! Combines the writes of a Raft entry's most frequent kinds of command. Since version 3.
//!
//! Simple transactions, acknowledgements and publishes are checked and answered in command order.
//! Their changes to leases and messages are only buffered (*deferred*). [`write`] then updates each
//! range of leases once, and stores one batch of messages per queue.
//!
//! Two rules keep the result equal to that of applying the commands singly:
//! - Every other command, and the end of the entry, calls [`write`] first, so no code sees deferred
//!   state.
//! - A command is deferred only if it is certain to succeed, and buffered only after its last
//!   check. Otherwise it takes the regular path, which produces the refusal. Deferred changes never
//!   need undo.

mod acks;
mod appends;
mod names;
mod plain;

use bytes::Bytes;

use crate::command::Op;
use crate::error::{Done, Stop};
use crate::receipts;
use crate::store::{Store, StoreError};
use crate::tx::Tx;
use crate::versions::BATCHED;

pub(super) use appends::{can_defer, push};
pub(super) use names::whole_queue;

/// The buffered changes of commands that have been answered but not written yet.
#[derive(Default)]
pub(crate) struct Deferred {
    entry: Bytes,
    acks: acks::Acks,
    appends: appends::Appends,
    names: names::Names,
}

impl Deferred {
    pub(crate) fn of(entry: &Bytes) -> Self {
        Self {
            entry: entry.clone(),
            ..Self::default()
        }
    }
}

/// Applies a validated operation. If possible, its writes are buffered, to be combined with those
/// of later commands in the Raft entry.
pub(crate) fn apply<S: Store>(tx: &mut Tx<'_, S>, op: Op) -> Done {
    let deferred = match &op {
        _ if tx.version < BATCHED => return op.apply(tx),
        // A publish decides for itself whether to buffer its writes, after checking its session.
        Op::Publish(_) => return op.apply(tx),
        Op::Transact(command) => plain::transact(tx, command),
        Op::Settle(command) => plain::settle(tx, command),
        _ => Ok(None),
    };
    match deferred {
        Ok(Some(reply)) => Ok(reply),
        Err(Stop::Store(error)) => Err(error.into()),
        Ok(None) | Err(Stop::Refused(_)) => {
            write(tx)?;
            super::partitioned::partition_queue::apply(tx, op)
        }
    }
}

/// Writes the buffered acknowledgements, publishes and receipts of earlier commands, and clears the
/// cached lookups.
pub(crate) fn write<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    tx.deferred.names = names::Names::default();
    // Write acknowledgements first: a new message is cheaper to store if no earlier message with
    // its key is still unfinished.
    acks::write(tx)?;
    appends::write(tx)?;
    receipts::write(tx)
}

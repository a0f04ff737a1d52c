//! Buffers a `tx` channel's publishes, and commits them with the channel's settles in one cluster
//! transaction.

use std::sync::Arc;

use quorate_client::Tolerance;
use quorate_simpoint::{Bug, planted};
use quorate_terms::limits::{PUBLISH_BYTES_MAX, TRANSACTION_MESSAGES_MAX};

use super::consumers::Consumers;
use super::publisher::{Outgoing, commit, send_returns};
use crate::exception::{PRECONDITION_FAILED, PUBLISH, Result};
use crate::limits::BUFFERED_BYTES_MAX;
use crate::shared::ConnectionState;

#[derive(Default)]
pub(super) struct Transaction {
    messages: Vec<Outgoing>,
    bytes: usize,
}

impl Transaction {
    pub(super) fn publish(&mut self, shared: &ConnectionState, mut outgoing: Outgoing) -> Result {
        let bytes = outgoing.message.bytes();
        let refused = |why| PRECONDITION_FAILED.with(why).caused_by(PUBLISH);
        self.bytes += bytes;
        if self.messages.len() == TRANSACTION_MESSAGES_MAX || self.bytes > PUBLISH_BYTES_MAX {
            return Err(refused(format!(
                "a transaction has at most {TRANSACTION_MESSAGES_MAX} messages and {} MiB",
                PUBLISH_BYTES_MAX >> 20
            )));
        }
        // Charge the message to the transaction budget instead of the inbox. Otherwise buffered
        // messages could fill the inbox and keep `tx.commit` from being read.
        let share = Arc::clone(&shared.transaction_bytes).try_acquire_many_owned(bytes as u32);
        outgoing.share = share.map_err(|_| {
            refused(format!(
                "the open transactions of a connection have at most {} MiB",
                BUFFERED_BYTES_MAX >> 20
            ))
        })?;
        let memory = shared.memory.transactions.try_acquire(bytes);
        let why = || {
            refused(
                "the open transactions of this vhost use up its share of the node's memory".into(),
            )
        };
        outgoing.message.memory = Some(memory.ok_or_else(why)?);
        outgoing.ticket = None;
        self.messages.push(outgoing);
        Ok(())
    }

    pub(super) async fn commit(
        self,
        channel: u16,
        shared: &Arc<ConnectionState>,
        consumers: &mut Consumers,
    ) -> Result {
        consumers.check_deferred_in_one_partition()?;
        let mut messages = &self.messages[..];
        if planted(Bug::CommitInParts) && !messages.is_empty() {
            commit(
                shared,
                std::mem::take(&mut messages),
                Tolerance::Unroutable,
                |all| all,
            )
            .await
            .map_err(|failed| failed.why)?;
        }
        if !messages.is_empty() || consumers.has_deferred_ack_or_reject() {
            let committed = commit(shared, messages, Tolerance::Unroutable, |all| {
                consumers.add_deferred(all)
            })
            .await;
            send_returns(
                channel,
                shared,
                messages,
                &committed.map_err(|failed| failed.why)?,
            );
        }
        consumers.finish_commit();
        consumers.await_settles().await;
        Ok(())
    }
}

//! Uses an idempotency key to make a transaction safe to repeat, for clients without a producer
//! session.
//!
//! The leader runs a keyed transaction under a producer session of its own, so the state machine
//! stores its receipt. The transaction also creates a record in the key-value store that points to
//! the receipt. A repeat fails because the record exists, and is answered from the receipt. See
//! `docs/adr/016-http-api.md`.

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{
    Condition, IDEMPOTENCY_PREFIX, OpenProducer, Put, Require, RequireVersion,
};
use quorate_machine::limits::{KV_KEYS_MAX, TRANSACTION_PARTS_MAX, TRANSACTIONS_UNACKED_MAX};
use quorate_machine::read;
use quorate_machine::reply::{ProducerOpened, Refusal, Transacted};
use quorate_machine::versions::OUTBOXES;
use quorate_raft::hex;
use quorate_storage::state::StateReader;
use sha2::{Digest as _, Sha256};

use super::settle::check_at_most;
use super::transactions::{Transaction, check_key};
use crate::access::Need;
use crate::error::{CommandError, Overload};
use crate::{Context, Service};

/// The maximum length of an idempotency key.
pub const KEY_BYTES_MAX: usize = 255;
/// The number of KV keys in a namespace at which new idempotency records are refused, before format
/// version 6. In those versions, the records count towards the namespace's key limit. This lower
/// limit leaves room for the application's own keys.
const NAMESPACE_KEYS_MAX: u64 = KV_KEYS_MAX / 10 * 9;

/// Identifies a request across retries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Idempotency {
    /// The idempotency key, chosen by the client. Each user and namespace has its own keys.
    pub key: String,
    /// A hash of the request, which a repeat has to match.
    pub fingerprint: [u8; 32],
    /// How long the key is remembered.
    pub window_ms: u64,
}

/// The KV value of an idempotency record. The protobuf tags must never change.
#[derive(Clone, PartialEq, prost::Message)]
struct Record {
    #[prost(bytes = "bytes", tag = "1")]
    fingerprint: Bytes,
    #[prost(uint64, tag = "2")]
    producer: u64,
    #[prost(uint64, tag = "3")]
    seq: u64,
}

impl Service {
    /// Executes a transaction. With a key, a repeat returns the first result, marked as a
    /// duplicate.
    ///
    /// # Errors
    /// Nothing happened and the key is unused, unless the error is [`CommandError::Unknown`].
    pub async fn transact_once(
        &self,
        context: &Context,
        transaction: Transaction,
        once: Option<&Idempotency>,
    ) -> Result<Transacted, CommandError> {
        let holders = self.lease_holders(context, &transaction.settle);
        let done = match once {
            None => self.transact(context, transaction).await?,
            Some(once) => Box::pin(self.commit_keyed(context, transaction, once)).await?,
        };
        self.end_finished_sessions(context, holders).await;
        Ok(done)
    }

    async fn commit_keyed(
        &self,
        context: &Context,
        transaction: Transaction,
        once: &Idempotency,
    ) -> Result<Transacted, CommandError> {
        check_keyed(context, &transaction, once)?;
        let user = context.principal().caller().unwrap_or_default().user;
        let hash = Sha256::new()
            .chain_update(user.to_be_bytes())
            .chain_update(&once.key)
            .finalize();
        let key = format!("{IDEMPOTENCY_PREFIX}{}", hex(&hash[..16]));
        let mut result = self
            .commit_with_record(context, transaction.clone(), once, &key)
            .await;
        if let Err(CommandError::Refused(
            Refusal::UnknownProducer | Refusal::ProducerFenced { .. },
        )) = result
        {
            // The cached producer session expired while idle, or a client took it over. Forget it,
            // and retry with a new session.
            context
                .served()?
                .idempotency
                .lock()
                .await
                .remove(context.namespace());
            result = self
                .commit_with_record(context, transaction, once, &key)
                .await;
        }
        let mut done = match result {
            // Look for the result of an earlier attempt. That attempt may itself have caused this
            // refusal, by settling the lease or filling the queue.
            Err(
                error @ (CommandError::Refused(_)
                | CommandError::NoSpace(_)
                | CommandError::Overload(_)),
            ) => {
                let first = self
                    .find_earlier_result(context, once, key)
                    .await?
                    .ok_or(error)?;
                self.await_transit(context, first.transit, crate::partitions::relay::CALL_WAIT)
                    .await
                    .map(|()| first)?
            }
            other => other?,
        };
        done.versions.pop();
        Ok(done)
    }

    async fn commit_with_record(
        &self,
        context: &Context,
        mut transaction: Transaction,
        once: &Idempotency,
        key: &str,
    ) -> Result<Transacted, CommandError> {
        let shard = self.shard(context)?;
        let usage = || read::namespace(&shard.state().read(), context.namespace());
        if shard.replica.written_version() < OUTBOXES
            && usage().is_ok_and(|it| it.keys >= NAMESPACE_KEYS_MAX)
        {
            return Err(Overload::IdempotencyKeys.into());
        }
        let (
            ProducerOpened {
                producer, epoch, ..
            },
            seq,
        ) = self.next_sequence(context, once.window_ms).await?;
        transaction.producer = producer;
        transaction.epoch = epoch;
        transaction.seq = seq;
        let record = Record {
            fingerprint: Bytes::copy_from_slice(&once.fingerprint[..16]),
            producer,
            seq,
        };
        let is_absent = Condition::Version(RequireVersion {
            key: key.into(),
            version: 0,
        });
        transaction.require.push(Require {
            condition: Some(is_absent),
        });
        let value = record.encode_to_vec().into();
        transaction.put.push(Put {
            key: key.into(),
            value,
            delete: false,
            ttl_ms: once.window_ms,
        });
        self.commit(&context.preauthorized(false), transaction)
            .await
    }

    /// Returns this node's producer session for the namespace's idempotent requests, and its next
    /// sequence number. The session fills up, because its receipts are never acknowledged. A full
    /// session is left to expire, and a new one is opened.
    async fn next_sequence(
        &self,
        context: &Context,
        ttl_ms: u64,
    ) -> Result<(ProducerOpened, u64), CommandError> {
        let mut sessions = context.served()?.idempotency.lock().await;
        if let Some((opened, seq)) = sessions.get_mut(context.namespace())
            && *seq < TRANSACTIONS_UNACKED_MAX
        {
            *seq += 1;
            return Ok((*opened, *seq));
        }
        let id = self.random_id();
        let open = OpenProducer {
            session: format!("idempotency-{}", hex(&id)),
            // The session's receipts have to outlive the idempotency records that point to them.
            ttl_ms: ttl_ms.saturating_mul(2),
            holder: Bytes::copy_from_slice(&id),
            ..OpenProducer::default()
        };
        let opened = self
            .open_producer(&context.preauthorized(false), open)
            .await?;
        sessions.insert(context.namespace().into(), (opened, 1));
        Ok((opened, 1))
    }

    async fn find_earlier_result(
        &self,
        context: &Context,
        once: &Idempotency,
        key: String,
    ) -> Result<Option<Transacted>, CommandError> {
        let lookup = |state: &StateReader<'_>| {
            let entry = read::kv(state, context.namespace(), &[key])?.pop();
            let Some(record) = entry.and_then(|entry| Record::decode(entry.value).ok()) else {
                return Ok(None);
            };
            Ok(Some((
                read::receipt(state, record.producer, record.seq)?,
                record.fingerprint,
            )))
        };
        match self.query(context, [Need::Nothing], lookup).await?.0 {
            None => Ok(None),
            Some((_, fingerprint)) if fingerprint != once.fingerprint[..16] => {
                Err(invalid("was already used for a different request"))
            }
            Some((None, _)) => Err(invalid(
                "was already used, and the result is no longer stored",
            )),
            Some((Some(receipt), _)) => Ok(Some(Transacted {
                duplicate: true,
                ..receipt
            })),
        }
    }
}

/// Validates a transaction that has an idempotency key, and authorizes the parts that the caller
/// supplied. The final command skips the permission check, because it also writes the reserved
/// idempotency record.
fn check_keyed(
    context: &Context,
    transaction: &Transaction,
    once: &Idempotency,
) -> Result<(), CommandError> {
    if !(1..=KEY_BYTES_MAX).contains(&once.key.len()) {
        return Err(invalid(&format!("must be 1 to {KEY_BYTES_MAX} bytes")));
    }
    transaction.check_not_empty()?;
    check_at_most(
        "require",
        transaction.require.len(),
        TRANSACTION_PARTS_MAX - 1,
    )?;
    check_at_most("put", transaction.put.len(), TRANSACTION_PARTS_MAX - 1)?;
    transaction.put.iter().try_for_each(check_key)?;
    Ok(context.permit_command(&transaction.permission_outline(context.namespace()).into())?)
}

fn invalid(problem: &str) -> CommandError {
    Refusal::Invalid {
        field: "Idempotency-Key",
        problem: problem.into(),
    }
    .into()
}

//! Helpers for the PostgreSQL outbox and inbox, with the feature `postgres`. They write through the
//! application's own transaction, to the tables of `quorate outbox init`.

use bytes::Bytes;
use serde::Serialize;
use tokio_postgres::Transaction;
use tokio_postgres::types::Type;

use crate::codec::Codec;
use crate::core::Core;
use crate::error::Error as ClientError;
use crate::message::{Message, Meta};
use crate::queue::Queue;
use crate::runs::RunId;
use crate::workflow::{Signal, Workflow};

/// Why a row was not written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The message cannot be encoded, or has a field that the table lacks.
    #[error(transparent)]
    Message(#[from] ClientError),
    /// The statement has failed.
    #[error(transparent)]
    Database(#[from] tokio_postgres::Error),
}

/// Adds messages to the outbox table. `quorate outbox run` publishes them once the database
/// transaction has committed.
pub mod outbox {
    use super::{
        ClientError, Codec, Error, Message, Meta, Queue, RunId, Serialize, Signal, Transaction,
        Workflow, insert,
    };

    const JSON: &str = "application/json";

    /// Adds a message.
    ///
    /// # Errors
    /// The message has a time to live or a due time, or a key or header that is not text; or the
    /// statement fails.
    pub async fn add<T, C: Codec<T>>(
        transaction: &Transaction<'_>,
        queue: &Queue<T, C>,
        message: impl Into<Message<T>>,
    ) -> Result<(), Error> {
        let Message { value, meta } = message.into();
        let value = queue.codec.encode(&value).map_err(ClientError::Encode)?;
        let content_type = queue.codec.content_type();
        insert(
            transaction,
            queue.core(),
            queue.name(),
            content_type,
            Message { value, meta },
            None,
        )
        .await
    }

    /// Adds an outbox row that starts a workflow run; see [`Workflow::start`].
    ///
    /// # Errors
    /// Same as [`add`].
    pub async fn start<I: Serialize, O>(
        transaction: &Transaction<'_>,
        workflow: &Workflow<I, O>,
        input: impl Into<Message<I>>,
    ) -> Result<RunId, Error> {
        let message = workflow.encode_start(input.into())?;
        let run = RunId::from(&message.meta.id).key(message.meta.key.clone());
        insert(
            transaction,
            workflow.queue().core(),
            workflow.name(),
            JSON,
            message,
            None,
        )
        .await?;
        Ok(run)
    }

    /// Adds a signal; see [`Workflow::signal`].
    ///
    /// # Errors
    /// Same as [`add`].
    pub async fn signal<I, O>(
        transaction: &Transaction<'_>,
        workflow: &Workflow<I, O>,
        run: impl Into<RunId>,
        event: impl Into<Signal>,
        value: &impl Serialize,
    ) -> Result<(), Error> {
        let run = run.into();
        let Signal { event, id } = event.into();
        let value = crate::workflow::encode("the signal", value)?;
        let meta = Meta {
            id,
            key: run.key,
            ..Meta::default()
        };
        let target = Some((&*run.id, &*event));
        insert(
            transaction,
            workflow.queue().core(),
            workflow.name(),
            JSON,
            Message { value, meta },
            target,
        )
        .await
    }
}

/// Deduplicates a handler's database writes, so that a redelivery does not repeat them.
pub mod inbox {
    use super::{ClientError, Error, Transaction, Type};

    /// Records an id, such as [`Delivery::idempotency_key`](crate::Delivery::idempotency_key).
    /// Returns false if a committed transaction has already recorded it. Waits for any open
    /// transaction that has recorded it.
    ///
    /// # Errors
    /// The id is empty, or the statement fails.
    pub async fn claim(transaction: &Transaction<'_>, id: &str) -> Result<bool, Error> {
        const CLAIM: &str = "INSERT INTO quorate_inbox (id) VALUES ($1) ON CONFLICT DO NOTHING";
        if id.is_empty() {
            return Err(ClientError::Config("the id for the inbox is empty".into()).into());
        }
        Ok(transaction
            .execute_typed(CLAIM, &[(&id, Type::TEXT)])
            .await?
            == 1)
    }
}

/// The bytes as PostgreSQL text; `None` unless they are UTF-8 without NUL.
fn as_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes)
        .ok()
        .filter(|text| !text.contains('\0'))
}

/// Inserts an outbox row: a message, or a signal for a workflow run.
async fn insert(
    transaction: &Transaction<'_>,
    core: &Core,
    queue: &str,
    content_type: &str,
    Message { value, meta }: Message<Bytes>,
    signal: Option<(&str, &str)>,
) -> Result<(), Error> {
    const INSERT: &str = "
        INSERT INTO quorate_outbox (
            queue, key, body, body_bytes, content_type, id, subject, headers, priority, delay, run, event,
            namespace
        ) VALUES (
            $1, nullif($2, ''), $3, $4, $5, nullif($6, ''), nullif($7, ''), nullif($8, '{}')::jsonb,
            nullif($9, 0), $10 * interval '1 second', $11, $12, coalesce(nullif($13, ''), 'default')
        )";
    let unsupported = |what: &str| ClientError::Config(format!("the outbox cannot store {what}"));
    if meta.ttl.is_some() || meta.deliver_at.is_some() {
        return Err(unsupported("a time to live or a due time").into());
    }
    let key = as_text(&meta.key).ok_or_else(|| unsupported("a key that is not text"))?;
    let mut headers = serde_json::Map::new();
    for (name, value) in &meta.headers {
        let value = as_text(value).ok_or_else(|| unsupported("a header that is not text"))?;
        if headers.insert(name.clone(), value.into()).is_some() {
            return Err(unsupported("a repeated header").into());
        }
    }
    let headers = serde_json::Value::from(headers).to_string();
    let body = as_text(&value).filter(|_| content_type == "application/json");
    let (run, event) = signal.unzip();
    let parameters = [
        (&queue as _, Type::TEXT),
        (&key as _, Type::TEXT),
        (&body as _, Type::TEXT),
        (&body.is_none().then_some(&value[..]) as _, Type::BYTEA),
        (&content_type as _, Type::TEXT),
        (&meta.id as _, Type::TEXT),
        (&meta.subject as _, Type::TEXT),
        (&headers as _, Type::TEXT),
        (&i32::from(meta.priority) as _, Type::INT4),
        (
            &meta.delay.map(|delay| delay.as_secs_f64()) as _,
            Type::FLOAT8,
        ),
        (&run as _, Type::TEXT),
        (&event as _, Type::TEXT),
        (&core.calls.base_namespace() as _, Type::TEXT),
    ];
    transaction.execute_typed(INSERT, &parameters).await?;
    Ok(())
}

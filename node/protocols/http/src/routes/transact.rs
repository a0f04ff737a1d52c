//! Atomic transactions.

use axum::Json;
use axum::http::HeaderMap;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use quorate_machine::check_queue_name;
use quorate_machine::command::{
    self, Condition, LeaseRange, Require, RequireLengthBelow, RequireTail, RequireVersion,
};
use quorate_machine::limits::{SETTLE_RANGES_MAX, TRANSACTION_MESSAGES_MAX, TRANSACTION_PARTS_MAX};
use quorate_service::fanout::Effect;
use quorate_service::messages::transactions::Transaction;
use quorate_terms::partitions::REPLY_PREFIX;
use serde::{Deserialize, Serialize};

use super::publish::{Placement, placements};
#[cfg(test)]
use crate::extract::conditions::IdempotencyKey;
use crate::extract::conditions::{idempotency, replayed_header, single_header};
use crate::extract::{Caller, MessagesBody, parse_json};
use crate::forward::LeaderRequest;
use crate::json::bounded;
use crate::json::lease::{Lease, Settlement};
use crate::json::message::{NewMessage, encode};
use crate::json::values::decode_bytes;
use crate::partitions::cross_partition_error;
use crate::problem::{Problem, Result};
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![transact];

/// A transaction. Its parts are applied in this order; if one fails, nothing happens.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct TransactRequest {
    #[serde(
        default,
        deserialize_with = "bounded::list::<_, _, TRANSACTION_PARTS_MAX>"
    )]
    require: Vec<Precondition>,
    #[serde(default, deserialize_with = "bounded::list::<_, _, SETTLE_RANGES_MAX>")]
    settle: Vec<Settlement>,
    #[serde(
        default,
        deserialize_with = "bounded::list::<_, _, TRANSACTION_PARTS_MAX>"
    )]
    cancel: Vec<Cancel>,
    #[serde(
        default,
        deserialize_with = "bounded::list::<_, _, TRANSACTION_PARTS_MAX>"
    )]
    take_parked: Vec<TakeParked>,
    #[serde(
        default,
        deserialize_with = "bounded::list::<_, _, TRANSACTION_MESSAGES_MAX>"
    )]
    publish: Vec<PublishTo>,
    #[serde(
        default,
        deserialize_with = "bounded::list::<_, _, TRANSACTION_PARTS_MAX>"
    )]
    put: Vec<Put>,
}

/// One of: `key` has `version` (0: is absent); `queue` ends at `last_position`; a subscription of
/// `queue` has fewer than `length_below` messages; `lease` is current.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct Precondition {
    key: Option<String>,
    version: Option<u64>,
    queue: Option<String>,
    last_position: Option<u64>,
    subscription: Option<String>,
    length_below: Option<u64>,
    lease: Option<Lease>,
}

/// Cancels a delayed message, named by its `position` or its `id`.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct Cancel {
    queue: String,
    #[serde(default)]
    position: u64,
    #[serde(default)]
    id: String,
    /// Do not fail if there is no such delayed message.
    #[serde(default)]
    if_delayed: bool,
    /// Also cancels a message that is ready, leased, retrying or parked.
    #[serde(default)]
    in_any_state: bool,
}

/// Removes a parked message from its subscription.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct TakeParked {
    queue: String,
    #[serde(default)]
    subscription: String,
    position: u64,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct PublishTo {
    /// The target queue. Without it, the message is routed by its subject.
    queue: Option<String>,
    message: NewMessage,
}

/// Writes or deletes a key. It has exactly one of `value`, `value_base64` and `delete`.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct Put {
    key: String,
    value: Option<String>,
    value_base64: Option<String>,
    #[serde(default)]
    delete: bool,
    /// The key is deleted after this time.
    #[serde(default)]
    ttl_ms: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Committed {
    published: Vec<Placement>,
    /// The new version of each key in `put`.
    versions: Vec<u64>,
}

/// Commit a transaction
///
/// Checks preconditions, settles leases, publishes and writes keys atomically. Leases of a
/// partitioned queue must be of one partition, in which the transaction then runs.
#[cfg_attr(test, utoipa::path(post, path = "/v1/transact", tag = "messages", params(IdempotencyKey),
    request_body = TransactRequest, responses((status = OK, description = "Committed.", body = Committed))))]
async fn transact(caller: Caller, body: MessagesBody) -> Result<Response> {
    let given: TransactRequest = parse_json(&body.bytes)?;
    let partition = match given.target_partition(caller.partition())? {
        Some(partition) => {
            drop(given);
            partition
        }
        None => {
            let is_portable = given.is_portable();
            match commit(&caller, given, &body.headers, &body.bytes).await {
                // The leases name no partition, so they predate the queue's partitioning and belong
                // to partition 0.
                Err(problem) if is_portable && problem.partitions().is_some() => 0,
                done => return done,
            }
        }
    };
    // Reject a repeated header, since only one value could be forwarded.
    single_header(&body.headers, "Idempotency-Key")?;
    let answer = async |caller: Caller, (headers, bytes): (HeaderMap, Bytes)| {
        commit(&caller, parse_json(&bytes)?, &headers, &bytes).await
    };
    let forward = |request: LeaderRequest, (headers, bytes): (HeaderMap, Bytes)| {
        request
            .header("idempotency-key", &headers)
            .body(bytes)
            .send()
    };
    let question = caller.question(Effect::Change, answer, forward);
    question
        .ask(partition, (body.headers.clone(), body.bytes.clone()))
        .await
}

/// Commits the transaction on this node. `bytes` is the JSON that `given` was parsed from.
async fn commit(
    caller: &Caller,
    given: TransactRequest,
    headers: &HeaderMap,
    bytes: &[u8],
) -> Result<Response> {
    let TransactRequest {
        require,
        settle,
        cancel,
        take_parked,
        publish,
        put,
    } = given;
    let once = idempotency(caller, headers, [b"transact", bytes])?;
    let lease = |one: Settlement| {
        Ok((
            one.lease.queue.clone(),
            one.lease.subscription.clone(),
            one.range()?,
        ))
    };
    let cancelled = |Cancel {
                         queue,
                         position,
                         id,
                         if_delayed,
                         in_any_state,
                     }| command::Cancel {
        queue,
        position,
        id,
        if_delayed,
        in_any_state,
    };
    let taken = |TakeParked {
                     queue,
                     subscription,
                     position,
                 }| command::TakeParked {
        queue,
        subscription,
        position,
    };
    let (publish, first_indexes) = group_into_batches(publish)?;
    let transaction = Transaction {
        require: require.into_iter().map(to_require).collect::<Result<_>>()?,
        settle: settle.into_iter().map(lease).collect::<Result<_>>()?,
        cancel: cancel.into_iter().map(cancelled).collect(),
        take_parked: take_parked.into_iter().map(taken).collect(),
        publish,
        put: put.into_iter().map(to_put).collect::<Result<_>>()?,
        bytes: bytes.len(),
        ..Transaction::default()
    };
    let done = caller
        .service()
        .transact_once(&caller.context, transaction, once.as_ref())
        .await?;
    let published = done.published.into_iter().flat_map(|placed| {
        let first = first_indexes.get(placed.nth as usize).copied().unwrap_or(0);
        placements(placed, first)
    });
    Ok((
        replayed_header(done.duplicate),
        Json(Committed {
            published: published.collect(),
            versions: done.versions,
        }),
    )
        .into_response())
}

impl TransactRequest {
    /// The partition of the transaction's leases, to which the request must be forwarded. `None` if
    /// the leases have no partition, or if the request already names one in `named`.
    fn target_partition(&self, named: Option<u32>) -> Result<Option<u32>> {
        let required = self.require.iter().filter_map(|one| one.lease.as_ref());
        let mut leases = self.settle.iter().map(|one| &one.lease).chain(required);
        let Some(partition) = named.or_else(|| leases.clone().find_map(|lease| lease.partition))
        else {
            return Ok(None);
        };
        leases.try_for_each(|lease| lease.check_partition(partition))?;
        if named.is_some() {
            return Ok(None);
        }
        if self.is_portable() {
            return Ok(Some(partition));
        }
        let message = format!(
            "its leases are of partition {partition}, so its keys, preconditions and cancels would apply to \
             that partition alone"
        );
        Err(cross_partition_error(message)
            .action("add ?partition= with the leases' partition if that is intended"))
    }

    /// Whether the transaction has the same meaning in any partition. A KV write generally does
    /// not: each partition has its own KV store, so a key that all workers share would silently
    /// become one key per partition. Writing a reply key is safe, because the requester waits for
    /// the reply in the partition of its request.
    fn is_portable(&self) -> bool {
        self.require.iter().all(|one| one.lease.is_some())
            && self.put.iter().all(|put| put.key.starts_with(REPLY_PREFIX))
            && self.cancel.is_empty()
            && self.take_parked.is_empty()
    }
}

fn to_require(given: Precondition) -> Result<Require> {
    let Precondition {
        key,
        version,
        queue,
        last_position,
        subscription,
        length_below,
        lease,
    } = given;
    let condition = match (
        key,
        version,
        queue,
        last_position,
        subscription,
        length_below,
        lease,
    ) {
        (Some(key), Some(version), None, None, None, None, None) => {
            Condition::Version(RequireVersion { key, version })
        }
        (None, None, Some(queue), Some(position), None, None, None) => {
            Condition::Tail(RequireTail { queue, position })
        }
        (None, None, Some(queue), None, subscription, Some(length), None) => {
            let subscription = subscription.unwrap_or_default();
            Condition::LengthBelow(RequireLengthBelow {
                queue,
                subscription,
                length,
            })
        }
        (
            None,
            None,
            None,
            None,
            None,
            None,
            Some(Lease {
                queue,
                subscription,
                position,
                token,
                ..
            }),
        ) => Condition::Held(LeaseRange {
            queue,
            subscription,
            first_position: position,
            count: 1,
            first_token: token,
        }),
        _ => {
            let forms =
                "needs key and version, queue and last_position, queue and length_below, or lease";
            return Err(Problem::field("require", forms));
        }
    };
    Ok(Require {
        condition: Some(condition),
    })
}

/// A queue name, empty for routing by subject, with the encoded messages.
type Batch = (String, Vec<Bytes>);

/// Groups adjacent messages for the same queue into batches. Also returns the index of each batch's
/// first message.
fn group_into_batches(all: Vec<PublishTo>) -> Result<(Vec<Batch>, Vec<usize>)> {
    let mut batches = Vec::<Batch>::new();
    let mut first_indexes = Vec::new();
    for (index, PublishTo { queue, message }) in all.into_iter().enumerate() {
        queue
            .as_ref()
            .map_or(Ok(()), |queue| check_queue_name("queue", queue))?;
        let message = encode(&message.into_stored()?);
        match batches
            .last_mut()
            .filter(|(last, _)| queue.as_ref() == Some(last))
        {
            Some((_, messages)) => messages.push(message),
            None => {
                batches.push((queue.unwrap_or_default(), vec![message]));
                first_indexes.push(index);
            }
        }
    }
    Ok((batches, first_indexes))
}

fn to_put(
    Put {
        key,
        value,
        value_base64,
        delete,
        ttl_ms,
    }: Put,
) -> Result<command::Put> {
    match (decode_bytes("value", value, value_base64)?, delete) {
        (Some(_), true) | (None, false) => Err(Problem::field(
            "put",
            "needs exactly one of value, value_base64 and delete",
        )),
        (value, _) => Ok(command::Put {
            key,
            value: value.unwrap_or_default(),
            delete,
            ttl_ms,
        }),
    }
}

//! Only partition 0 has all queues, routes and exchanges, so transactions in other partitions ask it.
//!
//! Subjects are resolved each time, and their messages then travel by queue: a full one delays no other. The
//! question about a name only catches misspellings. Without an answer, the transaction commits and its
//! messages wait.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use prost::Message as _;
use quorate_machine::command::{Cargo, Parcel, Relay, SubjectRoute};
use quorate_machine::message::{Message, attributes};
use quorate_machine::read::{self, ReadError};
use quorate_machine::reply::Refusal;
use quorate_raft::directory::RelayResponse;
use quorate_terms::partitions::{bind, split};
use quorate_terms::routing::{EXCHANGE_HEADER, EXCHANGES};
use tokio::time::{Instant, timeout};

use crate::service::error::{CommandError, Unavailable};
use crate::service::transactions::Transaction;
use crate::service::{Context, Service};
use crate::shards::Shard;

const TIMEOUT: Duration = Duration::from_millis(500);
const GOOD_FOR: Duration = Duration::from_secs(10);
const AT_ONCE: usize = 16;
const REMEMBERED_MAX: usize = 1024;
/// In an answer's `next`: the target does not exist, as opposed to not taking the message.
const MISSING: u64 = 1;

/// When a namespace, a queue and the outline of a message were last found to be fine.
#[derive(Default)]
pub(super) struct Cache(Mutex<BTreeMap<(String, String, Bytes), Instant>>);

impl Service {
    /// Refuses a transaction with messages that partition 0 could not pass on. Returns the routes of its
    /// subjects.
    pub(in crate::service) async fn probe(
        &self,
        context: &Context,
        all: &Transaction,
    ) -> Result<Vec<SubjectRoute>, CommandError> {
        let ((_, Some(1..)), served) = (split(context.namespace()), context.served()?) else {
            return Ok(Vec::new());
        };
        let state = served.shard.state();
        let is_local = |queue: &str| read::partitions(&state.read(), context.namespace(), queue).is_ok();
        let mut outlines = BTreeMap::new();
        for (queue, messages) in all.publish.iter().filter(|(queue, _)| !is_local(queue)) {
            let each = messages.iter().map(|encoded| outline(queue, encoded));
            outlines.extend(each.map(|one| ((queue.clone(), Bytes::from(one.encode_to_vec())), one)));
        }
        if outlines.is_empty() {
            return Ok(Vec::new());
        }
        // The answer must not tell a stranger what exists.
        context.permit_command(&all.outline(context.namespace()).into())?;
        let each: Vec<_> =
            outlines.into_iter().map(|(key, message)| self.probe_one(context, key, message)).collect();
        match futures::stream::iter(each).buffered(AT_ONCE).try_collect::<Vec<_>>().await {
            Ok(routes) => Ok(routes.into_iter().flatten().collect()),
            Err(error) => {
                // An earlier attempt may have committed while the target existed.
                let (receipt, _) =
                    served.shard.read(|state| read::receipt(state, all.producer, all.seq)).await?;
                receipt?.map(|_| Vec::new()).ok_or(error)
            }
        }
    }

    async fn probe_one(
        &self,
        context: &Context,
        (queue, messages): (String, Bytes),
        message: Message,
    ) -> Result<Option<SubjectRoute>, CommandError> {
        let (namespace, cache) = (bind(context.namespace(), 0), &context.served()?.relays.probed.0);
        let key = (namespace.clone(), queue.clone(), messages.clone());
        if cache.lock().get(&key).is_some_and(|at| at.elapsed() < GOOD_FOR) {
            return Ok(None);
        }
        let parcels = vec![Parcel { lengths: vec![messages.len() as u32], messages, ..Parcel::default() }];
        let (first, cargo) = (self.0.directory.catalogue().shard_of(&namespace), Cargo::Unplaced.into());
        let command = Relay { namespace, source: 0, cargo, queue: queue.clone(), parcels };
        if queue.is_empty() {
            let answer = self.deliver(command, true).await.map_err(|_| Unavailable::ShardDown(first))?;
            return Ok(Some(SubjectRoute { subject: message.subject, queues: answer.queues }));
        }
        if let Ok(Ok(answer)) = timeout(TIMEOUT, self.deliver(command, true)).await
            && !answer.blocked.is_empty()
        {
            return Err(refusal(answer, queue, &message).into());
        }
        let mut cache = cache.lock();
        if cache.len() >= REMEMBERED_MAX {
            cache.clear();
        }
        cache.insert(key, Instant::now());
        Ok(None)
    }
}

/// What of a message decides whether it has a target.
fn outline(queue: &str, encoded: &Bytes) -> Message {
    let is_admitted = quorate_machine::admit(encoded, || u64::MAX).is_ok();
    let mut whole = is_admitted.then(|| Message::decode(encoded.clone()).ok()).flatten().unwrap_or_default();
    if queue.is_empty() {
        return Message { subject: whole.subject, ..Message::default() };
    }
    whole.headers.retain(|header| queue == EXCHANGES && header.name == EXCHANGE_HEADER);
    whole.headers.truncate(1);
    let key = Bytes::from_static(if whole.key.is_empty() { b"" } else { b"k" });
    let (priority, partition) = (whole.priority.min(1), whole.partition);
    Message { key, headers: whole.headers, priority, partition, ..Message::default() }
}

fn refusal(answer: RelayResponse, queue: String, message: &Message) -> Refusal {
    match queue.as_str() {
        _ if answer.next != MISSING => Refusal::Invalid { field: "publish", problem: answer.blocked.into() },
        EXCHANGES => Refusal::UnknownExchange(message.exchange().into()),
        _ => Refusal::UnknownQueue(queue),
    }
}

/// Partition 0's side.
pub(super) async fn answer(shard: &Shard, command: &Relay) -> Result<RelayResponse, CommandError> {
    let first = command.parcels.first().map(|parcel| parcel.messages.clone()).unwrap_or_default();
    let message = Message::decode(first).unwrap_or_default();
    if command.queue.is_empty() {
        let (queues, _) =
            shard.read(|state| read::routed_to(state, &command.namespace, &message.subject)).await?;
        return Ok(RelayResponse { queues: queues?, ..RelayResponse::default() });
    }
    let target = (command.namespace.as_str(), command.queue.as_str());
    match shard.read(|state| read::check_target(state, target, &message, attributes(&message))).await?.0 {
        Ok(()) => Ok(RelayResponse::default()),
        Err(ReadError::Refused(refusal)) => {
            let next = if matches!(refusal, Refusal::Invalid { .. }) { 0 } else { MISSING };
            Ok(RelayResponse { next, blocked: refusal.to_string(), queues: Vec::new() })
        }
        Err(ReadError::Store(e)) => Err(e.into()),
    }
}

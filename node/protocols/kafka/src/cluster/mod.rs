//! Calls the gateways of shard leaders, for work that only they can do.

pub(crate) mod calls;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use prost::Message;
use quorate_machine::command::Mark;
use quorate_service::error::Unavailable;
use quorate_service::fanout::{Effect, ForwardError, Question};
use quorate_service::logs::GatewayError;
use quorate_service::logs::brokers::Brokers;
use quorate_service::{FIRST, Service, Target};
use quorate_terms::partitions::bind;

use crate::caller::Caller;
use crate::fault::Fault;
use crate::limits::CALL_TIMEOUT;
use crate::state::GatewayState;
use crate::state::offsets::End;
use crate::state::topics::Topic;
use calls::{Answer, Call, Ends, Kind, Marks, Names, Topics, Widen};

/// How long to wait for the topic list from the leader of the namespace's home shard. After that,
/// stale metadata is served.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
const STALE_LIST_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) fn brokers(service: Service, listeners: Vec<String>) -> Arc<Brokers> {
    let hello = encode(&Call::from_node("", Kind::Hello(())));
    Brokers::new(service, listeners, hello, decode_if_ok)
}

pub(crate) fn broker_id(node: u64) -> i32 {
    node as i32 & i32::MAX
}

fn encode(call: &Call) -> Bytes {
    call.encode_to_vec().into()
}

fn decode<T: Message + Default>(bytes: Bytes) -> Result<T, Fault> {
    Ok(T::decode(bytes).map_err(|_| Code::InvalidRequest)?)
}

fn decode_answer(answer: Bytes) -> Result<Bytes, Fault> {
    decode::<Answer>(answer)?.into()
}

fn decode_if_ok<T: Message + Default>(answer: Bytes) -> Option<T> {
    decode_answer(answer).and_then(decode).ok()
}

/// Builds a [`Question`]: a request that the service routes to the leaders of shards. `to_call`
/// converts the question's input to a gateway call. `timeout` applies only if the leader is another
/// node.
fn leader_question<I: Clone + Send + 'static>(
    service: &Service,
    timeout: Duration,
    to_call: fn(I) -> Call,
) -> Question<I, Bytes, Fault> {
    let local = service.clone();
    let answer = move |_, input| {
        let service = local.clone();
        let call = encode(&to_call(input));
        async move {
            let answer = service.answer_gateway(call).await;
            decode_answer(answer.ok_or(Unavailable::ShuttingDown)?)
        }
    };
    let remote = service.clone();
    let forward = move |_, shard, input| {
        let service = remote.clone();
        let call = to_call(input);
        async move {
            match service
                .forward_to_gateway(shard, encode(&call), timeout)
                .await
            {
                Ok(answer) => Ok(decode_answer(answer)?),
                Err(ForwardError::Unsent) => Err(ForwardError::Unsent),
                Err(ForwardError::Failed(error)) => Err(to_fault(error, &call).into()),
            }
        }
    };
    Question::new(service, "", Effect::Change, answer, forward).retry_if(Fault::is_not_leader)
}

fn to_fault(error: GatewayError, call: &Call) -> Fault {
    match error {
        GatewayError::NoLeader => Fault::new(Code::NotLeaderOrFollower, "there is no leader"),
        // The outcome of an unanswered forwarded request is unknown, so report a timeout. A retry
        // would fail if the request has already taken effect.
        GatewayError::Unanswered { why, .. } if matches!(call.kind, Some(Kind::Request(_))) => {
            Fault::new(Code::RequestTimedOut, why)
        }
        GatewayError::Unanswered { node, why } => {
            Fault::new(Code::NotLeaderOrFollower, format!("{node}: {why}"))
        }
    }
}

/// Runs a call on a shard's leader, whether that is this node or another.
async fn call_leader(
    service: &Service,
    shard: u32,
    call: Call,
    timeout: Duration,
) -> Result<Bytes, Fault> {
    let question = leader_question(service, timeout, |call| call);
    question.ask_leader(Target::Shard(shard), call, None).await
}

async fn call_for_client(caller: &Caller, shard: u32, kind: Kind) -> Result<Bytes, Fault> {
    let call = Call::new(&caller.login, kind);
    call_leader(caller.service(), shard, call, CALL_TIMEOUT).await
}

/// Forwards a client's request to a shard's leader, and returns the response.
pub(crate) async fn forward(caller: &Caller, shard: u32, frame: Bytes) -> Result<Bytes, Fault> {
    call_for_client(caller, shard, Kind::Request(frame)).await
}

/// Like [`forward`], with an expiry. If the network held a removal up, it could otherwise run after
/// its client had repeated it and produced again.
pub(crate) async fn forward_removal(
    caller: &Caller,
    shard: u32,
    frame: Bytes,
) -> Result<Bytes, Fault> {
    let mut call = Call::new(&caller.login, Kind::Request(frame));
    call.expiry = match call_for_client(caller, shard, Kind::Expiry(shard)).await {
        // An older leader has no expiry.
        Err(fault) if fault.code == Code::UnsupportedVersion => None,
        answer => Some(decode(answer?)?),
    };
    call_leader(caller.service(), shard, call, CALL_TIMEOUT).await
}

pub(crate) async fn check_login(caller: &Caller) -> Result<(), Fault> {
    call_for_client(caller, FIRST, Kind::Login(()))
        .await
        .map(drop)
}

/// Creates a topic with the default settings.
pub(crate) async fn create(caller: &Caller, topic: &str) -> Result<(), Fault> {
    call_for_client(caller, caller.home_shard(), Kind::Create(topic.into()))
        .await
        .map(drop)
}

/// Grows the caller's namespace to this many partitions, on its first `shards` shards.
pub(crate) async fn grow_namespace(
    caller: &Caller,
    partitions: u32,
    shards: u32,
) -> Result<(), Fault> {
    call_for_client(caller, FIRST, Kind::Widen(Widen { partitions, shards }))
        .await
        .map(drop)
}

/// Lists the named topics of the caller's namespace, or all of them. Also returns whether the list
/// is current. The list is not filtered by the caller's permissions.
///
/// If the leader of the namespace's home shard does not answer, any replica of that shard supplies
/// a possibly stale list. Without a list, a consumer would see its topics as missing, treat that as
/// a subscription change, and make its group rebalance.
pub(crate) async fn list(
    caller: &Caller,
    names: Option<Vec<String>>,
) -> Result<(Vec<Topic>, bool), Fault> {
    let service = caller.service();
    let home = caller.home_shard();
    let call = |may_be_stale| {
        let names = Names {
            is_all: names.is_none(),
            names: names.clone().unwrap_or_default(),
            may_be_stale,
        };
        Call::from_node(&caller.login.namespace, Kind::List(names))
    };
    let fault = match call_leader(service, home, call(false), LIST_TIMEOUT).await {
        Ok(answer) => return Ok((decode::<Topics>(answer)?.all, true)),
        Err(fault) if fault.code == Code::UnknownTopicOrPartition => return Ok((Vec::new(), true)),
        Err(fault) => fault,
    };
    let stale =
        service.ask_any_gateway(home, encode(&call(true)), STALE_LIST_TIMEOUT, decode_if_ok);
    let Topics { all } = stale.await.ok_or(fault)?;
    Ok((all, false))
}

/// Delivers transaction markers to their partitions.
pub(crate) async fn send_markers(
    gateway: &GatewayState,
    marks: impl Iterator<Item = Mark>,
) -> Result<(), Fault> {
    let to_call =
        |all: Vec<Mark>| Call::from_node(&all[0].namespace.clone(), Kind::Marks(Marks { all }));
    let marks = marks.map(|mark| (mark.namespace.clone(), mark));
    let answers = leader_question(&gateway.service, CALL_TIMEOUT, to_call).ask_each_shard(marks);
    answers
        .await
        .into_iter()
        .try_for_each(|answer| answer.map(drop))
}

/// Asks the coordinator to resolve transactions that are open in a partition.
pub(crate) async fn resolve(
    gateway: &GatewayState,
    namespace: &str,
    all: Vec<Mark>,
) -> Result<(), Fault> {
    let service = &gateway.service;
    let home = service.shard_for(&Target::Namespace(namespace.into()));
    let call = Call::from_node(namespace, Kind::Resolve(Marks { all }));
    call_leader(service, home, call, CALL_TIMEOUT)
        .await
        .map(drop)
}

/// Returns the start and end offsets of the partitions whose shards respond.
pub(crate) async fn fetch_bounds(
    gateway: &GatewayState,
    namespace: &str,
    partitions: BTreeSet<(String, u32)>,
) -> BTreeMap<(String, u32), End> {
    let to_call = |wanted: Vec<(String, End)>| {
        let namespace = wanted[0].0.clone();
        let all = wanted.into_iter().map(|(_, end)| end).collect();
        Call::from_node(&namespace, Kind::Ends(Ends { all }))
    };
    let wanted = partitions.into_iter().map(|(topic, partition)| {
        let namespace = bind(namespace, partition);
        let end = End {
            topic,
            partition,
            ..End::default()
        };
        (namespace.clone(), (namespace, end))
    });
    let answers = leader_question(&gateway.service, LIST_TIMEOUT, to_call).ask_each_shard(wanted);
    let answers = answers.await.into_iter().flatten();
    let ends = answers.flat_map(decode::<Ends>).flat_map(|ends| ends.all);
    ends.map(|end| ((end.topic.clone(), end.partition), end))
        .collect()
}

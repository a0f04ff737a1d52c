//! Calls between gateways over the peer port, for work that only a shard's leader can do.

pub(crate) mod brokers;
mod calls;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kafka_protocol::ResponseError as Code;
use prost::Message;
use quorate_machine::command::Mark;
use quorate_service::error::{CommandError, QueryError};
use quorate_service::logs::{Gateway, GroupOffset, OpenTransaction};
use quorate_service::{Context, FIRST, Target};
use quorate_terms::partitions::bind;
use tokio::time::Instant;

use crate::caller::{Caller, Login};
use crate::connection::dispatch::{self, Head};
use crate::fault::Fault;
use crate::gateway::GatewayState;
use crate::limits::CALL_TIMEOUT;
use crate::topics;
use crate::transactions::{operator, orphans};
use calls::{Answer, Call, Ends, Kind, Marks, Names, Topics, Widen};
pub(crate) use calls::{End, Topic};

/// How long a call looks for a leader.
const LEADER_WAIT: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_millis(20);
/// If the home shard's leader takes longer than this, stale metadata is served.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
const STALE_LIST_TIMEOUT: Duration = Duration::from_millis(500);

impl Gateway for GatewayState {
    fn answer(self: Arc<Self>, call: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(async move {
            let done = match Call::decode(call) {
                Ok(call) => execute(self, call).await,
                Err(error) => Err(Fault::new(Code::InvalidRequest, error.to_string())),
            };
            Answer::from(done).encode_to_vec().into()
        })
    }

    fn offsets(
        self: Arc<Self>,
        context: Context,
        group: String,
    ) -> BoxFuture<'static, Result<(Vec<GroupOffset>, bool), QueryError>> {
        Box::pin(crate::groups::lag::offsets(self, context, group))
    }

    fn transactions(
        self: Arc<Self>,
        context: Context,
    ) -> BoxFuture<'static, Result<(Vec<OpenTransaction>, bool), CommandError>> {
        Box::pin(operator::list(self, context))
    }

    fn abort(
        self: Arc<Self>,
        context: Context,
        id: String,
    ) -> BoxFuture<'static, Result<bool, CommandError>> {
        Box::pin(operator::abort(self, context, id))
    }
}

fn execute(gateway: Arc<GatewayState>, call: Call) -> BoxFuture<'static, Result<Bytes, Fault>> {
    Box::pin(async move {
        let mut caller = Caller::new(gateway, Arc::new(call.login()), Arc::default());
        let gateway = Arc::clone(&caller.gateway);
        let Login {
            namespace,
            credentials,
            ..
        } = Login::clone(&caller.login);
        let service = &gateway.service;
        match call.kind.ok_or(Code::UnsupportedVersion)? {
            Kind::Hello(()) => return Ok(brokers::local_hello(&gateway).encode_to_vec().into()),
            Kind::Request(frame) => {
                let (head, body) =
                    Head::read(frame, &mut caller).ok_or(Code::UnsupportedVersion)?;
                return Ok(dispatch::handle(&caller, head, body, None)
                    .await
                    .ok_or(Code::InvalidRequest)?
                    .frame);
            }
            Kind::List(Names {
                names,
                is_all,
                may_be_stale,
            }) => {
                let context = service.admit_node(namespace)?;
                if !may_be_stale {
                    service.catch_up(&context).await?;
                }
                let all = topics::list(service, &context, (!is_all).then_some(names)).await?;
                return Ok(Topics { all }.encode_to_vec().into());
            }
            Kind::Ends(Ends { all }) => {
                let context = service.admit_node(namespace)?;
                service.catch_up(&context).await?;
                let find = |one: End| {
                    let log = service
                        .log(&service.in_partition(&context, one.partition)?, &one.topic)
                        .ok()?;
                    let skipped = log
                        .skipped
                        .iter()
                        .flat_map(|it| [it.start, it.end])
                        .collect();
                    Some(End {
                        start: log.bounds.start,
                        end: log.bounds.end,
                        skipped,
                        created_at_ms: log.created_at_ms,
                        ..one
                    })
                };
                return Ok(Ends {
                    all: all.into_iter().filter_map(find).collect(),
                }
                .encode_to_vec()
                .into());
            }
            Kind::Login(()) => drop(
                service
                    .admit_for(&credentials, Target::Shard(FIRST))
                    .await?,
            ),
            Kind::Create(name) => topics::admin::create_by_default(&caller, &name).await?,
            Kind::Widen(Widen { partitions, shards }) => {
                let context = service
                    .admit_for(&credentials, Target::Shard(FIRST))
                    .await?;
                while service
                    .add_partitions(&context, &namespace, partitions, shards)
                    .await?
                    < partitions
                {}
            }
            Kind::Marks(Marks { all }) => {
                service.mark(&service.admit_node(namespace)?, all).await?
            }
            Kind::Resolve(Marks { all }) => {
                orphans::resolve(&gateway, service.admit_node(namespace)?, all).await?
            }
        }
        Ok(Bytes::new())
    })
}

/// Runs a call on a shard's leader, whether that is this node or another.
async fn call_leader(
    gateway: &Arc<GatewayState>,
    shard: u32,
    call: Call,
    timeout: Duration,
) -> Result<Bytes, Fault> {
    let service = &gateway.service;
    let deadline = Instant::now() + LEADER_WAIT;
    // A forwarded request may already have taken effect, which would make a retry fail.
    let is_once = matches!(call.kind, Some(Kind::Request(_)));
    loop {
        let answer = match service.other_leader(shard).await.filter(|host| host.leads) {
            Some(leader) => {
                match service
                    .call_gateway(&leader.peer_addr, call.encode_to_vec().into(), timeout)
                    .await
                {
                    Ok(answer) => Answer::decode(answer)
                        .map_err(|_| Code::InvalidRequest)?
                        .into(),
                    Err(why) if is_once => return Err(Fault::new(Code::RequestTimedOut, why)),
                    Err(why) => Err(Fault::new(
                        Code::NotLeaderOrFollower,
                        format!("{}: {why}", leader.name),
                    )),
                }
            }
            None if service.is_follower(shard) => {
                Err(Fault::new(Code::NotLeaderOrFollower, "there is no leader"))
            }
            None => execute(Arc::clone(gateway), call.clone()).await,
        };
        if !answer.as_ref().is_err_and(Fault::is_not_leader) || Instant::now() >= deadline {
            return answer;
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

async fn call_for_client(caller: &Caller, shard: u32, kind: Kind) -> Result<Bytes, Fault> {
    call_leader(
        &caller.gateway,
        shard,
        Call::new(&caller.login, kind),
        CALL_TIMEOUT,
    )
    .await
}

/// Forwards a client's request to a shard's leader, and returns the response.
pub(crate) async fn forward(caller: &Caller, shard: u32, frame: Bytes) -> Result<Bytes, Fault> {
    call_for_client(caller, shard, Kind::Request(frame)).await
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

/// Lists the named topics of the caller's namespace, or all of them, and whether the list is
/// current. It is not filtered by the caller's permissions.
///
/// Without a leader, any replica of the home shard responds. Otherwise a consumer would mistake a
/// missing topic for a subscription change, and make its group rebalance.
pub(crate) async fn list(
    caller: &Caller,
    names: Option<Vec<String>>,
) -> Result<(Vec<Topic>, bool), Fault> {
    let gateway = &caller.gateway;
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
    let topics = |answer| {
        Topics::decode(answer)
            .map(|it| it.all)
            .map_err(|_| Code::InvalidRequest)
    };
    let fault = match call_leader(gateway, home, call(false), LIST_TIMEOUT).await {
        Ok(answer) => return Ok((topics(answer)?, true)),
        Err(fault) if fault.code == Code::UnknownTopicOrPartition => return Ok((Vec::new(), true)),
        Err(fault) => fault,
    };
    if let Ok(answer) = execute(Arc::clone(gateway), call(true)).await {
        return Ok((topics(answer)?, false));
    }
    let replicas = service.replica_nodes(home);
    let call = Bytes::from(call(true).encode_to_vec());
    for node in service
        .gateway_nodes()
        .into_iter()
        .filter(|node| replicas.contains(&node.id))
    {
        let answer = service
            .call_gateway(&node.peer_addr, call.clone(), STALE_LIST_TIMEOUT)
            .await;
        if let Some(Ok(answer)) = answer
            .ok()
            .and_then(|it| Answer::decode(it).ok())
            .map(Result::<_, Fault>::from)
        {
            return Ok((topics(answer)?, false));
        }
    }
    Err(fault)
}

/// Delivers transaction markers to their partitions.
pub(crate) async fn mark(
    gateway: &Arc<GatewayState>,
    marks: impl Iterator<Item = Mark>,
) -> Result<(), Fault> {
    let mut by_shard = BTreeMap::<u32, Vec<Mark>>::new();
    for mark in marks {
        by_shard
            .entry(
                gateway
                    .service
                    .shard_for(&Target::Namespace(mark.namespace.clone())),
            )
            .or_default()
            .push(mark);
    }
    let send = |(shard, all): (u32, Vec<Mark>)| {
        let call = Call::from_node(&all[0].namespace.clone(), Kind::Marks(Marks { all }));
        call_leader(gateway, shard, call, CALL_TIMEOUT)
    };
    let answers = futures::future::join_all(Vec::from_iter(by_shard.into_iter().map(send))).await;
    answers.into_iter().try_for_each(|answer| answer.map(drop))
}

/// Asks the coordinator to resolve transactions that are open in a partition.
pub(crate) async fn resolve(
    gateway: &Arc<GatewayState>,
    namespace: &str,
    all: Vec<Mark>,
) -> Result<(), Fault> {
    let home = gateway
        .service
        .shard_for(&Target::Namespace(namespace.into()));
    let call = Call::from_node(namespace, Kind::Resolve(Marks { all }));
    call_leader(gateway, home, call, CALL_TIMEOUT)
        .await
        .map(drop)
}

/// Returns the start and end offsets of the partitions whose shards respond.
pub(crate) async fn ends(
    gateway: &Arc<GatewayState>,
    namespace: &str,
    partitions: BTreeSet<(String, u32)>,
) -> BTreeMap<(String, u32), End> {
    let mut by_shard = BTreeMap::<u32, Vec<End>>::new();
    for (topic, partition) in partitions {
        let shard = gateway
            .service
            .shard_for(&Target::Namespace(bind(namespace, partition)));
        by_shard.entry(shard).or_default().push(End {
            topic,
            partition,
            ..End::default()
        });
    }
    let send = |(shard, all): (u32, Vec<End>)| {
        call_leader(
            gateway,
            shard,
            Call::from_node(&bind(namespace, all[0].partition), Kind::Ends(Ends { all })),
            LIST_TIMEOUT,
        )
    };
    let answers = futures::future::join_all(Vec::from_iter(by_shard.into_iter().map(send))).await;
    let all = answers
        .into_iter()
        .filter_map(|answer| Ends::decode(answer.ok()?).ok())
        .flat_map(|ends| ends.all);
    all.map(|it| ((it.topic.clone(), it.partition), it))
        .collect()
}

//! Answers calls from other nodes' Kafka gateways, and from this node's service layer.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use kafka_protocol::ResponseError as Code;
use prost::Message as _;
use quorate_service::error::{CommandError, QueryError};
use quorate_service::logs::{Gateway, GroupOffset, OpenTransaction};
use quorate_service::{Context, FIRST, Target};

use crate::caller::Caller;
use crate::cluster::calls::{Answer, Call, Ends, Expiry, Kind, Marks, Names, Topics, Widen};
use crate::connection::dispatch;
use crate::fault::Fault;
use crate::state::GatewayState;
use crate::state::connection::Login;
use crate::state::offsets::End;
use crate::topics;
use crate::transactions::{operator, orphans};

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
        Box::pin(crate::groups::lag::list_group_offsets(self, context, group))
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
        if call.expiry.is_some_and(|it| !it.is_valid(service)) {
            return Err(Code::RequestTimedOut.into());
        }
        match call.kind.ok_or(Code::UnsupportedVersion)? {
            Kind::Expiry(shard) => {
                let expiry = Expiry::issue(service, shard).ok_or(Code::NotLeaderOrFollower)?;
                return Ok(expiry.encode_to_vec().into());
            }
            Kind::Hello(()) => return Ok(gateway.brokers.hello().encode_to_vec().into()),
            Kind::Request(frame) => {
                let (head, body) =
                    dispatch::read_head(frame, &mut caller).ok_or(Code::UnsupportedVersion)?;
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
            Kind::Create(name) => topics::admin::auto_create(&caller, &name).await?,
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

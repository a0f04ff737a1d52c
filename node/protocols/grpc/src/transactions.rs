//! gRPC handlers for the `Transactions` service: open a session and commit transactions.

use futures::stream::BoxStream;
use prost::Message as _;
use quorate_machine::command::{
    Cancel, Condition, Join, JoinKind, JoinOutcome, LeaseRange, Put, Require, RequireLengthBelow,
    RequireTail, RequireVersion, TakeParked,
};
use quorate_machine::reply::{Journaled, Placed, Transacted};
use quorate_proto::v1;
use quorate_proto::v1::require::Condition as Wanted;
use quorate_proto::v1::transactions_server::Transactions;
use quorate_service::Context;
use quorate_service::messages::settle::Range;
use quorate_service::messages::transactions::{Arrival, Counts, Transaction};
use tonic::{Request, Response, Status, Streaming};

use super::credentials::credentials;
use super::producer::open_in;
use super::status::Failure;
use super::{Api, commit, convert, request_stream, workflows};

#[tonic::async_trait]
impl Transactions for Api {
    async fn open(
        &self,
        request: Request<v1::OpenProducer>,
    ) -> Result<Response<v1::ProducerOpened>, Status> {
        let caller = credentials(&request);
        let open = request.into_inner();
        let context = self.admit(&caller, open.namespace.clone()).await?;
        let queue = open.queue.clone();
        let opened = self
            .0
            .open_producer(&context, open_in(open))
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(convert::opened_out(
            opened,
            self.0.partitions_hint(&context, &queue),
        )))
    }

    async fn transact(
        &self,
        request: Request<v1::TransactRequest>,
    ) -> Result<Response<v1::TransactResponse>, Status> {
        let caller = credentials(&request);
        let request = request.into_inner();
        let context = self
            .admit_removal(&caller, request.namespace.clone())
            .await?;
        Ok(Response::new(self.transact_as(&context, request).await?))
    }

    type CommitStream = BoxStream<'static, Result<v1::CommitResponse, Status>>;

    async fn commit(
        &self,
        request: Request<Streaming<v1::CommitRequest>>,
    ) -> Result<Response<Self::CommitStream>, Status> {
        let caller = credentials(&request);
        Ok(Response::new(Box::pin(commit::commit_responses(
            self.clone(),
            caller,
            request_stream::decode_messages(request),
        ))))
    }
}

impl Api {
    pub(super) async fn transact_as(
        &self,
        context: &Context,
        request: v1::TransactRequest,
    ) -> Result<v1::TransactResponse, Failure> {
        let arrival = match request.arrival() {
            v1::Arrival::Unspecified => Arrival::Required,
            v1::Arrival::UnlessBlocked => Arrival::UnlessBlocked,
            v1::Arrival::Skip => Arrival::Skip,
        };
        Ok(transacted_out(
            self.0
                .transact_with(context, transaction_in(request)?, arrival)
                .await?,
        ))
    }
}

fn count_items(request: &v1::TransactRequest) -> Counts {
    Counts {
        require: request.require.len(),
        settle: request.settle.len(),
        cancel: request.cancel.len(),
        take_parked: request.take_parked.len(),
        publish: request.publish.len(),
        messages: request
            .publish
            .iter()
            .map(|publish| publish.messages.len())
            .sum(),
        put: request.put.len(),
        joins: request.joins.len(),
        record: request.record.as_ref().map_or(0, |it| 1 + it.entries.len()),
    }
}

fn transaction_in(mut request: v1::TransactRequest) -> Result<Transaction, Failure> {
    // Drop the trailing `Joins` requirement. Clients add it only so that older servers reject the
    // request.
    request
        .require
        .pop_if(|last| matches!(last.condition, Some(Wanted::Joins(_))));
    count_items(&request).check()?;
    let bytes = request.encoded_len();
    let v1::TransactRequest {
        producer,
        epoch,
        seq,
        acked_seq,
        require,
        settle,
        cancel,
        take_parked,
        publish,
        put,
        joins,
        record,
        addresses,
        failures,
        ..
    } = request;
    if failures.len() > settle.len() || failures.iter().any(|nth| *nth as usize >= settle.len()) {
        return Err(Failure::invalid(
            "failures: each must be an index of `settle`",
        ));
    }
    let settle = (0..).zip(settle).map(|(nth, lease)| {
        let range = lease
            .range
            .ok_or_else(|| Failure::invalid("settle: each lease requires a range"))?;
        Ok((
            lease.queue,
            lease.subscription,
            Range {
                report: lease.report,
                is_failure: failures.contains(&nth),
                ..convert::range_in(range)
            },
        ))
    });
    Ok(Transaction {
        producer,
        epoch,
        seq,
        acked_seq,
        require: require.into_iter().map(require_in).collect(),
        settle: settle.collect::<Result<_, Failure>>()?,
        cancel: cancel.into_iter().map(cancel_in).collect(),
        take_parked: take_parked.into_iter().map(take_parked_in).collect(),
        publish: publish
            .into_iter()
            .map(|publish| (publish.queue, publish.messages))
            .collect(),
        put: put.into_iter().map(put_in).collect(),
        joins: joins.into_iter().map(join_in).collect::<Result<_, _>>()?,
        record: record.map(|record| Box::new(workflows::record_in(*record))),
        addresses: addresses.into_iter().map(workflows::address_in).collect(),
        tolerance: request.tolerance,
        bytes,
    })
}

/// Converts a requirement. A missing condition is passed on, for the state machine to reject.
fn require_in(require: v1::Require) -> Require {
    let condition = require.condition.and_then(|wanted| {
        Some(match wanted {
            Wanted::Version(v1::RequireVersion { key, version }) => {
                Condition::Version(RequireVersion { key, version })
            }
            Wanted::Tail(v1::RequireTail { queue, position }) => {
                Condition::Tail(RequireTail { queue, position })
            }
            Wanted::LengthBelow(v1::RequireLengthBelow {
                queue,
                subscription,
                length,
            }) => Condition::LengthBelow(RequireLengthBelow {
                queue,
                subscription,
                length,
            }),
            Wanted::Held(v1::RequireHeld {
                queue,
                subscription,
                first_position,
                count,
                first_token,
            }) => Condition::Held(LeaseRange {
                queue,
                subscription,
                first_position,
                count,
                first_token,
            }),
            Wanted::Joins(_) => return None,
        })
    });
    Require { condition }
}

fn join_in(join: v1::Join) -> Result<Join, Failure> {
    let kind = match join.kind() {
        v1::JoinKind::Child => JoinKind::Child,
        v1::JoinKind::Timeout => JoinKind::Timeout,
        v1::JoinKind::Wait => JoinKind::Wait,
        v1::JoinKind::Signal => JoinKind::Signal,
        v1::JoinKind::Unspecified => {
            return Err(Failure::invalid("joins: each step requires a known kind"));
        }
    };
    let v1::Join {
        key,
        index,
        of,
        timeout_ms,
        queue,
        message,
        event,
        ..
    } = join;
    Ok(Join {
        key,
        kind: kind.into(),
        index,
        of,
        timeout_ms,
        queue,
        message,
        event,
        ..Join::default()
    })
}

fn outcome_out(outcome: JoinOutcome) -> v1::JoinOutcome {
    match outcome {
        JoinOutcome::Delivered => v1::JoinOutcome::Delivered,
        JoinOutcome::Kept => v1::JoinOutcome::Kept,
        JoinOutcome::Late => v1::JoinOutcome::Late,
        JoinOutcome::Duplicate => v1::JoinOutcome::Duplicate,
        JoinOutcome::Relayed => v1::JoinOutcome::Relayed,
    }
}

fn cancel_in(cancel: v1::Cancel) -> Cancel {
    let v1::Cancel {
        queue,
        position,
        id,
        if_delayed,
        in_any_state,
    } = cancel;
    Cancel {
        queue,
        position,
        id,
        if_delayed,
        in_any_state,
    }
}

fn take_parked_in(one: v1::TakeParked) -> TakeParked {
    let v1::TakeParked {
        queue,
        subscription,
        position,
    } = one;
    TakeParked {
        queue,
        subscription,
        position,
    }
}

fn put_in(put: v1::Put) -> Put {
    let v1::Put {
        key,
        value,
        delete,
        ttl_ms,
    } = put;
    Put {
        key,
        value,
        delete,
        ttl_ms,
    }
}

fn transacted_out(done: Transacted) -> v1::TransactResponse {
    let outcomes = done
        .outcomes()
        .map(|outcome| outcome_out(outcome).into())
        .collect();
    let Transacted {
        published,
        versions,
        duplicate,
        unroutable,
        rejected,
        transit,
        journaled,
        ..
    } = done;
    let placed = |placed: Placed| v1::Placed {
        queue: placed.queue,
        positions: convert::positions_out(placed.positions),
        nth: placed.nth,
    };
    v1::TransactResponse {
        published: published.into_iter().map(placed).collect(),
        versions,
        duplicate,
        unroutable,
        rejected,
        outcomes,
        journaled: journaled.map(
            |Journaled {
                 first,
                 time_ms,
                 replays,
             }| v1::Journaled {
                first,
                time_ms,
                replays,
            },
        ),
        in_transit: transit.is_some(),
    }
}

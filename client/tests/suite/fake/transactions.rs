//! A fake transaction service that commits everything. It parses the written key as a number, and
//! reports that as the key's version.

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_proto::v1;
use quorate_proto::v1::transactions_server::Transactions;
use tonic::{Request, Response, Status, Streaming};

use super::{Fake, refusal, status};

type Answer<T> = Result<Response<T>, Status>;

fn commit_response(request: &v1::TransactRequest) -> v1::TransactResponse {
    v1::TransactResponse {
        versions: vec![request.put[0].key.parse().unwrap()],
        ..Default::default()
    }
}

#[tonic::async_trait]
impl Transactions for Fake {
    type CommitStream = BoxStream<'static, Result<v1::CommitResponse, Status>>;

    async fn open(&self, request: Request<v1::OpenProducer>) -> Answer<v1::ProducerOpened> {
        self.state
            .lock()
            .open(request.into_inner())
            .map(Response::new)
    }

    async fn transact(
        &self,
        request: Request<v1::TransactRequest>,
    ) -> Answer<v1::TransactResponse> {
        self.state.lock().commits.push(1);
        let refused = self.state.lock().refuses_only;
        if let Some((nth, reason)) = refused {
            if self.state.lock().commits.len() == nth {
                return Err(status(reason, &[("shard", "1")]));
            }
            return std::future::pending().await;
        }
        Ok(Response::new(commit_response(request.get_ref())))
    }

    async fn commit(
        &self,
        requests: Request<Streaming<v1::CommitRequest>>,
    ) -> Answer<Self::CommitStream> {
        let state = self.state.clone();
        if state.lock().no_commit_stream {
            return Err(Status::unimplemented(""));
        }
        let answer = move |v1::CommitRequest { transactions }| {
            state.lock().commits.push(transactions.len());
            let results = transactions
                .iter()
                .map(|request| match state.lock().in_transit {
                    true => v1::commit_result::Result::Refused(refusal("IN_TRANSIT").unwrap()),
                    false => v1::commit_result::Result::Committed(commit_response(request)),
                });
            v1::CommitResponse {
                results: results
                    .map(|it| v1::CommitResult { result: Some(it) })
                    .collect(),
            }
        };
        Ok(Response::new(requests.into_inner().map_ok(answer).boxed()))
    }
}

//! The gRPC handler for the `Kafka` service: the offsets of consumer groups, and open transactions.

use quorate_proto::v1;
use quorate_proto::v1::kafka_server::Kafka;
use quorate_service::logs::{GroupOffset, OpenTransaction};
use tonic::{Request, Response, Status};

use super::Api;
use super::credentials::credentials;
use super::status::Failure;

#[tonic::async_trait]
impl Kafka for Api {
    async fn list_offsets(
        &self,
        request: Request<v1::ListKafkaOffsetsRequest>,
    ) -> Result<Response<v1::ListKafkaOffsetsResponse>, Status> {
        let caller = credentials(&request);
        let v1::ListKafkaOffsetsRequest { namespace, group } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let (found, more) = self
            .0
            .group_offsets(&context, &group)
            .await
            .map_err(Failure::from)?;
        let out = |GroupOffset {
                       group,
                       topic,
                       partition,
                       offset,
                       end,
                       lag,
                   }| v1::KafkaOffset {
            group,
            topic,
            partition,
            offset,
            end,
            lag,
        };
        self.budgeted_response(
            &context,
            v1::ListKafkaOffsetsResponse {
                offsets: found.into_iter().map(out).collect(),
                more,
            },
        )
    }

    async fn list_transactions(
        &self,
        request: Request<v1::ListKafkaTransactionsRequest>,
    ) -> Result<Response<v1::ListKafkaTransactionsResponse>, Status> {
        let context = self
            .admit(&credentials(&request), request.into_inner().namespace)
            .await?;
        let (found, more) = self
            .0
            .kafka_transactions(&context)
            .await
            .map_err(Failure::from)?;
        let out = |OpenTransaction {
                       id,
                       state,
                       age_ms,
                       timeout_ms,
                       topics,
                   }| v1::KafkaTransaction {
            id,
            state,
            age_ms,
            timeout_ms,
            topics,
        };
        let transactions = found.into_iter().map(out).collect();
        self.budgeted_response(
            &context,
            v1::ListKafkaTransactionsResponse { transactions, more },
        )
    }

    async fn abort_transaction(
        &self,
        request: Request<v1::AbortKafkaTransactionRequest>,
    ) -> Result<Response<v1::AbortKafkaTransactionResponse>, Status> {
        let caller = credentials(&request);
        let v1::AbortKafkaTransactionRequest { namespace, id } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let aborted = self
            .0
            .abort_kafka_transaction(&context, id)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::AbortKafkaTransactionResponse { aborted }))
    }
}

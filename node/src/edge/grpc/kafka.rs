//! The gRPC handler for the `Kafka` service: the offsets of consumer groups.

use quorate_proto::v1;
use quorate_proto::v1::kafka_server::Kafka;
use tonic::{Request, Response, Status};

use super::Api;
use super::credentials::credentials;
use super::status::Failure;
use crate::service::logs::GroupOffset;

#[tonic::async_trait]
impl Kafka for Api {
    async fn list_offsets(
        &self,
        request: Request<v1::ListKafkaOffsetsRequest>,
    ) -> Result<Response<v1::ListKafkaOffsetsResponse>, Status> {
        let who = credentials(&request);
        let v1::ListKafkaOffsetsRequest { namespace, group } = request.into_inner();
        let context = self.admit(&who, namespace).await?;
        let (found, more) = self.0.group_offsets(&context, &group).await.map_err(Failure::from)?;
        let out = |GroupOffset { group, topic, partition, offset, end, lag }| v1::KafkaOffset {
            group,
            topic,
            partition,
            offset,
            end,
            lag,
        };
        self.long(
            &context,
            v1::ListKafkaOffsetsResponse { offsets: found.into_iter().map(out).collect(), more },
        )
    }
}

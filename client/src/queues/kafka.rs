//! Inspects the consumer groups and transactions of Kafka clients.

use quorate_proto::v1;

use super::Queues;
use crate::answers::{KafkaOffset, KafkaTransaction};
use crate::error::Error;

impl Queues {
    /// Lists the committed offsets of all Kafka consumer groups, or of one, sorted by group, topic
    /// and partition. Also returns whether the list was cut off at 20,000 offsets.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_NAMESPACE`; [`Error::NoLeader`].
    pub async fn kafka_offsets(
        &self,
        group: Option<&str>,
    ) -> Result<(Vec<KafkaOffset>, bool), Error> {
        let namespace = self.calls.namespace();
        let group = group.unwrap_or_default().into();
        let found = self
            .calls
            .read(v1::ListKafkaOffsetsRequest { namespace, group })
            .await?;
        Ok((
            found
                .offsets
                .into_iter()
                .map(KafkaOffset::from_wire)
                .collect(),
            found.more,
        ))
    }

    /// Lists the open Kafka transactions, oldest first. Also returns whether the list was cut off
    /// at 1,000 transactions.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_NAMESPACE`; [`Error::NoLeader`].
    pub async fn kafka_transactions(&self) -> Result<(Vec<KafkaTransaction>, bool), Error> {
        let found = self
            .calls
            .read(v1::ListKafkaTransactionsRequest {
                namespace: self.calls.namespace(),
            })
            .await?;
        Ok((
            found
                .transactions
                .into_iter()
                .map(KafkaTransaction::from_wire)
                .collect(),
            found.more,
        ))
    }

    /// Aborts the transaction of a Kafka transactional id. Returns false if the id has no undecided
    /// transaction.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_NAMESPACE` or `PERMISSION_DENIED`;
    /// [`Error::NoLeader`].
    pub async fn abort_kafka_transaction(&self, id: &str) -> Result<bool, Error> {
        let request = v1::AbortKafkaTransactionRequest {
            namespace: self.calls.namespace(),
            id: id.into(),
        };
        Ok(self.calls.write_with_long_timeout(request).await?.aborted)
    }
}

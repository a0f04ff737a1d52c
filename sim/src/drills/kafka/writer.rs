//! Kafka producers: transactional ones, which write a number to every partition, and an idempotent
//! one.

use futures::future::join;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{AddOffsetsToTxnRequest, TransactionalId, TxnOffsetCommitRequest};
use quorate_client::Client;
use tokio::time::sleep;

use super::group::group_id;
use super::peer::{Peer, Producer, topic};
use super::{EVENTS, Fate, History, PLACES, PLAIN};
use crate::drills::harness::ms;

pub(super) fn writer_name(writer: usize) -> String {
    format!("writer{writer}")
}

/// Produces the numbers 0, 1, 2 and so on until the drill closes the history.
pub(super) async fn write_idempotently(peer: &mut Peer, history: &History) -> Result<(), Code> {
    let producer = peer.init(None).await?;
    while !history.is_closed.get() {
        let next = history.plain.get();
        peer.produce(PLAIN, producer, next as i32, next).await?;
        history.plain.set(next + 1);
        sleep(ms(100)).await;
    }
    Ok(())
}

async fn has_open_transaction(operator: &Client, writer: usize) -> bool {
    let listed = operator.queues().kafka_transactions().await;
    listed.is_ok_and(|(open, _)| {
        open.iter()
            .any(|transaction| transaction.id == writer_name(writer))
    })
}

pub(super) struct Writer<'a> {
    pub peer: Peer,
    pub operator: &'a Client,
    pub history: &'a History,
    pub nth: usize,
}

impl Writer<'_> {
    fn id(&self) -> TransactionalId {
        TransactionalId(writer_name(self.nth).into())
    }

    /// Runs one transaction per call of `choose`: `Some(true)` commits, `Some(false)` aborts, and
    /// `None` stops.
    pub(super) async fn run(
        mut self,
        mut choose: impl FnMut() -> Option<bool>,
    ) -> Result<(), Code> {
        loop {
            let id = Some(self.id());
            let producer = self.peer.init(id).await?;
            for sequence in 0.. {
                let Some(commits) = choose() else {
                    return Ok(());
                };
                match self.transact(producer, sequence, commits).await {
                    Err(Code::InvalidProducerEpoch | Code::InvalidTxnState) => break,
                    done => done?,
                }
            }
        }
    }

    async fn transact(&mut self, by: Producer, sequence: i32, commits: bool) -> Result<(), Code> {
        let id = self.id();
        let number = self.history.begin(self.nth);
        self.peer.add_partitions(id.clone(), by, &PLACES).await?;
        self.send_offset(by, number).await?;
        // Keep the transaction open for a while. A backup takes each shard's snapshot at a
        // different moment, and some transactions should span those moments.
        sleep(ms(self.history.below(500))).await;
        for place in PLACES {
            self.peer.produce(place, by, sequence, number).await?;
        }
        self.history
            .set_fate(number, if commits { Fate::Unknown } else { Fate::Hidden });
        let is_contested = commits
            && self.history.wants_an_abort()
            && has_open_transaction(self.operator, self.nth).await;
        let abort = async {
            is_contested
                && matches!(
                    self.operator
                        .queues()
                        .abort_kafka_transaction(&writer_name(self.nth))
                        .await,
                    Ok(true)
                )
        };
        let finish = async {
            if is_contested {
                sleep(ms(self.history.below(40))).await;
            }
            self.peer.end(id, by, commits).await
        };
        let (is_aborted, finished) = Box::pin(join(abort, finish)).await;
        if is_aborted {
            self.history.aborted.borrow_mut().insert(number);
        }
        finished?;
        self.history.set_fate(
            number,
            if commits {
                Fate::Committed
            } else {
                Fate::Hidden
            },
        );
        // Sometimes send a batch after the transaction has ended. Its record must never become
        // visible.
        if self.history.below(4) == 0 {
            let again = AddOffsetsToTxnRequest::default()
                .with_transactional_id(self.id())
                .with_group_id(group_id(&writer_name(self.nth)));
            // This request succeeds only once the previous transaction is resolved in all
            // partitions.
            self.peer
                .call(
                    &again
                        .with_producer_id(by.id.into())
                        .with_producer_epoch(by.epoch),
                    3,
                    |it| it.error_code,
                )
                .await?;
            let _ = self
                .peer
                .produce(PLACES[0], by, sequence + 1, self.history.begin(self.nth))
                .await;
            return Err(Code::InvalidTxnState);
        }
        Ok(())
    }

    /// Commits the number as the offset of the writer's group, within the transaction.
    async fn send_offset(&mut self, by: Producer, number: u64) -> Result<(), Code> {
        let id = self.id();
        let group = group_id(&writer_name(self.nth));
        let add = AddOffsetsToTxnRequest::default()
            .with_transactional_id(id.clone())
            .with_group_id(group.clone());
        self.peer
            .call(
                &add.with_producer_id(by.id.into())
                    .with_producer_epoch(by.epoch),
                3,
                |it| it.error_code,
            )
            .await?;
        let offset =
            TxnOffsetCommitRequestPartition::default().with_committed_offset(number as i64);
        let commit = TxnOffsetCommitRequest::default()
            .with_transactional_id(id)
            .with_group_id(group)
            .with_producer_id(by.id.into())
            .with_producer_epoch(by.epoch)
            .with_topics(vec![
                TxnOffsetCommitRequestTopic::default()
                    .with_name(topic(EVENTS))
                    .with_partitions(vec![offset]),
            ]);
        self.peer
            .call(&commit, 3, |it| it.topics[0].partitions[0].error_code)
            .await
            .map(drop)
    }
}

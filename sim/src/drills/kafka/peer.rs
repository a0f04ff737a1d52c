//! A minimal Kafka client. Instead of asking for metadata, it tries the nodes in turn.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, DeleteRecordsRequest, EndTxnRequest, FetchRequest,
    InitProducerIdRequest, ProduceRequest, RequestHeader, ResponseHeader, SaslAuthenticateRequest,
    SaslHandshakeRequest, TopicName, TransactionalId,
};
use kafka_protocol::protocol::{Decodable, Encodable as _, HeaderVersion as _, Request};
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use quorate_client::BoxedIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use crate::drills::harness::{NODES, ms};
use crate::world::{ClientHost, KAFKA_PORT};

const TRANSACTION_TIMEOUT_MS: i32 = 8000;

/// A topic and a partition.
pub(in crate::drills) type Place = (&'static str, i32);

pub(in crate::drills) struct Peer {
    host: Rc<ClientHost>,
    open: BTreeMap<usize, BoxedIo>,
    node: usize,
    /// How many nodes the client tries.
    pub nodes: usize,
    pub transactional_id: Option<TransactionalId>,
    /// The token that authenticates each connection.
    pub token: Option<String>,
}

/// A producer's id and epoch.
#[derive(Clone, Copy)]
pub(in crate::drills) struct Producer {
    pub id: i64,
    pub epoch: i16,
    pub is_transactional: bool,
}

pub(in crate::drills) fn topic(name: &'static str) -> TopicName {
    TopicName(name.into())
}

impl Peer {
    pub(in crate::drills) fn new(host: &Rc<ClientHost>) -> Self {
        Self {
            host: Rc::clone(host),
            open: BTreeMap::new(),
            node: 0,
            nodes: NODES.len(),
            transactional_id: None,
            token: None,
        }
    }

    /// Retries a request until its response is a success or a non-retriable error.
    pub(in crate::drills) async fn call<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Code> {
        loop {
            let answer = timeout(ms(5000), self.call_once(request, version))
                .await
                .ok()
                .flatten();
            match answer.map(|answer| (Code::try_from_code(code(&answer)), answer)) {
                Some((None, answer)) => return Ok(answer),
                Some((Some(code), _))
                    if !code.is_retriable() && code != Code::ConcurrentTransactions =>
                {
                    return Err(code);
                }
                Some(_) => {}
                None => drop(self.open.remove(&self.node)),
            }
            self.node = (self.node + 1) % self.nodes;
            sleep(ms(if self.node == 0 { 20 } else { 1 })).await;
        }
    }

    async fn call_once<R: Request>(&mut self, request: &R, version: i16) -> Option<R::Response> {
        if !self.open.contains_key(&self.node) {
            self.connect().await?;
        }
        self.exchange(request, version).await
    }

    async fn connect(&mut self) -> Option<()> {
        let io = self.host.dial_port(self.node, KAFKA_PORT).await.ok()?;
        self.open.insert(self.node, io);
        let Some(token) = self.token.clone() else {
            return Some(());
        };
        self.exchange(
            &SaslHandshakeRequest::default().with_mechanism("PLAIN".into()),
            1,
        )
        .await?;
        let login =
            SaslAuthenticateRequest::default().with_auth_bytes(format!("\0\0{token}").into());
        (self.exchange(&login, 1).await?.error_code == 0).then_some(())
    }

    /// Sends one request on the open connection, and reads its response.
    async fn exchange<R: Request>(&mut self, request: &R, version: i16) -> Option<R::Response> {
        let io = self.open.get_mut(&self.node)?;
        let mut body = BytesMut::new();
        let mut frame = Vec::new();
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version);
        header
            .encode(&mut body, R::header_version(version))
            .expect("a valid header");
        request.encode(&mut body, version).expect("a valid request");
        frame.put_u32(body.len() as u32);
        io.write_all(&[&frame[..], &body].concat()).await.ok()?;
        frame.resize(io.read_u32().await.ok()? as usize, 0);
        io.read_exact(&mut frame).await.ok()?;
        let mut frame = Bytes::from(frame);
        ResponseHeader::decode(&mut frame, R::Response::header_version(version))
            .expect("a valid header");
        Some(R::Response::decode(&mut frame, version).expect("a valid response"))
    }

    /// Gets a producer id and epoch. With a transactional `id`, the producer is transactional.
    pub(in crate::drills) async fn init(
        &mut self,
        id: Option<TransactionalId>,
    ) -> Result<Producer, Code> {
        let is_transactional = id.is_some();
        self.transactional_id.clone_from(&id);
        let request = InitProducerIdRequest::default().with_transactional_id(id);
        let request = request.with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS);
        let answer = self.call(&request, 4, |it| it.error_code).await?;
        Ok(Producer {
            id: answer.producer_id.0,
            epoch: answer.producer_epoch,
            is_transactional,
        })
    }

    pub(super) async fn add_partitions(
        &mut self,
        id: TransactionalId,
        by: Producer,
        places: &[Place],
    ) -> Result<(), Code> {
        let topics = places.iter().map(|&(name, index)| {
            AddPartitionsToTxnTopic::default()
                .with_name(topic(name))
                .with_partitions(vec![index])
        });
        let add = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id)
            .with_v3_and_below_producer_id(by.id.into())
            .with_v3_and_below_producer_epoch(by.epoch)
            .with_v3_and_below_topics(topics.collect());
        self.call(&add, 3, |it| {
            it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        })
        .await
        .map(drop)
    }

    /// Commits the open transaction if `commits` is set, and otherwise aborts it.
    pub(super) async fn end(
        &mut self,
        id: TransactionalId,
        by: Producer,
        commits: bool,
    ) -> Result<(), Code> {
        let end = EndTxnRequest::default()
            .with_transactional_id(id)
            .with_producer_id(by.id.into());
        let end = end.with_producer_epoch(by.epoch).with_committed(commits);
        self.call(&end, 3, |it| it.error_code).await.map(drop)
    }

    /// Deletes the records below `offset`. Returns the partition's new start offset.
    pub(super) async fn trim(&mut self, (name, index): Place, offset: i64) -> Result<i64, Code> {
        let one = DeleteRecordsPartition::default()
            .with_partition_index(index)
            .with_offset(offset);
        let one = DeleteRecordsTopic::default()
            .with_name(topic(name))
            .with_partitions(vec![one]);
        let request = DeleteRecordsRequest::default().with_topics(vec![one]);
        let answer = self
            .call(&request, 2, |it| it.topics[0].partitions[0].error_code)
            .await?;
        Ok(answer.topics[0].partitions[0].low_watermark)
    }

    /// Produces a record with the key `k` and `number` as its value.
    pub(in crate::drills) async fn produce(
        &mut self,
        (name, index): Place,
        by: Producer,
        sequence: i32,
        number: u64,
    ) -> Result<(), Code> {
        let record = Record {
            transactional: by.is_transactional,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: 0,
            producer_id: by.id,
            producer_epoch: by.epoch,
            timestamp_type: TimestampType::Creation,
            offset: 0,
            sequence,
            timestamp: 1,
            key: Some("k".into()),
            value: Some(number.to_string().into()),
            headers: Default::default(),
        };
        let mut batch = BytesMut::new();
        let options = RecordEncodeOptions {
            version: 2,
            compression: Compression::None,
        };
        RecordBatchEncoder::encode(&mut batch, [&record], &options).expect("a valid record");
        let data = PartitionProduceData::default()
            .with_index(index)
            .with_records(Some(batch.freeze()));
        let data = TopicProduceData::default()
            .with_name(topic(name))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_acks(-1)
            .with_topic_data(vec![data]);
        self.call(&request, 9, |it| {
            it.responses[0].partition_responses[0].error_code
        })
        .await
        .map(drop)
    }

    /// Reads committed numbers from `offset`, and advances it. Returns whether the end of the log
    /// was reached.
    pub(in crate::drills) async fn fetch(
        &mut self,
        (name, index): Place,
        offset: &mut i64,
        numbers: &mut Vec<u64>,
    ) -> Result<bool, Code> {
        let wanted = FetchPartition::default()
            .with_partition(index)
            .with_fetch_offset(*offset)
            .with_partition_max_bytes(4096);
        let wanted = FetchTopic::default()
            .with_topic(topic(name))
            .with_partitions(vec![wanted]);
        let request = FetchRequest::default()
            .with_isolation_level(1)
            .with_min_bytes(1)
            .with_max_wait_ms(200)
            .with_topics(vec![wanted]);
        let mut answer = self
            .call(&request, 12, |it| it.responses[0].partitions[0].error_code)
            .await?;
        let data = answer.responses.remove(0).partitions.remove(0);
        let batches = RecordBatchDecoder::decode_all(&mut data.records.unwrap_or_default())
            .expect("valid batches");
        for record in batches.into_iter().flat_map(|batch| batch.records) {
            *offset = record.offset + 1;
            let value = record.value.filter(|_| !record.control);
            numbers.extend(value.map(|it| {
                String::from_utf8_lossy(&it)
                    .parse::<u64>()
                    .expect("a number")
            }));
        }
        Ok(*offset >= data.high_watermark)
    }

    /// Reads all committed numbers from `offset` on. Waits until no transaction is open.
    pub(in crate::drills) async fn read_all(
        &mut self,
        place: Place,
        mut offset: i64,
    ) -> Result<Vec<u64>, Code> {
        let mut numbers = Vec::new();
        while !self.fetch(place, &mut offset, &mut numbers).await? {}
        Ok(numbers)
    }
}

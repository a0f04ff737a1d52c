//! The client of the `Directory` service. Nodes use that service to distribute the catalogue, and
//! to reach shards that have no local replica. Every call has a deadline, and an error says why
//! there was no answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use quorate_proto::peer::v1::directory_client::DirectoryClient;
use quorate_proto::peer::v1::{FetchRequest, GatewayCall};
pub use quorate_proto::peer::v1::{
    ImportRequest, ImportResponse, NamespaceUsage, NodeReport, NodeSpace, RelayRequest,
    RelayResponse, ReplicaReport, ReportResponse, ShardRequest, ShardSize,
};
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::peers::{self, PEER_MESSAGE_BYTES_MAX};
use crate::transport::Transport;

/// How long the leader of shard 0 delays its response to a node's status report if nothing has
/// changed.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of calls whose response may be large or need a quorum.
const SLOW_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for each part of a backup.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout for relaying a command to another shard grows by one second per this many bytes,
/// since the link may be slow.
const RELAY_BYTES_PER_SECOND: usize = 32 << 10;
/// The connection cache is cleared when it has this many entries. Node addresses change over time,
/// so the cache would otherwise keep growing.
const LINKS_MAX: usize = 256;

/// Connections to other nodes, by peer address.
pub struct Links {
    transport: Arc<dyn Transport>,
    open: Mutex<BTreeMap<String, DirectoryClient<Channel>>>,
}

impl Links {
    /// Creates an empty connection cache. Each connection is opened on first use.
    pub fn new(transport: Arc<dyn Transport>) -> Self {
        Self {
            transport,
            open: Mutex::default(),
        }
    }

    /// Sends this node's status report to the leader of shard 0.
    pub async fn report(&self, addr: &str, report: NodeReport) -> Result<ReportResponse, String> {
        self.call_with_timeout(
            addr,
            REPORT_INTERVAL + ANSWER_TIMEOUT,
            self.client_for(addr).report(report),
        )
        .await
    }

    /// Fetches the encoded catalogue from the node at `addr`.
    pub async fn fetch(&self, addr: &str, cluster_id: Bytes) -> Result<Bytes, String> {
        let mut all = BytesMut::new();
        let mut revision = None;
        loop {
            let request = FetchRequest {
                cluster_id: cluster_id.clone(),
                offset: all.len() as u64,
            };
            let part = self
                .call_with_timeout(addr, SLOW_TIMEOUT, self.client_for(addr).fetch(request))
                .await?;
            let is_cut_short = part.data.is_empty() && part.length > 0;
            if *revision.get_or_insert(part.revision) != part.revision || is_cut_short {
                return Err("the catalogue changed during the transfer".into());
            }
            all.extend_from_slice(&part.data);
            if all.len() as u64 >= part.length {
                return Ok(all.freeze());
            }
        }
    }

    /// Asks whether the node at `addr` leads the shard. Fails if the node has no replica of it.
    pub async fn leads(&self, addr: &str, request: ShardRequest) -> Result<bool, String> {
        Ok(self
            .call_with_timeout(
                addr,
                ANSWER_TIMEOUT / 2,
                self.client_for(addr).find_leader(request),
            )
            .await?
            .leads)
    }

    /// Asks a shard's leader to hand over its leadership.
    pub async fn hand_over(&self, addr: &str, request: ShardRequest) -> Result<(), String> {
        self.call_with_timeout(addr, SLOW_TIMEOUT, self.client_for(addr).hand_over(request))
            .await
            .map(drop)
    }

    /// Fetches the namespaces' usage from a shard's leader.
    pub async fn usage(
        &self,
        addr: &str,
        request: ShardRequest,
    ) -> Result<Vec<NamespaceUsage>, String> {
        Ok(self
            .call_with_timeout(addr, ANSWER_TIMEOUT, self.client_for(addr).usage(request))
            .await?
            .namespaces)
    }

    /// Sends an encoded relay command to the leader of the target shard. Such a command carries
    /// data from one partition to another.
    pub async fn relay(&self, addr: &str, request: RelayRequest) -> Result<RelayResponse, String> {
        let transfer = Duration::from_secs((request.command.len() / RELAY_BYTES_PER_SECOND) as u64);
        self.call_with_timeout(
            addr,
            SLOW_TIMEOUT + transfer,
            self.client_for(addr).relay(request),
        )
        .await
    }

    /// Sends an encoded import command during a split. `addr` is the leader of the shard that
    /// receives the data.
    pub async fn import(
        &self,
        addr: &str,
        request: ImportRequest,
    ) -> Result<ImportResponse, String> {
        let transfer = Duration::from_secs((request.command.len() / RELAY_BYTES_PER_SECOND) as u64);
        self.call_with_timeout(
            addr,
            SLOW_TIMEOUT + transfer,
            self.client_for(addr).import(request),
        )
        .await
    }

    /// Calls a node's Kafka gateway.
    pub async fn gateway(
        &self,
        addr: &str,
        cluster_id: Bytes,
        data: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, String> {
        Ok(self
            .call_with_timeout(
                addr,
                deadline,
                self.client_for(addr)
                    .gateway(GatewayCall { cluster_id, data }),
            )
            .await?
            .data)
    }

    /// Streams a shard's part of a backup. Uses a separate connection, so that the transfer does
    /// not delay the node's status reports.
    pub async fn backup(
        &self,
        addr: &str,
        requests: BoxStream<'static, ShardRequest>,
    ) -> Result<BoxStream<'static, Result<Bytes, String>>, String> {
        let mut client = self.connect(addr);
        // Boxed, because the compiler cannot prove that a generic streaming call is `Send`.
        let call: futures::future::BoxFuture<'_, _> = Box::pin(client.backup(requests));
        let parts = self.call_with_timeout(addr, SLOW_TIMEOUT, call).await?;
        let next = |mut parts: tonic::Streaming<quorate_proto::peer::v1::BackupPart>| async move {
            let part = tokio::time::timeout(BACKUP_TIMEOUT, parts.message())
                .await
                .map_err(|_| TIMED_OUT)?;
            Ok(part
                .map_err(|status| status.message().to_owned())?
                .map(|part| (part.data, parts)))
        };
        Ok(futures::stream::try_unfold(parts, next).boxed())
    }

    fn client_for(&self, addr: &str) -> DirectoryClient<Channel> {
        let mut open = self.open.lock();
        if open.len() >= LINKS_MAX {
            open.clear();
        }
        open.entry(addr.to_owned())
            .or_insert_with(|| self.connect(addr))
            .clone()
    }

    fn connect(&self, addr: &str) -> DirectoryClient<Channel> {
        let addr = addr.to_owned();
        DirectoryClient::new(peers::channel(
            &self.transport,
            Arc::new(move || addr.clone()),
        ))
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
    }

    async fn call_with_timeout<T>(
        &self,
        addr: &str,
        deadline: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, String> {
        let Ok(answer) = tokio::time::timeout(deadline, call).await else {
            // Drop the cached connection: it may be dead, or lead to a host that no longer has the
            // address.
            self.open.lock().remove(addr);
            return Err(TIMED_OUT.into());
        };
        answer
            .map(Response::into_inner)
            .map_err(|status| status.message().to_owned())
    }
}

const TIMED_OUT: &str = "request timed out";

//! The follower's end of a replication stream.

use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use quorate_proto::peer::v1 as wire;
use quorate_simpoint::buggify;
use tonic::{Code, Status};

use super::convert::{append_request_from_wire, append_response_to_wire};
use super::in_batches::InBatches;
use super::low_disk_pause::LowDiskPause;
use super::{PeerApi, replica_stopped_status};
use crate::unanswered;

pub(super) type Answers = BoxStream<'static, Result<wire::AppendResponse, Status>>;

impl PeerApi {
    /// Passes a stream of append requests to the replica named by the first request's route.
    pub(super) async fn replicate(
        &self,
        mut requests: impl Stream<Item = Result<wire::AppendRequest, Status>> + Send + Unpin + 'static,
    ) -> Result<Answers, Status> {
        let Some(mut first) = requests.try_next().await? else {
            return Ok(futures::stream::empty().boxed());
        };
        let replica = self.replica_for_raft_message(first.route.take())?;
        let log = replica.log().clone();
        if buggify("raft/replicate/refuse_append") {
            return Err(Status::unavailable("stream rejected (injected fault)"));
        }
        let gate = replica.gate().clone();
        let (taken, answers) = unanswered::byte_budget(log.queue_bytes_max() / 4);
        let pause = LowDiskPause::new(replica.clone());
        pause.wait_for_admission(&first).await;
        taken.reserve(first.encoded_len()).await;
        let first = append_request_from_wire(first, &gate)?;
        replica.heard().record_leader_message(&first.vote);
        // An unreadable request ends the stream, and the leader opens a new one from the last
        // acknowledged entry. If the request is unreadable because this build is too old, the
        // replica also stops. While the disk is stalled, backpressure keeps further requests on the
        // leader or in the network.
        let rest = requests
            .then(move |request| {
                let log = log.clone();
                let gate = gate.clone();
                let taken = taken.clone();
                let pause = pause.clone();
                async move {
                    let request = request?;
                    let bytes = request.encoded_len();
                    log.ready().await;
                    pause.wait_for_admission(&request).await;
                    match taken.reserve(bytes).await {
                        true => append_request_from_wire(request, &gate),
                        false => Err(Status::cancelled("the leader disconnected")),
                    }
                }
            })
            .inspect(|request| {
                let broken =
                    |status: &Status| matches!(status.code(), Code::Cancelled | Code::Unknown);
                if let Err(status) = request.as_ref().map_err(|status| status.clone())
                    && !broken(&status)
                {
                    tracing::warn!(
                        "replication stream from the leader ended: {}",
                        status.message()
                    );
                }
            })
            .take_while(|request| futures::future::ready(request.is_ok()))
            .filter_map(|request| futures::future::ready(request.ok()));
        let mut batches = InBatches::default();
        let rest = rest
            .map(move |request| batches.defer_commit_index(request))
            .take_until(replica.wait_for_shutdown());
        let input = futures::stream::once(futures::future::ready(first)).chain(rest);
        let answers = replica.raft().stream_append(input).map(move |answer| {
            answers.release_oldest();
            answer
                .map(append_response_to_wire)
                .map_err(replica_stopped_status)
        });
        Ok(answers.take_until(replica.wait_for_shutdown()).boxed())
    }
}

//! Tests publish streams that exceed a rate limit.

use std::time::Instant;

use bytes::Bytes;
use futures::StreamExt as _;
use quorate_client::{Grant, NewUser};
use quorate_proto::v1 as wire;
use quorate_proto::v1::producer_client::ProducerClient;
use quorate_proto::v1::publish_request::Request as Req;
use tonic::{Request, Streaming};

use super::limits::connect_channel;
use crate::harness::{Cluster, poll_until, runtime, s};

/// Opens a session that sends the batches and then stays open.
async fn publish(
    cluster: &Cluster,
    token: Option<&str>,
    batches: Vec<wire::PublishBatch>,
) -> Streaming<wire::PublishResponse> {
    let open = Req::Open(wire::OpenProducer {
        session: "s".into(),
        holder: vec![1; 16].into(),
        ..Default::default()
    });
    let requests = std::iter::once(open).chain(batches.into_iter().map(Req::Batch));
    let requests =
        futures::stream::iter(requests).map(|it| wire::PublishRequest { request: Some(it) });
    let mut request = Request::new(requests.chain(futures::stream::pending()));
    if let Some(token) = token {
        let bearer = format!("Bearer {token}").parse().expect("a header");
        request.metadata_mut().insert("authorization", bearer);
    }
    let mut client = ProducerClient::new(connect_channel(&cluster.nodes()[0].client_addr).await);
    client.publish(request).await.expect("opened").into_inner()
}

fn batch(first_seq: u64, count: usize) -> wire::PublishBatch {
    wire::PublishBatch {
        queue: "q".into(),
        first_seq,
        messages: vec![Bytes::new(); count],
        ..Default::default()
    }
}

#[test]
fn batches_after_a_sequence_gap_count_against_the_user_rate_limit() {
    let cluster = Cluster::start(1, &["--user-requests-per-second", "50"]);
    runtime().block_on(async {
        let users = cluster.client(s(30)).users();
        let token = users.new_token("ada");
        let admin = NewUser {
            token: Some(("t".into(), token.clone())),
            grants: vec![Grant::admin()],
            ..NewUser::default()
        };
        users.create("ada", admin).await.expect("the first");
        let begun = Instant::now();
        let mut answers = publish(&cluster, Some(token.as_str()), vec![batch(9, 1); 200]).await;
        for _ in 0..=200 {
            answers.message().await.expect("open").expect("an answer");
        }
        assert!(begun.elapsed() > s(2), "{:?}", begun.elapsed());
    });
}

#[test]
fn a_stream_that_waits_for_the_rate_limit_ends_when_its_client_leaves() {
    let cluster = Cluster::start(1, &[]);
    cluster.quorate(&["queue", "create", "q"]).ok();
    let limit = "--max-messages-per-second=1";
    cluster
        .quorate(&["namespace", "update", "default", limit])
        .ok();
    let has_streams = |count| {
        let page = cluster.nodes()[0].get("/metrics").1;
        page.contains(&format!("\nquorate_streams {count}"))
            .then_some(())
    };
    // The rate limit delays the second batch for over an hour.
    let batches = vec![batch(1, 4000), batch(4001, 4000)];
    let client = runtime();
    let answers = client.block_on(async {
        let mut answers = publish(&cluster, None, batches).await;
        for _ in 0..2 {
            answers.message().await.expect("open").expect("an answer");
        }
        answers
    });
    poll_until("the stream is counted", s(30), || has_streams(1));
    drop((answers, client));
    poll_until("the stream has ended", s(30), || has_streams(0));
}

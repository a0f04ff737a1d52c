//! Asks whether a partition has a ready message, for a receive over all partitions.

use axum::Json;
use axum::http::Method;
use quorate_service::fanout::Effect;
use quorate_service::fanout::receive::Probe;
use quorate_service::messages::ready::CountsDigest;
use serde::Deserialize;

use super::Question;
use crate::extract::{Caller, Path, Query};
use crate::forward::{LeaderRequest, escape};
use crate::problem::Result;

/// A leader on an older release cannot wait for a message, so it is polled. This is the minimum
/// polling interval. With many partitions, the interval grows to 1 ms per partition.
const INTERVAL_MS_MIN: u32 = 25;

pub fn question(
    caller: &Caller,
    source: (String, String),
    partitions: u32,
) -> Question<Probe, Option<CountsDigest>> {
    let (queue, subscription) = &source;
    let path = format!("/internal/ready/{}/{}", escape(queue), escape(subscription));
    let forward = move |request: LeaderRequest, probe: Probe| {
        let mut request = request
            .route(Method::GET, path.clone())
            .with_query("interval_ms", partitions.max(INTERVAL_MS_MIN))
            .with_query("wait_ms", probe.wait_ms);
        if let Some(digest) = probe.tried {
            request = request.with_query("tried", digest);
        }
        request.parsed()
    };
    let answer = move |caller, probe| await_ready(caller, source.clone(), probe);
    caller.question(Effect::Read, answer, forward)
}

#[derive(Deserialize)]
pub(super) struct Waiting {
    #[serde(default)]
    wait_ms: u64,
    tried: Option<CountsDigest>,
}

pub(super) async fn ready(
    caller: Caller,
    Path(source): Path<(String, String)>,
    Query(Waiting { wait_ms, tried }): Query<Waiting>,
) -> Result<Json<Option<CountsDigest>>> {
    let probe = Probe { wait_ms, tried };
    Ok(Json(await_ready(caller, source, probe).await?))
}

async fn await_ready(
    caller: Caller,
    source: (String, String),
    Probe { wait_ms, tried }: Probe,
) -> Result<Option<CountsDigest>> {
    let _counted = caller.count_connection_if(wait_ms > 0)?;
    let (queue, subscription) = source;
    let service = caller.service();
    let ready = service.await_ready(&caller.context, &queue, &subscription, tried, wait_ms);
    Ok(ready.await?)
}
